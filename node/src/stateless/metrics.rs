//! The metrics `flotilla_stateless_*`.

use super::pool::Pool;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::Counter, family::Family, gauge::ConstGauge},
    registry::Registry,
};
use std::{fmt, sync::Arc};

/// Where bytes come from that this node has no copy of.
#[derive(Clone, Copy)]
pub(super) enum ByteSource {
    Peer,
    Bucket,
    Member,
    /// From a member, too, but passed on without a copy.
    Relay,
}

const SOURCE_LABELS: [&str; 4] = ["peer", "bucket", "member", "relay"];

pub(super) struct Metrics {
    /// These two are in the order of [`ByteSource`].
    fetched_bytes: [Counter; 4],
    failures: [Counter; 4],
    sent_to_clients: Counter,
    sent_to_peers: Counter,
    pub(super) hedges: Counter,
    pub(super) digest_mismatches: Counter,
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry, members: Arc<Pool>, peers: Option<Arc<Pool>>) -> Self {
        registry.register_collector(Box::new(ServerCounts { members, peers }));

        let help = "Bytes fetched because they were not in the blob cache. `relay` counts response bodies larger than \
                    32 KiB that are forwarded from a member without being cached. Labels: `source` (`peer`, `bucket`, \
                    `member`, `relay`)";
        let fetched_bytes = counters(registry, "flotilla_stateless_fetched_bytes", help, "source", SOURCE_LABELS);
        let help = "Failed attempts to fetch uncached data, after which another source was tried. Labels: `source`";
        let failures = counters(registry, "flotilla_stateless_failures", help, "source", SOURCE_LABELS);
        let help = "Bytes of blobs that this node served from its cached blocks. Labels: `to` (`client`, `peer`)";
        let [sent_to_clients, sent_to_peers] =
            counters(registry, "flotilla_stateless_sent_bytes", help, "to", ["client", "peer"]);

        let hedges = Counter::default();
        let help = "Additional (hedged) requests for a block, sent while a request to a slow peer was still in \
                    progress";
        registry.register("flotilla_stateless_hedged_requests", help, hedges.clone());
        let digest_mismatches = Counter::default();
        let help = "Cached blobs that were discarded because they did not match their digest";
        registry.register("flotilla_stateless_digest_mismatches", help, digest_mismatches.clone());

        Self { fetched_bytes, failures, sent_to_clients, sent_to_peers, hedges, digest_mismatches }
    }

    pub(super) fn count_fetched(&self, source: ByteSource, bytes: u64) {
        self.fetched_bytes[source as usize].inc_by(bytes);
    }

    pub(super) fn fetched(&self, source: ByteSource) -> u64 {
        self.fetched_bytes[source as usize].get()
    }

    pub(super) fn count_failure(&self, source: ByteSource) {
        self.failures[source as usize].inc();
    }

    pub(super) fn count_sent(&self, is_to_client: bool, bytes: u64) {
        if is_to_client { &self.sent_to_clients } else { &self.sent_to_peers }.inc_by(bytes);
    }
}

/// Registers a counter with one label, and returns its series for each of the values.
fn counters<const N: usize>(
    registry: &mut Registry,
    name: &str,
    help: &str,
    label: &'static str,
    values: [&'static str; N],
) -> [Counter; N] {
    let family = Family::<[(&'static str, &'static str); 1], Counter>::default();
    registry.register(name, help, family.clone());
    values.map(|value| family.get_or_create(&[(label, value)]).clone())
}

/// Counts members and peers at each scrape.
struct ServerCounts {
    members: Arc<Pool>,
    peers: Option<Arc<Pool>>,
}

impl fmt::Debug for ServerCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerCounts")
    }
}

impl Collector for ServerCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Member and peer addresses known to this node. A peer counts as ready until a request to it fails. \
                    Labels: `kind` (`member`, `peer`), `state` (`ready`, `failed`)";
        let mut family = encoder.encode_descriptor("flotilla_stateless_servers", help, None, MetricType::Gauge)?;

        for (kind, pool) in [("member", Some(&self.members)), ("peer", self.peers.as_ref())] {
            let servers = pool.map(|pool| pool.servers()).unwrap_or_default();
            let ready = servers.iter().filter(|server| server.is_ready()).count();
            for (state, count) in [("ready", ready), ("failed", servers.len() - ready)] {
                ConstGauge::new(count as i64).encode(family.encode_family(&[("kind", kind), ("state", state)])?)?;
            }
        }
        Ok(())
    }
}
