//! `PurgeImage`, the command of feature level 7. It finds the platforms and attachments of the image by itself, and takes those that
//! no tag, index or subject holds.

use super::{RunningTags, TRASH_READ_MAX, TrashIndex, each};
use crate::Outcome;
use crate::state::{
    access::done,
    apply::{Applied, Machine, offline},
    keys::{Table, key},
    manifests::MANIFEST_UNKNOWN,
    records::scan,
    tables::{TablesError, TablesMut},
};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{TAGS_DELETED_MAX, WORK_MAX},
    wire::metadata as wire,
};

/// Number of manifests after which a command removes no further part. Ordinary collection takes the rest.
const MANIFESTS_MAX: usize = 1_000;

pub(super) struct PurgedPart {
    manifest: wire::Manifest,
    /// Its own parts, which may be free now.
    parts: Vec<Bytes>,
}

/// Manifests that were removed, each with its digest.
pub(super) type Erased = Vec<(Bytes, wire::Manifest)>;

/// Applies `PurgeImage` to a scratch copy of the state, and returns the digests of the manifests that it removes.
pub(crate) fn try_purge_image(
    tables: &mut dyn TablesMut,
    command: &wire::PurgeImage,
) -> Result<Vec<Bytes>, TablesError> {
    let mut erased = Erased::new();
    while let Outcome::ManifestShrunk(_) = offline(tables, |machine| machine.purge_image(command, &mut erased))? {}
    Ok(erased.into_iter().map(|(digest, _)| digest).collect())
}

