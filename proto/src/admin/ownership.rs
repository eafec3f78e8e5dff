//! The requests with which admins create, transfer and delete namespaces, and set their quotas.

use serde::{Deserialize, Serialize};

/// Maximum number of owners that an admin names for one namespace.
pub const OWNERS_MAX: usize = 20;

/// Creates a namespace whose name is not in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateNamespace {
    /// Name of the namespace.
    pub namespace: String,
    /// Users and `@groups` who get the right `own`. It may be empty if the policy names an owner.
    #[serde(default)]
    pub owners: Vec<String>,
    /// Limit of its size, like `500GiB`. Without it, the default of the policy applies.
    pub quota: Option<String>,
}

/// Gives a namespace with its images to other owners, and ends a suspension.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferNamespace {
    /// Name of the namespace.
    pub namespace: String,
    /// They replace the owners that an admin has named before. It may be empty if the policy names an owner.
    #[serde(default)]
    pub owners: Vec<String>,
    /// Keep the rules of the document, the robots and the webhooks.
    #[serde(default)]
    pub keep_team: bool,
    /// The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// Moves the repositories of a namespace to the trash, and deletes its document, robots, webhooks and activity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteNamespace {
    /// Name of the namespace.
    pub namespace: String,
    /// Also if some of its images are reported to run.
    #[serde(default)]
    pub force: bool,
    /// The `plan` in the answer to a dry run. The request is refused if its changes or warnings are no longer the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// Changes the quota of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetNamespaceQuota {
    /// Name of the namespace.
    pub namespace: String,
    /// A size like `500GiB`, or `default`.
    pub quota: String,
}

/// The effects of one of these requests, in words.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceChange {
    /// One line for each thing that is added (`+`) or removed (`-`).
    pub changes: Vec<String>,
    /// Rights and settings that stay, although the admin may expect them to end.
    pub warnings: Vec<String>,
    /// An opaque ID of these changes and warnings. After a dry run, send it as the `plan` of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
}
