//! `PurgeManifests` executes one batch of a purge plan (`inspect::purge`). It removes no manifest that it does not name.

use super::Selection;
use crate::Outcome;
use crate::state::{
    apply::{Applied, Machine, UNSUPPORTED, is_digest, offline},
    guards::protect,
    keys::{Table, key},
    mutant::Mutant,
    records::key_suffixes,
    tables::{TablesError, TablesMut},
    trash_index::{TrashUse, TrashUses},
};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{TAGS_DELETED_MAX, WORK_MAX},
    wire::metadata as wire,
};
use std::collections::BTreeSet;

/// Number of manifests, tags and references after which a command starts no further manifest.
const ITEMS_MAX: usize = 2_000;
const PURGED: Outcome = Outcome::Done(wire::Done { count: 1 });
const REFUSED: Outcome = Outcome::Done(wire::Done { count: 0 });
/// The outcome that makes the proposer repeat the command.
const UNFINISHED: Outcome = Outcome::ManifestShrunk(wire::ManifestShrunk {});

/// Applies `PurgeManifests` to a scratch copy of the state, until it has finished.
pub(crate) fn try_purge_manifests(
    tables: &mut dyn TablesMut,
    command: &wire::PurgeManifests,
) -> Result<(), TablesError> {
    while offline(tables, |machine| machine.purge_manifests(command))? == UNFINISHED {}
    Ok(())
}

impl Machine<'_> {
    pub(in crate::state) fn purge_manifests(&mut self, command: &wire::PurgeManifests) -> Applied {
        let items = || command.images.iter().chain(&command.parts).chain(&command.links);
        if items().count() > WORK_MAX || !items().all(|digest| is_digest(digest)) {
            return Ok(UNSUPPORTED);
        }
        if !self.collects() {
            return Ok(REFUSED);
        }

        let id = command.repository_id.as_ref();
        let mut has_repository = false;
        for table in [Table::RepositoryName, Table::Draining] {
            has_repository |= self.tables.get(&key(table, &[id]))?.is_some();
        }
        if has_repository && let Some(outcome) = self.purge_from_repository(command)? {
            return Ok(outcome);
        }

        // An image that was collected before needs a record, too, or a restore would bring it back.
        for digest in &command.images {
            self.record_purged_manifest(&command.repository, digest)?;
        }
        Ok(PURGED)
    }

    /// Returns an outcome if the command is refused or unfinished.
    fn purge_from_repository(&mut self, command: &wire::PurgeManifests) -> Result<Option<Outcome>, TablesError> {
        let id = command.repository_id.as_ref();
        let repository = self.repository_by_id(id)?;
        let trash = TrashUses::open(&*self.tables, &self.cluster, id)?;
        let images = BTreeSet::from_iter(command.images.iter().cloned());
        let parts = BTreeSet::from_iter(command.parts.iter().cloned());

        let Selection { going, staying, .. } = self.select(&repository, &trash, &images, &parts)?;
        if images.iter().any(|image| staying.contains_key(image)) {
            return Ok(Some(REFUSED));
        }
        for image in images.iter().filter(|_| command.guard.is_some()) {
            let tags = key_suffixes(&*self.tables, Table::TagOf, &[id, image], TAGS_DELETED_MAX as usize)?;
            if let Some(refusal) = tags.iter().find_map(|tag| protect(command.guard.as_ref(), tag)) {
                return Ok(Some(refusal));
            }
        }

        let mut items: usize = 0;
        for (digest, manifest) in going {
            if items >= ITEMS_MAX || !self.purge_manifest(id, &digest, &trash, &mut items)? {
                return Ok(Some(UNFINISHED));
            }
            self.record_purged_manifest(&command.repository, &digest)?;
            self.hide_unneeded_links(id, &manifest.blobs, &trash)?;
            items += 1 + manifest.blobs.len() + manifest.children.len();
        }
        self.hide_unneeded_links(id, &command.links, &trash)?;
        Ok(None)
    }

    /// Removes a manifest and its tags, from the repository and from the trash. Returns false if it has too many tags for one
    /// command. The removed tags are added to `items`.
    fn purge_manifest(
        &mut self,
        id: &[u8],
        digest: &Bytes,
        trash: &TrashUses,
        items: &mut usize,
    ) -> Result<bool, TablesError> {
        // The ordinary delete writes the events, and the tombstones for other sites.
        if let Some(mut manifest) = self.manifest(id, digest)? {
            let mut repository = self.repository_by_id(id)?;
            let tags =
                self.purging(|this| this.remove_tags(&mut repository, digest, &mut manifest, TAGS_DELETED_MAX))?;
            *items += tags.len();
            if manifest.tags > 0 {
                self.put(&key(Table::Manifest, &[id, digest]), &manifest)?;
                self.put_repository(&repository)?;
                self.add_untag_events(&repository, digest, tags)?;
                return Ok(false);
            }
            self.purging(|this| this.remove_image(&mut repository, digest, manifest, tags))?;
        }

        // `trash` may lack the tags that this command has deleted. The stored index has those.
        let mut tags = BTreeSet::new();
        for uses in [trash, &TrashUses::indexed(id)] {
            tags.extend(uses.of(&*self.tables, digest, TrashUse::Tag, WORK_MAX)?);
        }
        *items += tags.len();
        tags.iter().try_for_each(|name| self.erase_tag(id, name))?;
        if tags.len() >= WORK_MAX {
            return Ok(false);
        }

        if let Some(trashed) = self.deleted_manifest(id, digest)? {
            self.remember_manifest(id, digest, &trashed.manifest.unwrap_or_default(), true)?;
            self.take_out_of_trash(id, digest, trashed.until_mono)?;
        }
        Ok(true)
    }

    /// Hides the links to those of the blobs that neither a manifest nor an undelete needs.
    fn hide_unneeded_links(&mut self, id: &[u8], blobs: &[Bytes], trash: &TrashUses) -> Result<(), TablesError> {
        for digest in blobs {
            let Some(link) = self.blob_link(id, digest)?.filter(|link| link.references == 0) else { continue };
            let undelete_needs_it = !trash.of(&*self.tables, digest, TrashUse::Blob, 1)?.is_empty();
            if !undelete_needs_it || self.broken(Mutant::PurgeIgnoresTrash) {
                self.hide_link(id, digest, link)?;
            }
        }
        Ok(())
    }

    fn record_purged_manifest(&mut self, repository: &str, digest: &Bytes) -> Result<(), TablesError> {
        let item = [digest, repository.as_bytes()].concat();
        let record = wire::Purged {
            repository: repository.to_owned(),
            digest: digest.clone(),
            has_recorded_parts: true,
            ..wire::Purged::default()
        };
        self.record_purge(&item, &record)
    }
}
