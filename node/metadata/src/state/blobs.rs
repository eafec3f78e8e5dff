//! Blobs: content with a digest, visible in repositories through links.

use super::apply::{Applied, Machine, UNSUPPORTED, is_digest, is_id};
use super::keys::{Table, key};
use super::levels;
use super::mutant::Mutant;
use super::purge::{is_hidden, is_hidden_everywhere};
use super::repositories::is_name;
use super::tables::TablesError;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use wire::{EventKind, ended::Result as End};

pub(super) const BLOB_UNKNOWN: Outcome = Outcome::BlobUnknown(wire::BlobUnknown {});

/// The origin of an upload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upload {
    Push,
    /// Its object is in both stores before the commit.
    Merge,
}

/// True if a commit of `session` keeps the stored bytes of `blob`, unless they are known to be damaged. So a node reads them before
/// it proposes such a commit.
pub(crate) fn prefers_stored_bytes(
    cluster: &wire::Cluster,
    blob: &wire::Blob,
    session: &wire::Session,
    upload: Upload,
) -> bool {
    let is_recent = blob.commit > session.commits;

    // New bytes reach the second store only after its lag. Until then, the loss of the first would break all old images with this
    // blob.
    let has_second_store = levels::SECOND_PUSH_KEEPS_OBJECTS.applies(cluster) && cluster.second_store.is_some();
    is_recent || has_second_store && upload == Upload::Push
}

