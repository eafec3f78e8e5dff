use super::Change;
use serde::{Deserialize, Serialize};

/// Everything that keeps a digest or an object of the store. The lists have a maximum length; `more` is true if one is
/// incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Why {
    /// Requested digest or key.
    pub asked: String,
    /// The blob with this digest, if it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blob: Option<StoredBlob>,
    /// Objects of deleted or replaced blobs with this digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub condemned: Vec<Condemned>,
    /// True if garbage collection is not on. Then nothing that clients were able to read is deleted.
    #[serde(default)]
    pub paused: bool,
    /// Repositories that contain the digest, or did until recently.
    pub places: Vec<Holder>,
    /// State of the object, if a key was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Object>,
    /// True if a list is incomplete.
    pub more: bool,
}

/// A stored blob, which several repositories can share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoredBlob {
    /// Size in bytes.
    pub size: u64,
    /// True if its objects are missing or damaged. The blob then counts as absent until it is pushed again.
    pub suspect: bool,
    /// Number of repositories that share the blob.
    pub links: u64,
    /// Keys of its objects.
    pub objects: Vec<String>,
}

/// Objects of a deleted or replaced blob. They will be deleted from the store; a new push of the digest creates new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Condemned {
    /// Total size in bytes.
    pub bytes: u64,
    /// Time since the objects were condemned, in milliseconds.
    pub age_ms: u64,
    /// Time until the objects can be deleted, in milliseconds; 0 means now.
    pub left_ms: u64,
    /// Keys of the objects whose deletion has not begun.
    pub objects: Vec<String>,
}

/// A repository that contains the digest, or did until recently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ContentHolder"))]
pub struct Holder {
    /// Name of the repository.
    pub repository: String,
    /// True if the repository is deleted, and its content is being removed.
    pub deleted: bool,
    /// Link to the digest as a blob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Link>,
    /// Manifest with the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<ManifestHolders>,
    /// Deleted manifest with the digest, which can be undeleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash: Option<Trash>,
}

/// A link of a repository to a blob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Link {
    /// Number of manifests that reference the blob.
    pub references: u64,
    /// Digests of these manifests; the list can be incomplete.
    pub manifests: Vec<String>,
    /// Remaining lease of an unreferenced link, in milliseconds; 0 if it can be collected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

/// A manifest, and everything that holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ManifestHolders {
    /// Media type.
    pub media_type: String,
    /// First push.
    pub pushed: Change,
    /// Tags that point to it.
    pub tags: Vec<TagHolder>,
    /// Indexes that list it.
    pub parents: Vec<String>,
    /// Digest of its subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// True if the subject exists. It holds this manifest if it is held itself.
    pub subject_there: bool,
    /// Digests of its referrers. They do not hold this manifest.
    pub referrers: Vec<String>,
    /// Set if the manifest lost an index or subject that held it: time until it is checked for deletion, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub review_ms: Option<u64>,
    /// Time for which it has had no tag, in milliseconds; `None` if it has tags or is held otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untagged_ms: Option<u64>,
    /// Time until an untagged manifest is checked for deletion, in milliseconds; `None` if it is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untagged_left_ms: Option<u64>,
    /// Set if the manifest is cached from an upstream: time since it was last pulled, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused_ms: Option<u64>,
    /// Time since the last recorded pull, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pulled_ms: Option<u64>,
    /// Time for which garbage collection keeps it for a rollback or an undo, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
    /// Some of the sources that report it as running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<String>,
    /// Without a tag, what keeps it from retention and garbage collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<String>,
}

/// A tag that points to a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TagHolder {
    /// Name of the tag.
    pub tag: String,
    /// Last change of the tag.
    pub set: Change,
    /// The rule of the policy that names the tag, and how long it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<String>,
}

/// State of a deleted manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TrashState"))]
pub struct Trash {
    /// Time for which it can be undeleted, in milliseconds; 0: only while garbage collection is not on.
    pub left_ms: u64,
    /// Its deletion.
    pub deletion: Change,
    /// Time of the deletion in Unix milliseconds.
    #[serde(default)]
    pub at_wall: u64,
    /// Tags that are restored with it.
    pub tags: Vec<String>,
}

/// An object of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Object {
    /// `unknown`, `upload` (of an open session), `blob`, `condemned`, `garbage`, `deleting`, or `recorded` if the queues are too
    /// long to find the exact state.
    pub state: String,
    /// Time since the object entered this state, in milliseconds, if it is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Time until the next step is due, in milliseconds; 0 means now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<u64>,
    /// ID of the segment list, the same as that of the session that wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub list: Option<String>,
}

/// Deleted manifests and tags of a repository that can be undeleted. The lists have a maximum length; `more` is true if one is
/// incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Deleted {
    /// Deleted manifests.
    pub manifests: Vec<DeletedManifest>,
    /// Tags that were deleted without their manifest.
    pub tags: Vec<DeletedTag>,
    /// True if a list is incomplete.
    pub more: bool,
}

/// A deleted manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedManifest {
    /// Digest of the manifest.
    pub digest: String,
    /// State and tags of the manifest.
    #[serde(flatten)]
    pub trash: Trash,
}

/// A deleted tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedTag {
    /// Name of the tag.
    pub tag: String,
    /// Digest of its manifest.
    pub digest: String,
    /// Time for which it can be undeleted, in milliseconds; 0: only while garbage collection is not on.
    pub left_ms: u64,
    /// Its deletion.
    pub deletion: Change,
    /// Time of the deletion in Unix milliseconds.
    #[serde(default)]
    pub at_wall: u64,
}
