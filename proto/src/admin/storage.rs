//! The storage breakdown: the bytes of the blob store by category and by namespace.

use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Asks for the storage breakdown. A node reuses a recent one. In a large registry, computing a new one can take a minute: ask
/// again while the answer is [`Storage::pending`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct GetStorage {
    /// List the repositories of this namespace, in place of the namespaces.
    pub namespace: String,
    /// Also list the whole store, and name what the breakdown does not explain. That takes one request for every 1,000 objects.
    pub compare: bool,
}

/// The storage breakdown of the first store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Storage {
    /// True if a new breakdown is still being computed. The other fields are then from the previous one, or empty.
    pub pending: bool,
    /// The moment that the figures describe.
    pub measured: Option<Time>,
    /// The sum of the categories.
    pub bytes: u64,
    /// Each byte is in exactly one of them.
    pub categories: Vec<Category>,
    /// The largest namespaces, or the largest repositories of the requested namespace. A repository without a slash in its name
    /// counts as a namespace.
    pub holders: Vec<Holder>,
    /// Number of smaller holders that are not listed.
    pub more_holders: u64,
    /// Set if the store was listed.
    pub comparison: Option<Comparison>,
}

/// One kind of content. A layer that fits several kinds counts for the first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Category {
    /// `tagged`, `untagged`, `cache`, `trash`, `uploads`, `pending_deletion` or `backups`.
    pub name: String,
    /// The name for people.
    pub title: String,
    /// Its size.
    pub bytes: u64,
    /// The time at which its space is freed under the settings in force.
    pub freed: String,
    /// Advice on freeing it sooner.
    pub sooner: String,
}

/// The layers of a namespace or a repository, including those of its trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StorageHolder"))]
#[serde(default)]
pub struct Holder {
    /// Its name.
    pub name: String,
    /// Bytes that nobody else has. Deleting it frees these.
    pub exclusive_bytes: u64,
    /// Bytes that another namespace or repository has, too.
    pub shared_bytes: u64,
}

/// A listing of the store, compared with the breakdown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Comparison {
    /// Size of all listed objects.
    pub listed_bytes: u64,
    /// The listed objects that are in no category, the largest group first.
    pub remainders: Vec<Remainder>,
    /// Bytes of blobs that the breakdown has, but the listing lacks.
    pub missing_bytes: u64,
    /// Space that no listing shows, such as old object versions.
    pub notes: Vec<String>,
}

/// Objects in the store that have the same explanation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StorageRemainder"))]
#[serde(default)]
pub struct Remainder {
    /// The explanation.
    pub text: String,
    /// Their number.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
}
