use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// A problem of a node or of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Problem {
    /// Feature that reports it, like `store` or `replication`.
    pub source: String,
    /// Its urgency.
    pub severity: Severity,
    /// Description.
    pub text: String,
    /// Command to run, or page of the manual to read.
    pub next_step: String,
    /// IDs of the nodes that report it about themselves; empty for a problem of the cluster.
    #[serde(default)]
    pub nodes: Vec<u64>,
}

impl Problem {
    /// A problem that names no node.
    pub fn new(source: &str, severity: Severity, text: String, next_step: &str) -> Self {
        Self { source: source.to_owned(), severity, text, next_step: next_step.to_owned(), nodes: Vec::new() }
    }
}

/// Urgency of a problem. The most urgent one sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    /// Clients are refused, or data or access is at risk.
    Critical,
    /// Clients are served, but an operator has to act.
    #[serde(other)]
    Warning,
}

impl Severity {
    /// The name, as in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// The background workers of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Workers {
    /// Sorted by name. Each replication rule and webhook endpoint has its own worker.
    pub workers: Vec<Worker>,
}

/// Results of a background worker since the start of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Worker {
    /// Name in logs and metrics.
    pub name: String,
    /// True if it only runs on the leader, and this node does not lead.
    pub standby: bool,
    /// Start of the pass that runs now.
    pub running_since: Option<Time>,
    /// End of the last pass that succeeded.
    pub last_success: Option<Time>,
    /// End of the last pass that failed.
    pub last_failure: Option<Time>,
    /// Error of that pass.
    pub last_error: Option<String>,
    /// Number of failed passes since the last success.
    pub failures: u32,
}
