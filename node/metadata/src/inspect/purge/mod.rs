//! Plans a purge. Its first step is applied to an overlay of the state, so the preview follows the same rules as the purge itself.
//!
//! `image` plans the purge of an image or a layer, and `trash` that of the trash. `tags` resolves the name that the operator has
//! given, `targets` finds the images that contain a digest, and `holders` names what keeps a layer.

mod holders;
mod image;
mod tags;
mod targets;
mod trash;

pub use image::{ImageRefusal, PurgeTarget};
pub use tags::{TagTarget, TargetState};

use crate::{
    Error, View,
    query::StoredCopies,
    state::{
        keys::{Table, key},
        records::{get, key_suffixes},
    },
};
use bytes::Bytes;
use flotilla_proto::{admin::purge::Purge, metadata::TAGS_DELETED_MAX, oci::Digest, wire::metadata as wire};
use std::collections::BTreeMap;

/// The effects of a purge, and the commands that cause them.
#[derive(Debug, Default)]
pub struct PurgePlan {
    /// The preview for the operator, without the places outside of the registry.
    pub report: Purge,
    /// The blobs that lose their last link, or have lost it before, by their stored digest.
    pub blobs: BTreeMap<Bytes, StoredCopies>,
    /// The commands that purge an image, in their order.
    pub image_commands: Vec<wire::PurgeManifests>,
    /// The digest, if the purge is that of a layer. The other layers of its images may then stay.
    pub leaked_layer: Option<Digest>,
    /// The commands that empty the trash, in their order.
    pub trash_commands: Vec<wire::EmptyTrash>,
    /// The ids of the deleted repositories to drain after them.
    pub repositories: Vec<Bytes>,
}

/// The text of a digest in its stored form.
pub fn digest_text(digest: &[u8]) -> String {
    Digest::from_bytes(digest).map(|digest| digest.to_string()).unwrap_or_default()
}

impl View {
    /// The record of a manifest in a repository or in its trash. `digest` is in its stored form.
    pub fn live_or_deleted(&self, id: &[u8], digest: &[u8]) -> Result<Option<wire::Manifest>, Error> {
        let live = get::<wire::Manifest>(self.tables(), &key(Table::Manifest, &[id, digest]))?;
        let deleted = get::<wire::Trashed>(self.tables(), &key(Table::Trash, &[id, digest]))?;
        Ok(live.or(deleted.and_then(|deleted| deleted.manifest)))
    }

    /// The names of a live or deleted manifest: one for each tag, or else the one with its digest.
    fn image_names(&self, repository: &wire::Repository, digest: &[u8]) -> Result<Vec<String>, Error> {
        let wire::Repository { id, name, .. } = repository;
        let mut names = Vec::new();
        for table in [Table::TagOf, Table::TrashTagOf] {
            let tags = key_suffixes(self.tables(), table, &[id, digest], TAGS_DELETED_MAX as usize)?;
            names.extend(tags.iter().map(|tag| format!("{name}:{}", String::from_utf8_lossy(tag))));
        }
        if names.is_empty() {
            names.push(format!("{name}@{}", digest_text(digest)));
        }
        Ok(names)
    }

    /// The ids of at most `limit` repositories that link a blob.
    fn linking_repositories(&self, digest: &[u8], limit: usize) -> Result<Vec<Bytes>, Error> {
        Ok(key_suffixes(self.tables(), Table::Location, &[digest, &[Table::Link as u8]], limit)?)
    }

    fn stored_link(&self, id: &[u8], digest: &[u8]) -> Result<Option<wire::Link>, Error> {
        Ok(get(self.tables(), &key(Table::Link, &[id, digest]))?)
    }
}
