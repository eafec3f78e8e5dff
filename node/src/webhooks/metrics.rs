//! Metrics of webhooks. Some have the names of distribution.

use super::{Endpoint, Pulls};
use flotilla_metadata::MetadataStore;
use http::StatusCode;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::Counter, family::Family, gauge::ConstGauge},
    registry::Registry,
};
use std::{collections::BTreeMap, fmt, sync::Arc};

type Labels<const N: usize> = [(&'static str, String); N];

/// Result of an attempt to send an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The receiver accepted it.
    Success,
    /// The receiver refused it.
    Failure,
    /// There was no response.
    Error,
}

/// Counters of the endpoints. Clones share the values.
#[derive(Clone, Default)]
pub(super) struct Metrics {
    events: Family<Labels<2>, Counter>,
    status: Family<Labels<2>, Counter>,
    dropped: Family<Labels<1>, Counter>,
}

impl Metrics {
    /// Registers the counters, which start at 0 for each of `endpoints`.
    pub(super) fn register<'a>(&self, registry: &mut Registry, endpoints: impl Iterator<Item = &'a str>) {
        let names = registry.sub_registry_with_prefix("registry_notifications");
        names.register(
            "events",
            "Webhook events and delivery attempts. `Errors` counts attempts that received no response. Labels: \
             `endpoint`, `type` (`Events`, `Successes`, `Failures`, `Errors`)",
            self.events.clone(),
        );
        names.register(
            "status",
            "Responses received from webhook endpoints. Labels: `endpoint`, `code` (for example `200 OK`)",
            self.status.clone(),
        );
        let own = registry.sub_registry_with_prefix("flotilla_events");
        own.register(
            "dropped",
            "Events deleted before they were delivered to the endpoint. Labels: `endpoint`",
            self.dropped.clone(),
        );
        for name in endpoints {
            for kind in ["Events", "Successes", "Failures", "Errors"] {
                drop(self.events.get_or_create(&[("type", kind.to_owned()), ("endpoint", name.to_owned())]));
            }
            drop(self.status.get_or_create(&[("code", StatusCode::OK.to_string()), ("endpoint", name.to_owned())]));
            drop(self.dropped.get_or_create(&[("endpoint", name.to_owned())]));
        }
    }

    /// Counter of new events for an endpoint.
    pub(super) fn added(&self, endpoint: &str) -> Counter {
        self.of_kind(endpoint, "Events")
    }

    /// Counts an attempt to send an event.
    pub(super) fn sent(&self, endpoint: &str, outcome: Outcome) {
        let kind = match outcome {
            Outcome::Success => "Successes",
            Outcome::Failure => "Failures",
            Outcome::Error => "Errors",
        };
        self.of_kind(endpoint, kind).inc();
    }

    fn of_kind(&self, endpoint: &str, kind: &str) -> Counter {
        self.events.get_or_create(&[("type", kind.to_owned()), ("endpoint", endpoint.to_owned())]).clone()
    }

    /// Counts a response.
    pub(super) fn answered(&self, endpoint: &str, status: StatusCode) {
        self.status.get_or_create(&[("code", status.to_string()), ("endpoint", endpoint.to_owned())]).inc();
    }

    /// Counter of lost events.
    pub(super) fn dropped(&self, endpoint: &str) -> Counter {
        self.dropped.get_or_create(&[("endpoint", endpoint.to_owned())]).clone()
    }
}

/// Exposes what is not delivered yet. Only the leader has values for changes, so that the sum over all nodes is right.
pub(super) struct Backlog {
    pub(super) metadata: Arc<dyn MetadataStore>,
    pub(super) leads: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(super) endpoints: Vec<Arc<Endpoint>>,
    pub(super) pulls: Option<Pulls>,
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backlog")
    }
}

impl Collector for Backlog {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let look = || self.metadata.view()?.endpoints();
        // Before the node belongs to a cluster, there are no values. If the tables fail, other code stops the node.
        let changes = if (self.leads)() { look().unwrap_or_default() } else { Vec::new() };
        let changes: BTreeMap<&str, _> = changes.iter().map(|endpoint| (endpoint.name.as_str(), endpoint)).collect();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        let names = || self.endpoints.iter().map(|endpoint| endpoint.config.name.as_str());

        let (name, help) = (
            "registry_notifications_pending_total",
            "Changes not yet delivered to the endpoint, including those that it ignores. Always 0 on nodes other than \
             the leader. Labels: `endpoint`",
        );
        let mut pending = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for name in names() {
            let value = changes.get(name).map_or(0, |endpoint| endpoint.pending);
            gauge(value).encode(pending.encode_family(&[("endpoint", name)])?)?;
        }
        let (name, help) = (
            "flotilla_events_oldest_seconds",
            "Age of the oldest event not yet delivered to the endpoint. Labels: `endpoint`",
        );
        let mut oldest = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for name in names() {
            let change = changes.get(name).and_then(|endpoint| endpoint.oldest_ms).unwrap_or_default();
            let pull = self.pulls.as_ref().map_or(0, |pulls| pulls.oldest_ms(name));
            gauge(change.max(pull) / 1_000).encode(oldest.encode_family(&[("endpoint", name)])?)?;
        }
        let stored = self.metadata.view().and_then(|view| view.event_state()).ok().flatten().unwrap_or_default();
        let (name, help) = ("flotilla_events_bytes", "Size of the stored events, which is limited by `events.size`");
        gauge(stored.bytes).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
    }
}
