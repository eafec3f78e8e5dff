//! Metrics of garbage collection, retention and quotas from the replicated state. They are read at each scrape, with a bounded
//! number of entries per queue.

use crate::retention;
use flotilla_metadata::{Error, MetadataStore, View};
use flotilla_proto::{admin::Queue, wire::metadata::GcMode};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};
use std::{cmp::Reverse, collections::BTreeSet, fmt, sync::Arc};

/// Maximum number of entries of a queue that are counted at a scrape.
const COUNTED_MAX: usize = 1_000;
/// Maximum number of quotas that have time series.
const QUOTAS_MAX: usize = 1_000;
/// Maximum number of namespaces among which a scrape looks for them.
const NAMESPACES_READ_MAX: usize = 10_000;

/// Reads the state of garbage collection at each scrape.
pub(crate) struct StateMetrics {
    metadata: Arc<dyn MetadataStore>,
    rules: retention::Latest,
}

/// Value of a queue for a metric.
type Value = fn(&Queue) -> u64;

impl StateMetrics {
    /// Collector for this node's copy of the metadata.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>) -> Self {
        Self { metadata, rules: retention::Latest::default() }
    }

    fn encode_keeping(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let look = || {
            let view = self.metadata.view()?;
            let rules = self.rules.of(&view)?;
            Ok::<_, Error>((rules.waits_for_events(&view.cluster()?), fullest_quotas(&view, &rules)?))
        };
        let Ok((waits, quotas)) = look() else { return Ok(()) };
        let help = "1 while retention is waiting for free space in the event feed";
        gauge(u64::from(waits)).encode(encoder.encode_descriptor(
            "flotilla_retention_waiting",
            help,
            None,
            MetricType::Gauge,
        )?)?;
        let families = [
            (
                "flotilla_quota_bytes",
                "Storage quota of each namespace that has one; of more than 1,000, only the fullest. Labels: `path`",
            ),
            ("flotilla_quota_used_bytes", "Storage used by each namespace that has a quota. Labels: `path`"),
        ];
        for (column, (name, help)) in families.into_iter().enumerate() {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (namespace, values) in &quotas {
                gauge(values[column]).encode(family.encode_family(&[("path", namespace.as_str())])?)?;
            }
        }
        Ok(())
    }
}

/// The limit and the use of each path with a quota, in bytes.
fn fullest_quotas(view: &View, policy: &retention::Rules) -> Result<Vec<(String, [u64; 2])>, Error> {
    let mut rules = policy.clone();
    for namespace in quota_holders(view, policy)? {
        rules.add_quotas(&namespace, &view.document(&namespace)?);
    }

    let mut quotas = Vec::new();
    for (path, limit) in rules.quotas() {
        quotas.push((path.clone(), [*limit, view.usage(path)?.bytes]));
    }
    quotas.sort_by_key(|(_, [limit, used])| Reverse(u128::from(*used) * 100 / u128::from(*limit).max(1)));
    quotas.truncate(QUOTAS_MAX);
    Ok(quotas)
}

/// The namespaces that may have a quota which the policy does not name. The default quota also applies to a repository outside any
/// namespace.
fn quota_holders(view: &View, policy: &retention::Rules) -> Result<BTreeSet<String>, Error> {
    let with_settings = view.namespaces()?.into_iter().filter(|(_, record)| !record.deleted);
    let mut names = BTreeSet::from_iter(with_settings.map(|(name, _)| name));

    if policy.has_default_quota() {
        for name in view.top_level_names("", &|_| true).take(NAMESPACES_READ_MAX) {
            names.insert(name?);
        }
    }
    Ok(names)
}

fn gauge(value: u64) -> ConstGauge<i64> {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

impl fmt::Debug for StateMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateMetrics")
    }
}

impl Collector for StateMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let look = || {
            let view = self.metadata.view()?;
            Ok::<_, Error>((view.gc()?.1, view.cluster()?.suspects, view.breaker()?, view.queues(COUNTED_MAX)?))
        };
        // Before the node belongs to a cluster, there are no values. If the tables fail, other code stops the node.
        let Ok((gc, suspects, (day_bytes, day_bytes_max), queues)) = look() else { return Ok(()) };
        let mut paused = encoder.encode_descriptor(
            "flotilla_gc_paused",
            "1 while garbage collection is paused for this cause. `operator` also covers a pause triggered by a \
             recount, whose reason starts with `recount`. Labels: `cause` (`breaker`, `operator`, `verify`)",
            None,
            MetricType::Gauge,
        )?;
        let mode = gc.mode();
        let causes = [
            ("breaker", gc.breaker && mode != GcMode::On),
            ("operator", mode == GcMode::Paused && !gc.breaker),
            ("verify", mode == GcMode::Verify),
        ];
        for (cause, applies) in causes {
            gauge(u64::from(applies)).encode(paused.encode_family(&[("cause", cause)])?)?;
        }
        let single = [
            ("flotilla_gc_suspect_blobs", "Blobs whose objects are missing from the blob store or damaged", suspects),
            (
                "flotilla_gc_day_bytes",
                "Bytes moved to the trash or queued for deletion in the last 24 hours, as counted by the circuit \
                 breaker",
                day_bytes,
            ),
            (
                "flotilla_gc_day_bytes_max",
                "Bytes per 24 hours above which the circuit breaker pauses garbage collection",
                day_bytes_max,
            ),
        ];
        for (name, help, value) in single {
            gauge(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let of_queues: [(&str, &str, Value); 3] = [
            ("flotilla_gc_queue_entries", "Entries in the queue, counted up to 1,000. Labels: `queue`", |queue| {
                queue.waiting
            }),
            (
                "flotilla_gc_queue_due_entries",
                "Entries in the queue that are due for processing, counted up to 1,000. Labels: `queue`",
                |queue| queue.due,
            ),
            (
                "flotilla_gc_queue_late_seconds",
                "How long the oldest entry has been due, or 0 if no entry is due or its due time is not recorded. \
                 Labels: `queue`",
                |queue| queue.oldest_due_ms.unwrap_or(0) / 1_000,
            ),
        ];
        for (name, help, value) in of_queues {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for queue in &queues {
                gauge(value(queue)).encode(family.encode_family(&[("queue", queue.name.as_str())])?)?;
            }
        }
        self.encode_keeping(&mut encoder)
    }
}
