//! The findings of a pass, and their stored form.
//!
//! The record has no fields for the kind of a finding or for the hash of all. So the kind is a prefix of the text, and the
//! [`Summary`] is a last finding.

use flotilla_base::frozen_text::{ADOPTION_CHANGED_HERE, ADOPTION_CONFLICT};
use flotilla_proto::{
    admin::adoption::{Finding, Kind, Report},
    oci::{Algorithm, Digest, Hasher, Tag},
    wire::metadata as wire,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tracing::{info, warn};

/// Maximum number of tags in a finding.
const NAMED_MAX: usize = 10;
/// Longest text of a finding in characters.
const TEXT_MAX: usize = 500;
/// Name of the finding that contains the summary. No path has an empty part.
const SUMMARY: &str = "//summary";

/// Facts about all findings of a finished pass, including those that are not stored.
#[derive(Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) conflicts: u64,
    pub(super) changed_here: u64,
    /// Hash of all findings but the notes.
    pub(super) hash: String,
}

impl Summary {
    /// `None` if the pass has not ended, or an older version has run it.
    pub(super) fn of(report: &wire::AdoptionReport) -> Option<Self> {
        serde_json::from_str(&report.findings.last().filter(|last| last.name == SUMMARY)?.problem).ok()
    }
}

/// The findings so far.
#[derive(Default)]
pub(super) struct Findings {
    stored: Vec<wire::AdoptionFinding>,
    stored_max: usize,
    notes: u64,
    changed_here: u64,
    left: u64,
    conflicts: u64,
    /// 16 bytes for each entry. They are sorted, because the order of findings depends on where batches end.
    fingerprints: BTreeSet<[u8; 16]>,
}

impl Findings {
    pub(super) fn new(stored_max: usize) -> Self {
        Self { stored_max, ..Self::default() }
    }

    /// Adds a finding. Returns its position if it is stored.
    pub(super) fn add(&mut self, kind: Kind, name: &str, problem: &str) -> Option<usize> {
        if kind != Kind::Note {
            self.cover(name, problem);
        }
        // Harmless findings must not crowd out the others.
        let (number, number_max, prefix) = match kind {
            Kind::Note => (&mut self.notes, self.stored_max / 4, ""),
            Kind::ChangedHere => (&mut self.changed_here, self.stored_max / 2, ADOPTION_CHANGED_HERE),
            Kind::Conflict => (&mut self.conflicts, self.stored_max, ADOPTION_CONFLICT),
            _ => (&mut self.left, self.stored_max, ""),
        };
        *number += 1;
        let is_left = matches!(kind, Kind::Left | Kind::Conflict);
        let [name, problem] = [name, problem].map(|text| text.chars().take(TEXT_MAX).collect::<String>());
        let problem = format!("{prefix}{problem}");
        if is_left {
            warn!("{name} is not adopted: {problem}");
        } else {
            info!("{name} in the old tree: {problem}");
        }
        if *number > number_max as u64 || self.stored.len() >= self.stored_max {
            return None;
        }
        self.stored.push(wire::AdoptionFinding { name, problem, is_left, tags: Vec::new() });
        Some(self.stored.len() - 1)
    }

    /// Makes the hash depend on content that is given up, and has no finding of its own.
    pub(super) fn cover(&mut self, name: &str, state: &str) {
        let digest = Digest::of(Algorithm::Sha256, format!("{name}\0{state}").as_bytes());
        self.fingerprints.extend(digest.to_bytes().last_chunk::<16>());
    }

    /// Names a tag in the finding about its manifest.
    pub(super) fn name_tag(&mut self, position: Option<usize>, tag: &Tag) {
        if let Some(finding) = position.and_then(|position| self.stored.get_mut(position))
            && finding.tags.len() < NAMED_MAX
        {
            finding.tags.push(tag.to_string());
        }
    }

    /// Adds the numbers of the findings to a report.
    pub(super) fn count(&self, report: wire::AdoptionReport) -> wire::AdoptionReport {
        wire::AdoptionReport { left: self.left + self.conflicts, notes: self.notes + self.changed_here, ..report }
    }

    /// Completes the report of a pass that has ended.
    pub(super) fn finish(mut self, report: wire::AdoptionReport) -> serde_json::Result<wire::AdoptionReport> {
        let mut hasher = Hasher::new(Algorithm::Sha256);
        self.fingerprints.iter().for_each(|fingerprint| hasher.update(fingerprint));
        let hash = hasher.finish().to_string();
        let summary = Summary { conflicts: self.conflicts, changed_here: self.changed_here, hash };
        let problem = serde_json::to_string(&summary)?;
        self.stored.push(wire::AdoptionFinding { name: SUMMARY.to_owned(), problem, ..Default::default() });
        let counted = self.count(report);
        Ok(wire::AdoptionReport { findings: self.stored, ..counted })
    }
}

/// A stored report for operators.
pub(super) fn report(stored: wire::AdoptionReport) -> Report {
    let conflicts = Summary::of(&stored).map(|summary| summary.conflicts);
    let wire::AdoptionReport { pass, problem, repositories, manifests, tags, changed, left, notes, findings, .. } =
        stored;
    let problem = Some(problem).filter(|text| !text.is_empty());
    let findings = findings.into_iter().filter(|stored| stored.name != SUMMARY).map(finding).collect();
    Report { pass, problem, repositories, manifests, tags, changed, left, conflicts, notes, findings }
}

fn finding(wire::AdoptionFinding { name, problem, is_left, tags }: wire::AdoptionFinding) -> Finding {
    let (kind, problem) = match (problem.strip_prefix(ADOPTION_CONFLICT), problem.strip_prefix(ADOPTION_CHANGED_HERE)) {
        (Some(text), _) => (Kind::Conflict, text.to_owned()),
        (_, Some(text)) => (Kind::ChangedHere, text.to_owned()),
        _ if is_left => (Kind::Left, problem),
        _ => (Kind::Note, problem),
    };
    Finding { name, problem, is_left, kind, tags }
}
