//! Reads stored blobs again, to compare them with their digests.

use super::Setup;
use crate::storage::integrity::diagnose;
use anyhow::Context;
use flotilla_base::workers::pace::Pace;
use flotilla_blobstore::{BlobStore, ByteStream, Error, Key, checksums::Renewal, read_objects};
use flotilla_metadata::query::Blob;
use flotilla_proto::{
    oci::{Digest, Hasher},
    wire::metadata as wire,
};
use futures_util::StreamExt as _;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Number of bytes that are read between two checks of the pace.
const STRIDE: u64 = 1 << 20;

/// One pass over the bytes of a blob, for its digest and for new checksums.
pub(super) struct Pass {
    store: Arc<dyn BlobStore>,
    objects: Vec<(Key, u64)>,
    pieces: ByteStream,
    hasher: Hasher,
    renewal: Renewal,
}

/// The result of reading on.
pub(super) enum Step {
    /// This number of bytes was read.
    Read(u64),
    End,
    /// An object is missing or unreadable.
    Damaged,
}

impl Pass {
    /// Nothing is read yet. `segments` are those of `blob`.
    pub(super) fn new(
        store: Arc<dyn BlobStore>,
        (digest, blob): (&Digest, &Blob),
        segments: &[wire::Segment],
    ) -> anyhow::Result<Self> {
        let objects = segments.iter().map(|segment| anyhow::Ok((segment.key.parse()?, segment.length)));
        let objects = objects.collect::<anyhow::Result<Vec<_>>>().context("invalid object key in the metadata")?;
        let (hasher, renewal) = (Hasher::new(digest.algorithm()), Renewal::new(blob, segments));
        Ok(Self { pieces: read_objects(store.clone(), objects.clone()), store, objects, hasher, renewal })
    }

    /// Reads the next bytes. An error means that the store is unavailable.
    pub(super) async fn next(&mut self) -> Result<Step, Error> {
        match self.pieces.next().await {
            Some(Ok(piece)) => {
                self.hasher.update(&piece);
                self.renewal.update(&piece);
                Ok(Step::Read(piece.len() as u64))
            }
            Some(Err(error)) => diagnose(&*self.store, &self.objects, error).await.map(|_| Step::Damaged),
            None => Ok(Step::End),
        }
    }

    /// Digest of the bytes, and their checksums.
    pub(super) fn finish(self) -> (Digest, Renewal) {
        (self.hasher.finish(), self.renewal)
    }
}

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
        let mut pass = Pass::new(self.setup.blobs.clone(), (digest, blob), &segments)?;
        drop(view);
        let (mut read, mut unpaid) = (0, 0);
        loop {
            let length = match pass.next().await? {
                Step::Read(length) => length,
                Step::End => break,
                Step::Damaged => return Ok(Some(false)),
            };
            read += length;
            unpaid += length;
            if unpaid >= STRIDE {
                self.pace.spend(unpaid);
                unpaid = 0;
                if !self.pace.wait(stop).await {
                    return Ok(None);
                }
            }
        }
        self.pace.spend(unpaid);
        let (actual, renewal) = pass.finish();
        let is_intact = read == blob.size && actual == *digest;
        if is_intact {
            renewal.store(&*self.setup.metadata).await.context("cannot store its new checksums")?;
        }
        Ok(Some(is_intact))
    }
}
