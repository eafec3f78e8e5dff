//! Records which manifests were pulled, so that no pull has to.

use crate::registry::Registry;
use async_trait::async_trait;
use flotilla_base::{
    config,
    workers::{Report, Scope, Worker},
};
use flotilla_metadata::Error;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Worker for the pulls from this node.
pub(crate) struct LastPulls {
    registry: Registry,
    cached_ttl: Option<Duration>,
}

impl LastPulls {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

    /// `proxy` is the section of the configuration, if there is one.
    pub(crate) fn new(registry: Registry, proxy: Option<&config::Proxy>) -> Self {
        Self { registry, cached_ttl: proxy.filter(|proxy| proxy.size.is_none()).and_then(|proxy| proxy.ttl) }
    }
}

#[async_trait]
impl Worker for LastPulls {
    const NAME: &'static str = "pulls";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        match self.registry.pulls().record(&self.registry, self.cached_ttl).await {
            // After an error, the pauses would grow, and retention could be back first.
            Err(Error::NoQuorum(_) | Error::Overloaded) => Ok(Report::default()),
            done => Ok(Report { done: done?, more: false }),
        }
    }
}
