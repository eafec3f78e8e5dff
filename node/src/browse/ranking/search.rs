//! The steps of one search: it finds the images and their findings, and counts those that it cannot search.

use super::{
    tally::{Image, ImageRow, Tally},
    text::SearchText,
};
use crate::{
    auth::{Listing, Scope},
    browse::{Filter, reported::reported_images},
    registry::{
        Error, Registry,
        trust::report_cache::Entry,
        walk::{Place, Walk},
    },
    retention::runs_in,
    trust::findings::describe,
};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::{
    admin::findings::{Ranking, SearchCoverage, SearchFindings},
    browse::Time,
    oci::{Digest, Reference, RepositoryName, content::Kind},
    trust::{DetailedFinding, Finding},
    wire::metadata as wire,
};
use std::{collections::HashMap, sync::Arc};

/// Number of manifests in one step, and in one search.
const STEP_MANIFESTS: usize = 10_000;
const MANIFESTS_MAX: usize = 2_000_000;

/// The result of reading a report from the store.
pub(super) enum ReportRead {
    Whole(Vec<DetailedFinding>),
    Failed,
    /// The time of the search was up.
    Late,
}

pub(super) struct Search {
    registry: Registry,
    scope: Scope,
    /// Decides about the images that no tag leads to.
    listing: Listing,
    namespace: String,
    filter: Filter,
    text: SearchText,
    /// The cursor of the walk; `None` after its end.
    position: Option<String>,
    manifests_seen: usize,
    /// The images whose reports must be read from the store before the walk goes on.
    waiting: HashMap<Digest, Vec<Image>>,
    /// For the repositories of this step: true if any of their images runs.
    has_running: HashMap<RepositoryId, bool>,
    coverage: SearchCoverage,
    tally: Tally,
}

/// A summary lists its worst findings one by one. Each further entry only counts those of one severity, in `more`.
fn is_listed(entry: &wire::Finding) -> bool {
    entry.more == 0
}

fn listed(summary: &wire::Findings) -> impl Iterator<Item = Finding> {
    summary.worst.iter().filter(|entry| is_listed(entry)).map(describe)
}

