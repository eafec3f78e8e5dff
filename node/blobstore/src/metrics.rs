use super::rejections::{Rejection, Rejections};
use flotilla_base::{
    step,
    telemetry::{Counts, Tally},
};
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeLabelValue},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};
use std::{
    collections::BTreeMap,
    fmt,
    future::Future,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::time::Instant;
use tracing::{Instrument as _, field::Empty};

/// Operations of the blob store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(missing_docs, reason = "the names of the trait's methods and of the requests behind them")]
pub enum Operation {
    Put,
    Part,
    Create,
    Complete,
    Abort,
    Read,
    Length,
    Delete,
    List,
    Presign,
}

impl Operation {
    const ALL: [Self; 10] = [
        Self::Put,
        Self::Part,
        Self::Create,
        Self::Complete,
        Self::Abort,
        Self::Read,
        Self::Length,
        Self::Delete,
        Self::List,
        Self::Presign,
    ];

    /// Name of the equivalent method of distribution's storage drivers.
    const fn action(self) -> &'static str {
        match self {
            Self::Put => "PutContent",
            Self::Part | Self::Create | Self::Complete | Self::Abort => "Writer",
            Self::Read => "Reader",
            Self::Length => "Stat",
            Self::Delete => "Delete",
            Self::List => "List",
            Self::Presign => "URLFor",
        }
    }
}

/// Result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Ok,
    NotFound,
    Unavailable,
    Full,
    Refused,
}

impl Outcome {
    const ALL: [Self; 5] = [Self::Ok, Self::NotFound, Self::Unavailable, Self::Full, Self::Refused];
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Retried {
    operation: Operation,
}

/// Metrics of the blob store, `flotilla_blobstore_*`. Operations are also exported under distribution's metric name. Clones
/// share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    operations: Arc<Operations>,
    retries: Family<Retried, Counter>,
    failures: Counter,
    pub(super) rejections: Rejections,
    /// Start of the first operation since the last answer of the store.
    unanswered: Arc<Mutex<Option<Instant>>>,
    pub(super) written: Counter,
    pub(super) read: Counter,
    pub(super) buffered: Gauge<i64>,
    pub(super) spilled: Gauge<i64>,
    pub(super) spills: Counter<u64, AtomicU64>,
}

const SECONDS: [f64; 16] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];
/// Histogram buckets of distribution, a subset of `SECONDS`.
const ACTION_SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// One histogram for each pair of operation and outcome.
#[derive(Debug)]
struct Operations {
    /// The driver's name in distribution.
    driver: &'static str,
    tallies: Vec<Tally>,
}

impl Operations {
    fn new(driver: &'static str) -> Self {
        let places = 0..Operation::ALL.len() * Outcome::ALL.len();
        Self { driver, tallies: places.map(|_| Tally::of_seconds(&SECONDS)).collect() }
    }

    fn record(&self, operation: Operation, outcome: Outcome, seconds: f64) {
        self.tallies[operation as usize * Outcome::ALL.len() + outcome as usize].observe(seconds);
    }

    /// Histograms with at least one observation.
    fn counts(&self) -> impl Iterator<Item = (Operation, Outcome, Counts)> {
        let places = Operation::ALL.into_iter().flat_map(|operation| Outcome::ALL.map(|outcome| (operation, outcome)));
        let counts =
            places.zip(&self.tallies).map(|((operation, outcome), tally)| (operation, outcome, tally.counts()));
        counts.filter(|(.., counts)| counts.count() > 0)
    }
}

impl Collector for Operations {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let name = "flotilla_blobstore_operation_seconds";
        let help = "Duration of blob store operations, including retries. Labels: `operation`, `result`";
        let mut seconds = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        let mut actions: BTreeMap<&str, Counts> = BTreeMap::new();
        for (operation, outcome, counts) in self.counts() {
            let [operation_label, result] =
                [format!("{operation:?}"), format!("{outcome:?}")].map(|l| l.to_lowercase());
            let labels = [("operation", operation_label), ("result", result)];
            counts.encode(&mut seconds.encode_family(&labels)?)?;
            actions.entry(operation.action()).or_default().add(&counts.within(&ACTION_SECONDS));
        }
        let (name, help) = (
            "registry_storage_action_seconds",
            "Duration of blob store operations. Labels: `driver` (`filesystem`, `s3aws`), `action`",
        );
        let mut seconds = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (action, counts) in actions {
            let labels = [("action", action), ("driver", self.driver)];
            counts.encode(&mut seconds.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new("filesystem")
    }
}

impl Metrics {
    fn new(driver: &'static str) -> Self {
        let retries = Family::default();
        for operation in Operation::ALL {
            drop(retries.get_or_create(&Retried { operation }));
        }
        Self {
            operations: Arc::new(Operations::new(driver)),
            retries,
            failures: Counter::default(),
            rejections: Rejections::default(),
            unanswered: Arc::default(),
            written: Counter::default(),
            read: Counter::default(),
            buffered: Gauge::default(),
            spilled: Gauge::default(),
            spills: Counter::default(),
        }
    }

