//! The bytes that each upload on an HTTP/2 connection may send ahead. An upload moves one window in a round trip, so a distant client
//! needs a wide one. The TLS handshake tells its distance.
//!
//! An idle connection uses no memory, whatever its window. Admission charges the window to each upload while it runs.
//!
//! hyper's adaptive window is not used, because it lets one stream fill the window of the connection. An upload that waits for spill
//! space would then stop those that could free it.

use flotilla_base::limits::{Admission, CONNECTION_BYTES};
use std::time::Duration;

/// A window grows by [`CONNECTION_BYTES`] for each such time in a round trip, which allows about 100 MB/s.
const STEP: Duration = Duration::from_millis(10);
const STEPS_MAX: u64 = 7;
/// The largest window is `limits.memory` divided by this number.
const MEMORY_DIVISOR: u64 = 64;

/// An extension of each request over HTTP/2: its window in bytes.
#[derive(Clone, Copy)]
pub(crate) struct SentAhead(pub(crate) u32);

/// The window of one connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Window {
    steps: u64,
}

impl Window {
    /// While memory is scarce, a new connection gets the smallest window, so that its uploads are not rejected.
    pub(super) fn choose(admission: &Admission, round_trip: Duration) -> Self {
        let steps_max = (admission.memory() / CONNECTION_BYTES / MEMORY_DIVISOR).saturating_sub(1).min(STEPS_MAX);
        let wanted = Self { steps: steps_max.min(round_trip.div_duration_f32(STEP) as u64) };
        if admission.has_spare_memory(wanted.bytes().into()) { wanted } else { Self::default() }
    }

    pub(super) fn bytes(self) -> u32 {
        (CONNECTION_BYTES * (1 + self.steps)) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_base::limits::{Class, Pass};

    fn mib(admission: &Admission, round_trip_ms: u64) -> u32 {
        Window::choose(admission, Duration::from_millis(round_trip_ms)).bytes() >> 20
    }

    #[test]
    fn a_window_follows_the_distance_within_the_memory_limit() {
        let admission = Admission::new(Some(512 << 20), 0, 0);
        assert_eq!([1, 35, 100, 9_000].map(|ms| mib(&admission, ms)), [1, 4, 8, 8]);
        assert_eq!(mib(&Admission::new(Some(32 << 20), 0, 0), 100), 1);
    }

    #[test]
    fn only_running_transfers_narrow_the_window_of_a_new_connection() {
        let admission = Admission::new(Some(512 << 20), 0, 0);
        let _idle = [(); 100].map(|()| Window::choose(&admission, Duration::from_secs(1)));
        assert_eq!(mib(&admission, 100), 8);

        let transfers = Pass::new(&admission, Class::Push, 0, None).try_take_spare(250 << 20).unwrap();
        assert_eq!(mib(&admission, 100), 1);
        drop(transfers);
        assert_eq!(mib(&admission, 100), 8);
    }
}