impl Search {
    pub(super) fn new(
        registry: Registry,
        scope: Scope,
        listing: Listing,
        request: &SearchFindings,
    ) -> Result<Self, Error> {
        let namespace = request.namespace.trim().trim_end_matches('/').to_owned();
        let sees_all = if namespace.is_empty() {
            scope.contains_all("")
        } else if namespace.parse::<RepositoryName>().is_ok() {
            scope.contains(&namespace) && scope.contains_all(&format!("{namespace}/"))
        } else {
            return Err(Error::Invalid("`namespace` must be the name of a folder or a repository, like prod/pay"));
        };
        let coverage = SearchCoverage { is_limited_by_rights: !sees_all, ..Default::default() };

        Ok(Self {
            registry,
            scope,
            listing,
            namespace,
            text: SearchText::parse(&request.text)?,
            filter: Filter::of_search(request),
            position: Some(String::new()),
            manifests_seen: 0,
            waiting: HashMap::new(),
            has_running: HashMap::new(),
            coverage,
            tally: Tally::new(request)?,
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.position.is_none() && self.waiting.is_empty()
    }

    pub(super) fn missing_reports(&self) -> impl Iterator<Item = Digest> {
        self.waiting.keys().copied()
    }

    /// Takes some of the missing reports. Once none is missing, walks the next manifests.
    pub(super) fn step(mut self, view: &View, reports: Vec<(Digest, ReportRead)>) -> Result<Self, Error> {
        for (report, read) in reports {
            self.search_read_report(view, report, read)?;
        }
        if !self.waiting.is_empty() {
            return Ok(self);
        }

        let is_first_step = self.position.as_deref() == Some("");
        if is_first_step {
            self.registry.trust().report_cache().make_room(view)?;
            let running = reported_images(view, |name| self.is_searched(name))?;
            self.coverage.running_absent = running.iter().filter(|image| image.digest.is_none()).count() as u64;
        }
        self.has_running.clear();
        let mut by_report: HashMap<Digest, Vec<Image>> = HashMap::new();
        let mut sees_former_images: HashMap<RepositoryId, bool> = HashMap::new();
        for (repository, repository_id, digest) in self.next_manifests(view)? {
            let sees_all = *sees_former_images
                .entry(repository_id)
                .or_insert_with(|| self.listing.sees_former_images(&repository));
            if !sees_all && !view.is_reachable_by_tag(repository_id, &digest)? {
                self.coverage.is_limited_by_rights = true;
                continue;
            }

            let image = Image { repository, repository_id, digest, is_running: false };
            let Some(result) = view.stored_findings(repository_id, &digest)? else {
                self.coverage.unscanned += u64::from(self.needs_scan(view, &image)?);
                continue;
            };
            self.count_scanned(&view.scan(repository_id, &digest)?.unwrap_or_default());
            if let Some(report) = Digest::from_bytes(&result.report) {
                by_report.entry(report).or_default().push(image);
                continue;
            }

            // A result has no report if it has no findings, or was stored below feature level 5.
            self.coverage.unreadable += u64::from(self.may_match_unlisted(&result));
            self.search_summary(view, &result, vec![image])?;
        }

        for (report, images) in by_report {
            self.search_without_store(view, report, images)?;
        }
        Ok(self)
    }

    /// The answer without its images, and the rows for these.
    pub(super) fn finish(self) -> (Ranking, Vec<ImageRow>) {
        self.tally.finish(self.coverage)
    }

    fn is_searched(&self, repository: &str) -> bool {
        let rest = repository.strip_prefix(&self.namespace);
        let is_inside = rest.is_some_and(|rest| self.namespace.is_empty() || rest.is_empty() || rest.starts_with('/'));
        is_inside && self.scope.contains(repository)
    }

    fn next_manifests(&mut self, view: &View) -> Result<Vec<Place>, Error> {
        let Some(position) = self.position.take() else { return Ok(Vec::new()) };
        let mut walk = Walk::new(&position, |name: &str| self.is_searched(name))?;
        let mut manifests = Vec::new();
        while manifests.len() < STEP_MANIFESTS {
            let Some(manifest) = walk.next(view)? else { return Ok(manifests) };
            manifests.push(manifest);
        }

        let cursor = walk.cursor();
        self.manifests_seen += manifests.len();
        if self.manifests_seen < MANIFESTS_MAX {
            self.position = Some(cursor);
        } else {
            self.coverage.is_cut = true;
        }
        Ok(manifests)
    }

    /// Indexes, signatures and charts get no scan. In doubt, the media types decide: a search reads no layers.
    fn needs_scan(&self, view: &View, image: &Image) -> Result<bool, Error> {
        let body = view.manifest_body(image.repository_id, &image.digest)?.unwrap_or_default();
        Ok(self
            .registry
            .trust()
            .known_as_runnable(image.digest, &body)
            .unwrap_or_else(|| Kind::of(&body) == Kind::Image))
    }

    fn count_scanned(&mut self, scan: &wire::Scan) {
        let database = Time(scan.database_wall);
        let coverage = &mut self.coverage;
        coverage.scanned += 1;
        coverage.uncovered += u64::from(scan.coverage() == wire::Coverage::Uncovered);
        coverage.end_of_life += u64::from(scan.coverage() == wire::Coverage::EndOfLife);
        coverage.oldest_database = Some(coverage.oldest_database.map_or(database, |oldest| oldest.min(database)));
    }

    /// Searches a report in memory or in the state. If neither is enough, its images wait for the store.
    fn search_without_store(&mut self, view: &View, report: Digest, images: Vec<Image>) -> Result<(), Error> {
        if let Some(entries) = self.registry.trust().report_cache().get(&report) {
            return self.add_matches(view, &entries, images);
        }
        if self.text.has_only_cves()
            && let Some(terms) = view.report_terms(&report.to_bytes())?
            && !self.text.has_cve_among(&terms)
        {
            return Ok(());
        }

        let Some(summary) = view.report_summary(&report.to_bytes())? else {
            self.waiting.insert(report, images);
            return Ok(());
        };
        let has_all_findings = summary.worst.iter().all(is_listed);
        if has_all_findings {
            let entries = self.registry.trust().report_cache().insert(report, listed(&summary));
            self.add_matches(view, &entries, images)
        } else if self.may_match_unlisted(&summary) {
            self.waiting.insert(report, images);
            Ok(())
        } else {
            self.search_summary(view, &summary, images)
        }
    }

    fn search_read_report(&mut self, view: &View, report: Digest, read: ReportRead) -> Result<(), Error> {
        let images = self.waiting.remove(&report).unwrap_or_default();
        match read {
            ReportRead::Whole(all) => {
                let findings = all.into_iter().map(|detailed| detailed.finding);
                let entries = self.registry.trust().report_cache().insert(report, findings);
                return self.add_matches(view, &entries, images);
            }
            ReportRead::Failed => self.coverage.unreadable += images.len() as u64,
            ReportRead::Late => self.coverage.pending += images.len() as u64,
        }

        let summary = view.report_summary(&report.to_bytes())?.unwrap_or_default();
        self.search_summary(view, &summary, images)
    }

    /// True if the severity and the fix of a finding that the summary only counts would pass the filter.
    fn may_match_unlisted(&self, summary: &wire::Findings) -> bool {
        summary.worst.iter().any(|entry| !is_listed(entry) && self.filter.has_class(&describe(entry)))
    }

    fn search_summary(&mut self, view: &View, summary: &wire::Findings, images: Vec<Image>) -> Result<(), Error> {
        let entries: Vec<Arc<Entry>> = listed(summary).map(Entry::new).collect();
        self.add_matches(view, &entries, images)
    }

    /// All `images` have the findings `entries`.
    fn add_matches(&mut self, view: &View, entries: &[Arc<Entry>], mut images: Vec<Image>) -> Result<(), Error> {
        let matches: Vec<&Finding> = entries
            .iter()
            .filter(|entry| self.filter.has_class(&entry.finding) && self.text.matches(entry))
            .map(|entry| &entry.finding)
            .collect();
        if matches.is_empty() {
            return Ok(());
        }

        for image in &mut images {
            image.is_running = self.is_running(view, image)?;
        }
        self.tally.add(&matches, images);
        Ok(())
    }

    fn is_running(&mut self, view: &View, image: &Image) -> Result<bool, Error> {
        let may_run = match self.has_running.get(&image.repository_id) {
            Some(known) => *known,
            None => view.has_running(image.repository.as_str())?,
        };
        self.has_running.insert(image.repository_id, may_run);
        Ok(may_run && !runs_in(view, &image.repository, &Reference::Digest(image.digest))?.is_empty())
    }
}
