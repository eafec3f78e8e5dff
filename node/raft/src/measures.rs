//! Measured delays and clocks. Elections wait longer if disks or the network are slow, and changes get the time on which most
//! nodes agree.

use flotilla_metadata::clock::{self, millis};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Difference in milliseconds from which a clock counts as wrong.
pub const CLOCK_TOLERANCE_MS: u64 = 30_000;
/// Time for which the clock of a node counts after its last answer.
const CLOCK_LIFE: Duration = Duration::from_secs(10);
/// Delay from which a disk or a connection counts as slow.
pub const SLOW: Duration = Duration::from_millis(75);

/// The last durations of an operation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delay([Duration; 3]);

impl Delay {
    /// Records a duration.
    pub(crate) fn add(&mut self, took: Duration) {
        self.0.rotate_right(1);
        self.0[0] = took;
    }

    /// The shortest of the last durations: a single late answer is no slow disk or network.
    pub(crate) fn get(&self) -> Duration {
        self.0.iter().copied().min().unwrap_or_default()
    }
}

/// Measures of the other members.
#[derive(Default)]
pub struct Measures(Mutex<BTreeMap<u64, Measured>>);

#[derive(Default)]
struct Measured {
    round_trip: Delay,
    /// Wall time of the node, and the moment at which it was read. So a jump of this node's clock does not change it.
    clock: Option<(u64, Instant)>,
}

impl Measured {
    fn wall_ms(&self) -> Option<u64> {
        let (wall_ms, at) = self.clock.filter(|(_, at)| at.elapsed() < CLOCK_LIFE)?;
        Some(wall_ms.saturating_add(millis(at.elapsed())))
    }
}

impl Measures {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Measured>> {
        self.0.lock()
    }

    /// Records an answer of `node` to a call that began at `asked`. `wall_ms` is 0 from versions that do not send it.
    pub fn note(&self, node: u64, asked: Instant, wall_ms: u64) {
        let mut all = self.lock();
        let measured = all.entry(node).or_default();
        measured.round_trip.add(asked.elapsed());
        measured.clock = (wall_ms > 0).then_some((wall_ms, asked));
    }

    /// Time that `node` takes to answer.
    pub fn round_trip(&self, node: u64) -> Option<Duration> {
        Some(self.lock().get(&node)?.round_trip.get())
    }

    /// Present time on the clock of `node`.
    pub fn clock(&self, node: u64) -> Option<u64> {
        self.lock().get(&node)?.wall_ms()
    }

    /// Time on which most nodes agree, in Unix milliseconds. `None` if no other clock is known. `last` returns the latest time in
    /// the metadata.
    pub(crate) fn agreed(&self, last: impl FnOnce() -> u64) -> Option<u64> {
        let others: Vec<u64> = self.lock().values().filter_map(Measured::wall_ms).collect();
        (!others.is_empty()).then(|| agree(clock::wall_ms(), others, last))
    }
}

/// The `own` time, unless it is far from the median of all clocks. Of two clocks that disagree, the earlier one counts, unless it
/// is before the `last` change: the time in the metadata never goes back, so only a time that is too late does lasting harm.
fn agree(own: u64, mut clocks: Vec<u64>, last: impl FnOnce() -> u64) -> u64 {
    clocks.push(own);
    clocks.sort_unstable();
    let (early, late) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    let is_behind = late - early > CLOCK_TOLERANCE_MS && early.saturating_add(CLOCK_TOLERANCE_MS) < last();
    let median = if is_behind { late } else { early };
    if own.abs_diff(median) > CLOCK_TOLERANCE_MS { median } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_is_outvoted() {
        let (now, year) = (1_800_000_000_000, 31_536_000_000);
        let agreed = |own, others: &[u64]| agree(own, others.to_vec(), || now - 5_000);
        assert_eq!(agreed(now, &[now + 900, now + 1_000]), now, "a small difference changes nothing");
        for wrong in [now + year, now - year] {
            assert_eq!(agreed(wrong, &[now, now]), now);
            assert_eq!(agreed(now, &[wrong, now]), now);
            assert_eq!((agreed(wrong, &[now]), agreed(now, &[wrong])), (now, now), "the third node is down");
        }
    }

    #[test]
    fn a_single_late_answer_is_no_delay() {
        let mut delay = Delay::default();
        let mut after = |ms| {
            delay.add(Duration::from_millis(ms));
            millis(delay.get())
        };
        assert_eq!([400, 400, 410, 2, 900].map(&mut after), [0, 0, 400, 2, 2]);
    }
}
