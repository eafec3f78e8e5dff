use serde::{Deserialize, Serialize};

/// Collects the garbage that is due, in the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Collect {
    /// Only list what would be deleted.
    pub dry_run: bool,
    /// Also delete manifests without a tag.
    pub delete_untagged: bool,
}

/// Response to [`Collect`]: everything that was deleted, or would be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Collected {
    /// Number of blobs that are kept.
    pub marked: u64,
    /// Digests of the deleted blobs.
    pub blobs: Vec<String>,
    /// Digests of the deleted manifests.
    pub manifests: Vec<String>,
    /// Total size of the deleted blobs in bytes.
    #[serde(default)]
    pub bytes: u64,
    /// Number of deleted links between repositories and blobs. A blob is deleted with its last link.
    #[serde(default)]
    pub links: u64,
    /// Number of dead segment lists whose objects are now deleted from the store.
    #[serde(default)]
    pub lists: u64,
    /// Total size in bytes of those lists that belonged to blobs.
    #[serde(default)]
    pub list_bytes: u64,
    /// True if more garbage is due than this response covers.
    #[serde(default)]
    pub more: bool,
    /// Reason of the breaker, if it has paused garbage collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker: Option<String>,
}

/// The state of garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Collection {
    /// `on`, `paused` or `verify`.
    pub mode: String,
    /// Reason for the pause, given by an operator or the breaker.
    pub reason: String,
    /// True if the breaker paused it.
    pub breaker: bool,
    /// Time of the last change of the mode, in Unix milliseconds; 0 if it was never changed.
    pub since_wall: u64,
    /// Replicated time in milliseconds.
    pub mono: u64,
    /// Bytes that the breaker counted in the last 24 hours.
    pub day_bytes: u64,
    /// Limit of the breaker in bytes. Above it, garbage collection pauses.
    pub day_bytes_max: u64,
    /// Number of blobs whose objects are missing or damaged.
    pub suspects: u64,
    /// The delays.
    pub delays: Delays,
    /// The queues.
    pub queues: Vec<Queue>,
}

/// Delays of garbage collection in milliseconds, as replicated in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Delays {
    /// `gc.grace`
    pub grace_ms: u64,
    /// `gc.promise`
    pub promise_ms: u64,
    /// `gc.deletedelay`
    pub delete_ms: u64,
    /// `gc.sweepdelay`
    pub sweep_ms: u64,
    /// `gc.deleteuntagged`; 0 if it is off
    pub untagged_ms: u64,
}

/// A queue of garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CollectionQueue"))]
pub struct Queue {
    /// Name of the queue.
    pub name: String,
    /// Number of entries, counted up to a limit.
    pub waiting: u64,
    /// Number of due entries, counted up to the same limit.
    pub due: u64,
    /// True if the limit was reached.
    pub more: bool,
    /// Time since the oldest entry became due, in milliseconds; `None` if no entry is due or its time is not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_due_ms: Option<u64>,
}

impl Queue {
    /// Its content, for people; `None` for a queue of a later version.
    pub fn description(&self) -> Option<&'static str> {
        Some(match self.name.as_str() {
            "sessions" => "Unfinished uploads",
            "links" => "Layers that nothing needs",
            "manifests" => "Parts of deleted images",
            "untagged" => "Images without a tag",
            "trash_manifests" => "Deleted images",
            "trash_tags" => "Deleted tags",
            "garbage" => "Data of failed uploads",
            "condemned" => "Collected or duplicate layers in the store",
            "deleting" => "Objects to delete from the store",
            "bereaved" => "Deleted images with attachments",
            "repositories" => "Deleted repositories",
            "hours" => "Checks for leftovers of crashes",
            _ => return None,
        })
    }
}
