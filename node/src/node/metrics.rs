//! Metrics of the node as a whole. They are read at each scrape.

use super::Node;
use crate::{
    auth::{People, Workloads},
    health::Health,
    lifecycle::Readiness,
    metadata::MetadataStore as _,
    operator,
    raft::RaftStore,
    replication,
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Registry,
};
use std::{fmt, sync::Arc};
use tokio::sync::watch;

/// Reads the version and the readiness of any kind of node.
pub(super) struct ReadinessMetrics {
    pub(super) readiness: watch::Receiver<Readiness>,
    pub(super) health: Health,
}

/// Reads disk, peers and content of a member.
struct Metrics {
    raft: Arc<RaftStore>,
    workloads: Workloads,
    people: People,
}

impl Node {
    /// Registers the metrics that are computed at each scrape.
    pub(super) fn register_collectors(&self, metrics: &mut Registry) {
        let readiness = ReadinessMetrics { readiness: self.readiness.subscribe(), health: self.health.clone() };
        let member = Metrics {
            raft: self.raft.clone(),
            workloads: self.access.workloads().clone(),
            people: self.access.people().clone(),
        };

        metrics.register_collector(Box::new(operator::StateMetrics::new(self.raft.clone())));
        metrics.register_collector(Box::new(operator::storage::StorageMetrics(self.storage_survey.clone())));
        metrics.register_collector(Box::new(readiness));
        metrics.register_collector(Box::new(member));
        metrics.register_collector(Box::new(replication::Metrics(self.raft.clone())));
        metrics.register_collector(Box::new(operator::ScannerMetrics(self.registry.clone())));
    }
}

impl ReadinessMetrics {
    fn state(&self) -> &'static str {
        match *self.readiness.borrow() {
            Readiness::Starting(_) => "starting",
            Readiness::Ready if !self.health.is_out() => "ready",
            Readiness::Degraded if !self.health.is_out() => "degraded",
            _ => "unready",
        }
    }
}

impl fmt::Debug for ReadinessMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadinessMetrics")
    }
}

impl Collector for ReadinessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let version = [(env!("CARGO_PKG_VERSION"), 1)];
        encode_family(&mut encoder, "flotilla_build_info", "1, with the version", "version", &version)?;
        let now = self.state();
        let states = ["starting", "ready", "degraded", "unready"].map(|state| (state, u64::from(state == now)));
        encode_family(&mut encoder, "flotilla_readiness", "1 for the state of this node", "state", &states)
    }
}

fn gauge(value: u64) -> ConstGauge<i64> {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

/// Encodes a gauge with one label.
fn encode_family(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    label: &str,
    values: &[(&str, u64)],
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    values.iter().try_for_each(|(text, value)| gauge(*value).encode(family.encode_family(&[(label, *text)])?))
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut family =
            |name, help, label: &str, values: &[(&str, u64)]| encode_family(&mut encoder, name, help, label, values);
        let sources: Vec<_> = self.workloads.failures().map(|(name, why)| (name, u64::from(why.is_some()))).collect();
        family("flotilla_workload_keys_failing", "1 while the keys of an issuer cannot be read", "source", &sources)?;
        let sources: Vec<_> = self.people.failures().map(|(name, why)| (name, u64::from(why.is_some()))).collect();
        family(
            "flotilla_login_source_failing",
            "1 while the directory or the OpenID provider fails",
            "source",
            &sources,
        )?;
        // Before the node belongs to a cluster, there are no further values.
        let cluster = self.raft.view().and_then(|view| view.cluster());
        let (Some(vitals), Ok(cluster)) = (self.raft.vitals(), cluster) else { return Ok(()) };
        let ages = self.people.review_ages(cluster.mono);
        let ages: Vec<_> = ages.iter().map(|(source, age)| (source.as_str(), *age)).collect();
        family("flotilla_account_review_age_seconds", "Age of the oldest confirmation of an account", "source", &ages)?;
        let lags: Vec<_> = vitals.lags.iter().map(|(peer, lag)| (peer.as_str(), *lag)).collect();
        family(
            "flotilla_raft_peer_lag_entries",
            "Entries that this node has applied, and a peer has not",
            "peer",
            &lags,
        )?;
        for (name, help, value) in [
            ("flotilla_disk_free_bytes", "Room on the disk of the data directory", vitals.disk_free),
            ("flotilla_disk_size_bytes", "Size of the disk of the data directory", vitals.disk_size),
            ("flotilla_policy_version", "Version of the policy", cluster.access.unwrap_or_default().policy_version),
            ("flotilla_logins", "Logins that the cluster has a record of", cluster.access.unwrap_or_default().logins),
            ("flotilla_repositories", "Repositories", cluster.repositories),
            ("flotilla_store_blobs", "Blobs in the store", cluster.blobs),
            ("flotilla_store_bytes", "Bytes of the blobs in the store", cluster.blob_bytes),
        ] {
            gauge(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let (name, help) = ("flotilla_raft_sync_seconds", "Time that a synced write of the log has lately taken");
        ConstGauge::new(vitals.sync.as_secs_f64()).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Gauge,
        )?)
    }
}
