//! Deletes and restores an image as a whole.
//!
//! The *parts* of an image are the platforms that it lists and the signatures and SBOMs that are attached to it, at any depth.
//! `DeleteImage` moves them to the trash with the image, unless something else needs them, and marks them there (`is_part`). A
//! marked part returns with any image that it belongs to, whether that is undeleted or pushed again.
//!
//! Other removals leave the parts in the repository until collection reviews them (`roots`).

use super::apply::{Applied, Machine};
use super::cached::is_cached;
use super::foreign_layers::required_blobs;
use super::keys::{Table, key};
use super::records::key_suffixes;
use super::removal::Removal;
use super::tables::{Tables, TablesError};
use super::trash_index::{TrashUse, TrashUses};
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::{metadata::TAGS_DELETED_MAX, wire::metadata as wire};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// Number of parts that go with one image. Collection removes the others later.
const PARTS_MAX: usize = 1_000;
/// Number of their references to blobs and manifests after which no further part goes.
const REFERENCES_MAX: usize = 3_000;

/// A part in the trash.
pub(super) struct DeletedPart {
    digest: Bytes,
    manifest: wire::Manifest,
    until_mono: u64,
}

/// A short text that changes when a manifest gains or loses a tag.
pub(crate) fn tags_version(
    tables: &dyn Tables,
    id: &[u8],
    digest: &[u8],
    manifest: &wire::Manifest,
) -> Result<String, TablesError> {
    let mut hash = Sha256::new_with_prefix(manifest.tags.to_be_bytes());
    for tag in key_suffixes(tables, Table::TagOf, &[id, digest], TAGS_DELETED_MAX as usize)? {
        hash.update(tag);
        hash.update(b"\n");
    }
    Ok(hex::encode(&hash.finalize()[..8]))
}

