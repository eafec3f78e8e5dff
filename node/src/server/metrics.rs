//! Metrics of the node as a whole. They are read at each scrape.

use super::Node;
use crate::{
    admin,
    auth::{Sso, Workloads},
    health::Health,
    replication,
};
use flotilla_base::lifecycle::Readiness;
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::RaftStore;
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
    sso: Sso,
}

impl Node {
    /// Registers the metrics that are computed at each scrape.
    pub(super) fn register_collectors(&self, metrics: &mut Registry) {
        let readiness = ReadinessMetrics { readiness: self.readiness.subscribe(), health: self.health.clone() };
        let member = Metrics {
            raft: self.raft.clone(),
            workloads: self.access.workloads().clone(),
            sso: self.access.sso().clone(),
        };

        metrics.register_collector(Box::new(admin::status::StateMetrics::new(self.raft.clone())));
        metrics.register_collector(Box::new(admin::storage::StorageMetrics(self.storage_survey.clone())));
        metrics.register_collector(Box::new(readiness));
        metrics.register_collector(Box::new(member));
        metrics.register_collector(Box::new(replication::Metrics(self.raft.clone())));
        metrics.register_collector(Box::new(crate::registry::trust::scanner_metrics::ScannerMetrics(
            self.registry.clone(),
        )));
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
        encode_family(
            &mut encoder,
            "flotilla_build_info",
            "Always 1, with the Flotilla version as a label. Labels: `version`",
            "version",
            &version,
        )?;
        let now = self.state();
        let states = ["starting", "ready", "degraded", "unready"].map(|state| (state, u64::from(state == now)));
        encode_family(
            &mut encoder,
            "flotilla_readiness",
            "1 for the current readiness state of this node. A `degraded` node serves only pulls. Labels: `state` \
             (`starting`, `ready`, `degraded`, `unready`)",
            "state",
            &states,
        )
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
        family(
            "flotilla_workload_keys_failing",
            "1 while this node cannot read the keys of an issuer in `auth.workloads`. Labels: `source`",
            "source",
            &sources,
        )?;
        let sources: Vec<_> = self.sso.failures().map(|(name, why)| (name, u64::from(why.is_some()))).collect();
        family(
            "flotilla_login_source_failing",
            "1 while this node cannot use the LDAP directory (`auth.ldap`) or the OIDC provider (`auth.oidc`). \
             Labels: `source`",
            "source",
            &sources,
        )?;
        // Before the node belongs to a cluster, there are no further values.
        let cluster = self.raft.view().and_then(|view| view.cluster());
        let (Some(vitals), Ok(cluster)) = (self.raft.vitals(), cluster) else { return Ok(()) };
        let ages = self.sso.review_ages(cluster.mono);
        let ages: Vec<_> = ages.iter().map(|(source, age)| (source.as_str(), *age)).collect();
        family(
            "flotilla_account_review_age_seconds",
            "Age of the oldest confirmation among the accounts that are subject to account reviews. Labels: `source`",
            "source",
            &ages,
        )?;
        let lags: Vec<_> = vitals.lags.iter().map(|(peer, lag)| (peer.as_str(), *lag)).collect();
        family(
            "flotilla_raft_peer_lag_entries",
            "Log entries that this node has applied but the peer had not at its last response. Peers are polled twice \
             a second, and a learner usually polls only the voters. Labels: `peer` (its cluster address)",
            "peer",
            &lags,
        )?;
        for (name, help, value) in [
            ("flotilla_disk_free_bytes", "Free space on the disk that holds the data directory", vitals.disk_free),
            ("flotilla_disk_size_bytes", "Total size of the disk that holds the data directory", vitals.disk_size),
            (
                "flotilla_policy_version",
                "Version of the current policy, or 0 if there is none",
                cluster.access.unwrap_or_default().policy_version,
            ),
            (
                "flotilla_logins",
                "Logins recorded in the cluster. At 40,000 or more, new logins for jobs are rejected",
                cluster.access.unwrap_or_default().logins,
            ),
            (
                "flotilla_repositories",
                "Number of repositories. The value is the same on all nodes",
                cluster.repositories,
            ),
            (
                "flotilla_store_blobs",
                "Number of blobs in the blob store. The value is the same on all nodes",
                cluster.blobs,
            ),
            (
                "flotilla_store_bytes",
                "Total size of the blobs in the blob store, excluding uploads, the metadata backup and garbage \
                 awaiting deletion",
                cluster.blob_bytes,
            ),
        ] {
            gauge(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let (name, help) = ("flotilla_raft_sync_seconds", "Recent latency of synced writes to the Raft log");
        ConstGauge::new(vitals.sync.as_secs_f64()).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Gauge,
        )?)
    }
}