    /// Creates the metrics and registers them. `driver` is distribution's name of the storage driver.
    pub fn register(registry: &mut Registry, driver: &'static str) -> Self {
        let all = Self::new(driver);
        registry.register_collector(Box::new(all.operations.clone()));
        let room = registry.sub_registry_with_prefix("flotilla_blobstore");
        room.register("retries", "Retried requests to the object store. Labels: `operation`", all.retries.clone());
        room.register_with_unit("written", "Bytes written to the blob store", Unit::Bytes, all.written.clone());
        room.register_with_unit("read", "Bytes read from the blob store", Unit::Bytes, all.read.clone());
        room.register_with_unit(
            "buffered",
            "Size of the upload buffers held in memory",
            Unit::Bytes,
            all.buffered.clone(),
        );
        room.register_with_unit(
            "spilled",
            "Size of the upload buffers spilled to disk",
            Unit::Bytes,
            all.spilled.clone(),
        );
        room.register(
            "spills",
            "Upload buffers spilled to disk because the memory for uploads was exhausted",
            all.spills.clone(),
        );
        all
    }

    /// Runs `work` and records its duration and result.
    pub(super) async fn time<T>(
        &self,
        operation: Operation,
        work: impl Future<Output = Result<T, super::Error>>,
    ) -> Result<T, super::Error> {
        let started = Instant::now();
        if operation != Operation::Presign {
            self.unanswered.lock().get_or_insert(started);
        }
        let name = || format!("store {operation:?}").to_lowercase();
        let span = step!("store", otel.name = name(), otel.kind = "client", otel.status_code = Empty);
        let result = work.instrument(span.clone()).await;
        if result.as_ref().is_err_and(|error| !matches!(error, super::Error::NotFound { .. })) {
            span.record("otel.status_code", "error");
        }
        self.record(operation, started, result.as_ref().err());
        result
    }

    /// Records an operation that began at `started`.
    pub(super) fn record(&self, operation: Operation, started: Instant, error: Option<&super::Error>) {
        let result = match error {
            None => Outcome::Ok,
            Some(super::Error::NotFound { .. }) => Outcome::NotFound,
            Some(super::Error::Unavailable { .. }) => Outcome::Unavailable,
            Some(super::Error::Full { .. }) => Outcome::Full,
            Some(super::Error::Refused { .. }) => Outcome::Refused,
        };
        self.operations.record(operation, result, started.elapsed().as_secs_f64());
        if !matches!(result, Outcome::Ok | Outcome::NotFound) {
            self.failures.inc();
        } else if operation != Operation::Presign {
            *self.unanswered.lock() = None;
        }
    }

    /// Set if the store has recently rejected a write.
    pub fn rejection(&self) -> Option<Rejection> {
        self.rejections.current()
    }

    /// Number of operations that have failed.
    pub fn failures(&self) -> u64 {
        self.failures.get()
    }

    /// True if operations have waited for `limit` without a success of any. Each such wait is reported once, because its operations may
    /// have been cancelled.
    pub fn take_stall(&self, limit: Duration) -> bool {
        self.unanswered.lock().take_if(|since| since.elapsed() >= limit).is_some()
    }

    /// Counts a retry.
    pub(super) fn retried(&self, operation: Operation) {
        self.retries.get_or_create(&Retried { operation }).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_base::telemetry::exposition::{Format, page};

    #[tokio::test(start_paused = true)]
    async fn an_operation_is_shown_under_both_names() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, "s3aws");
        let began = Instant::now();
        tokio::time::advance(std::time::Duration::from_secs(20)).await;
        metrics.record(Operation::Part, began, None);
        let missing = super::super::Error::NotFound { key: "k".into() };
        metrics.record(Operation::Length, Instant::now(), Some(&missing));
        for operation in Operation::ALL {
            metrics.record(operation, Instant::now(), None);
        }
        let text = page(&[&registry], Format::Plain).unwrap();
        for line in [
            "flotilla_blobstore_operation_seconds_count{operation=\"part\",result=\"ok\"} 2",
            "flotilla_blobstore_operation_seconds_count{operation=\"length\",result=\"notfound\"} 1",
            "flotilla_blobstore_operation_seconds_bucket{le=\"30.0\",operation=\"part\",result=\"ok\"} 2",
            "registry_storage_action_seconds_bucket{le=\"10.0\",action=\"Writer\",driver=\"s3aws\"} 4",
            "registry_storage_action_seconds_count{action=\"Writer\",driver=\"s3aws\"} 5",
            "registry_storage_action_seconds_count{action=\"Stat\",driver=\"s3aws\"} 2",
            "registry_storage_action_seconds_count{action=\"URLFor\",driver=\"s3aws\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }
}
