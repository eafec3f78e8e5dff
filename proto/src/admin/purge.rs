//! Permanent deletion. Each request has a dry run, which shows what it would free and what would be lost.

use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Deletes an image permanently, also if it is in the trash or was collected, with its platforms, attachments and layers. Those that
/// something else holds stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PurgeImage {
    /// `REPOSITORY:TAG` or `REPOSITORY@DIGEST`. With `everywhere`, also the digest of an image or a layer alone. After a dry run,
    /// send its [`Purge::image`]: the tag may have moved.
    pub image: String,
    /// Purge the digest in every repository, even with immutable tags, and in the second store. The images that contain it go, too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub everywhere: bool,
    /// The reason, for the audit log. `everywhere` needs one, except in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The [`Purge::plan`] of a dry run. The request is refused if it would remove anything else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Change nothing.
    pub dry_run: bool,
}

/// Empties the trash, and frees the layers that only wait for their deletion. Running images stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct EmptyTrash {
    /// Anything that was deleted later stays in the trash. After a dry run, send its [`Purge::deleted_until`].
    pub deleted_until: Option<Time>,
    /// Change nothing.
    pub dry_run: bool,
}

/// Deletes purged layers from the second store, without waiting for `backup.deletedelay`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PurgeSecondStore {
    /// The layers of later purges stay. After a dry run, send its [`Purge::last_purge`].
    pub last_purge: Option<String>,
    /// Change nothing.
    pub dry_run: bool,
}

/// The effects of a purge, or those that it would have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Purge {
    /// For [`PurgeImage`], the image as `REPOSITORY@DIGEST`, or only the digest if it is purged everywhere.
    pub image: Option<String>,
    /// For [`PurgeImage`], an opaque token for the manifests, tags and layers that go.
    pub plan: Option<String>,
    /// For [`EmptyTrash`], the time of the last deletion that it covers.
    pub deleted_until: Option<Time>,
    /// For [`PurgeSecondStore`], an opaque token for the last purge that it covers.
    pub last_purge: Option<String>,
    /// Bytes that are freed in the store.
    pub bytes: u64,
    /// The part of `bytes` that a push in progress may need. It cannot be pulled, and is freed a minute after the last push to its
    /// repository, unless that push uses it. Always 0 in a dry run.
    pub waiting_bytes: u64,
    /// Images, tags and repositories that can no longer be undeleted.
    pub lost: Names,
    /// Items that stay in the trash, because they are running.
    pub running: Names,
    /// For [`PurgeImage`], all manifests that go.
    pub manifests: Vec<PurgedManifest>,
    /// For [`PurgeImage`], all layers and configurations that go.
    pub layers: Vec<PurgedLayer>,
    /// Platforms and attachments of the image that stay.
    pub kept_manifests: Vec<KeptManifest>,
    /// Layers of the image that stay.
    pub kept_layers: Vec<KeptLayer>,
    /// The places that still have some of the content. In a dry run, those that would.
    pub remaining: Vec<Remainder>,
    /// True if the purge has run, and `remaining` is empty.
    pub complete: bool,
    /// The effect on point-in-time restores, and the copies that the cluster cannot know of.
    pub notes: Vec<String>,
    /// True if the trash has more than one request handles. Send it again for the rest.
    pub more: bool,
}

/// The beginning of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Names {
    /// The first 100 names.
    pub first: Vec<String>,
    /// Length of the whole list.
    pub count: u64,
}

impl Names {
    const LISTED_MAX: usize = 100;

    /// Adds a name to the end.
    pub fn push(&mut self, name: String) {
        self.count += 1;
        if self.first.len() < Self::LISTED_MAX {
            self.first.push(name);
        }
    }
}

/// A layer of a purged image that something else still holds. It can still be pulled there.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeptLayer {
    /// Its digest.
    pub digest: String,
    /// Its size.
    pub bytes: u64,
    /// The images that hold it.
    pub holders: Names,
    /// True if there may be holders that were not found or counted.
    pub more_holders: bool,
}

/// A manifest that a purge removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PurgedManifest {
    /// `REPOSITORY@DIGEST`.
    pub image: String,
    /// Its tags, including deleted ones.
    pub tags: Names,
    /// Time of its first push to the repository.
    pub pushed: Time,
    /// True if it is in the trash, or its repository is.
    pub deleted: bool,
}

/// A layer or configuration that a purge removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PurgedLayer {
    /// Its digest.
    pub digest: String,
    /// Bytes that its copies use in the first store; 0 if it was collected or purged before.
    pub bytes: u64,
}

/// A platform or attachment of a purged image that something else holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeptManifest {
    /// `REPOSITORY@DIGEST`.
    pub image: String,
    /// The reason, for people.
    pub reason: String,
    /// Its tags that are named after a purged image. They move to the trash.
    pub lost_tags: Vec<String>,
}

/// Purged content that still exists somewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PurgeRemainder"))]
pub struct Remainder {
    /// The kind of place.
    pub place: Place,
    /// The exact place and the next step, for people.
    pub detail: String,
    /// The keys of the objects, if the place is a store and has at most 1,000 of them.
    pub keys: Vec<String>,
    /// The time by which it goes by itself, if that is known.
    pub until: Option<Time>,
}

/// The kinds of places in which purged content can remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// Clients can still pull it, because something else holds it.
    Registry,
    /// The first store has objects that no client can pull.
    FirstStore,
    /// The second store has copies.
    SecondStore,
    /// A bucket keeps old versions of deleted objects, or may do so.
    OldVersions,
    /// The blob cache of a member or a stateless node.
    BlobCache,
    /// A metadata backup does not have the purge yet, so a restore from it would serve the image.
    MetadataBackup,
    /// A replica, a replication target or source, or an upstream.
    OtherSite,
    /// The storage of registry:2, during its adoption.
    AdoptedStorage,
}

impl Remainder {
    /// A remainder without keys or a time.
    pub fn new(place: Place, detail: String) -> Self {
        Self { place, detail, keys: Vec::new(), until: None }
    }
}
