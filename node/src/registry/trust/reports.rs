//! Stores the results of scans, and reads their reports.
//!
//! A scan is two records beside its manifest, so that an unchanged result rewrites only the small one. The proposer
//! merges the times of the findings (`trust::findings`), and apply compares a version.
//!
//! The whole report is a blob that the state holds without a repository, so collection, checks and backups treat it
//! like any other (`trust::report`). Equal results share the report, its summary of the worst 100 findings, and its
//! index of hashed ids and packages. A pull reads only the summary. A search walks the small records of the visible
//! images, and keeps the reports that it reads in memory (`report_cache`).
//!
//! A result also counts for other copies of the digest within the scope of its scanner. The proposer writes it to the
//! existing copies, and apply gives it to each new one (`metadata::state::scans`).

use super::{
    TrustService,
    scans::{check_database, lacks_report},
};
use crate::{
    auth::{Grant, Pull, Scan, Scope},
    registry::{Blob, Error},
    trust::{findings, names, report::Report},
};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::{
    browse::Time,
    metadata::HOUR_MS,
    oci::{Digest, Reference, RepositoryName},
    trust::{
        self, DetailedFinding, DetailedReport, FAILURE_BYTES_MAX, Finding, LINK_BYTES_MAX, REPORTED_MAX, System,
        TEXT_BYTES_MAX, TITLE_BYTES_MAX,
    },
    wire::{metadata as wire, site},
};
use futures_util::future::try_join_all;
use prost::Message as _;
use std::time::Duration;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

/// Pause after the first failure of an image. It doubles with each further one.
const RETRY_MS: u64 = 10_000;
const RETRY_MAX_MS: u64 = 24 * HOUR_MS;
/// Number of a scanner's patterns within which its results are shared.
const SCOPE_MAX: usize = 32;
/// Limit for the records of a result from another site.
const SUMMARY_BYTES_MAX: usize = 128 << 10;
/// Number of reports that a node reads at once, and the longest time for one.
const READING_MAX: usize = 16;
const READ_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Self {
        Self(Semaphore::new(READING_MAX))
    }
}

/// A successful scan, and the state in which it arrives.
struct Success {
    view: View,
    digest: Digest,
    database_wall: u64,
    system: Option<System>,
    scope: Vec<String>,
    report: Report,
}

/// The commands that store it.
struct Changes {
    /// For the repository that the scanner has named, and for the copies of the image.
    own: wire::RecordScan,
    copies: Vec<wire::RecordScan>,
    /// The report and its command, if the store lacks it.
    upload: Option<(Report, wire::RecordReport)>,
}

impl TrustService {
    /// Stores the result of a scan, which also counts for the copies of the image in the scanner's `scope`. Returns false if the
    /// image has a result by a newer database, or has just got another one.
    pub(crate) async fn record_report(
        &self,
        grant: &Grant<Scan>,
        scope: Option<Scope>,
        digest: Digest,
        posted: DetailedReport,
    ) -> Result<bool, Error> {
        check(&posted, digest)?;
        let name = grant.repository();
        let database_wall = posted.database.0;
        let view = self.registry.view().await?;
        check_database(database_wall, &view.cluster()?)?;
        let id = view.repository(name)?.ok_or_else(|| Error::NameUnknown(name.clone()))?.id;
        let body = view.manifest_body(id, &digest)?.ok_or(Error::ManifestUnknown(Reference::Digest(digest)))?;
        // A doubt is enough: another node may have given it to the scanner.
        if !crate::trust::is_image(&body) {
            return Err(Error::Invalid("the manifest is not an image; of an index, scan each platform"));
        }
        let Some(found) = posted.findings else {
            let before = view.scan(id, &digest)?.unwrap_or_default();
            if before.at_wall > 0 && database_wall <= before.database_wall && !lacks_report(&view, id, &digest)? {
                return Ok(false);
            }
            let scan = after_failure(before, posted.failure.unwrap_or_default(), view.mono()?);
            drop(view);
            return Ok(self.registry.change(command(id, digest, scan)).await?.count > 0);
        };
        let scope = scope.iter().flat_map(Scope::patterns).take(SCOPE_MAX).map(str::to_owned).collect();
        let system = posted.system;
        let prepare =
            move || Success { view, digest, database_wall, system, scope, report: Report::new(found) }.changes(id);
        match spawn_blocking(prepare).await.map_err(|error| Error::Internal(error.to_string()))?? {
            Some(changes) => self.store_result(name, changes).await,
            None => Ok(false),
        }
    }

