use crate::metadata::MetadataStore;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Longest wait. No sensible rate needs a longer one.
const WAIT_MAX: Duration = Duration::from_secs(86_400);

/// Number of items in a change while clients are active. It is applied within a few milliseconds.
const SMALL_STEP: u32 = 50;

/// Number of items for the next change of background work. The `largest` step needs the fewest log entries, but every push and
/// pull waits while it is applied.
pub(crate) fn step_size(metadata: &dyn MetadataStore, largest: u32) -> u32 {
    if metadata.has_active_clients() { largest.min(SMALL_STEP) } else { largest }
}

/// Limits work to a rate, whatever the size of its steps.
pub(crate) struct Pace {
    per_second: u64,
    next: Instant,
}

impl Pace {
    pub(crate) fn new(per_second: usize) -> Self {
        Self { per_second: u64::try_from(per_second).unwrap_or(u64::MAX).max(1), next: Instant::now() }
    }

    /// Waits until the rate allows the next step; false if `stop` was cancelled first.
    pub(crate) async fn wait(&self, stop: &CancellationToken) -> bool {
        stop.run_until_cancelled(sleep_until(self.next)).await.is_some()
    }

    /// Counts `items` that were just processed.
    pub(crate) fn spend(&mut self, items: u64) {
        self.spend_since(Instant::now(), items);
    }

    /// The same for a step whose own time counts. Otherwise each small step would lose the time of a commit.
    pub(crate) fn spend_since(&mut self, began: Instant, items: u64) {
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
