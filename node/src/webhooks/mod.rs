//! Webhooks: the endpoints of the section `notifications` get events in registry:2's format.
//!
//! The state has the events about changes (`metadata::state`), and the leader sends them (`deliver`). Each node sends
//! those about the pulls of its own clients, from a queue on its disk (`pulls`). `endpoint` sends a single event until
//! it is accepted. Read `envelope` next. The webhooks that owners add are in `namespace`. `sender` makes the
//! requests of both kinds.
//!
//! Apply stores an event with each change of the content if `events.enabled` is set, or an endpoint or a replication rule
//! with `to` needs it. The leader writes its event settings into the state, so all nodes store the same events. Any node
//! answers readers of the feed, after a barrier (`admin::handlers::events`).
//!
//! An event describes the request that caused it. That description travels from the `Grant` through
//! `MetadataStore::propose_for` into the log entry. Manifests, tags and the trash also record who changed them.

mod deliver;
mod endpoint;
mod envelope;
mod metrics;
pub(crate) mod namespace;
mod pull_line;
mod pulls;
mod registry_url;
mod sender;
pub(crate) mod settings;
mod spool;
mod start;
#[cfg(test)]
mod tests;

pub(crate) use envelope::Source;
pub(crate) use pull_line::{Pulled, Requester};
pub(crate) use pulls::Pulls;
pub(crate) use start::open;

use anyhow::Context;
use deliver::Deliveries;
use endpoint::Endpoint;
use envelope::Reference;
use flotilla_base::{config::Notifications, problems::kinds, workers::Supervisor};
use flotilla_metadata::MetadataStore;
use flotilla_proto::wire::metadata as wire;
use metrics::{Backlog, Metrics};
use prometheus_client::registry::Registry;
pub(crate) use registry_url::RegistryUrl;
use std::{path::Path, sync::Arc};

/// Parts of the node that webhooks use. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Setup {
    /// The metadata.
    pub metadata: Arc<dyn MetadataStore>,
    /// Returns true while this node leads the cluster.
    pub leads: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Describes a node by its ID; 0 stands for this node.
    pub source: Arc<dyn Fn(u64) -> Source + Send + Sync>,
    /// `notifications.events.includereferences`
    pub include_references: bool,
}

impl Setup {
    /// Content of the manifest that an event is about, if it is configured.
    fn references(&self, event: &wire::Event) -> Vec<Reference> {
        if !self.include_references {
            return Vec::new();
        }
        // If the tables fail, other code stops the node.
        self.metadata.view().and_then(|view| envelope::references(&view, event)).unwrap_or_default()
    }
}

/// The endpoints of a node.
pub(crate) struct Webhooks {
    setup: Setup,
    endpoints: Vec<Arc<Endpoint>>,
    pulls: Option<Pulls>,
    metrics: Metrics,
    registry_url: RegistryUrl,
}

impl Webhooks {
    /// Opens the queues for pulls in `directory`, each with at most `size` bytes. `None` if no endpoint is configured.
    /// Takes over the counters and the queues of `earlier`.
    fn open(
        config: &Notifications,
        directory: &Path,
        size: u64,
        setup: Setup,
        registry: &mut Registry,
        earlier: Option<&Self>,
    ) -> anyhow::Result<Option<Self>> {
        if config.endpoints.is_empty() {
            // There may be queues of earlier endpoints.
            Pulls::open(directory, size, setup, &[], None)?;
            return Ok(None);
        }
        let sender = sender::Sender::new()?;
        let metrics = earlier.map(|earlier| earlier.metrics.clone()).unwrap_or_default();
        metrics.register(registry, config.endpoints.iter().map(|endpoint| endpoint.name.as_str()));
        let endpoints = config.endpoints.iter().map(|endpoint| {
            let opened = Endpoint::new(endpoint.clone(), sender.clone(), metrics.clone());
            opened.with_context(|| format!("notifications: endpoint {}", endpoint.name))
        });
        let endpoints: Vec<Arc<Endpoint>> = endpoints.collect::<anyhow::Result<_>>()?;
        let pulls = Pulls::open(
            directory,
            size,
            setup.clone(),
            &endpoints,
            earlier.and_then(|earlier| earlier.pulls.as_ref()),
        )?;
        registry.register_collector(Box::new(Backlog {
            metadata: setup.metadata.clone(),
            leads: setup.leads.clone(),
            endpoints: endpoints.clone(),
            pulls: pulls.clone(),
        }));
        Ok(Some(Self { setup, endpoints, pulls, metrics, registry_url: RegistryUrl::default() }))
    }

    /// Queues for pulls; `None` if no endpoint wants to know about them.
    pub(crate) fn pulls(&self) -> Option<Pulls> {
        self.pulls.clone()
    }

    /// Starts to send events.
    pub(crate) fn run(&self, supervisor: &Supervisor) {
        for endpoint in &self.endpoints {
            let watched = endpoint.clone();
            supervisor.problems().register(kinds::WEBHOOKS, move || watched.problem());
            let (setup, endpoint) = (self.setup.clone(), endpoint.clone());
            supervisor
                .run(Deliveries { setup, endpoint, registry_url: self.registry_url.clone() }, Deliveries::INTERVAL);
        }
        for worker in self.pulls.iter().flat_map(|pulls| pulls.workers()) {
            supervisor.run(worker, pulls::PullDeliveries::INTERVAL);
        }
    }
}
