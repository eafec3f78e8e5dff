//! Checks the digest of a blob the first time that this node sends it whole.
//!
//! The CRC of a block only finds accidents, so a peer can plant a wrong copy. Clients would refuse it on every pull. After a
//! mismatch, the node drops its copy and fetches the blob without peers, so that only one pull fails.

use flotilla_proto::oci::{Digest, Hasher};
use quick_cache::sync::Cache;
use std::time::Duration;
use tokio::time::Instant;

/// Number of blobs that a node remembers as verified. Others are only hashed again.
const VERIFIED_MAX: usize = 50_000;
/// Number of blobs that are fetched without peers, and for how long.
const DISTRUSTED_MAX: usize = 1_000;
const DISTRUST: Duration = Duration::from_secs(3_600);

pub(super) struct Verifier {
    verified: Cache<Digest, ()>,
    /// The time of each blob's last mismatch.
    mismatches: Cache<Digest, Instant>,
}

impl Default for Verifier {
    fn default() -> Self {
        Self { verified: Cache::new(VERIFIED_MAX), mismatches: Cache::new(DISTRUSTED_MAX) }
    }
}

impl Verifier {
    /// The hasher for a download of the whole blob; `None` if this node's copy is known to be right.
    pub(super) fn begin(&self, digest: &Digest) -> Option<Hasher> {
        self.verified.get(digest).is_none().then(|| Hasher::new(digest.algorithm()))
    }

    /// True if the hasher has got the right bytes.
    pub(super) fn finish(&self, digest: Digest, hasher: Hasher) -> bool {
        let is_right = hasher.finish() == digest;
        if is_right {
            self.verified.insert(digest, ());
        } else {
            self.verified.remove(&digest);
            self.mismatches.insert(digest, Instant::now());
        }
        is_right
    }

    /// The block may replace one that was evicted after the blob had been verified.
    pub(super) fn note_block_from_peer(&self, digest: &Digest) {
        self.verified.remove(digest);
    }

    pub(super) fn distrusts_peers(&self, digest: &Digest) -> bool {
        self.mismatches.get(digest).is_some_and(|at| at.elapsed() < DISTRUST)
    }
}
