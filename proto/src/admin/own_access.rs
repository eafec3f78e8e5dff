//! The groups and rights of the caller.

use serde::{Deserialize, Serialize};

/// Asks for the caller's own groups and rights.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetOwnAccess {}

/// The caller, as the rules see it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnAccess {
    /// Its name in rules; absent without a login.
    pub name: Option<String>,
    /// `admin` or `auditor`, if it has a role.
    pub role: Option<String>,
    /// Its groups, without `@`.
    pub groups: Vec<String>,
    /// At most 1,000 entries, by pattern.
    pub rights: Vec<OwnRights>,
    /// Number of further entries.
    pub more: usize,
    /// The contact of the registry.
    pub contact: Option<String>,
}

/// The rights on some repositories, from one source.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnRights {
    /// A pattern, like `pay/**`.
    pub repositories: String,
    /// Like `pull` and `push`.
    pub rights: Vec<String>,
    /// The rule, its group and its limit to tags, in words.
    pub source: String,
    /// The contact of the namespace.
    pub contact: Option<String>,
}
