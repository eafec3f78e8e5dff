//! Trash: deleted manifests (with their bodies) and deleted tags can be undeleted until their lease ends. The blobs of a
//! deleted manifest stay available, because its links wait for the same period.

use super::apply::{Applied, Machine};
use super::cached::is_cached;
use super::keys::{Table, key, queued, split_queued};
use super::levels;
use super::manifests::MANIFEST_UNKNOWN;
use super::mutant::Mutant;
use super::parts::blobs_of;
use super::records::{damaged, scan};
use super::retention::run_entry;
use super::tables::TablesError;
use super::tags::TAG_UNKNOWN;
use super::trash_index::ENTRIES_PER_COMMAND;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::metadata::{TAGS_DELETED_MAX, WORK_MAX};
use flotilla_proto::wire::metadata as wire;
use wire::EventKind;

/// The manifest whose removal deletes a tag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GoesWith {
    Nothing,
    /// The one that the tag points to.
    Manifest,
    /// The one that the tag is named after (`signatures`).
    Subject,
}

impl Machine<'_> {
    /// Copies a manifest to the trash before it is deleted.
    pub(super) fn trash_manifest(
        &mut self,
        id: &[u8],
        digest: &[u8],
        manifest: &wire::Manifest,
    ) -> Result<(), TablesError> {
        if let Some(older) = self.get::<wire::Trashed>(&key(Table::Trash, &[id, digest]))? {
            self.forget_manifest(id, digest, older.until_mono)?;
        }
        self.add_tombstone(id, digest, digest)?;
        let sparse = !self.has_all(id, &manifest.children)?;
        let until_mono = self.lease_end();
        let manifest = wire::Manifest { tags: 0, waits: None, uncounted: false, ..manifest.clone() };
        let (at_wall, by) = (self.cluster.wall, self.actor());
        let trashed = wire::Trashed { manifest: Some(manifest), until_mono, at_wall, sparse, by, ..Default::default() };
        if let Some(body) = self.tables.get(&key(Table::ManifestBody, &[id, digest]))? {
            self.tables.put(&key(Table::TrashBody, &[id, digest]), &body)?;
        }
        self.put(&key(Table::Trash, &[id, digest]), &trashed)?;
        self.locate(Table::Trash, id, digest)?;
        self.add_to_index(&key(Table::Trash, &[id, digest]))?;
        self.mark(&queued(Table::TrashDue, until_mono, id, digest))
    }

    /// Copies a tag to the trash before it is deleted.
    pub(super) fn trash_tag(
        &mut self,
        id: &[u8],
        name: &[u8],
        tag: &wire::Tag,
        cause: GoesWith,
    ) -> Result<(), TablesError> {
        let record = key(Table::TrashTag, &[id, name]);
        if let Some(older) = self.get::<wire::TrashedTag>(&record)? {
            self.forget_tag(id, name, &older)?;
        }
        // At each site, a signature stays as long as its image.
        if cause != GoesWith::Subject {
            self.add_tombstone(id, name, &tag.digest)?;
        }
        let (until_mono, at_wall, by) = (self.lease_end(), self.cluster.wall, self.actor());
        let wire::Tag { digest, version, .. } = tag.clone();
        let (with_manifest, with_subject) = (cause == GoesWith::Manifest, cause == GoesWith::Subject);
        let former = self.cluster.retention.is_some().then(|| tag.clone());
        let run = self.removal.filter(|_| cause == GoesWith::Nothing).map_or(0, |removal| removal.run);
        let trashed =
            wire::TrashedTag { digest, version, until_mono, at_wall, with_manifest, by, with_subject, former, run };
        self.put(&record, &trashed)?;
        self.add_to_index(&record)?;
        if run > 0 {
            self.mark(&run_entry(run, until_mono, id, name))?;
        }
        self.mark(&queued(Table::TrashTagDue, until_mono, id, name))?;
        if with_manifest {
            self.mark(&key(Table::TrashTagOf, &[id, &tag.digest, name]))?;
        }
        Ok(())
    }

    /// True if an item whose grace period ends at `until_mono` can be undeleted. While collection is paused, this is possible
    /// after the grace period too. The item is complete if the pause began within that period; otherwise its signatures may have
    /// left already.
    pub(super) fn can_return(&self, until_mono: u64) -> bool {
        until_mono > self.cluster.mono || !self.collects() && !self.broken(Mutant::ReturnNotInPause)
    }

    pub(super) fn undelete_manifest(&mut self, command: &wire::UndeleteManifest) -> Applied {
        let Some(mut repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let (id, digest) = (repository.id.clone(), command.digest.as_ref());
        let trashed: Option<wire::Trashed> = self.get(&key(Table::Trash, &[&id, digest]))?;
        let Some(trashed) = trashed.filter(|trashed| self.can_return(trashed.until_mono)) else {
            return Ok(MANIFEST_UNKNOWN);
        };
        let live = self.manifest(&id, digest)?;
        let created = live.is_none();
        let mut manifest = match live {
            Some(live) => live,
            None => {
                let kept = trashed.manifest.unwrap_or_default();
                let mut parts = match self.platforms_to_restore(&id, digest)? {
                    Ok(platforms) => platforms,
                    Err(rejected) => return Ok(Outcome::ManifestRejected(rejected)),
                };
                parts.extend(self.attachments_to_restore(&repository, &command.digest, &parts)?);
                let blobs = [blobs_of(&parts), kept.blobs.clone()].concat();
                if let Some(refusal) = self.check_room(command.guard.as_ref(), &id, &blobs, &kept.children, 0)? {
                    return Ok(refusal);
                }
                self.restore_parts(&mut repository, &parts)?;
                self.recreate(&mut repository, digest, &kept)?;
                kept
            }
        };
        let limit = command.tags_max.clamp(1, TAGS_DELETED_MAX);
        let (tags, more) = self.restore_tags(&mut repository, digest, &mut manifest, limit)?;
        if created && levels::SCANS_FOLLOW_DIGEST.applies(&self.cluster) {
            // Otherwise its scan would go with the record in the trash.
            self.put(&key(Table::Manifest, &[&id, digest]), &manifest)?;
        }
        if !more {
            self.forget_manifest(&id, digest, trashed.until_mono)?;
        }
        if !is_cached(&manifest) {
            self.settle(&id, digest, &mut manifest)?;
        }
        self.put(&key(Table::Manifest, &[&id, digest]), &manifest)?;
        self.put_repository(&repository)?;
        if created {
            self.restore_signatures(&mut repository, digest)?;
        }
        Ok(Outcome::Undeleted(wire::Undeleted { tags, more }))
    }

    /// Writes a deleted manifest's body and references again. The caller writes its record and the repository.
    pub(super) fn recreate(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        manifest: &wire::Manifest,
    ) -> Result<(), TablesError> {
        let body = key(Table::TrashBody, &[&repository.id, digest]);
        let body = self.tables.get(&body)?.ok_or_else(|| damaged("body of a deleted manifest", &body))?;
        self.create(repository, digest, manifest, &body)?;
        repository.cached = false;

        let media_type = manifest.media_type.clone();
        let size = manifest.size;
        let undeleted = wire::Event { digest: Bytes::copy_from_slice(digest), media_type, size, ..Default::default() };
        self.add_event(EventKind::UndeleteManifest, repository, undeleted)
    }

    /// Restores the tags that were deleted with a manifest, except those that exist again.
    fn restore_tags(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        manifest: &mut wire::Manifest,
        limit: u32,
    ) -> Result<(u64, bool), TablesError> {
        let id = repository.id.clone();
        let prefix = key(Table::TrashTagOf, &[&id, digest]).len();
        let mut restored = 0;
        let found = scan(&*self.tables, Table::TrashTagOf, &[&id, digest], limit as usize)?;
        for (entry, _) in &found {
            let name = &entry[prefix..];
            let record = key(Table::TrashTag, &[&id, name]);
            let trashed: Option<wire::TrashedTag> = self.get(&record)?;
            let trashed = trashed.ok_or_else(|| damaged("deleted tag of a manifest", &record))?;
            self.forget_tag(&id, name, &trashed)?;
            let free = self.tables.get(&key(Table::Tag, &[&id, name]))?.is_none();
            if free && self.can_return(trashed.until_mono) {
                self.restore_tag(repository, name, &trashed, manifest)?;
                restored += 1;
            }
            self.prune_history(&id, name)?;
        }
        let more = !scan(&*self.tables, Table::TrashTagOf, &[&id, digest], 1)?.is_empty();
        Ok((restored, more))
    }

    fn restore_tag(
        &mut self,
        repository: &mut wire::Repository,
        name: &[u8],
        trashed: &wire::TrashedTag,
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        let tag = self.returned_tag(repository, trashed)?;
        self.put_tag(&repository.id, name, None, &tag)?;
        self.mark(&key(Table::TagOf, &[&repository.id, &trashed.digest, name]))?;
        repository.tags += 1;
        manifest.tags += 1;
        let undeleted = wire::Event {
            digest: tag.digest,
            media_type: manifest.media_type.clone(),
            size: manifest.size,
            tag: String::from_utf8_lossy(name).into_owned(),
            ..wire::Event::default()
        };
        self.add_event(EventKind::UndeleteTag, repository, undeleted)
    }

    pub(super) fn undelete_tag(&mut self, command: &wire::UndeleteTag) -> Applied {
        let Some(mut repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let (id, name) = (repository.id.clone(), command.tag.as_bytes());
        let trashed: Option<wire::TrashedTag> = self.get(&key(Table::TrashTag, &[&id, name]))?;
        let Some(trashed) = trashed.filter(|trashed| self.can_return(trashed.until_mono)) else {
            return Ok(TAG_UNKNOWN);
        };
        if let Some(tag) = self.tag(&id, &command.tag)? {
            return Ok(Outcome::TagTaken(wire::TagTaken { digest: tag.digest }));
        }
        if !self.return_tag(&mut repository, name, &trashed)? {
            return Ok(MANIFEST_UNKNOWN);
        }
        Ok(Outcome::Undeleted(wire::Undeleted { tags: 1, more: false }))
    }

    /// Takes a tag out of the trash; false if its manifest is gone.
    pub(super) fn return_tag(
        &mut self,
        repository: &mut wire::Repository,
        name: &[u8],
        trashed: &wire::TrashedTag,
    ) -> Result<bool, TablesError> {
        let id = repository.id.clone();
        let Some(mut manifest) = self.manifest(&id, &trashed.digest)? else { return Ok(false) };
        self.forget_tag(&id, name, trashed)?;
        self.restore_tag(repository, name, trashed, &mut manifest)?;
        if !is_cached(&manifest) {
            self.unqueue(&id, &trashed.digest, &mut manifest)?;
        }
        self.put(&key(Table::Manifest, &[&id, &trashed.digest]), &manifest)?;
        self.put_repository(repository)?;
        Ok(true)
    }

    pub(super) fn purge_trash(&mut self, command: &wire::PurgeTrash) -> Applied {
        if !self.collects() {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }
        let limit = usize::try_from(command.limit).unwrap_or(WORK_MAX).min(WORK_MAX);
        let mut manifests: usize = 0;
        let mut index_entries: usize = 0;
        for entry in &self.due(Table::TrashDue, self.cluster.mono, limit)? {
            let (until, id, digest) = split_queued(entry).ok_or_else(|| damaged("due deleted manifest", entry))?;
            index_entries += self.forget_manifest(id, digest, until)?;
            manifests += 1;
            if index_entries >= ENTRIES_PER_COMMAND {
                break;
            }
        }
        let tags = self.due(Table::TrashTagDue, self.cluster.mono, limit)?;
        for entry in &tags {
            let (_, id, name) = split_queued(entry).ok_or_else(|| damaged("due deleted tag", entry))?;
            let trashed: Option<wire::TrashedTag> = self.get(&key(Table::TrashTag, &[id, name]))?;
            self.forget_tag(id, name, &trashed.ok_or_else(|| damaged("deleted tag", entry))?)?;
            self.prune_history(id, name)?;
        }
        Ok(Outcome::Done(wire::Done { count: (manifests + tags.len()) as u64 }))
    }

    fn has_all(&self, id: &[u8], manifests: &[Bytes]) -> Result<bool, TablesError> {
        for digest in manifests {
            if self.tables.get(&key(Table::Manifest, &[id, digest]))?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Removes a manifest from the trash. Returns the number of its index entries.
    pub(super) fn forget_manifest(&mut self, id: &[u8], digest: &[u8], until: u64) -> Result<usize, TablesError> {
        if self.manifest(id, digest)?.is_none()
            && let Some(manifest) = self.deleted_manifest(id, digest)?.and_then(|trashed| trashed.manifest)
        {
            self.remember_manifest(id, digest, &manifest, false)?;
        }
        self.take_out_of_trash(id, digest, until)
    }

    /// The same without a `Removed` record.
    pub(super) fn take_out_of_trash(&mut self, id: &[u8], digest: &[u8], until: u64) -> Result<usize, TablesError> {
        if let Some(trashed) = self.deleted_manifest(id, digest)?.filter(|it| it.run > 0) {
            self.delete(&run_entry(trashed.run, until, id, digest))?;
        }
        let index_entries = self.remove_from_index(&key(Table::Trash, &[id, digest]))?;
        self.delete_located(&key(Table::Trash, &[id, digest]))?;
        self.delete(&key(Table::TrashBody, &[id, digest]))?;
        if levels::SCANS_FOLLOW_DIGEST.applies(&self.cluster) {
            self.drop_scan(id, digest)?;
        }
        self.delete(&queued(Table::TrashDue, until, id, digest))?;
        Ok(index_entries)
    }

    pub(super) fn deleted_manifest(&self, id: &[u8], digest: &[u8]) -> Result<Option<wire::Trashed>, TablesError> {
        self.get(&key(Table::Trash, &[id, digest]))
    }

    /// Removes a tag from the trash.
    pub(super) fn forget_tag(&mut self, id: &[u8], tag: &[u8], trashed: &wire::TrashedTag) -> Result<(), TablesError> {
        self.remove_from_index(&key(Table::TrashTag, &[id, tag]))?;
        self.delete(&key(Table::TrashTag, &[id, tag]))?;
        self.delete(&key(Table::TrashTagOf, &[id, &trashed.digest, tag]))?;
        if trashed.run > 0 {
            self.delete(&run_entry(trashed.run, trashed.until_mono, id, tag))?;
        }
        self.delete(&queued(Table::TrashTagDue, trashed.until_mono, id, tag))
    }
}
