//! Decides how many blocks a node fetches at once, and when a slow request gets a second one beside it (a hedge).
//!
//! All transfers of a node share one [`Congestion`], because they share its links. It has no I/O and no clock: the caller passes
//! the time, so that a simulation can run the same code.

use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// The window grows while blocks take less than this, and shrinks while they take more. A new pull waits about this long for its
/// first byte on a full link. It cannot be much shorter: on an idle 40 Mbit/s link, a block needs 2 s to pass down its tree.
const TARGET_LATENCY: Duration = Duration::from_secs(4);
/// Number of blocks in flight at first, at least and at most.
const WINDOW_START: f64 = ARRIVING_TARGET;
const WINDOW_MIN: f64 = 2.0;
const WINDOW_MAX: f64 = 64.0;
/// Number of blocks that should be arriving at once; the others in the window wait for their senders. A few connections fill a link.
/// Many more overflow its queue, so that packets are sent twice and single connections stall for seconds.
const ARRIVING_TARGET: f64 = 8.0;
/// Number of blocks that one download may hold ahead of its client, in flight or arrived.
pub(super) const READ_AHEAD_MAX: usize = 32;
/// Time without a transfer after which the measurements say nothing about the links any more.
const IDLE_RESET: Duration = Duration::from_secs(10);

/// Number of recent blocks whose median is the typical latency.
const SAMPLES: usize = 16;
/// A request is a straggler after this multiple of the typical latency, but not before the minimum.
const STRAGGLER_FACTOR: u32 = 4;
const STRAGGLER_MIN: Duration = Duration::from_millis(500);
/// Number of hedges that a node may save up, and the number of blocks that earn one. On a congested link every request is slow, and
/// hedges would only make it slower.
const HEDGES_MAX: u32 = 4;
const BLOCKS_PER_HEDGE: u32 = 20;
/// After this time a straggler is hedged even without a budget. Otherwise a peer that sends a byte now and then could stop a pull.
const FREE_HEDGE_AFTER: Duration = Duration::from_secs(30);
/// Time between two checks whether a request needs a hedge.
pub(super) const HEDGE_POLL: Duration = Duration::from_millis(100);

/// The times of a block that has arrived.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// From the first request until the last byte.
    pub(super) latency: Duration,
    /// The part of that in which its bytes were arriving.
    pub(super) transfer: Duration,
}

pub(super) struct Congestion {
    window: f64,
    in_flight: usize,
    /// The end of the last transfer, while none runs.
    idle_since: Option<Instant>,
    samples: VecDeque<Sample>,
    /// Each block earns one, and a hedge costs [`BLOCKS_PER_HEDGE`].
    hedge_credits: u32,
}

impl Default for Congestion {
    fn default() -> Self {
        Self {
            window: WINDOW_START,
            in_flight: 0,
            idle_since: None,
            samples: VecDeque::new(),
            hedge_credits: HEDGES_MAX * BLOCKS_PER_HEDGE,
        }
    }
}

impl Congestion {
    /// Counts a new transfer, unless it would only read ahead and the window is full. A block that somebody waits for never has to
    /// wait for the window.
    pub(super) fn try_begin(&mut self, is_awaited: bool, now: Instant) -> bool {
        if self.idle_since.take().is_some_and(|since| now - since >= IDLE_RESET) {
            *self = Self::default();
        }

        let may_begin = is_awaited || (self.in_flight as f64) < self.window.floor();
        self.in_flight += usize::from(may_begin);
        may_begin
    }

    /// Counts the end of a transfer, whatever its result.
    pub(super) fn end(&mut self, now: Instant) {
        self.in_flight -= 1;
        self.idle_since = (self.in_flight == 0).then_some(now);
    }

    /// Adapts to the time that a whole block has taken.
    pub(super) fn measure(&mut self, sample: Sample) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.hedge_credits = (self.hedge_credits + 1).min(HEDGES_MAX * BLOCKS_PER_HEDGE);

