//! The digest of an upload.
//!
//! An upload in chunks may go on at any node, so its session stores the state of the hash. Only the slow `ResumableHasher` can
//! export one. Usual clients send all bytes in one request, and get the fast `Hasher`; their session stores just the digest so far. If
//! more bytes follow after all, the first ones are read back from the store.

use super::{Error, Registry, session::Session};
use flotilla_blobstore::{
    ResumableHasher,
    buffers::{Buffer, Reservation, TransferPool},
};
use flotilla_proto::oci::{Algorithm, Digest, Hasher};
use futures_util::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, ready},
};
use tokio::task::spawn_blocking;

/// First byte of a stored state that is only a digest. The states of [`ResumableHasher`] begin with 1.
const DIGEST_ONLY: u8 = 2;
/// Number of uploads that hash on another thread at once. Each holds two batches.
const OVERLAPPING_MAX: usize = 8;
/// A batch is worth a change of threads with this many bytes.
const BATCH_BYTES: usize = 512 << 10;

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

    /// For bytes that are hashed later. Its result means nothing.
    pub(super) fn none() -> Self {
        Self::Verified(Digest::of(Algorithm::Sha256, b""))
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

        if is_likely_whole_blob {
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
        let mut pieces = self.read_segments(&segments, None)?;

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

/// The buffers for the batches of all uploads of a node.
pub(super) fn buffer_pool() -> TransferPool {
    TransferPool::new(OVERLAPPING_MAX, BATCH_BYTES)
}

/// Hashes one batch of a body on another thread while the next one is received and written. With many uploads at once the cores
/// are busy anyway, and the further ones hash in their own tasks.
///
/// A batch is a copy. The pieces of a body are slices of the connection's read buffer: while we held one, the connection would
/// have to allocate a new buffer for each read.
///
/// No method is cancel safe: a request that gives up must drop the whole pipeline.
pub(super) struct HashPipeline {
    /// Yields the hasher when it has taken the earlier batches.
    earlier: BoxFuture<'static, Box<UploadHasher>>,
    /// Held from the first piece that gets a reservation until the next flush.
    batch: Option<Batch>,
    pool: TransferPool,
    /// True if the hasher needs no bytes.
    is_verified: bool,
}

/// Bytes that wait for the hasher.
struct Batch {
    buffer: Buffer,
    reservation: Reservation,
}

impl HashPipeline {
    /// `pool` has a reservation for each upload that may overlap.
    pub(super) fn new(hasher: UploadHasher, pool: &TransferPool) -> Self {
        let is_verified = matches!(hasher, UploadHasher::Verified(_));
        Self { earlier: ready(Box::new(hasher)).boxed(), batch: None, pool: pool.clone(), is_verified }
    }

    pub(super) async fn update(&mut self, mut piece: &[u8]) {
        if self.is_verified {
            return;
        }

        if self.batch.is_none() {
            self.batch = self.pool.reserve().map(|reservation| Batch { buffer: reservation.buffer(), reservation });
        }
        let Some(batch) = &mut self.batch else { return self.hash_in_this_task(piece).await };

        while !piece.is_empty() {
            let copied = batch.buffer.fill(piece);
            piece = &piece[copied..];

            if batch.buffer.is_full() {
                // This frees the previous buffer before a new one is taken.
                let hasher = self.earlier.as_mut().await;
                let full = std::mem::replace(&mut batch.buffer, batch.reservation.buffer());
                self.earlier = hash_on_another_thread(hasher, full);
            }
        }
    }

    /// Hashes the waiting bytes, and leaves the reservation to another upload.
    pub(super) async fn flush(&mut self) {
        if let Some(batch) = self.batch.take() {
            self.hash_in_this_task(batch.buffer.filled()).await;
        }
    }

    /// The hasher, after it has taken all pieces.
    pub(super) async fn finish(mut self) -> UploadHasher {
        self.flush().await;
        *self.earlier.await
    }

    async fn hash_in_this_task(&mut self, bytes: &[u8]) {
        let mut hasher = self.earlier.as_mut().await;
        hasher.update(bytes);
        self.earlier = ready(hasher).boxed();
    }
}

fn hash_on_another_thread(mut hasher: Box<UploadHasher>, batch: Buffer) -> BoxFuture<'static, Box<UploadHasher>> {
    let task = spawn_blocking(move || {
        hasher.update(batch.filled());
        hasher
    });
    task.map(|done| done.expect("hashing cannot fail, and is never aborted")).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::Digest as _;

    #[tokio::test]
    async fn both_hashers_give_the_right_digest_on_either_thread() {
        let content: Vec<u8> = (0..3 * BATCH_BYTES + 7).map(|offset| (offset % 251) as u8).collect();
        let expected = [
            (Algorithm::Sha256, sha2::Sha256::digest(&content).to_vec()),
            (Algorithm::Sha512, sha2::Sha512::digest(&content).to_vec()),
        ];

        for (algorithm, digest) in expected {
            for (seats, piece_bytes) in [(0, 100_000), (1, 100_000), (1, 999), (1, 2 * BATCH_BYTES + 1)] {
                for hasher in [UploadHasher::fast(algorithm), UploadHasher::Resumable(ResumableHasher::new(algorithm))]
                {
                    let mut pipeline = HashPipeline::new(hasher, &TransferPool::new(seats, BATCH_BYTES));
                    for piece in content.chunks(piece_bytes) {
                        pipeline.update(piece).await;
                    }
                    assert_eq!(pipeline.finish().await.finish().raw(), digest);
                }
            }
        }
    }

    #[tokio::test]
    async fn an_upload_that_loses_and_regains_its_seat_hashes_its_bytes_in_order() {
        let pool = TransferPool::new(1, 4);
        let mut pipeline = HashPipeline::new(UploadHasher::fast(Algorithm::Sha256), &pool);
        pipeline.update(b"with a reservation, ").await;
        assert!(pool.reserve().is_none());

        pipeline.flush().await;
        let other_upload = pool.reserve().unwrap();
        pipeline.update(b"without, ").await;
        drop(other_upload);
        pipeline.update(b"and with it").await;

        let expected = sha2::Sha256::digest(b"with a reservation, without, and with it").to_vec();
        assert_eq!(pipeline.finish().await.finish().raw(), expected);
    }
}