impl Machine<'_> {
    pub(in crate::state) fn purge_image(&mut self, command: &wire::PurgeImage, erased: &mut Erased) -> Applied {
        let wire::PurgeImage { repository: name, digest, guard } = command.clone();
        let Some(repository) = self.repository(&name)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let id = repository.id.as_ref();
        let Some(manifest) = self.live_or_deleted(id, &digest)? else { return Ok(MANIFEST_UNKNOWN) };
        let running = RunningTags::read(&*self.tables, &repository)?;
        if !self.collects() || self.runs(&repository, &running, &digest, &manifest)? {
            return done(0);
        }
        if let Some(index) = self.deleted_index_of(id, &digest)? {
            return Ok(Outcome::ManifestReferenced(wire::ManifestReferenced { parents: vec![index] }));
        }

        // The ordinary delete checks immutable tags and indexes, and writes the events and the tombstones for other sites.
        if self.manifest(id, &digest)?.is_some() {
            let tags_max = TAGS_DELETED_MAX;
            let delete = wire::DeleteManifest { repository: name.clone(), digest: digest.clone(), tags_max, guard };
            let outcome = self.purging(|this| this.move_to_trash(&delete))?;
            if !matches!(outcome, Outcome::Done(_)) {
                return Ok(outcome);
            }
        }

        let mut trash = TrashIndex::read(&*self.tables, id)?;
        self.erase_with_parts(id, &digest, manifest, &mut trash, erased)?;

        for blob in erased.iter().flat_map(|(_, manifest)| &manifest.blobs) {
            if let Some(link) = self.unneeded_link(id, blob, &trash)? {
                self.hide_link(id, blob, link)?;
            }
        }
        let item = [id, &digest].concat();
        self.record_purge(&item, &wire::Purged { repository: name, digest, ..wire::Purged::default() })?;
        done(1)
    }

    /// An index in the trash that lists the manifest. It could not be undeleted without it.
    fn deleted_index_of(&self, id: &[u8], digest: &Bytes) -> Result<Option<Bytes>, TablesError> {
        let mut found = None;
        let mut read: usize = 0;
        each(&*self.tables, &key(Table::Trash, &[id]), |index, trashed: wire::Trashed| {
            if trashed.manifest.is_some_and(|manifest| manifest.children.contains(digest)) {
                found = Some(Bytes::copy_from_slice(index));
            }
            read += 1;
            Ok(found.is_none() && read < TRASH_READ_MAX)
        })?;
        Ok(found)
    }

    /// Erases a manifest that has just left its repository, and then those of its parts that nothing holds.
    pub(super) fn erase_with_parts(
        &mut self,
        id: &[u8],
        digest: &Bytes,
        manifest: wire::Manifest,
        trash: &mut TrashIndex,
        erased: &mut Erased,
    ) -> Result<(), TablesError> {
        let mut candidates = self.erase(id, digest, &manifest, trash)?;
        erased.push((digest.clone(), manifest));

        while let Some(digest) = candidates.pop().filter(|_| erased.len() < MANIFESTS_MAX) {
            if let Some(PurgedPart { manifest, parts }) = self.purge_part(id, &digest, trash)? {
                erased.push((digest, manifest));
                candidates.extend(parts);
            }
        }
        Ok(())
    }

    /// Removes one part, unless something holds it.
    pub(super) fn purge_part(
        &mut self,
        id: &[u8],
        digest: &Bytes,
        trash: &mut TrashIndex,
    ) -> Result<Option<PurgedPart>, TablesError> {
        let Some(manifest) = self.live_or_deleted(id, digest)? else { return Ok(None) };
        let mut repository = self.repository_by_id(id)?;

        // Any deleted tag holds a part, whether it is running or not.
        let runs = self.runs(&repository, &RunningTags::default(), digest, &manifest)?;
        if runs || self.is_part_held(id, digest, &manifest, trash)? {
            return Ok(None);
        }

        if self.manifest(id, digest)?.is_some() {
            self.purging(|this| this.remove_image(&mut repository, digest, manifest.clone(), Vec::new()))?;
        }
        let parts = self.erase(id, digest, &manifest, trash)?;
        Ok(Some(PurgedPart { manifest, parts }))
    }

    /// True if a tag, an index or a subject holds the manifest, even from the trash.
    fn is_part_held(
        &self,
        id: &[u8],
        digest: &Bytes,
        manifest: &wire::Manifest,
        trash: &TrashIndex,
    ) -> Result<bool, TablesError> {
        if manifest.tags > 0 || trash.lists(digest) || self.has_holder(id, digest, manifest)? {
            return Ok(true);
        }
        for name in trash.tags.get(digest).into_iter().flatten() {
            if self.deleted_tag(id, name)?.is_some() {
                return Ok(true);
            }
        }
        match &manifest.subject {
            Some(subject) => Ok(self.deleted_manifest(id, subject)?.is_some()),
            None => Ok(false),
        }
    }

    /// Removes a deleted manifest from the trash, with its tags and those of its signatures. Returns its parts.
    pub(super) fn erase(
        &mut self,
        id: &[u8],
        digest: &Bytes,
        manifest: &wire::Manifest,
        trash: &mut TrashIndex,
    ) -> Result<Vec<Bytes>, TablesError> {
        if let Some(trashed) = self.deleted_manifest(id, digest)? {
            self.forget_manifest(id, digest, trashed.until_mono)?;
        }
        trash.remove(digest, manifest);
        for name in trash.tags.remove(digest).unwrap_or_default() {
            self.erase_tag(id, &name)?;
        }

        let mut parts = manifest.children.clone();
        for name in self.signature_tags(&self.repository_by_id(id)?, digest) {
            let name = name.as_str().as_bytes();
            if let Some(tag) = self.deleted_tag(id, name)? {
                self.erase_tag(id, name)?;
                parts.push(tag.digest);
            }
        }

        let prefix = key(Table::Referrer, &[id, digest]).len();
        let referrers = scan(&*self.tables, Table::Referrer, &[id, digest], WORK_MAX)?;
        parts.extend(referrers.into_iter().map(|(entry, _)| Bytes::from(entry).slice(prefix..)));
        parts.extend(trash.referrers.remove(digest).unwrap_or_default());
        Ok(parts)
    }

    /// Removes a tag from the trash, if it is there.
    pub(super) fn erase_tag(&mut self, id: &[u8], name: &[u8]) -> Result<(), TablesError> {
        let Some(tag) = self.deleted_tag(id, name)? else { return Ok(()) };
        self.forget_tag(id, name, &tag)?;
        self.prune_history(id, name)
    }

    pub(super) fn runs(
        &self,
        repository: &wire::Repository,
        running: &RunningTags,
        digest: &[u8],
        manifest: &wire::Manifest,
    ) -> Result<bool, TablesError> {
        Ok(!running.sources(&self.holds(repository), digest, manifest)?.is_empty())
    }

    pub(super) fn live_or_deleted(&self, id: &[u8], digest: &[u8]) -> Result<Option<wire::Manifest>, TablesError> {
        match self.manifest(id, digest)? {
            Some(live) => Ok(Some(live)),
            None => Ok(self.deleted_manifest(id, digest)?.and_then(|trashed| trashed.manifest)),
        }
    }

    pub(super) fn deleted_tag(&self, id: &[u8], name: &[u8]) -> Result<Option<wire::TrashedTag>, TablesError> {
        self.get(&key(Table::TrashTag, &[id, name]))
    }
}