        // Over one window of blocks, these steps scale it by target / latency, but at most double it.
        let step = (TARGET_LATENCY.as_secs_f64() / sample.latency.as_secs_f64() - 1.0).min(1.0);
        self.window = (self.window + step).min(self.useful_window()).clamp(WINDOW_MIN, WINDOW_MAX);
    }

    /// The window with which [`ARRIVING_TARGET`] blocks arrive at once, if the next blocks wait as long as the last ones.
    fn useful_window(&self) -> f64 {
        let latency: Duration = self.samples.iter().map(|sample| sample.latency).sum();
        let transfer: Duration = self.samples.iter().map(|sample| sample.transfer).sum();
        ARRIVING_TARGET * latency.div_duration_f64(transfer)
    }

    /// True if a request that has `waited` this long is a straggler, and the budget allows a hedge. That is then paid for.
    pub(super) fn try_hedge(&mut self, waited: Duration) -> bool {
        let is_affordable = self.hedge_credits >= BLOCKS_PER_HEDGE || waited >= FREE_HEDGE_AFTER;
        let may_hedge = is_affordable && waited >= self.straggler_threshold();
        if may_hedge {
            self.hedge_credits = self.hedge_credits.saturating_sub(BLOCKS_PER_HEDGE);
        }
        may_hedge
    }

    fn straggler_threshold(&self) -> Duration {
        let mut latencies: Vec<Duration> = self.samples.iter().map(|sample| sample.latency).collect();
        latencies.sort_unstable();
        match latencies.get(latencies.len() / 2) {
            Some(typical) => (*typical * STRAGGLER_FACTOR).max(STRAGGLER_MIN),
            None => TARGET_LATENCY * 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A block that has waited for its sender nearly all the time.
    fn waited(latency: Duration) -> Sample {
        Sample { latency, transfer: latency / 100 }
    }

    /// Fills the window again and again, from senders that supply this many blocks a second. Returns the number of blocks in each round.
    fn rounds(congestion: &mut Congestion, now: Instant, blocks_per_second: f64) -> Vec<usize> {
        let round = |_| {
            let blocks = std::iter::repeat_with(|| congestion.try_begin(false, now)).take_while(|began| *began).count();
            for _ in 0..blocks {
                congestion.measure(waited(Duration::from_secs_f64(blocks as f64 / blocks_per_second)));
                congestion.end(now);
            }
            blocks
        };
        (0..8).map(round).collect()
    }

    #[test]
    fn the_window_follows_the_link() {
        let mut congestion = Congestion::default();
        let now = Instant::now();
        assert_eq!(rounds(&mut congestion, now, 1_000.0), [8, 16, 32, 64, 64, 64, 64, 64]);
        assert_eq!(rounds(&mut congestion, now, 2.5), [64, 10, 10, 10, 10, 10, 10, 10]);
        assert_eq!(rounds(&mut congestion, now, 0.1)[1..], [2; 7]);

        rounds(&mut congestion, now, 1_000.0);
        assert_eq!(rounds(&mut congestion, now + IDLE_RESET, 1_000.0)[0], 8);
    }

    #[test]
    fn only_the_wait_for_senders_makes_the_window_larger_than_the_link_needs() {
        let latency = Duration::from_millis(400);
        for (transfer, window) in [(latency, 8), (latency / 4, 32), (Duration::ZERO, 64)] {
            let mut congestion = Congestion::default();
            (0..100).for_each(|_| congestion.measure(Sample { latency, transfer }));
            assert_eq!((0..100).filter(|_| congestion.try_begin(false, Instant::now())).count(), window);
        }
    }

    #[test]
    fn an_awaited_block_begins_although_the_window_is_full() {
        let mut congestion = Congestion::default();
        let now = Instant::now();
        while congestion.try_begin(false, now) {}
        assert!(congestion.try_begin(true, now));

        congestion.end(now);
        assert!(!congestion.try_begin(false, now));
    }

    #[test]
    fn only_stragglers_are_hedged_and_only_within_the_budget() {
        let mut congestion = Congestion::default();
        let second = Duration::from_secs(1);
        congestion.measure(waited(second));
        assert!(!congestion.try_hedge(3 * second));

        let mut hedges = 0;
        for _ in 0..1_000 {
            hedges += u32::from(congestion.try_hedge(4 * second));
            congestion.measure(waited(second));
        }
        assert_eq!(hedges, 53);

        while congestion.try_hedge(4 * second) {}
        assert!(congestion.try_hedge(FREE_HEDGE_AFTER));
    }
}
