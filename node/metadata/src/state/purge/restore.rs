//! Repeats later purges in a state that was restored from an earlier time. Otherwise the purged images would come back: without
//! their layers, or with a leaked secret. Nothing protects an image here, because it is gone either way.

use super::{TrashIndex, each};
use crate::state::foreign_layers::required_blobs;
use crate::state::levels;
use crate::state::{
    apply::{Machine, offline},
    keys::{Table, key, split_timed},
    records::{decode, key_suffixes, scan},
    tables::{Pair, TablesError, TablesMut},
};
use bytes::Bytes;
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use std::collections::BTreeSet;

/// The purges after the restored time.
#[derive(Debug, Default)]
pub struct LaterPurges {
    /// Images that were purged by name: the repository, and the digest in its stored form.
    pub images: BTreeSet<(String, Bytes)>,
    /// Those of the `images` whose purged parts are among them, too. Their other parts have stayed.
    pub with_recorded_parts: BTreeSet<(String, Bytes)>,
    /// Blobs that were purged.
    pub blobs: BTreeSet<Bytes>,
    /// Their `Purged` records. The new cluster keeps them for the second store, and for another restore.
    pub records: Vec<Pair>,
}

/// Removes the purged images and blobs, and all that cannot be pulled without them. Returns the names of the removed images, except
/// for those in the trash and in the pull-through cache.
pub fn repeat_purges(tables: &mut dyn TablesMut, purges: &LaterPurges) -> Result<Vec<String>, TablesError> {
    offline(tables, |machine| {
        let mut ids = Vec::new();
        for table in [Table::Repository, Table::Draining] {
            each(&*machine.tables, &key(table, &[]), |_, repository: wire::Repository| {
                ids.push(repository.id);
                Ok(true)
            })?;
        }

        let mut names = Vec::new();
        for id in ids {
            names.extend(machine.repeat_purges_in(&id, purges)?);
        }
        machine.discard_purged_objects(purges)?;
        if levels::PURGE_RECORDS.applies(&machine.cluster) {
            purges.records.iter().try_for_each(|(record, value)| machine.tables.put(record, value))?;
        }
        Ok(names)
    })
}

