//! The search for vulnerabilities in all images. The page, the API and `flotillactl trust find` show the same answer.

use crate::{
    browse::Time,
    trust::{Case, Counts, Finding, Severity},
};
use serde::{Deserialize, Serialize};

/// Number of rows in a page, unless the request has a `limit`.
pub const ROWS_DEFAULT: usize = 100;
/// Largest `limit`.
pub const ROWS_MAX: usize = 10_000;

/// Ranks the images, vulnerabilities or packages that have findings. Those that run come first, and then the worst.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SearchFindings {
    /// Part of an id or of a package name, in any letter case. A whole CVE id matches only itself.
    pub text: String,
    /// Only this repository, and those below it. Empty for all.
    pub namespace: String,
    /// Only findings of this severity or a worse one.
    pub severity: Option<Severity>,
    /// Only findings with a fixed version.
    pub fixable: bool,
    /// The subject of a row.
    pub by: Grouping,
    /// Number of rows, from 1 to 10,000. The default is 100.
    pub limit: Option<usize>,
    /// `next` of the page before; empty for the first.
    pub cursor: String,
}

/// The subject of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    /// One platform of an image in one repository.
    #[default]
    Image,
    /// The id of a vulnerability.
    Cve,
    /// The name of a package.
    Package,
}

impl Grouping {
    /// All values.
    pub const ALL: [Self; 3] = [Self::Image, Self::Cve, Self::Package];

    /// Its name in queries and in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Image => "image",
            Self::Cve => "cve",
            Self::Package => "package",
        }
    }

    /// The value with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|grouping| grouping.as_str() == name)
    }
}

/// One page of a search. Its totals and its coverage are those of the whole search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Affected"))]
pub struct Ranking {
    /// The rows of a search by image.
    pub images: Vec<Case>,
    /// The rows of a search by CVE or by package.
    pub groups: Vec<FindingGroup>,
    /// Numbers of the matching images, by the severity of their worst matching finding.
    pub totals: Counts,
    /// Number of the matching images that are reported as running.
    pub running: u64,
    /// The images that were searched, and those that could not be.
    pub coverage: SearchCoverage,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
    /// For clients that add up pages: `coverage.unscanned` on the first page, and 0 on all others.
    pub unscanned: u64,
    /// The same for the sum of `coverage.unreadable` and `coverage.pending`, plus 1 if the search is cut.
    pub uncertain: u64,
}

/// A vulnerability or a package, with the images that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Group"))]
pub struct FindingGroup {
    /// The id or the package.
    pub name: String,
    /// Its worst matching finding.
    pub finding: Finding,
    /// Numbers of its images, by the worst severity that it has in each.
    pub images: Counts,
    /// Number of these that are reported as running.
    pub running: u64,
}

/// The extent of a search. An empty result says nothing about the images that it could not search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Searched"))]
pub struct SearchCoverage {
    /// Images with a scan result.
    pub scanned: u64,
    /// Images without one.
    pub unscanned: u64,
    /// Scanned images whose system or content the scanner does not cover.
    pub uncovered: u64,
    /// Scanned images whose system gets no more advisories.
    pub end_of_life: u64,
    /// Scanned images of which only the 100 worst findings were searched, because their report cannot be read.
    pub unreadable: u64,
    /// The same because the time was up. The next search at this node continues with their reports.
    pub pending: u64,
    /// Images that are reported as running, but that the registry does not hold, like those in the trash.
    pub running_absent: u64,
    /// The time of the oldest database behind these scans. Later advisories can be missing.
    pub oldest_database: Option<Time>,
    /// True if the caller may not pull everywhere in the namespace or registry. It does not say that anything is hidden.
    pub is_limited_by_rights: bool,
    /// True if the search has reached its limit of manifests or of groups.
    pub is_cut: bool,
}
