//! Requests and responses about replication. `/api/v1/cluster` has the same JSON for its rules.

use super::{access::Password, remotes::RemoteSettings};
use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Asks for the state of all rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetReplication {}

/// Gives an order to a rule. The answer has the rules that it has reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SteerReplication {
    /// Name of the rule; `None` for all.
    pub rule: Option<String>,
    /// The order.
    pub order: Order,
}

/// An order to a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplicationOrder"))]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// Copy nothing.
    Pause,
    /// End a pause.
    Resume,
    /// Compare now, and try again what has failed.
    Run {
        /// Replace the tags that are held.
        overwrite: bool,
        /// Carry out the deletions that are stopped.
        delete: bool,
    },
}

/// Maximum number of copies that a [`ReplicationPlan`] names.
pub const PLANNED_MAX: usize = 10_000;

/// Asks what a rule would copy now. It reads both registries, and changes neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanReplication {
    /// Name of an existing rule. Give either this or `settings`.
    pub rule: Option<String>,
    /// A new or changed rule, as for `SetRemote`. It is not stored.
    pub settings: Option<RemoteSettings>,
    /// The password for `username` in `settings`, as for `SetRemote`.
    pub password: Option<Password>,
}

/// The result of a dry run of a rule.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplicationPlan {
    /// Number of tags and untagged images that would be copied.
    pub images: u64,
    /// Size of the manifests and blobs that the target lacks for them.
    pub bytes: u64,
    /// Number of those that the target has already.
    pub present: u64,
    /// The first 10,000 copies.
    pub copies: Vec<PlannedCopy>,
    /// Patterns that match nothing, and differences that the rule would leave.
    pub warnings: Vec<String>,
}

/// A tag or an untagged image that a rule would copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlannedCopy {
    /// Its name at the target.
    pub name: String,
    /// Its size, without what the target has or an earlier copy brings.
    pub bytes: u64,
}

/// Longest time for which a standby asks its home to hand over.
pub const TAKEOVER_MS: u64 = 90_000;

/// Changes the role of this site. The answer has the pairing that was meant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SteerSite {
    /// Name of the rule, or the id of its pairing.
    pub rule: String,
    /// The order.
    pub order: SiteOrder,
}

/// An order about the home of a rule's repositories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum SiteOrder {
    /// Ask the home to hand over.
    TakeOver,
    /// Become the home at once.
    Force,
    /// Remove the pairing, unless this site has taken over.
    Forget,
    /// Remove the pairing in any case. If the rule still runs, the other site becomes the home again.
    Discard,
}

/// Accepts a pairing from an earlier release whose account may not pair sites.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfirmSite {
    /// Name of the rule, or the id of its pairing.
    pub rule: String,
}

/// Asks what this site's retention would remove if it became the home of a rule's repositories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanTakeover {
    /// Name of the rule, or the id of its pairing.
    pub rule: String,
}

/// The tags and untagged images that stay at a replica only because its home keeps them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TakeoverPlan {
    /// Number of those that this site's retention would remove at once.
    pub now: u64,
    /// Number of those that it would remove later.
    pub later: u64,
    /// The names of a few of them.
    pub examples: Vec<String>,
}

impl TakeoverPlan {
    /// The removals in a sentence; `None` if there are none.
    pub fn removals(&self) -> Option<String> {
        let Self { now, later, examples } = self;
        let examples = examples.join(", ");
        (now + later > 0).then(|| {
            format!(
                "retention would remove {now} of the home's tags and images at once and {later} later, like {examples}"
            )
        })
    }
}

/// Asks for all items of a rule that fail, are held, or are reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListDifferences {
    /// Name of the rule.
    pub rule: String,
}

/// The pairing of this site with another one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SiteRole"))]
pub struct Site {
    /// The name of the rule. For a rule of the other site, `@` and the id of that site follow.
    pub id: String,
    /// Patterns of the repositories.
    pub repositories: Vec<String>,
    /// The role of this site: `home`, `replica`, `standby`, `taking over` or `handing over`.
    pub role: String,
    /// For a rule of the other site, its last recorded visit. One is recorded every 10 minutes.
    pub heard: Option<Time>,
    /// For a rule of the other site, the account that has made the pairing.
    #[serde(default)]
    pub account: Option<String>,
    /// True if that account has lost its right, so that the pairing has no effect.
    #[serde(default)]
    pub ended: bool,
    /// The problem and its remedy.
    pub problem: Option<String>,
}

/// The rules, by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Replication {
    /// The rules.
    pub rules: Vec<Rule>,
    /// The role of this site towards other Flotilla clusters, also by their rules.
    #[serde(default)]
    pub sites: Vec<Site>,
}

/// State of a rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplicationRule"))]
pub struct Rule {
    /// Its name.
    pub name: String,
    /// `to` or `from`.
    pub direction: String,
    /// The other registry.
    pub url: String,
    /// True if an operator has paused it.
    pub paused: bool,
    /// Number of changes, tags and repositories that it still has to look at. It includes the next three.
    pub waiting: u64,
    /// Number of those whose last attempt has failed.
    pub failing: u64,
    /// Number of tags that it does not replace without an operator.
    pub held: u64,
    /// Number of deletions that it does not carry out without an operator.
    pub stopped_deletes: u64,
    /// Number of differences that stay, like tags that only the target has.
    pub reported: u64,
    /// Time since which the oldest item waits.
    pub oldest: Option<Time>,
    /// Start of the last comparison.
    pub compared: Option<Time>,
    /// Age of the oldest change that the target may lack.
    #[serde(default)]
    pub lag_seconds: u64,
    /// The most important problem and its remedy.
    pub problem: Option<String>,
    /// Some of the items that fail, are held, or are reported.
    pub items: Vec<Item>,
}

/// A tag, a manifest or a repository that is not as at the source.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplicationItem"))]
pub struct Item {
    /// Its name in this registry.
    pub name: String,
    /// `failing`, `held` or `reported`.
    pub state: String,
    /// The reason.
    pub reason: String,
}

impl Rule {
    /// For example `3 waiting, 1 failing`.
    pub fn state(&self) -> String {
        let counts =
            [(self.waiting, "waiting"), (self.failing, "failing"), (self.held, "held"), (self.reported, "reported")];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}"));
        let first = [(self.paused, "paused"), (self.waiting == 0, "up to date")];
        first
            .into_iter()
            .filter(|(is, _)| *is)
            .map(|(_, text)| text.to_owned())
            .chain(counts)
            .collect::<Vec<_>>()
            .join(", ")
    }
}
