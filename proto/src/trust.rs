//! Scans and verdicts as JSON: what scanners ask and post, and what people see.

#![expect(missing_docs, reason = "docs/openapi.yaml describes the types and their fields")]

mod report;
mod state;

pub use report::{Coverage, DetailedFinding, DetailedReport, FindingList, LINK_BYTES_MAX, System, TITLE_BYTES_MAX};
pub use state::{Admission, ImageState, ScanState};

use crate::browse::{Holder, Time};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Largest result of a scan in bytes of JSON.
pub const REPORT_BYTES_MAX: usize = 8 << 20;
/// Maximum number of findings in it.
pub const REPORTED_MAX: usize = 20_000;
/// Longest text of a finding in bytes.
pub const TEXT_BYTES_MAX: usize = 128;
/// Longest reason of a failure in bytes.
pub const FAILURE_BYTES_MAX: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Unknown,
    Low,
    Medium,
    High,
    Critical,
}

impl Severity {
    /// By their stored numbers.
    pub const ALL: [Self; 5] = [Self::Unknown, Self::Low, Self::Medium, Self::High, Self::Critical];

    /// The severity with this name, in any letter case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|severity| severity.as_str().eq_ignore_ascii_case(name))
    }

    /// The severity with this stored number.
    pub fn numbered(number: usize) -> Self {
        Self::ALL.get(number).copied().unwrap_or(Self::Critical)
    }

    pub const fn as_str(self) -> &'static str {
        ["unknown", "low", "medium", "high", "critical"][self as usize]
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A scanner's question for work.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Wanted {
    pub database: Time,
    pub cursor: Option<String>,
}

/// The answer to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Due {
    pub image: Option<String>,
    pub next: Option<String>,
}

/// The result of a scan. It has either findings or a failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Report {
    pub digest: String,
    pub database: Time,
    pub findings: Option<Vec<Finding>>,
    pub failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Finding {
    pub id: String,
    pub package: String,
    pub installed: String,
    pub severity: Severity,
    pub fixed: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<Time>,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, package, installed, severity, fixed, .. } = self;
        write!(f, "{id} ({severity}) in {package} {installed}, ")?;
        match fixed {
            Some(fixed) => write!(f, "fixed in {fixed}"),
            None => f.write_str("without a fix"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Counts {
    pub critical: u64,
    pub high: u64,
    pub medium: u64,
    pub low: u64,
    pub unknown: u64,
}

impl Counts {
    /// Reads counts by the stored numbers of their severities.
    pub fn of(stored: &[u64]) -> Self {
        let [unknown, low, medium, high, critical] = std::array::from_fn(|at| stored.get(at).copied().unwrap_or(0));
        Self { critical, high, medium, low, unknown }
    }

    /// Adds to the count of one severity.
    pub fn add(&mut self, severity: Severity, number: u64) {
        let count = match severity {
            Severity::Critical => &mut self.critical,
            Severity::High => &mut self.high,
            Severity::Medium => &mut self.medium,
            Severity::Low => &mut self.low,
            Severity::Unknown => &mut self.unknown,
        };
        *count += number;
    }

    /// The sum over all severities.
    pub fn total(self) -> u64 {
        self.present().map(|(_, count)| count).sum()
    }

    /// The severities that occur, worst first.
    pub fn present(self) -> impl Iterator<Item = (Severity, u64)> {
        let counts = [self.unknown, self.low, self.medium, self.high, self.critical];
        Severity::ALL.into_iter().zip(counts).rev().filter(|(_, count)| *count > 0)
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.present().map(|(severity, count)| format!("{count} {severity}")).collect();
        f.write_str(&if parts.is_empty() { "no findings".to_owned() } else { parts.join(", ") })
    }
}

/// The verdicts of all rules about an image, and its last scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Trust {
    pub rules: Vec<Ruling>,
    pub scan: Option<Scan>,
    pub failure: Option<String>,
}

impl Trust {
    /// True if callers who are not exempt cannot pull the image.
    pub fn is_blocked(&self) -> bool {
        self.rules.iter().any(|ruling| ruling.outcome == Outcome::Blocks)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Ruling {
    pub rule: usize,
    /// The namespace whose document has the rule; `None` for the policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub outcome: Outcome,
    pub reason: String,
}

impl Ruling {
    /// The value of `rule` for the policy's list of blocked digests.
    pub const BLOCKED_DIGEST: usize = 0;

    /// The name of the rule in a sentence.
    pub fn source(&self) -> String {
        match (self.rule, self.namespace.as_deref()) {
            (Self::BLOCKED_DIGEST, None) => "the policy".to_owned(),
            (Self::BLOCKED_DIGEST, Some(namespace)) => format!("the namespace {namespace}"),
            (number, namespace) => format!("trust rule {number}{}", crate::admin::namespaces::of_document(namespace)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Passes,
    Warns,
    Blocks,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["passes", "warns", "blocks"][*self as usize])
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Scan {
    pub at: Time,
    pub database: Time,
    pub counts: Counts,
    pub findings: Vec<Finding>,
    pub unlisted: u64,
    pub system: Option<System>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Case {
    #[serde(flatten)]
    pub holder: Holder,
    pub finding: Finding,
    pub state: Option<ImageState>,
}

/// Images that a new policy would block, and the present one does not.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Blocks {
    /// Their number.
    pub count: u64,
    /// Some of them, each with its reason.
    pub listed: Vec<String>,
    /// False if the time was too short for all images.
    pub is_complete: bool,
}
