//! Requests about the first and the second blob store, and about the images whose blobs are lost.

use super::Moment;
use serde::{Deserialize, Serialize};

/// Asks for the blob stores, and for the progress of the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetStores {}

/// Makes the second store the first one. It is done when [`Stores::generation`] has reached that of the answer, and
/// [`Stores::is_checking`] is false.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SwitchStore {
    /// Also if the first store is lost. Blobs that were not copied yet become suspect.
    pub accept_loss: bool,
}

/// Continues with an empty blob store after the loss of the old one. All blobs become suspect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplaceStore {}

/// A change of the first store that has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoreChange {
    /// The generation after the change.
    pub generation: u64,
    /// The next steps after the change.
    pub message: String,
}

/// The blob stores of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Stores {
    /// Driver and location of the store that takes the pushes.
    pub first: String,
    /// Grows whenever another store becomes the first one.
    pub generation: u64,
    /// True while a switch is asked for, but not carried out.
    pub is_switching: bool,
    /// True after such a change, until the leader has looked for all blobs in the first store.
    pub is_checking: bool,
    /// True while that check only copies blobs from the second store. Pushes do not wait for it.
    #[serde(default)]
    pub is_refilling: bool,
    /// True if too few voters answer the node. Without a leader, no check ends.
    #[serde(default)]
    pub lacks_majority: bool,
    /// True if the first store is the one in `backup.store` of this node.
    pub is_swapped: bool,
    /// The copy, if the node has `backup.store`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second: Option<SecondStore>,
}

/// The store that has the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SecondStore {
    /// Driver and location.
    pub location: String,
    /// False until the first copy is complete.
    pub is_whole: bool,
    /// Progress of the first copy in bytes.
    pub copied_bytes: u64,
    /// Size of all blobs in bytes.
    pub all_bytes: u64,
    /// The last moment that can be restored from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Moment>,
    /// Age of the oldest change that it lacks, in milliseconds. Absent unless it is whole and can be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// Reasons why the cluster cannot switch to it now.
    pub obstacles: Vec<String>,
}

/// Asks for a page of the images that need a suspect blob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ListBrokenImages {
    /// `next` of the page before; empty for the first.
    pub cursor: String,
}

/// A page of broken images. It can be empty although others follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BrokenImages {
    /// The images, by repository.
    pub images: Vec<BrokenImage>,
    /// Cursor of the next page; absent after the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// An image that lacks a blob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BrokenImage {
    /// Name of its repository.
    pub repository: String,
    /// Digest of its manifest or index.
    pub digest: String,
    /// Up to 100 of its tags.
    pub tags: Vec<String>,
}

impl BrokenImage {
    /// The names with which it is pulled: one for each tag, or the one with its digest.
    pub fn names(&self) -> Vec<String> {
        match self.tags.as_slice() {
            [] => vec![format!("{}@{}", self.repository, self.digest)],
            tags => tags.iter().map(|tag| format!("{}:{tag}", self.repository)).collect(),
        }
    }
}
