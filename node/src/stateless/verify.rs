//! Checks the copies of this node against their digests, and remembers which have matched. A response with a whole blob hashes it
//! on the way (`blob`). Otherwise the copy is hashed in the background once all its blocks are there, whichever requests have
//! fetched them. Nothing can check a part of a blob.
//!
//! The CRC of a block only finds accidents, so a peer can plant a wrong copy, and so can an upstream. Clients would refuse it on
//! every pull. After a mismatch, the node drops its copy and fetches the blob without peers, so that only one pull fails.
//!
//! Nodes share a layer while the pull-through cache is still fetching it. Its bytes are unverified until the download
//! ends, so each attempt to download it has its own copy (`protocol::Sharing`). No member offers the copy of a failed attempt again.

use super::{StatelessNode, protocol::Offer};
use flotilla_proto::oci::Hasher;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::Semaphore, time::Instant};
use tracing::warn;

/// Number of blobs that a node remembers as verified. Others are only hashed again.
const VERIFIED_MAX: usize = 50_000;
/// Number of blobs that are fetched without peers, and for how long.
const DISTRUSTED_MAX: usize = 1_000;
const DISTRUST: Duration = Duration::from_secs(3_600);
/// Number of copies that are hashed in the background at the same time.
const BACKGROUND_CHECKS_MAX: usize = 2;

/// It knows blobs by the ids of their offers, as the cache does.
pub(super) struct Verifier {
    verified: Cache<String, ()>,
    /// The time of each blob's last mismatch.
    mismatches: Cache<String, Instant>,
    /// The blobs that have a [`RunningCheck`].
    checking: Mutex<HashSet<String>>,
    background_turns: Semaphore,
}

/// Keeps a blob from being hashed in the background a second time, until it is dropped.
pub(super) struct RunningCheck {
    node: Arc<StatelessNode>,
    blob_id: String,
}

impl Drop for RunningCheck {
    fn drop(&mut self) {
        self.node.verifier.checking.lock().remove(&self.blob_id);
    }
}

impl StatelessNode {
    /// `None` if the blob is already being hashed.
    pub(super) fn begin_check(self: &Arc<Self>, blob_id: &str) -> Option<RunningCheck> {
        let is_first = self.verifier.checking.lock().insert(blob_id.to_owned());
        is_first.then(|| RunningCheck { node: self.clone(), blob_id: blob_id.to_owned() })
    }

    /// Starts to hash the copy of a blob in the background, if it has all its blocks and is not verified yet.
    pub(super) fn check_if_complete(self: &Arc<Self>, offer: &Arc<Offer>) {
        let is_due = !self.verifier.is_verified(&offer.id) && self.blob_cache.has_remote(&offer.id, offer.size);
        // A response may be dropped after the runtime has ended.
        if !is_due || Handle::try_current().is_err() {
            return;
        }
        let Some(check) = self.begin_check(&offer.id) else { return };

        let node = self.clone();
        let offer = offer.clone();
        self.lifecycle.spawn(async move {
            node.lifecycle.draining().run_until_cancelled(node.hash_copy(&offer)).await;
            drop(check);
        });
    }

    async fn hash_copy(&self, offer: &Offer) {
        let _turn = self.verifier.background_turns.acquire().await;
        let mut hasher = Hasher::new(offer.digest.algorithm());
        let is_complete = self.blob_cache.scan_remote(&offer.id, offer.size, |piece| hasher.update(piece)).await;
        if !is_complete {
            return;
        }

        if hasher.finish() == offer.digest {
            self.verifier.record_match(&offer.id);
        } else {
            self.drop_wrong_copy(offer);
        }
    }

    pub(super) fn drop_wrong_copy(&self, offer: &Offer) {
        self.verifier.record_mismatch(&offer.id);
        self.blob_cache.evict_remote(&offer.id, offer.size);
        self.metrics.digest_mismatches.inc();
        warn!(
            "the copy of blob {} does not match its digest: it is dropped, and the next pull fetches it without peers",
            offer.digest
        );
    }
}

impl Default for Verifier {
    fn default() -> Self {
        Self {
            verified: Cache::new(VERIFIED_MAX),
            mismatches: Cache::new(DISTRUSTED_MAX),
            checking: Mutex::default(),
            background_turns: Semaphore::new(BACKGROUND_CHECKS_MAX),
        }
    }
}

impl Verifier {
    pub(super) fn is_verified(&self, blob_id: &str) -> bool {
        self.verified.get(blob_id).is_some()
    }

    pub(super) fn record_match(&self, blob_id: &str) {
        self.verified.insert(blob_id.to_owned(), ());
    }

    fn record_mismatch(&self, blob_id: &str) {
        self.verified.remove(blob_id);
        self.mismatches.insert(blob_id.to_owned(), Instant::now());
    }

    /// The block may replace one that was evicted after the blob had been verified.
    pub(super) fn record_new_block(&self, blob_id: &str) {
        self.verified.remove(blob_id);
    }

    pub(super) fn distrusts_peers(&self, blob_id: &str) -> bool {
        self.mismatches.get(blob_id).is_some_and(|at| at.elapsed() < DISTRUST)
    }
}
