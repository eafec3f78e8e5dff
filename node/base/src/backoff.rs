//! Exponential backoff for retry loops that decide for themselves when to give up.

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;

/// An endless series of pauses.
pub struct Backoff(ExponentialBackoff);

impl Backoff {
    /// The pauses double from `first`. None is longer than `longest`, not even the first.
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self(ExponentialBuilder::new().with_min_delay(first).with_max_delay(longest).without_max_times().build())
    }

    pub fn next_pause(&mut self) -> Duration {
        self.0.next().expect("the number of attempts has no limit")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(first_seconds: u64, longest_seconds: u64) -> [u64; 6] {
        let mut backoff = Backoff::new(Duration::from_secs(first_seconds), Duration::from_secs(longest_seconds));
        std::array::from_fn(|_| backoff.next_pause().as_secs())
    }

    #[test]
    fn pauses_double_up_to_the_longest_and_do_not_end() {
        assert_eq!(pauses(1, 10), [1, 2, 4, 8, 10, 10]);
        assert_eq!(pauses(5, 2), [2; 6]);
    }
}
