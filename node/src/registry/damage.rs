//! Checks stored objects when a client's request gives reason to: a pull has failed, or a push would rely on them.

use super::{Error, Inner, blobs::key};
use crate::storage::{
    diagnosis::{Damage, diagnose},
    marker,
};
use bytes::Bytes;
use flotilla_blobstore::{self as blobstore, BlobStore, Key, checksums::Check};
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use futures_util::TryStreamExt as _;
use std::{ops::Range, sync::Arc, time::Duration};
use tracing::{error, warn};

/// Pause before an object that has failed a pull is read again.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
/// Largest number of such objects that are checked at the same time.
pub(super) const RECHECKS_MAX: usize = 64;

impl Inner {
    /// Reads an object again from the offset at which a pull has failed, in the background. If it is damaged, its blob is marked
    /// as suspect, so that clients push it again.
    pub(super) fn recheck(self: &Arc<Self>, digest: Digest, segment: wire::Segment, offset: u64) {
        // With two stores, the read has queued the object for the healer, which looks at both.
        if self.blobs.secondary().is_some() {
            return;
        }
        // If too many checks are running, the next pull of this blob starts one.
        let Ok(permit) = self.rechecks.clone().try_acquire_owned() else { return };

        let registry = self.clone();
        self.lifecycle.spawn(async move {
            let check = async {
                tokio::time::sleep(RECHECK_DELAY).await;
                registry.mark_if_damaged(digest, &segment, offset).await
            };
            if let Some(Err(error)) = registry.lifecycle.stopping().run_until_cancelled(check).await {
                warn!(oci.digest = %digest, "cannot check an object that has failed a pull: {error:#}");
            }
            drop(permit);
        });
    }

    async fn mark_if_damaged(&self, digest: Digest, segment: &wire::Segment, offset: u64) -> anyhow::Result<()> {
        let Some(damage) = find_damage(&*self.blobs, &key(segment)?, segment, offset).await? else { return Ok(()) };

        // In a wrong store, all objects would seem to be missing.
        if damage == Damage::Missing && !marker::is_ours(&*self.metadata, &*self.blobs).await? {
            return Ok(());
        }

        if let Some(segment_list) = self.list_with(digest, segment)? {
            self.mark_suspect(digest, segment_list).await?;
        }
        Ok(())
    }

    /// The segment list of a blob, unless a push or a merge has replaced this segment.
    fn list_with(&self, digest: Digest, segment: &wire::Segment) -> Result<Option<Bytes>, Error> {
        let view = self.metadata.view()?;
        let Some(blob) = view.blob_anywhere(&digest)? else { return Ok(None) };
        let segments = view.segments(&blob.segment_list, blob.segments)?;
        Ok(segments.iter().any(|other| other.key == segment.key).then_some(blob.segment_list))
    }

    /// Call this before an upload of `digest` is committed. If the commit would discard the uploaded bytes in favour of stored
    /// ones, those are read first. If they are damaged, the blob is marked as suspect, which makes the commit replace them.
    pub(super) async fn check_duplicate(&self, digest: Digest, session: &wire::Session) -> Result<(), Error> {
        let (segment_list, segments) = {
            let view = self.metadata.view()?;
            let Some(blob) = view.blob_kept_by_push(&digest, session)? else { return Ok(()) };
            let segments = view.segments(&blob.segment_list, blob.segments)?;
            (blob.segment_list, segments)
        };

        for segment in &segments {
            if !self.is_readable(segment).await? {
                return self.mark_suspect(digest, segment_list).await;
            }
        }
        Ok(())
    }

    /// True if a pull would get the object intact. Like a pull, this falls back to the second store if the first one fails.
    async fn is_readable(&self, segment: &wire::Segment) -> Result<bool, Error> {
        let key = key(segment)?;
        match find_damage(&*self.blobs, &key, segment, 0).await {
            Ok(damage) => Ok(damage.is_none()),
            // The error may be that of the second store, on which no push must depend. So it is enough that the object is missing
            // from the first store, which is the only one that `length` asks.
            Err(_) if matches!(self.blobs.length(&key).await, Ok(None)) => Ok(false),
            Err(error) => Err(Error::NotStored(error)),
        }
    }

    async fn mark_suspect(&self, digest: Digest, segment_list: Bytes) -> Result<(), Error> {
        self.metadata.change(wire::MarkSuspect { digest: digest.to_bytes().into(), segment_list }).await?;
        error!(oci.digest = %digest, "a blob is damaged: it counts as absent until it is pushed again");
        Ok(())
    }
}

/// Reads an object from `offset` to its end. `None` if these bytes are intact.
async fn find_damage(
    store: &dyn BlobStore,
    key: &Key,
    segment: &wire::Segment,
    offset: u64,
) -> Result<Option<Damage>, blobstore::Error> {
    match matches_checksums(store, key, segment, offset..segment.length).await {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some(Damage::Corrupt)),
        Err(error) => diagnose(store, &[(key.clone(), segment.length)], error).await.map(Some),
    }
}

async fn matches_checksums(
    store: &dyn BlobStore,
    key: &Key,
    segment: &wire::Segment,
    range: Range<u64>,
) -> Result<bool, blobstore::Error> {
    let (mut check, range) = Check::new(segment, range);
    let mut left = range.end - range.start;
    let mut pieces = store.read(key, range).await?;
    while let Some(piece) = pieces.try_next().await? {
        if check.update(&piece).is_err() {
            return Ok(false);
        }
        left = left.saturating_sub(piece.len() as u64);
    }
    Ok(left == 0)
}
