//! Opens the pull-through cache and runs its workers.

use super::{
    Eviction, Limits, Metrics, Names, Parts, Proxy, Tagging,
    conflicts::{self, Conflicts},
};
use crate::registry::{Registry, Upstreams};
use anyhow::Context;
use flotilla_base::{config::Config, lifecycle::Lifecycle, workers::Supervisor};
use flotilla_metadata::MetadataStore;
use flotilla_raft::RaftStore;
use prometheus_client::registry::Registry as MetricsRegistry;
use std::sync::Arc;

/// Opens the cache, if there is a section `proxy`. It does not answer the other nodes yet.
pub(crate) fn open(
    config: &Config,
    raft: &Arc<RaftStore>,
    registry: &Registry,
    lifecycle: &Lifecycle,
    metrics: &mut MetricsRegistry,
) -> anyhow::Result<Option<Proxy>> {
    let Some(section) = config.proxy.clone() else { return Ok(None) };
    let parts = Parts {
        registry: registry.clone(),
        metadata: registry.metadata().clone(),
        nodes: raft.clone(),
        lifecycle: lifecycle.clone(),
        folder: config.data_dir.join("spill"),
        metrics: Metrics::register(metrics),
    };
    Proxy::open(section, parts).context("proxy").map(Some)
}

/// Warns if the configuration gives names of existing repositories to an upstream. Fails only if
/// the state cannot be read.
pub(crate) fn check(proxy: &Proxy) -> anyhow::Result<()> {
    let view = proxy.0.parts.metadata.view()?;
    if let Some(problem) = conflicts::problem(&proxy.names().hidden(&view, |_| true)?) {
        tracing::warn!("proxy: {problem}");
    }
    Ok(())
}

/// Starts the workers. Cached images from before are also removed without a section `proxy`.
pub(crate) fn run(proxy: Option<&Proxy>, metadata: Arc<dyn MetadataStore>, supervisor: &Supervisor) {
    supervisor.run(Eviction::new(metadata, proxy.map(|proxy| &proxy.0.config)), Eviction::INTERVAL);
    if let Some(proxy) = proxy {
        Conflicts::run(proxy.clone(), supervisor);
        supervisor.run(Tagging(proxy.clone()), Tagging::INTERVAL);
        supervisor.run(Limits::new(proxy.clone()), Limits::INTERVAL);
    }
}

/// The names that belong to upstreams, if there is a section `proxy`.
pub(crate) fn upstreams(config: &Config) -> Option<Arc<dyn Upstreams>> {
    Some(Arc::new(Names::new(config.proxy.as_ref()?)))
}
