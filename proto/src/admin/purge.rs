//! Permanent deletion. Each request has a dry run, which shows what it would free and what would be lost.

use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Deletes an image permanently, also if it is in the trash, and frees its layers. Layers that another image or a push in progress
/// needs stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PurgeImage {
    /// `REPOSITORY:TAG` or `REPOSITORY@DIGEST`. After a dry run, send its [`Purge::image`]: the tag may have moved.
    pub image: String,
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
    /// For [`PurgeImage`], the image as `REPOSITORY@DIGEST`.
    pub image: Option<String>,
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
    /// Layers of the image that stay.
    pub kept_layers: Vec<KeptLayer>,
    /// The effect on point-in-time restores, and the places where copies remain.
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
