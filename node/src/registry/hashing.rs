//! The digest of an upload.
//!
//! An upload in chunks may go on at any node, so its session stores the state of the hash. Only the slow `ResumableHasher` can
//! export one. Usual clients send all bytes in one request, and get the fast `Hasher`; their session stores just the digest so far. If
//! more bytes follow after all, the first ones are read back from the store.

use super::{Error, Registry, session::Session};
use crate::blobstore::ResumableHasher;
use bytes::Bytes;
use flotilla_proto::{
    metadata::LARGE_BLOBS_LEVEL,
    oci::{Algorithm, Digest, Hasher},
};
use futures_util::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, ready},
};
use std::sync::Arc;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::spawn_blocking,
};

/// First byte of a stored state that is only a digest. The states of [`ResumableHasher`] begin with 1.
const DIGEST_ONLY: u8 = 2;
/// Number of uploads that hash on another thread at once. Each holds two batches.
pub(super) const OVERLAPPING_MAX: usize = 8;
/// A batch is worth a change of threads with this many bytes.
const BATCH_BYTES: usize = 512 << 10;
/// Largest number of pieces in a batch, for a client that sends tiny ones.
const BATCH_PIECES_MAX: usize = 64;

/// The hash over all bytes of an upload so far.
pub(super) enum UploadHasher {
    Resumable(ResumableHasher),
    Fast(Hasher),
    /// No hasher: an earlier request or the caller has already hashed all bytes, with this result.
    Verified(Digest),
}

impl UploadHasher {
    pub(super) fn fast(algorithm: Algorithm) -> Self {
        Self::Fast(Hasher::new(algorithm))
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Resumable(hasher) => hasher.update(bytes),
            Self::Fast(hasher) => hasher.update(bytes),
            Self::Verified(_) => {}
        }
    }

    pub(super) fn finish(self) -> Digest {
        match self {
            Self::Resumable(hasher) => hasher.finish(),
            Self::Fast(hasher) => hasher.finish(),
            Self::Verified(digest) => digest,
        }
    }

    /// The state that the session stores for its next request.
    pub(super) fn into_state(self) -> Vec<u8> {
        match self {
            Self::Resumable(hasher) => hasher.state(),
            Self::Fast(_) | Self::Verified(_) => [vec![DIGEST_ONLY], self.finish().to_bytes()].concat(),
        }
    }
}

impl Session {
    /// The digest of the bytes so far, if that is all that is stored of their hash.
    fn stored_digest(&self) -> Option<Digest> {
        Digest::from_bytes(self.record.hash_state.strip_prefix(&[DIGEST_ONLY])?)
    }
}

impl Registry {
    /// The hasher for a chunk that does not end the upload. Clients state a range if they plan to send several.
    pub(super) async fn hasher_for_chunk(&self, session: &Session, has_range: bool) -> Result<UploadHasher, Error> {
        let algorithm = session.algorithm().ok_or_else(|| Error::Internal("unknown digest algorithm".into()))?;
        let is_likely_whole_blob = session.record.offset == 0 && !has_range;
        let may_store_digest_only = session.feature_level >= LARGE_BLOBS_LEVEL;

        if is_likely_whole_blob && may_store_digest_only {
            return Ok(UploadHasher::fast(algorithm));
        }
        self.resume_hash(session, algorithm).await
    }

    /// The hasher for the request that ends the upload with a digest of this algorithm.
    pub(super) async fn hasher_for_end(
        &self,
        session: &Session,
        algorithm: Algorithm,
        adds_bytes: bool,
    ) -> Result<UploadHasher, Error> {
        if session.record.offset == 0 {
            return Ok(UploadHasher::fast(algorithm));
        }
        match session.stored_digest() {
            Some(digest) if digest.algorithm() == algorithm && !adds_bytes => Ok(UploadHasher::Verified(digest)),
            Some(_) | None => self.resume_hash(session, algorithm).await,
        }
    }

