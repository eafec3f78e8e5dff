//! Paces background work: by a rate, by the activity of clients, and by the disk of the slowest member.

use flotilla_metadata::MetadataStore;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// Longest wait. No sensible rate needs a longer one.
const WAIT_MAX: Duration = Duration::from_secs(86_400);

/// Number of items in a change while clients are active. It is applied within a few milliseconds.
const SMALL_STEP: u32 = 50;

/// Interval at which paused work checks the backlog. Other members report theirs only twice a second.
const BACKLOG_POLL: Duration = Duration::from_millis(100);
/// Longest wait for the backlog within one step. After that, a worker must check again if it still leads, and what is due.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits until no live member is behind with its checkpoints.
pub async fn backlog_cleared(metadata: &dyn MetadataStore) {
    while metadata.is_backlogged() {
        sleep(BACKLOG_POLL).await;
    }
}

/// Limits work to a rate, whatever the size of its steps.
pub struct Pace {
    per_second: u64,
    next: Instant,
}

impl Pace {
    pub fn new(per_second: usize) -> Self {
        Self { per_second: u64::try_from(per_second).unwrap_or(u64::MAX).max(1), next: Instant::now() }
    }

    /// For work that changes no metadata: waits until the rate allows the next step; false if `stop` was cancelled first.
    pub async fn wait(&self, stop: &CancellationToken) -> bool {
        stop.run_until_cancelled(sleep_until(self.next)).await.is_some()
    }

    /// Waits until the next change of the metadata may be proposed, and returns its number of items. `None` if `stop` was cancelled,
    /// or a member is still behind with its checkpoints: the caller should then start over.
    pub async fn next_step(&self, metadata: &dyn MetadataStore, largest: u32, stop: &CancellationToken) -> Option<u32> {
        stop.run_until_cancelled(sleep_until(self.next)).await?;
        stop.run_until_cancelled(timeout(BACKLOG_WAIT_MAX, backlog_cleared(metadata))).await?.ok()?;

        // The largest step needs the fewest log entries, but every push and pull waits while it is applied.
        Some(if metadata.has_active_clients() { largest.min(SMALL_STEP) } else { largest })
    }

    /// Counts `items` that were just processed.
    pub fn spend(&mut self, items: u64) {
        self.spend_since(Instant::now(), items);
    }

    /// The same for a step whose own time counts. Otherwise each small step would lose the time of a commit.
    pub fn spend_since(&mut self, began: Instant, items: u64) {
        let millis = items.saturating_mul(1_000) / self.per_second;
        self.next = began + Duration::from_millis(millis).min(WAIT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn steps_of_any_size_keep_the_rate() {
        let (stop, began) = (CancellationToken::new(), Instant::now());
        let mut pace = Pace::new(100);
        for items in [50, 200, 1, 0] {
            assert!(pace.wait(&stop).await);
            pace.spend(items);
        }
        assert!(pace.wait(&stop).await);
        assert!((2_510..2_530).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
        let mut slow = Pace::new(1);
        slow.spend(2_000);
        assert!(slow.wait(&stop).await);
        assert!(began.elapsed().as_secs() >= 2_002, "however slow: {:?}", began.elapsed());
        pace.spend(1_000_000);
        stop.cancel();
        assert!(!pace.wait(&stop).await);
    }
}