    /// The result for an image with its times, for another site.
    pub(crate) async fn export_scan(&self, grant: &Grant<Pull>, digest: Digest) -> Result<site::ScanCopy, Error> {
        let view = self.registry.view().await?;
        let Some(repository) = view.repository(grant.repository())? else { return Ok(site::ScanCopy::default()) };
        let scan = view.scan(repository.id, &digest)?;
        let findings = view
            .stored_findings(repository.id, &digest)?
            .map(|findings| wire::Findings { scope: Vec::new(), ..findings });
        let mono = view.mono()?;
        drop(view);
        let all = match findings.as_ref().and_then(|findings| Digest::from_bytes(&findings.report)) {
            Some(report) => self.read_report(report).await?,
            None => Vec::new(),
        };
        Ok(site::ScanCopy {
            scan,
            findings,
            mono,
            report: self.registry.threads().in_turn(|| Report::new(all).json).await?,
        })
    }

    /// Replaces the result for an image by that of another site.
    pub(crate) async fn import_scan(
        &self,
        grant: &Grant<Scan>,
        digest: Digest,
        copy: site::ScanCopy,
    ) -> Result<(), Error> {
        let Some((scan, mut findings)) = copy.scan.zip(copy.findings) else { return Ok(()) };
        let view = self.registry.view().await?;
        check_database(scan.database_wall, &view.cluster()?)?;
        let id = view.repository(grant.repository())?.ok_or_else(|| Error::NameUnknown(grant.repository().clone()))?.id;
        let prepare = move || {
            let all = serde_json::from_slice(&copy.report)
                .map_err(|_| Error::Invalid("the report of a scan is not valid"))?;
            let mut posted = DetailedReport::from(trust::Report {
                digest: digest.to_string(),
                database: Time(scan.database_wall),
                findings: None,
                failure: None,
            });
            posted.findings = Some(all);
            check(&posted, digest)?;
            if scan.encoded_len() + findings.encoded_len() > SUMMARY_BYTES_MAX
                || scan.counts.len() != trust::Severity::ALL.len()
            {
                return Err(Error::Invalid("the summary of a scan is not valid"));
            }
            let report = Report::new(posted.findings.unwrap_or_default());
            findings.report =
                if report.findings.is_empty() { Default::default() } else { report.digest.to_bytes().into() };
            findings.scope.clear();
            findings.clock_offset_ms =
                findings.clock_offset_ms.saturating_add(copy.mono.wrapping_sub(view.mono()?).cast_signed());
            let version = view.scan(id, &digest)?.unwrap_or_default().version + 1;
            let scan = wire::Scan { version, failure: String::new(), failures: 0, retry_mono: 0, ..scan };
            let own = wire::RecordScan { findings: Some(findings), ..command(id, digest, scan) };
            Ok(Changes { own, copies: Vec::new(), upload: upload_for(&view, report)? })
        };
        self.store_result(grant.repository(), self.registry.threads().in_turn(prepare).await??).await.map(drop)
    }

    /// A copy that misses the result stays due.
    async fn store_result(
        &self,
        name: &RepositoryName,
        Changes { own, copies, upload }: Changes,
    ) -> Result<bool, Error> {
        let stored = match upload {
            Some((report, command)) => {
                let commit = Some(self.registry.stage(name, report.digest, report.json).await?);
                self.registry.change(wire::RecordReport { commit, result: Some(own), ..command }).await?
            }
            None => self.registry.change(own).await?,
        };
        try_join_all(copies.into_iter().map(|copy| self.registry.change(copy))).await?;
        Ok(stored.count > 0)
    }

    /// All findings of a report, worst first. The caller must have checked that its user may see an image with it.
    pub(crate) async fn read_report(&self, digest: Digest) -> Result<Vec<DetailedFinding>, Error> {
        let read = async {
            let _turn = self.state.report_reads.0.acquire().await;
            let view = self.registry.metadata().view()?;
            let stored = view.blob_anywhere(&digest)?.ok_or(Error::BlobUnknown(digest))?;
            let segments = view.segments(&stored.segment_list, stored.segments)?;
            drop(view);
            let blob = Blob { digest, size: stored.size, segments, segment_list: stored.segment_list };
            let json = self.registry.read_start(blob, stored.size).await?;
            let parsed = spawn_blocking(move || serde_json::from_slice(&json).ok()).await;
            parsed.ok().flatten().ok_or(Error::BlobDamaged(digest))
        };
        timeout(READ_LIMIT, read).await.map_err(|_| Error::Busy)?
    }
}

