//! Requests and responses about what is kept: rollbacks, retention, usage, and repositories in the trash.

use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Effect of retention rules on the present content.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Removals {
    /// Number of tags that go now.
    pub tags: u64,
    /// Number of all tags, without those of cached repositories.
    pub all_tags: u64,
    /// Bytes by which the usage falls, without those of signatures.
    pub bytes: u64,
    /// True if the document is only applied with `number`.
    pub needs_number: bool,
    /// Number of tags and untagged images that go later, unless they are pushed or pulled.
    pub later: u64,
    /// The first 20,000 tags that go now.
    pub listed: Vec<Removal>,
    /// The number that confirms the rules, if they need that. The breaker does not count the removals of confirmed rules.
    pub number: Option<u64>,
    /// Number of untagged images that go now.
    pub untagged: u64,
    /// The first 20,000 of them.
    pub listed_untagged: Vec<Removal>,
    /// Number of the tags and images that go now, although they were pulled within two days.
    pub recently_pulled: u64,
    /// The first 1,000 that go later.
    pub listed_later: Vec<Removal>,
    /// The first 1,000 that stay only while they run.
    pub listed_running: Vec<Removal>,
    /// The first 1,000 repositories that lose their last tag now.
    pub emptied: Vec<String>,
    /// The same for later.
    pub emptied_later: Vec<String>,
}

impl Removals {
    /// Number of the tags and untagged images that go now.
    pub fn now(&self) -> u64 {
        self.tags + self.untagged
    }
}

/// A tag or an untagged image that goes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Removal {
    /// Name of its repository.
    pub repository: String,
    /// Its name; empty for an untagged image.
    pub tag: String,
    /// Digest of its image.
    pub digest: String,
    /// Number of the retention rule that names it, from 1. Of several, the one that has kept it longest.
    pub rule: usize,
    /// The namespace whose document has the rule; `None` for the policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Last recorded pull.
    pub pulled: Option<Time>,
    /// Time at which it goes, if that is later and known.
    pub at: Option<Time>,
    /// The reason why it stays, whatever the rule says.
    pub kept: Option<String>,
}

/// Points a tag to an earlier target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// Name of the repository.
    pub repository: String,
    /// The tag.
    pub tag: String,
    /// Digest to which it must still point.
    pub from: String,
    /// Digest of its new target.
    pub to: String,
}

/// Asks for the state of retention.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetRetention {}

/// State of retention.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Retention {
    /// Number of rules.
    pub rules: usize,
    /// Reason why it removes nothing now.
    pub waits: Option<String>,
    /// The recent runs, oldest first.
    pub runs: Vec<Run>,
}

/// Removals that are undone together.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Run {
    /// Its number.
    pub run: u64,
    /// Version of the policy whose rules it followed.
    pub version: u64,
    /// The namespace whose document it has followed, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Time of its first removal.
    pub began: Time,
    /// Number of removed tags.
    pub tags: u64,
    /// Number of images that went with them, and of untagged ones.
    pub images: u64,
    /// True if an operator has undone it.
    pub undone: bool,
    /// Time at which the first of its tags that are in the trash now leaves it; `None` if none is there.
    pub until: Option<Time>,
}

/// Restores what a run has removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UndoRun {
    /// Number of the run.
    pub run: u64,
}

/// Answer to [`UndoRun`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Undone {
    /// Number of tags that this and earlier requests have restored.
    pub tags: u64,
    /// The same for untagged images.
    #[serde(default)]
    pub untagged: u64,
    /// Number of the others: they exist again, their image or repository was deleted, or they have left the trash.
    pub left: u64,
    /// True if the rules of the run are still at work.
    pub goes_on: bool,
}

/// Asks for the usage of a namespace and of its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetUsage {
    /// The namespace; empty for the whole registry.
    #[serde(default)]
    pub path: String,
}

/// Answer to [`GetUsage`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Usage {
    /// The namespace.
    pub total: Used,
    /// The namespaces directly below it, and all below it that have a quota.
    pub parts: Vec<Used>,
    /// True if there are more than 10,000 parts.
    pub more: bool,
    /// True while the images from before an upgrade are being counted.
    pub counting: bool,
}

/// Usage of a path and of all below it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Used {
    /// The path.
    pub path: String,
    /// Size of the blobs that images reference. A blob counts once in each repository.
    pub bytes: u64,
    /// The part of `bytes` that only untagged images need.
    #[serde(default)]
    pub untagged_bytes: u64,
    /// Limit of `bytes`.
    pub quota: Option<u64>,
    /// Number of repositories.
    pub repositories: u64,
    /// Number of tags.
    pub tags: u64,
    /// Last push.
    pub pushed: Option<Time>,
    /// Last recorded pull.
    pub pulled: Option<Time>,
}

/// Deletes a repository for good. If no repository has the name, it removes those of this name from the trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeRepository {
    /// Its name.
    pub name: String,
    /// Also if its images are reported as running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// Restores the repository of a name that was deleted last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UndeleteRepository {
    /// The name that it had.
    pub name: String,
    /// The name that it gets, if that is another one.
    pub new_name: Option<String>,
}

/// Asks for the first 10,000 repositories in the trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListDeletedRepositories {
    /// Only those of this name, the last one first.
    pub name: Option<String>,
}

/// A repository in the trash.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedRepository {
    /// The name that it had.
    pub name: String,
    /// Number of its tags.
    pub tags: u64,
    /// Size of its blobs and manifests in bytes.
    pub size: u64,
    /// Time of its deletion.
    pub deleted: Time,
    /// Time at which it leaves the trash, if garbage collection is on.
    pub until: Time,
    /// Some of the sources that report images of this name.
    pub runs: Vec<String>,
}
