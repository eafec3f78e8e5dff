use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// A problem of a node or of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// Ways to solve it, best first. Use a later one only if the earlier ones are impossible: it may give up data. Empty if the
    /// problem ends by itself, or if only `next_step` describes the solution.
    #[serde(default)]
    pub remedies: Vec<Remedy>,
}

impl Problem {
    /// A problem that names no node.
    pub fn new(source: &str, severity: Severity, text: String, next_step: &str) -> Self {
        Self {
            source: source.to_owned(),
            severity,
            text,
            next_step: next_step.to_owned(),
            nodes: Vec::new(),
            remedies: Vec::new(),
        }
    }
}

/// An action that solves a problem. Commands run on a node in `nodes`, or else on the node that has shown the problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    /// A person has to choose among the remedies that follow, because each can give up data. A script must stop here.
    Decide,
    /// Start the nodes that are down.
    StartNodes,
    /// Free up space on the disk of the data directory.
    FreeDiskSpace,
    /// Make the first store work again: start or mount it, free up space, or correct its permissions.
    FixFirstStore,
    /// The same for the second store.
    FixSecondStore,
    /// Push the images that `flotillactl broken` lists.
    PushBrokenImages,
    /// Run `flotillactl verify --hash`, and then repeat the drill.
    VerifyAndDrill,
    /// Check why garbage collection is paused, and run `flotillactl gc resume`.
    ResumeGc,
    /// Run `flotillactl gc purge`, which also empties the trash. Otherwise, wait for garbage collection.
    Purge,
    /// Run `flotillactl store switch --accept-loss`.
    SwitchStore,
    /// Run `flotillactl store replace --accept-loss`.
    ReplaceStore,
    /// Run `flotillactl store take`.
    TakeStore,
    /// Run `flotillactl store yield`.
    YieldStore,
    /// Stop the node, and run `flotilla repair --accept-loss`.
    RepairDisk,
    /// Stop all nodes, and run `flotilla recover --accept-loss` on the one with the latest log entry.
    Recover,
    /// The same with `--ignore-archive`.
    KeepDisks,
    /// Stop all nodes, and run `flotilla restore --second --set-aside`.
    RestoreSecondStore,
    /// Stop all nodes, put the surviving store in `storage`, remove `backup.store`, and run `flotilla restore`.
    RestoreInPlace,
    /// Push the latest images again, and remove the folder `damaged` from the data directory.
    ConfirmLoss,
    /// A remedy of a later version.
    #[serde(other)]
    Unknown,
}

/// Urgency of a problem. The most urgent one sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ProblemSeverity"))]
#[serde(rename_all = "lowercase")]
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
pub struct Workers {
    /// Sorted by name. Each replication rule and webhook endpoint has its own worker.
    pub workers: Vec<Worker>,
}

/// Results of a background worker since the start of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