impl Machine<'_> {
    /// Queues the purged objects for deletion, although they are gone. While they only wait for `gc.deletedelay`, a repair would
    /// copy them back from the second store.
    fn discard_purged_objects(&mut self, purges: &LaterPurges) -> Result<(), TablesError> {
        let mut lists = BTreeSet::new();
        for (record, value) in &purges.records {
            let purged: wire::Purged = decode(record, value.clone())?;
            let object: Option<wire::Object> = self.get(&key(Table::Object, &[purged.object.as_bytes()]))?;
            if let Some(wire::Object { state: Some(wire::object::State::Live(list)) }) = object {
                lists.insert(list);
            }
        }

        for (entry, value) in scan(&*self.tables, Table::Condemned, &[], usize::MAX)? {
            let wire::CondemnedList { next, segments, digest, .. } = decode(&entry, value)?;
            let is_purged_blob = purges.blobs.contains(&digest);
            let Some((_, list)) = split_timed(&entry).filter(|(_, list)| is_purged_blob || lists.contains(*list))
            else {
                continue;
            };
            self.remember_copy(&digest, list)?;
            let mut all = segments;
            self.take_off(list, next, segments, &mut all)?;
            self.drop_condemned(&entry)?;
        }
        Ok(())
    }

    fn repeat_purges_in(&mut self, id: &[u8], purges: &LaterPurges) -> Result<Vec<String>, TablesError> {
        let repository = self.repository_by_id(id)?;
        let affected = self.affected_manifests(&repository, purges)?;
        let mut names = Vec::new();
        for digest in &affected {
            names.extend(self.names_of(&repository, digest)?);
        }
        for digest in &affected {
            self.force_to_trash(id, digest)?;
        }

        let mut trash = TrashIndex::read(&*self.tables, id)?;
        let mut unneeded = BTreeSet::new();
        for digest in &affected {
            let Some(manifest) = self.live_or_deleted(id, digest)? else { continue };
            unneeded.extend(manifest.blobs.iter().cloned());
            if purges.with_recorded_parts.contains(&(repository.name.clone(), digest.clone())) {
                self.erase(id, digest, &manifest, &mut trash)?;
                continue;
            }
            let mut erased = Vec::new();
            self.erase_with_parts(id, digest, manifest, &mut trash, &mut erased)?;
            unneeded.extend(erased.into_iter().flat_map(|(_, manifest)| manifest.blobs));
        }

        // No push is in progress, so links need not be hidden first.
        let mut links = Vec::new();
        each(&*self.tables, &key(Table::Link, &[id]), |digest, link: wire::Link| {
            let is_unneeded = unneeded.contains(digest) && !trash.lists(digest);
            if link.references == 0 && (is_unneeded || purges.blobs.contains(digest)) {
                links.push((digest.to_vec(), link));
            }
            Ok(true)
        })?;
        for (digest, link) in links {
            let mut repository = self.repository_by_id(id)?;
            self.drop_link(&mut repository, &digest, wire::Link { admitted: true, ..link })?;
            self.put_repository(&repository)?;
        }
        Ok(names)
    }

    /// The live and deleted manifests that were purged or need a purged blob, and the live indexes above them.
    fn affected_manifests(
        &self,
        repository: &wire::Repository,
        purges: &LaterPurges,
    ) -> Result<BTreeSet<Bytes>, TablesError> {
        let id = repository.id.as_ref();
        let mut found = Vec::new();
        let mut check = |digest: &[u8], manifest: wire::Manifest| {
            let digest = Bytes::copy_from_slice(digest);
            let is_named = purges.images.contains(&(repository.name.clone(), digest.clone()));
            if is_named || required_blobs(&manifest).iter().any(|blob| purges.blobs.contains(blob)) {
                found.push(digest);
            }
            Ok(true)
        };
        each(&*self.tables, &key(Table::Manifest, &[id]), &mut check)?;
        each(&*self.tables, &key(Table::Trash, &[id]), |digest, trashed: wire::Trashed| {
            check(digest, trashed.manifest.unwrap_or_default())
        })?;

        let mut affected = BTreeSet::new();
        while let Some(digest) = found.pop() {
            if affected.insert(digest.clone()) {
                found.extend(self.index_entries(Table::Parent, id, &digest)?);
            }
        }
        Ok(affected)
    }

    /// The names under which clients know a live manifest. A platform without a tag has none: its index is named.
    fn names_of(&self, repository: &wire::Repository, digest: &[u8]) -> Result<Vec<String>, TablesError> {
        let wire::Repository { id, name, .. } = repository;
        if repository.draining || repository.cached || self.manifest(id, digest)?.is_none() {
            return Ok(Vec::new());
        }

        let tags = self.index_entries(Table::TagOf, id, digest)?;
        if tags.is_empty() && self.index_entries(Table::Parent, id, digest)?.is_empty() {
            return Ok(Vec::from_iter(Digest::from_bytes(digest).map(|digest| format!("{name}@{digest}"))));
        }
        Ok(tags.iter().map(|tag| format!("{name}:{}", String::from_utf8_lossy(tag))).collect())
    }

    /// Deletes a manifest, if it is live, even if an index lists it.
    fn force_to_trash(&mut self, id: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        let Some(mut manifest) = self.manifest(id, digest)? else { return Ok(()) };
        let mut repository = self.repository_by_id(id)?;
        self.purging(|this| {
            let tags = this.remove_tags(&mut repository, digest, &mut manifest, u32::MAX)?;
            this.remove_image(&mut repository, digest, manifest, tags)
        })
    }

    /// The last fields of all entries that an index table has for a manifest.
    fn index_entries(&self, table: Table, id: &[u8], digest: &[u8]) -> Result<Vec<Bytes>, TablesError> {
        key_suffixes(&*self.tables, table, &[id, digest], usize::MAX)
    }
}