impl Machine<'_> {
    pub(super) fn blob(&self, digest: &[u8]) -> Result<Option<wire::Blob>, TablesError> {
        self.get(&key(Table::Blob, &[digest]))
    }

    pub(super) fn put_blob(&mut self, digest: &[u8], blob: &wire::Blob) -> Result<(), TablesError> {
        self.put(&key(Table::Blob, &[digest]), blob)
    }

    /// Commits an upload. If several uploads of a digest run at the same time, the first commit wins, and the bytes of the
    /// others become garbage. An upload that was opened after the last commit replaces the stored bytes: its bytes were just
    /// compared with the digest, whereas the stored ones may have been damaged since. With a second store, it does not.
    pub(super) fn commit_blob(&mut self, command: &wire::CommitBlob) -> Applied {
        self.commit_upload(command, Upload::Push, |machine, session, blob| {
            let repository = machine.link(&session.repository, &command.new_repository_id, &command.digest, blob)?;
            machine.put_blob(&command.digest, blob)?;
            machine.record_upload(&repository.id, &command.digest)?;
            let pushed = wire::Event { digest: command.digest.clone(), size: blob.size, ..wire::Event::default() };
            machine.add_event(EventKind::PushBlob, &repository, pushed)
        })
    }

    /// The same for any holder of the blob. `hold` must count its link, and write the blob.
    pub(super) fn commit_upload(
        &mut self,
        command: &wire::CommitBlob,
        upload: Upload,
        hold: impl FnOnce(&mut Self, &wire::Session, &mut wire::Blob) -> Result<(), TablesError>,
    ) -> Applied {
        let id = command.session_id.as_ref();
        let segment = command.segment.as_ref();
        if !is_digest(&command.digest) || !is_id(&command.new_repository_id) {
            return self.reject(segment, UNSUPPORTED);
        }
        let Some(mut session) = self.session(id)? else {
            let answer = self.repeated_commit(id, &command.digest)?;
            return self.reject(segment, answer);
        };
        if let Some(refusal) = self.refuse_segment(&session, command.at, segment)? {
            return self.reject(segment, refusal);
        }
        let known = self.blob(&command.digest)?;
        let added = super::objects::carried(segment).map_or(0, |segment| segment.length);
        let sized = session.offset.saturating_add(added) == command.size || self.broken(Mutant::IgnoreAt);
        if !sized || known.as_ref().is_some_and(|blob| blob.size != command.size) {
            return self.reject(segment, UNSUPPORTED);
        }

        self.append_to(id, &mut session, segment)?;
        self.cluster.commits += 1;
        let mut blob = match known {
            Some(blob) if self.keeps_bytes(&blob, &session, upload) => {
                // The second store and the blob caches may have the duplicate already.
                self.remember_copy(&command.digest, id)?;
                self.list_to_garbage(id, session.segments)?;
                blob
            }
            known => self.map(&command.digest, &command.session_id, &session, known)?,
        };
        hold(self, &session, &mut blob)?;
        let committed = wire::BlobCommitted { digest: command.digest.clone(), size: blob.size };
        self.end_session(id, session, End::Committed(committed.clone()))?;
        Ok(Outcome::BlobCommitted(committed))
    }

    /// Swaps a copy in, as a second push of the blob would. The old objects are condemned, so their readers can finish.
    pub(super) fn merge_blob(&mut self, command: &wire::MergeBlob) -> Applied {
        let Some(commit) = &command.commit else { return Ok(UNSUPPORTED) };

        // A blob that was collected during the copy would return without a link, and nothing would ever collect it again.
        if self.blob(&commit.digest)?.is_none() && !self.broken(Mutant::MergeRemoved) {
            return self.reject(commit.segment.as_ref(), BLOB_UNKNOWN);
        }
        self.commit_upload(commit, Upload::Merge, |machine, _, blob| machine.put_blob(&commit.digest, blob))
    }

    /// True if the stored bytes of `blob` stay when `session` commits the same digest.
    fn keeps_bytes(&self, blob: &wire::Blob, session: &wire::Session, upload: Upload) -> bool {
        let keeps = prefers_stored_bytes(&self.cluster, blob, session, upload) || self.broken(Mutant::KeepUnproven);
        keeps && (!blob.suspect || self.broken(Mutant::KeepSuspect))
    }

    /// The blob with this digest, unless it is suspect.
    pub(super) fn usable_blob(&self, digest: &[u8]) -> Result<Option<wire::Blob>, TablesError> {
        Ok(self.blob(digest)?.filter(|blob| !blob.suspect || self.broken(Mutant::UseSuspect)))
    }

    /// Outcome of a commit for a session that has ended: the original outcome if the session committed this digest.
    fn repeated_commit(&self, id: &[u8], digest: &[u8]) -> Applied {
        let ended = self.ended(id)?;
        if let Some(wire::Ended { result: Some(End::Committed(committed)), .. }) = &ended
            && committed.digest == digest
        {
            return Ok(Outcome::BlobCommitted(committed.clone()));
        }
        Ok(Outcome::SessionUnknown(wire::SessionUnknown { ended }))
    }

    /// Blob with the segments of the session. It is new, or replaces the content of the blob `before`.
    fn map(
        &mut self,
        digest: &[u8],
        list: &Bytes,
        session: &wire::Session,
        before: Option<wire::Blob>,
    ) -> Result<wire::Blob, TablesError> {
        let links = before.as_ref().map_or(0, |blob| blob.links);
        match before {
            Some(blob) => {
                // The content still exists, so the breaker must not count it as deleted.
                self.condemn_list(digest, &wire::Blob { size: 0, ..blob.clone() }, true)?;
                self.cluster.suspects = self.cluster.suspects.saturating_sub(u64::from(blob.suspect));
            }
            None => {
                self.cluster.blobs += 1;
                self.cluster.blob_bytes = self.cluster.blob_bytes.saturating_add(session.offset);
            }
        }
        let (size, segments) = (session.offset, session.segments);
        let commit = self.cluster.commits;
        Ok(wire::Blob { size, segment_list: list.clone(), segments, links, suspect: false, commit })
    }

    pub(super) fn mount_blob(&mut self, command: &wire::MountBlob) -> Applied {
        let digest = command.digest.as_ref();
        if !is_digest(digest) || !is_id(&command.new_repository_id) || !is_name(&command.to) {
            return Ok(UNSUPPORTED);
        }
        if let Some(from) = &command.from {
            let Some(from) = self.repository(from)? else { return Ok(BLOB_UNKNOWN) };
            if self.blob_link(&from.id, digest)?.is_none_or(|link| is_hidden(&link)) {
                return Ok(BLOB_UNKNOWN);
            }
        }
        let Some(mut blob) = self.usable_blob(digest)? else { return Ok(BLOB_UNKNOWN) };
        if command.from.is_none() && is_hidden_everywhere(&*self.tables, digest, &blob)? {
            return Ok(BLOB_UNKNOWN);
        }
        let links = blob.links;
        let repository = self.link(&command.to, &command.new_repository_id, digest, &mut blob)?;
        if blob.links != links {
            self.put_blob(digest, &blob)?;
        }
        let (digest, from) = (command.digest.clone(), command.from.clone().unwrap_or_default());
        let mounted = wire::Event { digest, size: blob.size, from, ..wire::Event::default() };
        self.add_event(EventKind::MountBlob, &repository, mounted)?;
        Ok(Outcome::BlobMounted(wire::BlobMounted { size: blob.size }))
    }

    /// Marks a blob as damaged, or removes the mark, unless its segment list was replaced in the meantime. A suspect blob
    /// counts as absent until it is pushed again or the mark is removed. The mark itself deletes nothing.
    pub(super) fn set_suspect(&mut self, digest: &[u8], segment_list: &[u8], suspect: bool) -> Applied {
        let Some(mut blob) = self.blob(digest)? else { return Ok(BLOB_UNKNOWN) };
        let is_same = blob.segment_list == segment_list || self.broken(Mutant::MarkAnyList);
        let applies = is_same && blob.suspect != suspect;
        if applies {
            blob.suspect = suspect;
            self.put_blob(digest, &blob)?;
            self.cluster.suspects = self.cluster.suspects.saturating_add_signed(if suspect { 1 } else { -1 });
        }
        Ok(Outcome::Done(wire::Done { count: u64::from(applies) }))
    }
}