    /// Continues the stored state. Without one for this algorithm, it reads the bytes of the session back.
    async fn resume_hash(&self, session: &Session, algorithm: Algorithm) -> Result<UploadHasher, Error> {
        let record = &session.record;
        let has_state = !record.hash_state.is_empty() && session.stored_digest().is_none();
        if has_state && session.algorithm() == Some(algorithm) {
            let hasher = ResumableHasher::from_state(&record.hash_state);
            return hasher.map(UploadHasher::Resumable).map_err(|error| Error::Internal(error.to_string()));
        }

        let segments = self.0.metadata.view()?.segments(session.id.as_bytes(), record.segments)?;
        let mut pieces = self.read_segments(&segments)?;

        let mut hasher = ResumableHasher::new(algorithm);
        while let Some(piece) = pieces.try_next().await? {
            hasher.update(&piece);
        }
        if hasher.bytes() != record.offset {
            return Err(Error::Internal(format!("reading back upload {} returned too few bytes", session.id)));
        }
        Ok(UploadHasher::Resumable(hasher))
    }
}

/// Hashes one batch of a body on another thread while the next one is received and written. With many uploads at once the cores
/// are busy anyway, and the further ones hash in their own tasks.
pub(super) struct HashPipeline {
    /// Yields the hasher when it has taken the earlier batches.
    earlier: BoxFuture<'static, Box<UploadHasher>>,
    batch: Vec<Bytes>,
    permits: Arc<Semaphore>,
    /// Held from the first piece that gets one until the next flush.
    permit: Option<OwnedSemaphorePermit>,
    /// True if the hasher needs no bytes.
    is_verified: bool,
}

impl HashPipeline {
    /// `permits` has one for each upload that may overlap.
    pub(super) fn new(hasher: UploadHasher, permits: &Arc<Semaphore>) -> Self {
        let is_verified = matches!(hasher, UploadHasher::Verified(_));
        Self {
            earlier: ready(Box::new(hasher)).boxed(),
            batch: Vec::new(),
            permits: permits.clone(),
            permit: None,
            is_verified,
        }
    }

    pub(super) async fn update(&mut self, piece: &Bytes) {
        if self.is_verified {
            return;
        }

        self.batch.push(piece.clone());
        self.permit = self.permit.take().or_else(|| self.permits.clone().try_acquire_owned().ok());
        if self.permit.is_none() {
            return self.flush().await;
        }

        let batch_bytes: usize = self.batch.iter().map(Bytes::len).sum();
        if batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_PIECES_MAX {
            let hasher = self.earlier.as_mut().await;
            let batch = std::mem::take(&mut self.batch);
            let task = spawn_blocking(move || hash_batch(hasher, &batch));
            self.earlier = task.map(|done| done.expect("hashing cannot fail, and is never aborted")).boxed();
        }
    }

    /// Hashes the waiting pieces in this task, and leaves the permit to another upload.
    pub(super) async fn flush(&mut self) {
        let hasher = hash_batch(self.earlier.as_mut().await, &self.batch);
        self.earlier = ready(hasher).boxed();
        self.batch.clear();
        self.permit = None;
    }

    /// The hasher, after it has taken all pieces.
    pub(super) async fn finish(self) -> UploadHasher {
        *hash_batch(self.earlier.await, &self.batch)
    }
}

fn hash_batch(mut hasher: Box<UploadHasher>, batch: &[Bytes]) -> Box<UploadHasher> {
    batch.iter().for_each(|piece| hasher.update(piece));
    hasher
}

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::Digest as _;

    #[tokio::test]
    async fn both_hashers_give_the_right_digest_on_either_thread() {
        let content: Bytes = (0..3 * BATCH_BYTES + 7).map(|offset| (offset % 251) as u8).collect();
        let expected = [
            (Algorithm::Sha256, sha2::Sha256::digest(&content).to_vec()),
            (Algorithm::Sha512, sha2::Sha512::digest(&content).to_vec()),
        ];

        for (algorithm, digest) in expected {
            for (permits, piece_bytes) in [(0, 100_000), (1, 100_000), (1, 999)] {
                for hasher in [UploadHasher::fast(algorithm), UploadHasher::Resumable(ResumableHasher::new(algorithm))]
                {
                    let mut pipeline = HashPipeline::new(hasher, &Arc::new(Semaphore::new(permits)));
                    for piece in content.chunks(piece_bytes) {
                        pipeline.update(&content.slice_ref(piece)).await;
                    }
                    assert_eq!(pipeline.finish().await.finish().raw(), digest);
                }
            }
        }
    }
}
