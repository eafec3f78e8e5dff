use super::{Setup, pace::Pace};
use crate::{
    blobstore::{Error, FastHasher, read_objects},
    metadata::query::Blob,
    registry::Renewal,
};
use anyhow::Context;
use flotilla_proto::oci::Digest;
use futures_util::StreamExt as _;
use tokio_util::sync::CancellationToken;

/// Number of bytes that are read between two checks of the pace.
const STRIDE: u64 = 1 << 20;

/// Reads blobs from the store at a limited rate and verifies their digests. Intact blobs with older checksums get new ones.
pub(super) struct Reading {
    setup: Setup,
    pub(super) pace: Pace,
}

impl Reading {
    pub(super) fn new(setup: Setup, bytes_per_second: u64) -> Self {
        Self { setup, pace: Pace::new(usize::try_from(bytes_per_second).unwrap_or(usize::MAX)) }
    }

    /// True if the store has all bytes of a blob and they match its digest; `None` if `stop` was cancelled. An error says nothing
    /// about the blob.
    pub(super) async fn reads_well(
        &mut self,
        digest: &Digest,
        blob: &Blob,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<bool>> {
        let view = self.setup.metadata.view()?;
        let segments = view.segments(&blob.segment_list, blob.segments)?;
        let mut renewal = Renewal::new(&view, blob, &segments)?;
        drop(view);
        let (mut hasher, mut read, mut unpaid) = (FastHasher::new(digest.algorithm()), 0, 0);
        let objects = segments.iter().map(|segment| anyhow::Ok((segment.key.parse()?, segment.length)));
        let objects = objects.collect::<anyhow::Result<Vec<_>>>().context("invalid object key in the metadata")?;
        let mut pieces = read_objects(self.setup.blobs.clone(), objects);
        while let Some(piece) = pieces.next().await {
            let piece = match piece {
                Err(Error::NotFound { .. }) => return Ok(Some(false)),
                piece => piece?,
            };
            hasher.update(&piece);
            renewal.update(&piece);
            read += piece.len() as u64;
            unpaid += piece.len() as u64;
            if unpaid >= STRIDE {
                self.pace.spend(unpaid);
                unpaid = 0;
                if !self.pace.wait(stop).await {
                    return Ok(None);
                }
            }
        }
        self.pace.spend(unpaid);
        let is_intact = read == blob.size && hasher.finish() == *digest;
        if is_intact {
            renewal.store(&*self.setup.metadata).await.context("cannot store its new checksums")?;
        }
        Ok(Some(is_intact))
    }
}
