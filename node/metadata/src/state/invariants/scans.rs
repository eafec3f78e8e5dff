//! Invariants of scan results and their reports.

use super::{Check, Checked, Index, Table, Tally, each, key, wire};

impl Check<'_> {
    pub(super) fn scans(&mut self) -> Checked {
        for table in [Table::Scan, Table::Findings, Table::Blocked] {
            each(self.tables, table, &[], |entry, (): ()| {
                let manifest = self
                    .tables
                    .get(&key(Table::Manifest, &[entry]))?
                    .or(self.tables.get(&key(Table::Trash, &[entry]))?);
                self.named("S2", manifest.is_some(), || "there is a scan without its manifest".to_owned());
                Ok(())
            })?;
        }

        let mut results = Tally::default();
        each(self.tables, Table::Findings, &[], |_, findings: wire::Findings| {
            if !findings.report.is_empty() {
                results.add(&findings.report);
            }
            Ok(())
        })?;
        let mut results = results.counts();
        let mut parts = [Table::ReportSummary, Table::ReportTerms].map(Index::of);
        each(self.tables, Table::Report, &[], |digest, report: wire::Report| {
            let has_blob = self.tables.get(&key(Table::Blob, &[digest]))?.is_some();
            self.expect(report.results == results.of(digest) && report.results > 0 && has_blob, || {
                format!("report {} has a wrong count of results, or no blob", hex::encode(digest))
            });
            parts.iter_mut().try_for_each(|part| self.wants(part, &[digest]))
        })?;
        self.expect(!results.has_others(), || "there is a scan without its report".to_owned());
        parts.iter().try_for_each(|part| self.mirrors(part))
    }
}
