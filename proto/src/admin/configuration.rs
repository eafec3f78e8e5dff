//! Requests and responses about a directory of configuration files: the policy, teams, robots, upstreams and replication rules.

use super::{access::Password, retention::Removals};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The text of each file, by its path within the directory, like `teams/pay.yml`.
pub type Files = BTreeMap<String, String>;

/// Asks for the files that describe the present configuration. They contain no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExportConfiguration {}

/// Asks how the registry differs from a directory of files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanConfiguration {
    /// The text of each file, by its path within the directory, like `teams/pay.yml`.
    pub files: Files,
    /// Secret values by names like `webhooks/pay/deploy/url`. Those that are left out stay as they are. Only admins may send any.
    #[serde(default)]
    pub secrets: BTreeMap<String, Password>,
    /// Remove what exists only in the registry.
    #[serde(default)]
    pub prune: bool,
}

/// Makes all changes of a plan at once, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyConfiguration {
    /// The text of each file, by its path within the directory.
    pub files: Files,
    /// Secret values, as for the plan.
    #[serde(default)]
    pub secrets: BTreeMap<String, Password>,
    /// Remove what exists only in the registry.
    #[serde(default)]
    pub prune: bool,
    /// The `id` of the plan. If the changes are no longer those, nothing is changed.
    pub plan: String,
    /// `removals.number` of the plan, if it has one.
    pub removes: Option<u64>,
    /// Where people find the files, like the URL of a Git repository. The web UI shows it to owners, unless it is empty.
    #[serde(default)]
    pub source: String,
}

/// The differences between the registry and a directory of files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConfigurationPlan {
    /// Stands for these changes.
    pub id: String,
    /// Lines for what comes (`+ …`), goes (`- …`) and is replaced (`~ …`), by file.
    pub changes: BTreeMap<String, Vec<String>>,
    /// What exists only in the registry and stays, by the file that would have it. With `prune`, it is among the changes.
    pub only_in_registry: BTreeMap<String, Vec<String>>,
    /// The robots that are created, and get a secret.
    pub new_robots: Vec<String>,
    /// The names of the secrets that an apply needs, and that the request lacks.
    pub missing_secrets: Vec<String>,
    /// Parts that are valid, but probably not meant.
    pub warnings: Vec<String>,
    /// Reasons why the files cannot be applied.
    pub mistakes: Vec<FileMistake>,
    /// What retention would remove, if its rules change.
    pub removals: Option<Removals>,
}

impl ConfigurationPlan {
    /// True if the registry differs from the files.
    pub fn has_drift(&self) -> bool {
        !self.changes.is_empty() || !self.only_in_registry.is_empty()
    }
}

/// A mistake in a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FileMistake {
    /// The path of the file within the directory.
    pub file: String,
    /// From 1.
    pub line: usize,
    /// The problem, and how to fix it.
    pub message: String,
}

impl fmt::Display for FileMistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.message)
    }
}

/// The result of an apply.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AppliedConfiguration {
    /// The secret of each new robot, by its name. It is never shown again.
    pub robot_secrets: BTreeMap<String, Password>,
    /// Set if the changes are in effect, but have not reached the metadata backup.
    pub warning: Option<String>,
}
