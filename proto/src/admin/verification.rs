use serde::{Deserialize, Serialize};

/// Starts a verification: checks the metadata for consistency, and compares it with the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Verify {
    /// Also read all blobs and compare them with their digests.
    pub hash: bool,
    /// Maximum number of bytes to read per second; `None` for no limit.
    pub rate: Option<u64>,
}

/// The progress or result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Verification {
    /// Unique ID of this run.
    #[serde(default)]
    pub run: String,
    /// True while the verification runs.
    pub running: bool,
    /// True if the blobs are read and compared with their digests.
    pub hash: bool,
    /// Current phase: `metadata`, `blobs`, `store`, `backups`, `copy`, or `done`.
    pub phase: String,
    /// Number of blobs checked so far.
    pub blobs: u64,
    /// Number of all blobs at the start.
    pub blobs_all: u64,
    /// Number of bytes read.
    pub bytes: u64,
    /// Size of all blobs at the start.
    #[serde(default)]
    pub bytes_all: u64,
    /// Number of objects in the store checked so far.
    pub keys: u64,
    /// Number of blobs already known to be missing or damaged. They do not count as differences.
    pub suspects: u64,
    /// Number of blobs that got new checksums, in place of older ones or none.
    #[serde(default)]
    pub new_checksums: u64,
    /// Descriptions of the differences, each confirmed by a second check. The list has a maximum length.
    pub differences: Vec<String>,
    /// Number of all differences.
    pub differences_all: u64,
    /// Reason if the verification ended early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Verification {
    /// True if the verification is complete and found no differences.
    pub fn is_clean(&self) -> bool {
        !self.running && self.phase == "done" && self.differences_all == 0 && self.error.is_none()
    }
}

/// Response to an undelete request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Undeleted {
    /// Number of tags that point to the restored manifest again.
    pub tags: u64,
}
