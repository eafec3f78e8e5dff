//! Rate limit for messages about something that may happen many times a second.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Shortest time between two messages.
const INTERVAL: Duration = Duration::from_secs(60);

/// Lets a message pass at most once a minute.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    /// True if the caller may log its message now.
    pub fn allows(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Logs a warning, if that is allowed now.
    pub fn warn(&self, text: impl FnOnce() -> String) {
        if self.allows() {
            tracing::warn!("{}", text());
        }
    }
}
