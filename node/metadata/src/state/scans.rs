//! Results of scans, which go with their manifest, and the new manifests that scanners take first. Proposers decide the content
//! of a result. Nothing is written here until a scanner is heard.
//!
//! Each repository has its own small record for an image, so that a pull reads nothing else and a scanner decides only within its
//! scope. Equal results share one report.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::blobs::Upload;
use super::keys::{Table, key, prefix_end, queued};
use super::levels;
use super::records::scan;
use super::tables::TablesError;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::{
    metadata::ARRIVAL_MS,
    pattern::matches,
    wire::metadata::{self as wire, EventKind},
};

/// Number of old arrivals that each new one removes.
const PRUNED: usize = 2;
/// Number of the indexes above an image among which an event looks for a tag.
const INDEXES_MAX: usize = 20;
/// Number of the copies of an image among which results are shared. Further copies may need their own scan.
pub(crate) const COPIES_MAX: usize = 100;

fn done(count: u64) -> Applied {
    Ok(Outcome::Done(wire::Done { count }))
}

impl Machine<'_> {
    pub(super) fn record_scanner(&mut self, command: &wire::RecordScanner) -> Applied {
        self.cluster.scanning =
            Some(wire::Scanning { heard_mono: self.cluster.mono, database_wall: command.database_wall });
        done(1)
    }

    pub(super) fn record_scan(&mut self, command: &wire::RecordScan) -> Applied {
        let fields: [&[u8]; 2] = [&command.repository_id, &command.digest];
        let next = self.get::<wire::Scan>(&key(Table::Scan, &fields))?.map_or(1, |before| before.version + 1);
        let Some(scan) = command.scan.as_ref().filter(|scan| scan.version == next) else { return done(0) };
        if self.manifest(fields[0], fields[1])?.is_none() {
            return done(0);
        }
        if let Some(findings) = command.findings.as_ref().filter(|findings| !findings.report.is_empty())
            && self.tables.get(&key(Table::Report, &[&findings.report]))?.is_none()
        {
            return done(0);
        }
        self.cluster.scanning.get_or_insert_default().heard_mono = self.cluster.mono;
        self.put(&key(Table::Scan, &fields), scan)?;
        self.count_scan(fields[0])?;
        if scan.failures > 0 {
            // So that the first attempts after it do not wait for a pass over all images.
            self.record_arrival(fields[0], fields[1])?;
        }
        if let Some(findings) = &command.findings {
            self.set_findings(fields, Some(findings))?;
        }

        if !command.news.is_empty() {
            self.announce(EventKind::NewFinding, &command.repository_id, &command.digest, &command.news)?;
        }
        done(1)
    }

    pub(super) fn record_report(&mut self, command: &wire::RecordReport) -> Applied {
        let wire::RecordReport { commit: Some(commit), summary: Some(summary), result: Some(result), terms } = command
        else {
            return Ok(UNSUPPORTED);
        };
        let report = &commit.digest;
        self.commit_upload(commit, Upload::Push, |machine, _, blob| {
            if machine.tables.get(&key(Table::Report, &[report]))?.is_none() {
                blob.links += 1;
                machine.put(&key(Table::Report, &[report]), &wire::Report::default())?;
                machine.put(&key(Table::ReportSummary, &[report]), summary)?;
                machine.tables.put(&key(Table::ReportTerms, &[report]), terms)?;
            }
            machine.put_blob(report, blob)
        })?;
        let outcome = self.record_scan(result)?;
        // The result may have been refused.
        self.count_results(report, 0)?;
        Ok(outcome)
    }

    /// Changes the number of results that have a report, and deletes the report if there are none.
    fn count_results(&mut self, report: &[u8], change: i64) -> Result<(), TablesError> {
        let Some(record) = self.get::<wire::Report>(&key(Table::Report, &[report]))? else { return Ok(()) };
        let results = record.results.saturating_add_signed(change);
        if results > 0 {
            return self.put(&key(Table::Report, &[report]), &wire::Report { results });
        }
        for table in [Table::Report, Table::ReportSummary, Table::ReportTerms] {
            self.delete(&key(table, &[report]))?;
        }
        self.unlink(report, true).map(drop)
    }

    fn set_findings(&mut self, image: [&[u8]; 2], findings: Option<&wire::Findings>) -> Result<(), TablesError> {
        let record = key(Table::Findings, &image);
        let before: wire::Findings = self.get(&record)?.unwrap_or_default();
        match findings {
            Some(findings) => {
                self.count_results(&findings.report, 1)?;
                self.put(&record, findings)?;
            }
            None => self.delete(&record)?,
        }
        self.count_results(&before.report, -1)
    }

    /// Gives a new manifest the newest result for its digest whose scanner could have scanned it here.
    pub(super) fn inherit_scan(&mut self, repository: &wire::Repository, digest: &[u8]) -> Result<(), TablesError> {
        if !levels::SCANS_FOLLOW_DIGEST.applies(&self.cluster) || self.cluster.scanning.is_none() {
            return Ok(());
        }
        let mut results = Vec::new();
        for (entry, _) in scan(&*self.tables, Table::Location, &[digest, &[Table::Manifest as u8]], COPIES_MAX)? {
            let other = [&entry[2 + digest.len()..], digest];
            let findings: wire::Findings = self.get(&key(Table::Findings, &other))?.unwrap_or_default();
            if findings.scope.iter().any(|pattern| matches(pattern, &repository.name)) {
                results.extend(self.get::<wire::Scan>(&key(Table::Scan, &other))?.map(|scan| (scan, findings)));
            }
        }

        let newest = results.into_iter().max_by_key(|(scan, _)| (scan.database_wall, scan.at_wall));
        let own: wire::Scan = self.get(&key(Table::Scan, &[&repository.id, digest]))?.unwrap_or_default();
        let is_newer = |scan: &wire::Scan| own.at_wall == 0 || scan.database_wall > own.database_wall;
        let Some((scan, mut findings)) = newest.filter(|(scan, _)| is_newer(scan)) else { return Ok(()) };
        if std::mem::take(&mut findings.has_other_scanner) {
            findings.late.clear();
        }
        // The text of a failure may name the other repository.
        let scan = wire::Scan { failure: String::new(), failures: 0, retry_mono: 0, ..scan };
        self.put(&key(Table::Scan, &[&repository.id, digest]), &scan)?;
        self.set_findings([&repository.id, digest], Some(&findings))
    }

    pub(super) fn record_block(&mut self, command: &wire::RecordBlock) -> Applied {
        let wire::RecordBlock { repository_id, digest, reason } = command;
        let mark = key(Table::Blocked, &[repository_id, digest]);
        if self.manifest(repository_id, digest)?.is_none() || self.tables.get(&mark)?.is_none() == reason.is_empty() {
            return done(0);
        }
        if reason.is_empty() {
            self.delete(&mark)?;
        } else {
            self.mark(&mark)?;
            self.announce(EventKind::BlockImage, repository_id, digest, reason)?;
        }
        done(1)
    }

    /// A tag of an image, or else of an index that lists it; empty if there is none.
    fn tag_for_event(&self, id: &[u8], digest: &[u8]) -> Result<String, TablesError> {
        let parents = scan(&*self.tables, Table::Parent, &[id, digest], INDEXES_MAX)?;
        let parents = parents.iter().map(|(entry, _)| &entry[1 + id.len() + digest.len()..]);
        for digest in [digest].into_iter().chain(parents) {
            if let Some((entry, _)) = scan(&*self.tables, Table::TagOf, &[id, digest], 1)?.pop() {
                return Ok(String::from_utf8_lossy(&entry[1 + id.len() + digest.len()..]).into_owned());
            }
        }
        Ok(String::new())
    }

    /// Stores an event about an image.
    fn announce(&mut self, kind: EventKind, id: &[u8], digest: &Bytes, detail: &str) -> Result<(), TablesError> {
        let wire::Manifest { media_type, size, .. } = self.manifest(id, digest)?.unwrap_or_default();
        let tag = self.tag_for_event(id, digest)?;
        let event = wire::Event {
            digest: digest.clone(),
            media_type,
            size,
            tag,
            detail: detail.to_owned(),
            ..Default::default()
        };
        self.add_event(kind, &self.repository_by_id(id)?, event)
    }

    pub(super) fn record_arrival(&mut self, repository: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        if self.cluster.scanning.is_none() {
            return Ok(());
        }
        if let Some(expired) = self.cluster.mono.checked_sub(ARRIVAL_MS + 1) {
            let (start, end) = (queued(Table::Arrival, !expired, &[], &[]), prefix_end(&key(Table::Arrival, &[])));
            self.tables.scan(&start, &end, PRUNED)?.iter().try_for_each(|(entry, _)| self.delete(entry))?;
        }
        self.mark(&queued(Table::Arrival, !self.cluster.mono, repository, digest))
    }

    /// Deletes the result of a manifest that has gone. From feature level 5 on, it stays while the trash has the manifest.
    pub(super) fn drop_scan(&mut self, repository: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        if levels::SCANS_FOLLOW_DIGEST.applies(&self.cluster) {
            for table in [Table::Manifest, Table::Trash] {
                if self.tables.get(&key(table, &[repository, digest]))?.is_some() {
                    return Ok(());
                }
            }
        }
        if self.cluster.scanning.is_some() {
            self.delete(&key(Table::Scan, &[repository, digest]))?;
            self.set_findings([repository, digest], None)?;
        }
        if levels::SCANS_FOLLOW_DIGEST.applies(&self.cluster) {
            self.delete(&key(Table::Blocked, &[repository, digest]))?;
        }
        Ok(())
    }
}
