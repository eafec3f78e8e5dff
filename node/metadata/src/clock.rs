//! The only access to the wall clock. Deadlines use `tokio::time::Instant`. The state machine decides by replicated monotonic
//! time, never by the wall clock.

pub use flotilla_proto::time::rfc3339;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Unix milliseconds, for display and for the times in tokens and certificates.
#[expect(clippy::disallowed_methods, reason = "the only access to the wall clock")]
pub fn wall_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// A duration in whole milliseconds.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
