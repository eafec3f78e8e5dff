//! Numbered records of what has left the state: manifests, the stored copies of blobs, and the ties of attachments to their
//! images.
//!
//! Copies of such content outlive it in the second store, in old object versions and in blob caches. With these records, a purge
//! still finds their keys by a digest, and the caches learn what to drop. `FreePurged` removes old records.

use super::apply::Machine;
use super::keys::{Table, key};
use super::records::{damaged, decode, get, key_suffixes, scan};
use super::tables::{Tables, TablesError};
use super::trash_index::TrashUses;
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, oci::cosign, wire::metadata as wire};
use wire::removed::Content;

/// The records of a digest, the oldest first.
pub(crate) fn records_of(tables: &dyn Tables, digest: &[u8]) -> Result<Vec<wire::Removed>, TablesError> {
    let read = |number: Bytes| {
        let record = key(Table::Removed, &[&number]);
        get(tables, &record)?.ok_or_else(|| damaged("record of removed content", &record))
    };
    key_suffixes(tables, Table::RemovedOf, &[digest], usize::MAX)?.into_iter().map(read).collect()
}

/// The records of a manifest, the oldest first.
pub(crate) fn manifests_of(tables: &dyn Tables, digest: &[u8]) -> Result<Vec<wire::RemovedManifest>, TablesError> {
    let manifest = |record: wire::Removed| match record.content {
        Some(Content::Manifest(manifest)) => Some(manifest),
        Some(Content::Copy(_) | Content::Attachment(_)) | None => None,
    };
    Ok(records_of(tables, digest)?.into_iter().filter_map(manifest).collect())
}

/// The attachments that an image has lost, in any repository.
pub(crate) fn attachments_of(tables: &dyn Tables, image: &[u8]) -> Result<Vec<wire::RemovedAttachment>, TablesError> {
    let attachment = |record: wire::Removed| match record.content {
        Some(Content::Attachment(attachment)) => Some(attachment),
        Some(Content::Copy(_) | Content::Manifest(_)) | None => None,
    };
    Ok(records_of(tables, image)?.into_iter().filter_map(attachment).collect())
}

impl Machine<'_> {
    /// Records a manifest that is about to leave its repository for good.
    pub(super) fn remember_manifest(
        &mut self,
        id: &[u8],
        digest: &[u8],
        manifest: &wire::Manifest,
        is_purged: bool,
    ) -> Result<(), TablesError> {
        if !self.has_purge_plans() {
            return Ok(());
        }
        if let Some(subject) = &manifest.subject {
            self.remember_attachment(id, subject, digest)?;
        }
        let repository = self.repository_by_id(id)?.name;
        let mut parts = manifest.children.clone();
        parts.extend(self.attachments(id, digest, &TrashUses::indexed(id), WORK_MAX)?);
        let blobs = manifest.blobs.clone();
        self.remember_removed(digest, Content::Manifest(wire::RemovedManifest { repository, blobs, parts, is_purged }))
    }

    /// Call this when a tag leaves its `target`. If it is one of cosign's, nothing else ties the target to its image.
    pub(super) fn remember_signature_tag(&mut self, id: &[u8], tag: &[u8], target: &[u8]) -> Result<(), TablesError> {
        match cosign::subject(&String::from_utf8_lossy(tag)).filter(|_| self.has_purge_plans()) {
            Some(image) => self.remember_attachment(id, &image.to_bytes(), target),
            None => Ok(()),
        }
    }

    fn remember_attachment(&mut self, id: &[u8], image: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        let repository = self.repository_by_id(id)?.name;
        let attachment = wire::RemovedAttachment { repository, digest: Bytes::copy_from_slice(digest) };
        self.remember_removed(image, Content::Attachment(attachment))
    }

    /// Records the objects of a list with the bytes of a blob, before the first of them is deleted.
    pub(super) fn remember_copy(&mut self, digest: &[u8], list: &[u8]) -> Result<(), TablesError> {
        if !self.has_purge_plans() {
            return Ok(());
        }
        let mut objects = Vec::new();
        for (entry, value) in scan(&*self.tables, Table::Segment, &[list], usize::MAX)? {
            let wire::Segment { key, length, .. } = decode(&entry, value)?;
            objects.push(wire::Segment { key, length, ..wire::Segment::default() });
        }
        let segment_list = Bytes::copy_from_slice(list);
        self.remember_removed(digest, Content::Copy(wire::RemovedCopy { segment_list, objects }))
    }

    fn remember_removed(&mut self, digest: &[u8], content: Content) -> Result<(), TablesError> {
        self.cluster.removed += 1;
        let number = self.cluster.removed.to_be_bytes();
        let at_mono = self.cluster.mono;
        let record = wire::Removed { digest: Bytes::copy_from_slice(digest), at_mono, content: Some(content) };
        self.put(&key(Table::Removed, &[&number]), &record)?;
        self.mark(&key(Table::RemovedOf, &[digest, &number]))
    }

    /// Deletes some of the records that are older than `before_mono`.
    pub(super) fn forget_removed(&mut self, before_mono: u64) -> Result<(), TablesError> {
        for _ in 0..WORK_MAX {
            let Some((record, value)) = scan(&*self.tables, Table::Removed, &[], 1)?.pop() else { break };
            let removed: wire::Removed = decode(&record, value)?;
            if removed.at_mono >= before_mono {
                break;
            }
            self.delete(&key(Table::RemovedOf, &[&removed.digest, &record[1..]]))?;
            self.delete(&record)?;
            self.cluster.removed_since_mono = self.cluster.removed_since_mono.max(removed.at_mono + 1);
        }
        Ok(())
    }
}
