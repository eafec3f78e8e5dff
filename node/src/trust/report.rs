//! The whole report of a scan. It is a blob with a JSON list of findings, worst first. It has no times and names no image, so equal
//! results share it. The state has only its summary, for the rules, and its search terms.

use super::findings::summarize;
use bytes::Bytes;
use flotilla_client::{text::visible, words::count};
use flotilla_proto::{
    oci::{Algorithm, Digest},
    trust::{DetailedFinding, Finding},
    wire::metadata as wire,
};
use sha2::{Digest as _, Sha256};
use std::{cmp::Reverse, collections::BTreeSet};

/// The start of the SHA-256 of an id or a package name in lower case. A search confirms each hit in the report.
pub(crate) type Term = [u8; 4];

pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
    pub(crate) json: Bytes,
    pub(crate) digest: Digest,
}

/// The texts that become terms. They are stored with a report, so they must not change.
fn search_names(finding: &Finding) -> [&str; 3] {
    [&finding.id, &finding.package, finding.package.rsplit([':', '/']).next().unwrap_or_default()]
}

pub(crate) fn term(text: &str) -> Term {
    let hash = Sha256::digest(text.to_ascii_lowercase());
    [hash[0], hash[1], hash[2], hash[3]]
}

/// `terms` is a result of [`Report::terms`].
pub(crate) fn has_term(terms: &[u8], term: Term) -> bool {
    terms.as_chunks().0.binary_search(&term).is_ok()
}

/// True for a text that may become a link on the page.
pub(crate) fn is_link(text: &str) -> bool {
    (text.starts_with("https://") || text.starts_with("http://")) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl Report {
    pub(crate) fn new(mut all: Vec<DetailedFinding>) -> Self {
        for detailed in &mut all {
            detailed.finding.seen = None;
            detailed.link.take_if(|link| !is_link(link));
        }
        all.sort_unstable();
        all.dedup_by(|one, other| one.finding == other.finding);
        all.sort_by_key(|detailed| Reverse((detailed.finding.severity, detailed.finding.fixed.is_some())));
        let json = Bytes::from(serde_json::to_vec(&all).expect("texts can always be written"));
        let findings = all.into_iter().map(|detailed| detailed.finding).collect();
        Self { findings, digest: Digest::of(Algorithm::Sha256, &json), json }
    }

    /// The summary with the times of a first scan.
    pub(crate) fn summary(&self) -> wire::Findings {
        summarize(self.findings.clone(), None, &wire::Cluster::default())
    }

    /// The terms of all ids and packages, sorted and joined.
    pub(crate) fn terms(&self) -> Vec<u8> {
        let terms: BTreeSet<Term> = self.findings.iter().flat_map(search_names).map(term).collect();
        terms.into_iter().flatten().collect()
    }

    /// The record for one image. It keeps only those times of `summary` that differ from the first scan.
    pub(crate) fn record(
        &self,
        summary: wire::Findings,
        before: Option<&wire::Findings>,
        scope: &[String],
        now_wall: u64,
    ) -> wire::Findings {
        let first_wall = match before {
            Some(before) if before.first_wall > 0 => before.first_wall,
            _ => summary.worst.iter().map(|finding| finding.seen_wall).min().unwrap_or(now_wall),
        };
        let if_late = |(position, wire::Finding { since_mono, fixable_mono, seen_wall, .. })| {
            let is_late = seen_wall != first_wall || since_mono.iter().chain(&fixable_mono).any(|since| *since > 0);
            is_late.then_some(wire::LateFinding { position, since_mono, fixable_mono, seen_wall })
        };
        let late: Vec<_> = (0..).zip(summary.worst).filter_map(if_late).collect();
        wire::Findings {
            worst: Vec::new(),
            report: if self.findings.is_empty() { Bytes::new() } else { self.digest.to_bytes().into() },
            first_wall,
            has_other_scanner: !late.is_empty()
                && before.is_some_and(|before| before.has_other_scanner || before.scope != scope),
            late,
            scope: scope.to_vec(),
            clock_offset_ms: summary.clock_offset_ms,
        }
    }

    /// Describes the findings that the earlier result lacks or rates lower; empty if there are none. `terms` are those of its report.
    pub(crate) fn news(&self, before: &[wire::Finding], terms: Option<&[u8]>) -> String {
        let is_new = |finding: &&Finding| {
            let is_as_severe = |known: &wire::Finding| known.since_mono.len() > finding.severity as usize;
            match (before.iter().find(|known| known.id == finding.id), terms) {
                (Some(known), _) => !is_as_severe(known),
                (None, Some(terms)) if !has_term(terms, term(&finding.id)) => true,
                (None, _) => !before.iter().any(|counted| counted.more > 0 && is_as_severe(counted)),
            }
        };
        let mut new = self.findings.iter().filter(is_new);
        let Some(worst) = new.next().map(|worst| visible(&worst.to_string()).into_owned()) else {
            return String::new();
        };
        match new.count() {
            0 => worst,
            more => format!("{worst}, and {}", count(more as u64, "more finding")),
        }
    }
}
