//! Collects the latencies and errors of each kind of operation.

use crate::{
    histogram::Histogram,
    results::{Operation, OperationStats},
    scenario::Failure,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Failures of each operation and kind that are printed to standard error.
const SHOWN_MAX: u64 = 2;

pub(crate) struct Recorder {
    start: Instant,
    tallies: Mutex<BTreeMap<Operation, Tally>>,
}

#[derive(Default)]
struct Tally {
    latencies: Histogram,
    stats: OperationStats,
}

impl Recorder {
    /// The timeline begins now.
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), tallies: Mutex::default() }
    }

    /// Records an operation that was due at `due` and has just ended. `result` has the bytes that it transferred.
    ///
    /// The latency of a failure counts too: a request that waits for seconds and then gets a 503 must show in the tail.
    pub(crate) fn record(&self, operation: Operation, due: Instant, result: &Result<u64, Failure>) {
        let latency = due.elapsed();
        let mut tallies = self.tallies.lock();
        let Tally { latencies, stats } = tallies.entry(operation).or_default();
        latencies.record(latency);

        let second = due.saturating_duration_since(self.start).as_secs();
        let slowest = stats.max_ms_by_second.entry(second).or_default();
        *slowest = slowest.max(millis(latency));

        match result {
            Ok(bytes) => stats.bytes += bytes,
            Err(failure) => {
                let count = stats.errors.entry(failure.kind()).or_default();
                *count += 1;
                if *count <= SHOWN_MAX {
                    eprintln!("{operation} failed: {failure}");
                }
            }
        }
    }

    pub(crate) fn record_retry(&self, operation: Operation) {
        self.tallies.lock().entry(operation).or_default().stats.retries += 1;
    }

    pub(crate) fn stats(&self) -> BTreeMap<Operation, OperationStats> {
        let summarize = |Tally { latencies, stats }: &Tally| OperationStats {
            count: latencies.count(),
            p50_ms: millis(latencies.quantile(0.5)),
            p90_ms: millis(latencies.quantile(0.9)),
            p99_ms: millis(latencies.quantile(0.99)),
            max_ms: millis(latencies.max()),
            ..stats.clone()
        };
        self.tallies.lock().iter().map(|(operation, tally)| (*operation, summarize(tally))).collect()
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1e3
}
