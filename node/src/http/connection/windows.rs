//! The bytes that each upload on an HTTP/2 connection may send ahead. An upload moves one window in a round trip, so a distant client
//! needs a wide one. The TLS handshake tells its distance.
//!
//! hyper's adaptive window is not used, because it lets one stream fill the window of the connection. An upload that waits for spill
//! space would then stop those that could free it.

use crate::admission::CONNECTION_BYTES;
use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A window grows by [`CONNECTION_BYTES`] for each such time in a round trip, which allows about 100 MB/s.
const STEP: Duration = Duration::from_millis(10);
const STEPS_MAX: u64 = 7;
/// Fractions of `limits.memory`: the largest window, and the growth of the windows of all connections together.
const ONE_DIVISOR: u64 = 64;
const ALL_DIVISOR: u64 = 8;

/// An extension of each request over HTTP/2: its window in bytes.
#[derive(Clone, Copy)]
pub(crate) struct SentAhead(pub(crate) u32);

#[derive(Clone)]
pub(super) struct Windows {
    steps: Arc<Semaphore>,
    steps_max: u32,
}

/// The window of one connection.
#[derive(Default)]
pub(super) struct Window(Option<OwnedSemaphorePermit>);

impl Windows {
    /// `memory` is `limits.memory`.
    pub(super) fn new(memory: u64) -> Self {
        let steps = memory / CONNECTION_BYTES;
        Self {
            steps: Arc::new(Semaphore::new((steps / ALL_DIVISOR) as usize)),
            steps_max: (steps / ONE_DIVISOR).saturating_sub(1).min(STEPS_MAX) as u32,
        }
    }

    pub(super) fn choose(&self, round_trip: Duration) -> Window {
        let steps = self.steps_max.min(round_trip.div_duration_f32(STEP) as u32);
        Window(self.steps.clone().try_acquire_many_owned(steps).ok())
    }
}

impl Window {
    pub(super) fn bytes(&self) -> u32 {
        CONNECTION_BYTES as u32 * (1 + self.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_follows_the_distance_within_the_budget() {
        let mib = |windows: &Windows, ms| windows.choose(Duration::from_millis(ms)).bytes() >> 20;
        let windows = Windows::new(512 << 20);
        assert_eq!([1, 35, 100, 9_000].map(|ms| mib(&windows, ms)), [1, 4, 8, 8]);
        assert_eq!(mib(&Windows::new(32 << 20), 100), 1);
        let _held = [(); 9].map(|()| windows.choose(Duration::from_secs(1)));
        assert_eq!(mib(&windows, 100), 1);
    }
}
