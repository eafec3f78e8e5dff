//! Counts the matches of a search, and keeps the rows of one page.

use crate::registry::Error;
use flotilla_metadata::query::RepositoryId;
use flotilla_proto::{
    admin::findings::{FindingGroup, Grouping, ROWS_DEFAULT, ROWS_MAX, Ranking, SearchCoverage, SearchFindings},
    oci::{Digest, RepositoryName},
    trust::{Counts, Finding},
};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

/// Maximum number of vulnerabilities or packages in one search.
const GROUPS_MAX: usize = 200_000;

pub(super) struct Image {
    pub(super) repository: RepositoryName,
    pub(super) repository_id: RepositoryId,
    pub(super) digest: Digest,
    /// Only looked up for images that match.
    pub(super) is_running: bool,
}

pub(super) struct ImageRow {
    pub(super) image: Image,
    /// Its worst matching finding.
    pub(super) finding: Finding,
}

/// The sort key of a row; the smallest comes first. As JSON, it is the cursor, so rows that come or go do not shift the next page.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Rank {
    runs: Reverse<bool>,
    /// The matching findings of an image, or the images of a group. One critical outweighs any number of others.
    counts: Reverse<Counts>,
    name: String,
    /// Empty for a group. In a cursor, an `@` precedes it.
    digest: String,
}

/// The first rows after a cursor.
struct Page<Row> {
    after: Option<Rank>,
    limit: usize,
    rows: BTreeMap<Rank, Row>,
    has_more: bool,
}

impl<Row> Page<Row> {
    fn new(request: &SearchFindings) -> Result<Self, Error> {
        let cursor = Some(request.cursor.as_str()).filter(|cursor| !cursor.is_empty());
        let after = cursor.map(serde_json::from_str).transpose();
        Ok(Self {
            after: after.map_err(|_| Error::Invalid("`cursor` must be the value `next` of the answer before"))?,
            limit: request.limit.unwrap_or(ROWS_DEFAULT).clamp(1, ROWS_MAX),
            rows: BTreeMap::new(),
            has_more: false,
        })
    }

    fn offer(&mut self, rank: Rank, row: Row) {
        if self.after.as_ref().is_some_and(|after| rank <= *after) {
            return;
        }
        self.rows.insert(rank, row);
        if self.rows.len() > self.limit {
            self.rows.pop_last();
            self.has_more = true;
        }
    }

    fn next_cursor(&self) -> Option<String> {
        let (last, _) = self.rows.last_key_value().filter(|_| self.has_more)?;
        serde_json::to_string(last).ok()
    }
}

struct CountedGroup {
    group: FindingGroup,
    /// The batch that has last added its images. An image counts once, however many of its findings are in the group.
    last_batch: u64,
}

pub(super) struct Tally {
    by: Grouping,
    totals: Counts,
    running: u64,
    image_page: Page<ImageRow>,
    group_page: Page<FindingGroup>,
    groups: HashMap<String, CountedGroup>,
    has_dropped_groups: bool,
    /// Number of calls of [`Tally::add`].
    batch: u64,
}

/// The order of the findings in a report: by severity, then those with a fix, then by their texts.
fn worst_first(finding: &Finding) -> impl Ord {
    (Reverse(finding.severity), finding.fixed.is_none(), finding)
}

impl Tally {
    pub(super) fn new(request: &SearchFindings) -> Result<Self, Error> {
        Ok(Self {
            by: request.by,
            totals: Counts::default(),
            running: 0,
            image_page: Page::new(request)?,
            group_page: Page::new(request)?,
            groups: HashMap::new(),
            has_dropped_groups: false,
            batch: 0,
        })
    }

    /// Adds a batch of images that have the same `matches`, of which the worst is first.
    pub(super) fn add(&mut self, matches: &[&Finding], images: Vec<Image>) {
        let Some(&worst) = matches.first() else { return };
        let all = images.len() as u64;
        let running = images.iter().filter(|image| image.is_running).count() as u64;
        self.batch += 1;
        self.totals.add(worst.severity, all);
        self.running += running;

        if self.by != Grouping::Image {
            for finding in matches {
                self.add_to_group(finding, all, running);
            }
            return;
        }

        let mut counts = Counts::default();
        for finding in matches {
            counts.add(finding.severity, 1);
        }
        for image in images {
            let rank = Rank {
                runs: Reverse(image.is_running),
                counts: Reverse(counts),
                name: image.repository.to_string(),
                digest: format!("@{}", image.digest),
            };
            self.image_page.offer(rank, ImageRow { image, finding: worst.clone() });
        }
    }

    fn add_to_group(&mut self, finding: &Finding, images: u64, running: u64) {
        let name = if self.by == Grouping::Package { &finding.package } else { &finding.id };
        let is_full = self.groups.len() == GROUPS_MAX;
        let CountedGroup { group, last_batch } = match self.groups.get_mut(name) {
            Some(known) => known,
            None if is_full => {
                self.has_dropped_groups = true;
                return;
            }
            None => {
                let group = FindingGroup {
                    name: name.clone(),
                    finding: finding.clone(),
                    images: Counts::default(),
                    running: 0,
                };
                self.groups.entry(name.clone()).or_insert(CountedGroup { group, last_batch: 0 })
            }
        };

        // The worst match of a batch comes first, so that one has counted.
        if *last_batch == self.batch {
            return;
        }

        *last_batch = self.batch;
        group.images.add(finding.severity, images);
        group.running += running;
        if worst_first(finding) < worst_first(&group.finding) {
            group.finding = finding.clone();
        }
    }

    /// The answer without its images, and the rows for these.
    pub(super) fn finish(mut self, mut coverage: SearchCoverage) -> (Ranking, Vec<ImageRow>) {
        for (name, CountedGroup { group, .. }) in self.groups {
            let rank =
                Rank { runs: Reverse(group.running > 0), counts: Reverse(group.images), name, digest: String::new() };
            self.group_page.offer(rank, group);
        }
        coverage.is_cut |= self.has_dropped_groups;

        let mut ranking = Ranking::default();
        let is_first_page = self.image_page.after.is_none();
        if is_first_page {
            ranking.unscanned = coverage.unscanned;
            ranking.uncertain = coverage.unreadable + coverage.pending + u64::from(coverage.is_cut);
        }
        ranking.coverage = coverage;
        ranking.totals = self.totals;
        ranking.running = self.running;
        ranking.next = self.image_page.next_cursor().or_else(|| self.group_page.next_cursor());
        ranking.groups = self.group_page.rows.into_values().collect();
        (ranking, self.image_page.rows.into_values().collect())
    }
}
