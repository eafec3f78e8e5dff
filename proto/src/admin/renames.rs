//! The requests that rename repositories and namespaces.

use serde::{Deserialize, Serialize};

/// Time for which pulls of a former name work if none is chosen.
pub const FORWARD: &str = "30d";

/// Renames a repository in one step, with its history, signatures and trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RenameRepository {
    /// The present name.
    pub from: String,
    /// The new name, which must not be in use.
    pub to: String,
    /// Time for which pulls of the old name still work, with the permissions of the new one; `30d` by default.
    pub forward: Option<String>,
    /// The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// Renames a namespace in one step, with its repositories, settings, robots, webhooks and activity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RenameNamespace {
    /// The present name.
    pub from: String,
    /// The new name, which must not be in use.
    pub to: String,
    /// Time for which pulls of the old names still work, with the permissions of the new ones; `30d` by default.
    pub forward: Option<String>,
    /// The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}
