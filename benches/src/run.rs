//! Load with a limited number of operations in flight, first to warm up, then measured. With a rate, each operation is due at a
//! fixed time, and its latency counts from there. So a stall of the registry shows in all operations that it held up.

use crate::{
    histogram::Histogram,
    outcome::{Latency, Outcome},
    process,
    scenario::{Failure, Scenario},
};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};

/// Failures of each kind that are printed to standard error.
const SHOWN_MAX: u64 = 2;
/// Time by which tokio's timers may be late. It is not the fault of the registry.
const TIMER_STEP: Duration = Duration::from_millis(2);

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Operations in flight at once.
    pub concurrency: usize,
    /// Length of the warm-up, which is not measured. Without a rate, each loop runs at least one operation.
    pub warmup: Option<Duration>,
    /// Start no operation after this time.
    pub duration: Duration,
    /// Start at most this many operations.
    pub count: Option<u64>,
    /// Operations that are due each second, evenly spread.
    pub rate: Option<f64>,
    /// Timeout of one operation.
    pub timeout: Duration,
    /// Seed of choices and content.
    pub seed: u64,
    /// Processes whose CPU time and memory are watched.
    pub pids: Vec<u32>,
}

/// Number of failures of each kind, in all loops.
type Shown = Mutex<BTreeMap<String, u64>>;

#[derive(Default)]
struct Tally {
    /// Of the operations that succeeded, or timed out.
    latencies: Histogram,
    succeeded: u64,
    bytes: u64,
    errors: BTreeMap<String, u64>,
}

impl Tally {
    fn add(&mut self, result: Result<u64, Failure>, took: Duration, shown: &Shown) {
        match result {
            Ok(bytes) => {
                self.latencies.record(took);
                self.succeeded += 1;
                self.bytes += bytes;
            }
            Err(failure) => {
                if matches!(failure, Failure::Timeout) {
                    self.latencies.record(took);
                }
                *self.errors.entry(failure.kind()).or_default() += 1;
                let count = *shown.lock().entry(failure.kind()).and_modify(|count| *count += 1).or_insert(1);
                if count <= SHOWN_MAX {
                    eprintln!("failed: {:#}", anyhow::Error::from(failure));
                }
            }
        }
    }

    fn merge(&mut self, other: Self) {
        self.latencies.merge(&other.latencies);
        self.succeeded += other.succeeded;
        self.bytes += other.bytes;
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
    }
}

/// Runs `scenario` with the parameters of `plan`. Failed operations are counted, not returned; an error means that a watched
/// process has exited.
pub async fn run(scenario: &Arc<Scenario>, plan: &Plan, labels: BTreeMap<String, String>) -> Result<Outcome> {
    let warmup = match plan.warmup {
        Some(length) => phase(scenario, plan, length, None, 2).await?,
        None => Tally::default(),
    };
    plan.pids.iter().for_each(|pid| process::reset_peak(*pid));
    let (watched, own) = (cpu(&plan.pids)?, own_cpu());
    let start = Instant::now();
    let mut tally = phase(scenario, plan, plan.duration, plan.count, 3).await?;
    // With a rate, the last operation has its whole interval.
    let due = plan.rate.map_or(0.0, |rate| tally.succeeded as f64 / rate);
    let seconds = start.elapsed().as_secs_f64().max(due);
    let watched = cpu(&plan.pids)?.saturating_sub(watched);
    let own = own_cpu().saturating_sub(own);
    let mut peak_rss_bytes = BTreeMap::new();
    for pid in &plan.pids {
        peak_rss_bytes.insert(*pid, process::peak_rss(*pid)?);
    }
    for (kind, count) in warmup.errors {
        *tally.errors.entry(kind).or_default() += count;
    }
    let ops = tally.succeeded;
    let per_op = |cpu: Duration| cpu.as_secs_f64() * 1e6 / ops.max(1) as f64;
    let micros = |share| tally.latencies.quantile(share).as_secs_f64() * 1e6;
    Ok(Outcome {
        labels,
        scenario: scenario.name(),
        seed: plan.seed,
        concurrency: plan.concurrency,
        offered_per_second: plan.rate,
        ops,
        seconds,
        ops_per_second: ops as f64 / seconds,
        bytes_per_second: tally.bytes as f64 / seconds,
        latency_us: Latency {
            p50: micros(0.5),
            p90: micros(0.9),
            p99: micros(0.99),
            max: tally.latencies.max().as_secs_f64() * 1e6,
        },
        cpu_us_per_op: (!plan.pids.is_empty()).then(|| per_op(watched)),
        client_cpu_us_per_op: per_op(own),
        peak_rss_bytes,
        errors: tally.errors,
    })
}

/// Zero on systems without `/proc`.
fn own_cpu() -> Duration {
    process::cpu_time(std::process::id()).unwrap_or_default()
}

/// Total CPU time of all watched processes.
fn cpu(pids: &[u32]) -> Result<Duration> {
    pids.iter().map(|pid| process::cpu_time(*pid)).sum()
}

async fn phase(
    scenario: &Arc<Scenario>,
    plan: &Plan,
    length: Duration,
    count: Option<u64>,
    salt: u64,
) -> Result<Tally> {
    let (tickets, shown) = (Arc::new(AtomicU64::new(0)), Arc::<Shown>::default());
    let start = Instant::now();
    let end = start + length;
    let mut loops = JoinSet::new();
    for index in 0..plan.concurrency as u64 {
        let (scenario, tickets, shown) = (scenario.clone(), tickets.clone(), shown.clone());
        let (timeout, rate) = (plan.timeout, plan.rate);
        let mut rng = StdRng::seed_from_u64(plan.seed ^ (salt << 32) ^ index);
        loops.spawn(async move {
            let mut tally = Tally::default();
            loop {
                let ticket = tickets.fetch_add(1, Ordering::Relaxed);
                let due = rate.map(|rate| start + Duration::from_secs_f64(ticket as f64 / rate));
                if count.is_some_and(|count| ticket >= count) || ticket > 0 && due >= Some(end) {
                    return tally;
                }
                let begin = match due {
                    Some(due) => wait_until(due).await,
                    None => Instant::now(),
                };
                let result = tokio::time::timeout(timeout, scenario.operation(&mut rng)).await;
                tally.add(result.unwrap_or(Err(Failure::Timeout)), begin.elapsed(), &shown);
                // Operations that were due are still made after the end, for as long again.
                if Instant::now() >= if rate.is_some() { end + length } else { end } {
                    return tally;
                }
            }
        });
    }
    let mut total = Tally::default();
    while let Some(tally) = loops.join_next().await {
        total.merge(tally.context("a load loop panicked")?);
    }
    Ok(total)
}

/// Waits until an operation is due. Returns the time from which its latency counts.
pub(crate) async fn wait_until(due: Instant) -> Instant {
    if due <= Instant::now() {
        return due;
    }
    tokio::time::sleep_until(due).await;
    Instant::now().min(due + TIMER_STEP)
}
