//! A time in which a source of blocks is not asked, although it may answer probes. It grows with each failure in a row. It has no
//! clock: the caller passes the time.

use std::time::Duration;
use tokio::time::Instant;

/// Time for which a source is avoided after it was slow or unreachable for the first time. It is short, because a peer may only have
/// waited for another one.
pub(super) const SHORT: Duration = Duration::from_secs(10);
/// Longest time for which a source is avoided, and the factor by which that time grows.
pub(super) const LONGEST: Duration = Duration::from_secs(300);
const GROWTH: u32 = 4;

#[derive(Default)]
pub(super) struct Avoidance {
    end: Option<Instant>,
    /// Length of the last one; zero after a success.
    length: Duration,
}

impl Avoidance {
    /// Begins to avoid the source for at least `shortest`. Failures of requests that were already running do not count again.
    pub(super) fn begin(&mut self, shortest: Duration, now: Instant) {
        if !self.is_active(now) {
            self.length = (self.length * GROWTH).clamp(shortest, LONGEST);
            self.end = Some(now + self.length);
        }
    }

    pub(super) fn record_success(&mut self) {
        self.length = Duration::ZERO;
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.end.is_some_and(|end| now < end)
    }
}
