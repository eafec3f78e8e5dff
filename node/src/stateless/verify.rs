//! Remembers which copies have matched their digests. `blob` checks a digest the first time that this node sends the blob whole.
//!
//! The CRC of a block only finds accidents, so a peer can plant a wrong copy, and so can an upstream. Clients would refuse it on
//! every pull. After a mismatch, the node drops its copy and fetches the blob without peers, so that only one pull fails.
//!
//! Nodes share a layer while the pull-through cache is still fetching it. Its bytes are unverified until the download
//! ends, so each attempt to download it has its own copy (`protocol::Sharing`). No member offers the copy of a failed attempt again.

use quick_cache::sync::Cache;
use std::time::Duration;
use tokio::time::Instant;

/// Number of blobs that a node remembers as verified. Others are only hashed again.
const VERIFIED_MAX: usize = 50_000;
/// Number of blobs that are fetched without peers, and for how long.
const DISTRUSTED_MAX: usize = 1_000;
const DISTRUST: Duration = Duration::from_secs(3_600);

/// It knows blobs by the ids of their offers, as the cache does.
pub(super) struct Verifier {
    verified: Cache<String, ()>,
    /// The time of each blob's last mismatch.
    mismatches: Cache<String, Instant>,
}

impl Default for Verifier {
    fn default() -> Self {
        Self { verified: Cache::new(VERIFIED_MAX), mismatches: Cache::new(DISTRUSTED_MAX) }
    }
}

impl Verifier {
    pub(super) fn is_verified(&self, blob_id: &str) -> bool {
        self.verified.get(blob_id).is_some()
    }

    pub(super) fn note_match(&self, blob_id: &str) {
        self.verified.insert(blob_id.to_owned(), ());
    }

    pub(super) fn note_mismatch(&self, blob_id: &str) {
        self.verified.remove(blob_id);
        self.mismatches.insert(blob_id.to_owned(), Instant::now());
    }

    /// The block may replace one that was evicted after the blob had been verified.
    pub(super) fn note_new_block(&self, blob_id: &str) {
        self.verified.remove(blob_id);
    }

    pub(super) fn distrusts_peers(&self, blob_id: &str) -> bool {
        self.mismatches.get(blob_id).is_some_and(|at| at.elapsed() < DISTRUST)
    }
}
