use super::Names;
use async_trait::async_trait;
use flotilla_base::{
    config,
    workers::{Report, Worker},
};
use flotilla_metadata::{self as metadata, MetadataStore};
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// `proxy.ttl` of a node without the section `proxy`, which may have cached images from before.
const TTL: Duration = Duration::from_secs(7 * 24 * 3_600);
/// Manifests that were pulled within this time are not removed to make room: a minute, and the time until a pull is recorded.
pub(super) const RECENT_MS: u64 = 80_000;

/// Worker that removes cached images: those that were not pulled for `proxy.ttl`, and above `proxy.size` those that were not pulled
/// for the longest time.
pub(crate) struct Eviction {
    metadata: Arc<dyn MetadataStore>,
    ttl: Option<Duration>,
    /// The limit, and the names that it applies to.
    size: Option<(u64, Names)>,
}

impl Eviction {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

    /// Creates the worker. `config` is the section `proxy`, if there is one.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, config: Option<&config::Proxy>) -> Self {
        let ttl = config.map_or(Some(TTL), |config| config.ttl);
        let size = config.and_then(|config| Some((config.size?, Names::new(config))));
        Self { metadata, ttl, size }
    }

    /// Command for the manifests that are due now.
    fn due(&self) -> Result<Option<wire::EvictManifests>, metadata::Error> {
        let view = self.metadata.view()?;
        let (mono, Some(oldest)) = (view.mono()?, view.longest_unused()?) else { return Ok(None) };
        let ttl = self.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        if let Some(until_mono) = ttl.and_then(|ttl| mono.checked_sub(ttl)).filter(|until| oldest <= *until) {
            let limit = u32::try_from(WORK_MAX).unwrap_or(u32::MAX);
            return Ok(Some(wire::EvictManifests { until_mono, limit }));
        }
        let Some(until_mono) = mono.checked_sub(RECENT_MS) else { return Ok(None) };
        let is_full = match &self.size {
            Some((size, names)) if oldest <= until_mono => names.cached_bytes(&view)? > *size,
            _ => false,
        };
        // One at a time, because each can be large.
        Ok(is_full.then_some(wire::EvictManifests { until_mono, limit: 1 }))
    }
}

#[async_trait]
impl Worker for Eviction {
    const NAME: &'static str = "proxy_eviction";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        if self.metadata.is_backlogged() {
            return Ok(Report::default());
        }

        let Some(due) = self.due()? else { return Ok(Report::default()) };
        let done = self.metadata.change(due).await?.count;
        Ok(Report { done, more: done > 0 })
    }
}