impl Success {
    fn changes(self, id: RepositoryId) -> Result<Option<Changes>, Error> {
        let Some(own) = self.result_for(id)? else { return Ok(None) };
        let mut copies = Vec::new();
        for (name, other) in self.view.copies(&self.digest)? {
            if other != id && names(&self.scope, &name) {
                copies.extend(self.result_for(other)?);
            }
        }
        let Self { view, report, .. } = self;
        Ok(Some(Changes { own, copies, upload: upload_for(&view, report)? }))
    }

    /// The times of the findings follow from the repository's own earlier result. `None` if that has a newer database.
    fn result_for(&self, id: RepositoryId) -> Result<Option<wire::RecordScan>, Error> {
        let Self { view, digest, report, .. } = self;
        let before = view.scan(id, digest)?.unwrap_or_default();
        if self.database_wall < before.database_wall {
            return Ok(None);
        }
        let now = view.cluster()?;
        let known = view.findings(id, digest)?;
        let mut findings = findings::summarize(report.findings.clone(), known.as_ref(), &now);
        let mut scan = wire::Scan {
            version: before.version + 1,
            at_wall: now.wall.max(1),
            database_wall: self.database_wall,
            counts: findings::counts(&findings),
            ..Default::default()
        };
        // A report that names no system must not lift a block for it.
        let system = self.system.clone().or_else(|| System::of(&before)).unwrap_or_default();
        scan.set_coverage(system.coverage.into());
        scan.system = system.name;
        findings = report.record(findings, known.as_ref(), &self.scope, scan.at_wall);

        let known = known.unwrap_or_default();
        let mut news = String::new();
        if known.report != findings.report {
            news = report.news(&known.worst, view.report_terms(&known.report)?.as_deref());
        }
        let has_changed = view.stored_findings(id, digest)?.is_none_or(|stored| stored != findings);
        Ok(Some(wire::RecordScan { findings: has_changed.then_some(findings), news, ..command(id, *digest, scan) }))
    }
}

/// The report with its command, if the store needs it and lacks it.
fn upload_for(view: &View, report: Report) -> Result<Option<(Report, wire::RecordReport)>, Error> {
    let is_stored = view.report_terms(&report.digest.to_bytes())?.is_some()
        && view.blob_anywhere(&report.digest)?.is_some_and(|blob| !blob.suspect);
    let is_needed = !report.findings.is_empty();
    Ok((is_needed && !is_stored).then(|| {
        let command =
            wire::RecordReport { summary: Some(report.summary()), terms: report.terms().into(), ..Default::default() };
        (report, command)
    }))
}

fn command(id: RepositoryId, digest: Digest, scan: wire::Scan) -> wire::RecordScan {
    wire::RecordScan {
        repository_id: id.as_bytes().to_vec().into(),
        digest: digest.to_bytes().into(),
        scan: Some(scan),
        ..Default::default()
    }
}

fn after_failure(before: wire::Scan, failure: String, mono: u64) -> wire::Scan {
    let retry_mono = mono + (RETRY_MS << before.failures.min(20)).min(RETRY_MAX_MS);
    wire::Scan {
        version: before.version + 1,
        failure,
        failures: before.failures.saturating_add(1),
        retry_mono,
        ..before
    }
}

fn check(report: &DetailedReport, digest: Digest) -> Result<(), Error> {
    let is_valid = |detailed: &DetailedFinding| {
        let Finding { id, package, installed, fixed, .. } = &detailed.finding;
        !id.is_empty() && [id, package, installed].into_iter().chain(fixed).all(|text| text.len() <= TEXT_BYTES_MAX)
    };
    let has_long_details = |detailed: &DetailedFinding| {
        detailed.title.as_ref().is_some_and(|title| title.len() > TITLE_BYTES_MAX)
            || detailed.link.as_ref().is_some_and(|link| link.len() > LINK_BYTES_MAX)
    };
    Err(Error::Invalid(match (&report.findings, &report.failure) {
        _ if report.digest != digest.to_string() => "the result is about another image",
        _ if report.system.as_ref().is_some_and(|system| system.name.len() > TEXT_BYTES_MAX) => {
            "the name of the system has more than 128 bytes"
        }
        (Some(found), None) if found.len() > REPORTED_MAX => "the result has more than 20,000 findings",
        (Some(found), None) if !found.iter().all(is_valid) => "a finding has no id, or a text of more than 128 bytes",
        (Some(found), None) if found.iter().any(has_long_details) => {
            "a title has more than 256 bytes, or a link more than 512"
        }
        (None, Some(failure)) if !(1..=FAILURE_BYTES_MAX).contains(&failure.len()) => {
            "`failure` must have 1 to 500 bytes"
        }
        (Some(_), Some(_)) | (None, None) => "a result has either `findings` or `failure`",
        (Some(_), None) | (None, Some(_)) => return Ok(()),
    }))
}
