//! Manifests. A push writes the manifest, its references and its tags in one step. Reference counts follow the sets of digests
//! stored in the record.

use super::apply::{Applied, Machine, UNSUPPORTED, is_digest, is_id};
use super::cached::is_cached;
use super::guards::protect;
use super::keys::{Table, key};
use super::mutant::Mutant;
use super::records::scan;
use super::repositories::is_name;
use super::tables::TablesError;
use super::tags::is_tag;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::metadata::{ITEMS_MAX, TAGS_DELETED_MAX};
use flotilla_proto::wire::metadata as wire;

pub(super) const MANIFEST_UNKNOWN: Outcome = Outcome::ManifestUnknown(wire::ManifestUnknown {});

/// Maximum number of parents listed in `ManifestReferenced`.
const PARENTS_NAMED: usize = 16;

impl Machine<'_> {
    pub(super) fn manifest(&self, repository: &[u8], digest: &[u8]) -> Result<Option<wire::Manifest>, TablesError> {
        self.get(&key(Table::Manifest, &[repository, digest]))
    }

    pub(super) fn put_manifest(&mut self, command: &wire::PutManifest) -> Applied {
        if !is_well_formed(command) {
            return Ok(UNSUPPORTED);
        }
        let (mut blobs, children) = (set(&command.blobs), set(&command.children));
        if self.broken(Mutant::CountOccurrences) {
            blobs = command.blobs.clone();
        }
        let existing = self.repository(&command.repository)?;
        let existing_id = existing.as_ref().map(|repository| repository.id.as_ref());
        if let Some(rejected) = self.missing(existing_id, &blobs, &children, command.allow_missing_children)? {
            return Ok(Outcome::ManifestRejected(rejected));
        }
        if let (Some(expect), [tag]) = (&command.expect, command.tags.as_slice()) {
            let actual = match existing_id {
                Some(id) => self.tag(id, tag)?.map(|tag| tag.digest),
                None => None,
            };
            if !super::tags::holds(expect, actual.as_ref()) {
                return Ok(Outcome::PreconditionFailed(wire::PreconditionFailed { actual }));
            }
        }
        if let Some(refusal) = self.check_push(existing_id.unwrap_or(&command.new_repository_id), command)? {
            return Ok(refusal);
        }
        self.write_manifest(command, blobs, children, false)
    }

    /// Writes a manifest and its tags after all checks.
    pub(super) fn write_manifest(
        &mut self,
        command: &wire::PutManifest,
        blobs: Vec<Bytes>,
        children: Vec<Bytes>,
        cached: bool,
    ) -> Applied {
        let mut repository = self.repository_or_new(&command.repository, &command.new_repository_id)?;
        repository.cached = cached;
        let digest = &command.digest;
        let replaced = self.replaced_by(&repository.id, command)?;
        let known = self.manifest(&repository.id, digest)?;
        let created = known.is_none();
        let mut manifest = match known {
            Some(manifest) => manifest,
            None => {
                let manifest = self.new_manifest(command, blobs, children);
                self.create(&mut repository, digest, &manifest, &command.body)?;
                manifest
            }
        };
        self.reference_foreign_layers(&repository.id, &mut manifest, &command.foreign_layers)?;
        for tag in &command.tags {
            self.move_tag(&mut repository, tag, digest, &mut manifest)?;
            if let Some(pushed_wall) = command.pushed_wall {
                self.backdate(&repository.id, tag, pushed_wall, command.time_unknown)?;
            }
        }
        match cached {
            true => self.queue_used(&repository.id, digest, &mut manifest)?,
            false => self.settle(&repository.id, digest, &mut manifest)?,
        }
        if self.has_purge_plans() && !cached {
            self.track_awaited_index(&repository.id, digest, &mut manifest, created)?;
        }
        self.put(&key(Table::Manifest, &[&repository.id, digest]), &manifest)?;
        replaced.iter().try_for_each(|left| self.set_aside(&repository.id, left, command))?;
        if repository.tag_write == 0 && self.has_removal_level() {
            // It may never get a tag.
            self.wake_retention(&mut repository);
        }
        self.record_push(&mut repository, self.cluster.wall, self.actor())?;
        self.put_repository(&repository)?;
        self.add_push_events(&repository, digest, &manifest, &command.tags)?;
        if created && !cached {
            self.restore_attachments_after_push(&mut repository, command)?;
            self.restore_signatures(&mut repository, digest)?;
        }
        Ok(Outcome::ManifestPut(wire::ManifestPut { digest: digest.clone(), created }))
    }

    /// A client pushes the platforms by digest, and then their index. In between, a purge must leave them, even if they belong to
    /// the purged image, too. The caller writes the pushed manifest.
    fn track_awaited_index(
        &mut self,
        id: &[u8],
        digest: &[u8],
        pushed: &mut wire::Manifest,
        is_new: bool,
    ) -> Result<(), TablesError> {
        let completes_sparse_index = is_new && !scan(&*self.tables, Table::Parent, &[id, digest], 1)?.is_empty();
        let awaits_index = pushed.tags == 0 && pushed.subject.is_none() && !completes_sparse_index;
        let promise_end = self.cluster.mono.saturating_add(self.delays().promise_ms);
        pushed.awaits_index_mono = if awaits_index { promise_end } else { 0 };

        for child in &pushed.children {
            if let Some(record) = self.manifest(id, child)?.filter(|record| record.awaits_index_mono > 0) {
                self.put(&key(Table::Manifest, &[id, child]), &wire::Manifest { awaits_index_mono: 0, ..record })?;
            }
        }
        Ok(())
    }

    /// Blobs and children of a manifest that the repository does not have; `None` if it has all of them.
    pub(super) fn missing(
        &self,
        repository: Option<&[u8]>,
        blobs: &[Bytes],
        children: &[Bytes],
        allow_missing_children: bool,
    ) -> Result<Option<wire::ManifestRejected>, TablesError> {
        let mut rejected = wire::ManifestRejected::default();
        for digest in blobs {
            let linked = match repository {
                Some(id) => self.blob_link(id, digest)?.is_some(),
                None => false,
            };
            if !linked || self.usable_blob(digest)?.is_none() {
                rejected.missing_blobs.push(digest.clone());
            }
        }
        for digest in children.iter().filter(|_| !allow_missing_children) {
            let present = match repository {
                // A cached manifest may lack blobs, and is evicted whatever lists it.
                Some(id) => self.manifest(id, digest)?.is_some_and(|child| !is_cached(&child)),
                None => false,
            };
            if !present {
                rejected.missing_children.push(digest.clone());
            }
        }
        let complete = rejected.missing_blobs.is_empty() && rejected.missing_children.is_empty();
        Ok((!complete).then_some(rejected))
    }

    fn new_manifest(&self, command: &wire::PutManifest, blobs: Vec<Bytes>, children: Vec<Bytes>) -> wire::Manifest {
        let size = command.body.len() as u64;
        wire::Manifest {
            media_type: command.media_type.clone(),
            size,
            blobs,
            children,
            subject: command.subject.clone(),
            artifact_type: command.artifact_type.clone(),
            tags: 0,
            created_wall: self.cluster.wall,
            by: self.actor(),
            ..wire::Manifest::default()
        }
    }

    /// Writes the body, references and index entries of a new manifest. The caller writes the manifest record and the
    /// repository.
    pub(super) fn create(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        manifest: &wire::Manifest,
        body: &[u8],
    ) -> Result<(), TablesError> {
        let id = repository.id.clone();
        self.count_references(&id, manifest, 1)?;
        for child in &manifest.children {
            self.mark(&key(Table::Parent, &[&id, child, digest]))?;
            self.hold(&id, child)?;
        }
        if let Some(subject) = &manifest.subject {
            self.mark(&key(Table::Referrer, &[&id, subject, digest]))?;
        }
        self.tables.put(&key(Table::ManifestBody, &[&id, digest]), body)?;
        self.record_arrival(&id, digest)?;
        self.inherit_scan(repository, digest)?;
        self.locate(Table::Manifest, &id, digest)?;
        repository.manifests += 1;
        repository.bytes = repository.bytes.saturating_add(manifest.size);
        Ok(())
    }

    pub(super) fn delete_manifest(&mut self, command: &wire::DeleteManifest) -> Applied {
        self.deleting(|this| this.move_to_trash(command))
    }

    /// Deletes a manifest on the terms of the current removal.
    pub(super) fn move_to_trash(&mut self, command: &wire::DeleteManifest) -> Applied {
        let Some(mut repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let digest = command.digest.as_ref();
        let Some(mut manifest) = self.manifest(&repository.id, digest)? else {
            return Ok(MANIFEST_UNKNOWN);
        };
        let tags_max = command.tags_max.clamp(1, TAGS_DELETED_MAX);
        if let Some(guard) = &command.guard {
            let prefix = key(Table::TagOf, &[&repository.id, digest]).len();
            let tags = scan(&*self.tables, Table::TagOf, &[&repository.id, digest], tags_max as usize)?;
            if let Some(refusal) = tags.iter().find_map(|(entry, _)| protect(Some(guard), &entry[prefix..])) {
                return Ok(refusal);
            }
        }
        let prefix = key(Table::Parent, &[&repository.id, digest]);
        let parents = scan(&*self.tables, Table::Parent, &[&repository.id, digest], PARENTS_NAMED)?;
        if !parents.is_empty() {
            let parents = parents.iter().map(|(entry, _)| Bytes::copy_from_slice(&entry[prefix.len()..])).collect();
            return Ok(Outcome::ManifestReferenced(wire::ManifestReferenced { parents }));
        }
        let tags = self.remove_tags(&mut repository, digest, &mut manifest, tags_max)?;
        if manifest.tags > 0 {
            self.put(&key(Table::Manifest, &[&repository.id, digest]), &manifest)?;
            self.put_repository(&repository)?;
            self.add_untag_events(&repository, digest, tags)?;
            return Ok(Outcome::ManifestShrunk(wire::ManifestShrunk {}));
        }
        self.remove_image(&mut repository, digest, manifest, tags)?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Reverts [`Machine::create`] and removes the record. The caller writes the repository.
    pub(super) fn drop_manifest(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        let id = repository.id.clone();
        self.leave_queue(&id, digest, manifest)?;
        self.count_references(&id, manifest, -1)?;
        for child in &manifest.children {
            self.delete(&key(Table::Parent, &[&id, child, digest]))?;
        }
        if let Some(subject) = &manifest.subject {
            self.delete(&key(Table::Referrer, &[&id, subject, digest]))?;
        }
        self.delete(&key(Table::ManifestBody, &[&id, digest]))?;
        self.delete_located(&key(Table::Manifest, &[&id, digest]))?;
        self.drop_scan(&id, digest)?;
        repository.manifests = repository.manifests.saturating_sub(1);
        repository.bytes = repository.bytes.saturating_sub(manifest.size);
        Ok(())
    }
}

pub(super) fn is_well_formed(command: &wire::PutManifest) -> bool {
    let items = command.blobs.len() + command.children.len() + command.tags.len();
    let expectation = command.expect.as_ref().is_none_or(|expect| expect.kind.is_some() && command.tags.len() == 1);
    is_name(&command.repository)
        && is_id(&command.new_repository_id)
        && items <= ITEMS_MAX
        && command.foreign_layers.len() <= ITEMS_MAX
        && expectation
        && command.tags.iter().all(|tag| is_tag(tag))
        && [&command.digest].into_iter().chain(&command.subject).all(|digest| is_digest(digest))
        && command.blobs.iter().chain(&command.children).chain(&command.foreign_layers).all(|digest| is_digest(digest))
}

/// Sorts the digests and removes duplicates, so that each reference is counted once.
pub(super) fn set(digests: &[Bytes]) -> Vec<Bytes> {
    let mut set = digests.to_vec();
    set.sort_unstable();
    set.dedup();
    set
}
