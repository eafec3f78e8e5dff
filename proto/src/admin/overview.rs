//! The state of the registry at a glance, and the lists behind the pages of admins and owners.

use super::{Status, findings::SearchCoverage, replication::Replication, stores::SecondStore};
use crate::{browse::Time, trust::Counts};
use serde::{Deserialize, Serialize};

/// Number of days over which the growth of a namespace is stated, with today.
pub const GROWTH_DAYS: u64 = 7;

/// Asks for the overview: of the registry for admins and auditors, and for others of the namespaces that they own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct GetOverview {}

/// The overview.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Overview {
    /// Only for admins and auditors.
    pub health: Option<Health>,
    /// Findings and blocked images.
    pub security: Security,
    /// The last 90 days as far as they are recorded, oldest first.
    pub days: Vec<Day>,
    /// The five largest namespaces.
    pub largest: Vec<NamespaceUsage>,
    /// The five that have grown most.
    pub growing: Vec<NamespaceUsage>,
    /// Up to five whose quota is at least 90 % full, the fullest first.
    pub nearly_full: Vec<NamespaceUsage>,
}

/// The cluster, its backups and its other sites.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Health {
    /// As in `flotillactl status`.
    pub status: Status,
    /// The copies of its data.
    pub backups: Backups,
    /// As in `flotillactl replication status`.
    pub replication: Replication,
}

/// The archive of the metadata and the second store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Backups {
    /// The last moment that can be restored, if there is one.
    pub restorable: Option<Time>,
    /// The second store, if there is one.
    pub second_store: Option<SecondStore>,
    /// Set if a store has not answered. Then the other fields may be absent for that reason.
    pub failure: Option<String>,
}

/// Findings and blocked images. A large registry counts them only every few minutes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Security {
    /// The time of the count.
    pub counted: Time,
    /// Numbers of images by their worst finding.
    pub findings: Counts,
    /// The images that were scanned, and those that were not. Absent if no scanner has ever run.
    pub coverage: Option<SearchCoverage>,
    /// Up to 20 images that are reported as running, and that a new machine could not pull.
    pub blocked_running: Vec<BlockedImage>,
    /// True if there are more, or if not all running images could be judged.
    pub may_have_more_blocked: bool,
}

/// A blocked image that runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BlockedImage {
    /// As it was reported, like `prod/api:v1`.
    pub image: String,
    /// The rule, and its reason.
    pub reason: String,
    /// The sources that report it.
    pub runs: Vec<String>,
}

/// One day in UTC.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Day {
    /// Its start.
    pub start: Time,
    /// At its end: the bytes in the store, or those that the images of the caller's namespaces use.
    pub bytes: u64,
    /// Number of pushed tags.
    pub pushes: u64,
    /// Number of pulls.
    pub pulls: u64,
}

/// The size of a namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceUsage {
    /// Its name.
    pub name: String,
    /// Bytes that its images use.
    pub used: u64,
    /// Their limit.
    pub quota: Option<u64>,
    /// Their change in the last seven days.
    pub growth: i64,
}

impl NamespaceUsage {
    /// The part of its quota that is used.
    pub fn percent(&self) -> Option<u64> {
        self.quota.map(|quota| self.used.saturating_mul(100) / quota.max(1))
    }
}

/// Asks for 100 of the namespaces whose settings the caller may see, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DescribeNamespaces {
    /// Only names that contain this text.
    pub text: String,
    /// `next` of the page before; empty for the first.
    pub cursor: String,
}

/// One page of namespaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceTable {
    /// Its rows.
    pub namespaces: Vec<NamespaceRow>,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
}

/// A namespace with its owners.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceRow {
    /// Its name and size.
    pub usage: NamespaceUsage,
    /// The users and `@groups` whom the policy or an admin has named.
    pub owners: Vec<String>,
}

/// Asks for everybody who has access to a repository of a namespace, each with the rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListMembers {
    /// Name of the namespace.
    pub namespace: String,
}

/// Asks for the last 20 versions of the policy, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct GetPolicyHistory {
    /// The version whose text is wanted.
    pub text_of: Option<u64>,
}

/// One version of the policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyVersion {
    /// Its number.
    pub version: u64,
    /// The time at which it was applied.
    pub applied: Time,
    /// The account that has applied it, if that is known.
    pub by: Option<String>,
    /// Only for the version `text_of`.
    pub text: Option<String>,
}
