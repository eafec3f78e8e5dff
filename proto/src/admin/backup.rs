use serde::{Deserialize, Serialize};

/// Archive of the metadata in the blob store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Backup {
    /// Common prefix of its objects in the store.
    pub prefix: String,
    /// Moments that can be restored, oldest first. Between two spans there is a hole. Empty until there is a snapshot.
    pub spans: Vec<Span>,
    /// The newest snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Moment>,
    /// Length of this snapshot in bytes.
    pub snapshot_bytes: u64,
    /// Wall time of the response in Unix milliseconds.
    pub now_wall: u64,
    /// Time from which deleted blobs are kept, in Unix milliseconds. Images of earlier moments may lack blobs.
    pub blobs_from_wall: u64,
}

/// Moments without a gap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Span {
    /// The first moment.
    pub from: Moment,
    /// The last moment.
    pub to: Moment,
}

/// A moment in the history of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Moment {
    /// Index of the last log entry.
    pub index: u64,
    /// Time of the proposing node in Unix milliseconds.
    pub wall: u64,
}

/// The result of the last `flotilla restore --drill` of one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LastDrill {
    /// True for the second store, false for the first.
    pub is_second_store: bool,
    /// Time at which it ended, in Unix milliseconds.
    pub wall: u64,
    /// True if it restored the metadata, and found nothing missing.
    pub has_passed: bool,
}

/// Result of a decision about the blob store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Decided {
    /// Description of the effect, and the next steps.
    pub message: String,
}
