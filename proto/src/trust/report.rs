//! The whole result of a scan, as a scanner posts it and as people export it.

use super::{Counts, Finding, Report};
use crate::{browse::Time, wire::metadata as wire};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Longest title of a finding in bytes.
pub const TITLE_BYTES_MAX: usize = 256;
/// Longest link of a finding in bytes.
pub const LINK_BYTES_MAX: usize = 512;

/// A [`Report`] with optional details. The JSON of a `Report` is valid for it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DetailedReport {
    pub digest: String,
    pub database: Time,
    pub findings: Option<Vec<DetailedFinding>>,
    pub failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system: Option<System>,
}

impl From<Report> for DetailedReport {
    fn from(Report { digest, database, findings, failure }: Report) -> Self {
        let findings = findings.map(|findings| findings.into_iter().map(DetailedFinding::from).collect());
        Self { digest, database, findings, failure, system: None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DetailedFinding {
    #[serde(flatten)]
    pub finding: Finding,
    pub title: Option<String>,
    pub link: Option<String>,
}

impl From<Finding> for DetailedFinding {
    fn from(finding: Finding) -> Self {
        Self { finding, title: None, link: None }
    }
}

/// The operating system of an image. Its name is empty if the scanner has found none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct System {
    pub name: String,
    pub coverage: Coverage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Coverage {
    #[default]
    Covered,
    EndOfLife,
    Uncovered,
}

impl From<Coverage> for wire::Coverage {
    fn from(coverage: Coverage) -> Self {
        match coverage {
            Coverage::Covered => Self::Covered,
            Coverage::EndOfLife => Self::EndOfLife,
            Coverage::Uncovered => Self::Uncovered,
        }
    }
}

impl System {
    /// `None` if the scanner has said nothing about it.
    pub fn of(scan: &wire::Scan) -> Option<Self> {
        let coverage = match scan.coverage() {
            wire::Coverage::Covered => Coverage::Covered,
            wire::Coverage::EndOfLife => Coverage::EndOfLife,
            wire::Coverage::Uncovered => Coverage::Uncovered,
        };
        Some(Self { name: scan.system.clone(), coverage }).filter(|system| *system != Self::default())
    }

    /// The reason why the scan may lack findings.
    pub fn gap(&self) -> Option<String> {
        match self.coverage {
            Coverage::Covered => None,
            Coverage::EndOfLife => Some(format!("{self} has reached its end of life")),
            Coverage::Uncovered => Some(format!("the scanner does not cover {self}")),
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.name.is_empty() { "its content" } else { &self.name })
    }
}

/// The findings of one image that pass a filter.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FindingList {
    pub repository: String,
    pub digest: String,
    pub at: Time,
    pub database: Time,
    pub system: Option<System>,
    pub failure: Option<String>,
    pub counts: Counts,
    pub findings: Vec<DetailedFinding>,
    pub unlisted: u64,
}