impl Machine<'_> {
    pub(super) fn delete_image(&mut self, command: &wire::DeleteImage) -> Applied {
        let wire::DeleteImage { repository: name, digest, guard, tags_version: expected } = command.clone();
        let id = self.repository(&name)?.unwrap_or_default().id;
        let image = if id.is_empty() { None } else { self.manifest(&id, &digest)? };
        if let (Some(image), Some(expected)) = (&image, expected)
            && tags_version(&*self.tables, &id, &digest, image)? != expected
        {
            return Ok(Outcome::PreconditionFailed(wire::PreconditionFailed { actual: None }));
        }

        let delete = wire::DeleteManifest { repository: name, digest, tags_max: TAGS_DELETED_MAX, guard };
        self.deleting(|this| {
            let outcome = this.move_to_trash(&delete)?;
            if let (Outcome::Done(_), Some(image)) = (&outcome, &image) {
                this.remove_parts(&id, &delete.digest, image)?;
            }
            Ok(outcome)
        })
    }

    /// Moves the parts of an image that has just gone to the trash there, too.
    fn remove_parts(&mut self, id: &[u8], digest: &[u8], image: &wire::Manifest) -> Result<(), TablesError> {
        let mut repository = self.repository_by_id(id)?;
        let terms = self.removal.unwrap_or_else(|| self.usual_terms());
        let mut parts = 0;
        let mut references = 0;

        // A part that another one holds is skipped. It is found again when that one has gone.
        let mut open = self.parts_left_by(&repository, digest, image)?;
        while let Some(digest) = open.pop().filter(|_| parts < PARTS_MAX && references < REFERENCES_MAX) {
            let Some(part) = self.manifest(id, &digest)? else { continue };
            if self.is_needed(id, &digest, &part)? {
                continue;
            }
            parts += 1;
            references += part.blobs.len() + part.children.len();

            // An index that was deleted earlier may need it for longer.
            self.removal = Some(Removal { until_mono: terms.until_mono.max(part.held_mono), ..terms });
            self.remove_image(&mut repository, &digest, part.clone(), Vec::new())?;
            let trashed = self.deleted_manifest(id, &digest)?.unwrap_or_default();
            self.put(&key(Table::Trash, &[id, &digest]), &wire::Trashed { is_part: true, ..trashed })?;
            open.extend(self.parts_left_by(&repository, &digest, &part)?);
        }
        Ok(())
    }

    /// The direct parts that a deleted manifest may have left in the repository.
    fn parts_left_by(
        &self,
        repository: &wire::Repository,
        digest: &[u8],
        manifest: &wire::Manifest,
    ) -> Result<Vec<Bytes>, TablesError> {
        let mut parts = key_suffixes(&*self.tables, Table::Referrer, &[&repository.id, digest], PARTS_MAX)?;
        parts.extend(self.deleted_signature_tags(repository, digest)?.into_iter().map(|(_, tag)| tag.digest));
        parts.extend_from_slice(&manifest.children);
        Ok(parts)
    }

    /// True if a part has a tag or another image, or if a rollback or a push in progress relies on it.
    fn is_needed(&self, id: &[u8], digest: &[u8], part: &wire::Manifest) -> Result<bool, TablesError> {
        let is_awaited = part.rollback_mono.max(part.awaits_index_mono) > self.cluster.mono;
        Ok(part.tags > 0 || is_awaited || is_cached(part) || self.has_holder(id, digest, part)?)
    }

    fn deleted_part(&self, id: &[u8], digest: Bytes) -> Result<Option<DeletedPart>, TablesError> {
        let trashed = self.deleted_manifest(id, &digest)?.filter(|it| it.is_part && self.can_return(it.until_mono));
        let Some(wire::Trashed { manifest: Some(manifest), until_mono, .. }) = trashed else { return Ok(None) };
        Ok(self.manifest(id, &digest)?.is_none().then_some(DeletedPart { digest, manifest, until_mono }))
    }

    /// The parts that must return with a deleted manifest because it lists them, the deepest first. The error names the content
    /// that is gone.
    pub(super) fn platforms_to_restore(
        &self,
        id: &[u8],
        digest: &[u8],
    ) -> Result<Result<Vec<DeletedPart>, wire::ManifestRejected>, TablesError> {
        let mut platforms = Vec::new();
        let mut found = BTreeSet::new();
        let mut open = vec![Bytes::copy_from_slice(digest)];
        while let Some(digest) = open.pop() {
            let trashed = self.deleted_manifest(id, &digest)?.unwrap_or_default();
            let manifest = trashed.manifest.unwrap_or_default();
            let mut others = Vec::new();
            for child in &manifest.children {
                match self.deleted_part(id, child.clone())? {
                    Some(part) if found.insert(child.clone()) => {
                        open.push(child.clone());
                        platforms.push(part);
                    }
                    Some(_) => {}
                    None => others.push(child.clone()),
                }
            }
            if let Some(rejected) = self.missing(Some(id), &required_blobs(&manifest), &others, trashed.sparse)? {
                return Ok(Err(rejected));
            }
        }
        platforms.reverse();
        Ok(Ok(platforms))
    }

    /// The signatures and SBOMs that return with an image and its `platforms`, each after the manifests that it lists. One whose
    /// content is gone is left out.
    pub(super) fn attachments_to_restore(
        &self,
        repository: &wire::Repository,
        image: &Bytes,
        platforms: &[DeletedPart],
    ) -> Result<Vec<DeletedPart>, TablesError> {
        let id = &repository.id;
        let mut attachments = Vec::new();
        let mut open = Vec::from_iter(platforms.iter().map(|it| &it.digest).chain([image]).cloned());
        let mut found = BTreeSet::from_iter(open.clone());
        while let Some(subject) = open.pop() {
            // Parts exist only since the index of the trash does, so it has them all.
            let mut attached = TrashUses::indexed(id).of(&*self.tables, &subject, TrashUse::Subject, PARTS_MAX)?;
            attached.extend(self.deleted_signature_tags(repository, &subject)?.into_iter().map(|(_, tag)| tag.digest));

            for digest in attached {
                let Some(attachment) = self.deleted_part(id, digest)? else { continue };
                let Ok(listed) = self.platforms_to_restore(id, &attachment.digest)? else { continue };
                for part in listed.into_iter().chain([attachment]).filter(|part| found.insert(part.digest.clone())) {
                    open.push(part.digest.clone());
                    attachments.push(part);
                }
            }
        }
        Ok(attachments)
    }

    /// Takes parts out of the trash in this order, and then the tags of their own signatures.
    pub(super) fn restore_parts(
        &mut self,
        repository: &mut wire::Repository,
        parts: &[DeletedPart],
    ) -> Result<(), TablesError> {
        let id = repository.id.clone();
        for DeletedPart { digest, manifest, until_mono } in parts {
            let mut manifest = manifest.clone();
            self.recreate(repository, digest, &manifest)?;
            self.settle(&id, digest, &mut manifest)?;
            self.put(&key(Table::Manifest, &[&id, digest]), &manifest)?;
            self.put_repository(repository)?;
            self.forget_manifest(&id, digest, *until_mono)?;
        }
        parts.iter().try_for_each(|part| self.restore_signatures(repository, &part.digest))
    }

    /// Restores the attachments of a deleted image that has been pushed again, if they fit into the quotas.
    pub(super) fn restore_attachments_after_push(
        &mut self,
        repository: &mut wire::Repository,
        push: &wire::PutManifest,
    ) -> Result<(), TablesError> {
        if self.tables.get(&key(Table::Trash, &[&repository.id, &push.digest]))?.is_none() {
            return Ok(());
        }
        let attachments = self.attachments_to_restore(repository, &push.digest, &[])?;
        match self.check_room(push.guard.as_ref(), &repository.id, &blobs_of(&attachments), &[], 0)? {
            Some(_) => Ok(()),
            None => self.restore_parts(repository, &attachments),
        }
    }
}

pub(super) fn blobs_of(parts: &[DeletedPart]) -> Vec<Bytes> {
    parts.iter().flat_map(|part| part.manifest.blobs.clone()).collect()
}
