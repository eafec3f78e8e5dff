//! Queries of scans.

use super::{Error, RepositoryId, Table, View, get, key, keys, queued};
use crate::state::{records::damaged, scans::COPIES_MAX};
use flotilla_proto::{
    metadata::ARRIVAL_MS,
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};

impl View {
    /// The last scan of a manifest, or the last attempt.
    pub fn scan(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<wire::Scan>, Error> {
        Ok(get(self.tables(), &key(Table::Scan, &[&repository.0, &digest.to_bytes()]))?)
    }

    /// Its worst findings with their times; `None` if no scan has succeeded.
    pub fn findings(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<wire::Findings>, Error> {
        let Some(mut findings) = self.stored_findings(repository, digest)? else { return Ok(None) };
        if findings.report.is_empty() {
            return Ok(Some(findings));
        }
        let missing = || damaged("report of a scan", &key(Table::ReportSummary, &[&findings.report]));
        findings.worst = self.report_summary(&findings.report)?.ok_or_else(missing)?.worst;
        findings.worst.iter_mut().for_each(|finding| finding.seen_wall = findings.first_wall);
        for late in &findings.late {
            if let Some(finding) = findings.worst.get_mut(late.position as usize) {
                finding.since_mono.clone_from(&late.since_mono);
                finding.fixable_mono = late.fixable_mono;
                finding.seen_wall = late.seen_wall;
            }
        }
        Ok(Some(findings))
    }

    /// The same without the summary of their report.
    pub fn stored_findings(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<wire::Findings>, Error> {
        Ok(get(self.tables(), &key(Table::Findings, &[&repository.0, &digest.to_bytes()]))?)
    }

    /// The worst findings of a report; `None` if there is no such report.
    pub fn report_summary(&self, report: &[u8]) -> Result<Option<wire::Findings>, Error> {
        Ok(get(self.tables(), &key(Table::ReportSummary, &[report]))?)
    }

    /// The search terms of a report; `None` if there is no such report.
    pub fn report_terms(&self, report: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.tables.get(&key(Table::ReportTerms, &[report]))?)
    }

    /// The repositories that share the results for a digest.
    pub fn copies(&self, digest: &Digest) -> Result<Vec<(String, RepositoryId)>, Error> {
        self.located(Table::Manifest, digest, COPIES_MAX)
    }

    /// The same for at most `limit` repositories that have the digest in `table`.
    pub fn located(&self, table: Table, digest: &Digest, limit: usize) -> Result<Vec<(String, RepositoryId)>, Error> {
        let mut copies = Vec::new();
        for id in self.page(Table::Location, &[&digest.to_bytes(), &[table as u8]], None, limit, |id| {
            id.try_into().ok().map(RepositoryId)
        })? {
            let name = self.tables.get(&key(Table::RepositoryName, &[&id.0]))?;
            copies.extend(name.and_then(|name| String::from_utf8(name).ok()).map(|name| (name, id)));
        }
        Ok(copies)
    }

    /// True if an event has announced the present block of an image.
    pub fn is_block_announced(&self, repository: RepositoryId, digest: &Digest) -> Result<bool, Error> {
        Ok(self.tables.get(&key(Table::Blocked, &[&repository.0, &digest.to_bytes()]))?.is_some())
    }

    /// True if an image of the repository is reported as running.
    pub fn has_running(&self, repository: &str) -> Result<bool, Error> {
        Ok(!self.page(Table::Running, &[repository.as_bytes(), b"\0"], None, 1, |_| Some(()))?.is_empty())
    }

    /// At most `limit` manifests of the last [`ARRIVAL_MS`], newest first. They may be gone again.
    pub fn arrivals(&self, limit: usize) -> Result<Vec<(RepositoryName, RepositoryId, Digest)>, Error> {
        let oldest = self.mono()?.saturating_sub(ARRIVAL_MS);
        let (end, mut found) = (keys::prefix_end(&queued(Table::Arrival, !oldest, &[], &[])), Vec::new());
        for (entry, _) in self.tables.scan(&key(Table::Arrival, &[]), &end, limit)? {
            let Some((_, id, digest)) = keys::split_queued(&entry) else { continue };
            let name = self.tables.get(&key(Table::RepositoryName, &[id]))?;
            let read = || {
                let name = std::str::from_utf8(name.as_deref()?).ok()?.parse().ok()?;
                Some((name, RepositoryId(id.try_into().ok()?), Digest::from_bytes(digest)?))
            };
            found.extend(read());
        }
        Ok(found)
    }
}
