//! The large layers that a node sends itself, although it could redirect their clients.
//!
//! A client reads a layer from the bucket over one connection, and the node over eight. So the node is faster, unless its own link
//! or the client's is the bottleneck. It therefore sends only a few at a time, and adapts that number to the speed that they reach.

use super::{Blob, Registry};
use flotilla_base::limits::Pass;
use flotilla_blobstore::ByteStream;
use flotilla_client::parallel::LARGE_LAYER;
use futures_util::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Number of such pulls at once: at first, and at most.
const ALLOWED_AT_FIRST: usize = 3;
const ALLOWED_MAX: usize = 8;
/// Bytes per second that one connection to a cloud bucket carries.
const BUCKET_SPEED: f64 = 80e6;
/// Without this much spare memory, the node could not read far enough ahead.
const READ_AHEAD_BYTES: u64 = 32 << 20;

/// Clones share their count.
#[derive(Clone)]
pub(super) struct LargePulls(Arc<Mutex<Count>>);

struct Count {
    running: usize,
    allowed: usize,
}

/// Counts a pull as running until it is dropped.
pub(crate) struct LargePull {
    pulls: LargePulls,
    began: Instant,
    size: u64,
    sent: u64,
}

impl Registry {
    /// Takes on the pull of a whole blob that would otherwise be redirected. `None` if the redirect is better.
    pub(crate) fn begin_large_pull(&self, blob: &Blob) -> Option<LargePull> {
        let is_wanted = self.0.settings.sends_large_layers && blob.size >= LARGE_LAYER;
        let can_read_ahead = || self.0.blob_cache().is_some() && Pass::take_spare(READ_AHEAD_BYTES).is_some();
        (is_wanted && can_read_ahead()).then(|| self.0.large_pulls.begin(blob.size))?
    }
}

impl Default for LargePulls {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Count { running: 0, allowed: ALLOWED_AT_FIRST })))
    }
}

impl LargePulls {
    fn begin(&self, size: u64) -> Option<LargePull> {
        let mut count = self.0.lock();
        (count.running < count.allowed).then(|| {
            count.running += 1;
            LargePull { pulls: self.clone(), began: Instant::now(), size, sent: 0 }
        })
    }
}

impl LargePull {
    /// The bytes of the blob. The pull lasts as long as this stream.
    pub(crate) fn measure(mut self, bytes: ByteStream) -> ByteStream {
        bytes.inspect_ok(move |piece| self.count(piece.len())).boxed()
    }

    fn count(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }
}

impl Drop for LargePull {
    fn drop(&mut self) {
        let mut count = self.pulls.0.lock();
        // A client that leaves early, as parallel ones do, says nothing about the speed.
        if self.sent == self.size {
            let has_beaten_bucket = self.size as f64 >= BUCKET_SPEED * self.began.elapsed().as_secs_f64();
            count.allowed = match has_beaten_bucket {
                // Only a speed that was reached at the limit shows that there is room for one more.
                true => count.allowed.max(count.running + 1).min(ALLOWED_MAX),
                false => (count.allowed - 1).max(1),
            };
        }
        count.running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Begins as many pulls of 800 MB as are allowed, and ends them after these seconds. Returns their number.
    async fn round(pulls: &LargePulls, seconds: u64, sent: usize) -> usize {
        let mut running: Vec<_> = std::iter::from_fn(|| pulls.begin(800_000_000)).collect();
        tokio::time::advance(Duration::from_secs(seconds)).await;
        running.iter_mut().for_each(|pull| pull.count(sent));
        running.len()
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_pulls_follows_their_speed() {
        let pulls = LargePulls::default();
        let mut counts = Vec::new();
        for (seconds, sent) in [(60, 1), (11, 800_000_000), (11, 800_000_000)].into_iter().chain([(9, 800_000_000); 9])
        {
            counts.push(round(&pulls, seconds, sent).await);
        }
        assert_eq!(counts, [3, 3, 1, 1, 2, 3, 4, 5, 6, 7, 8, 8]);
    }
}
