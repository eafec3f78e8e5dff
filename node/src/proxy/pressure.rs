//! Evicts cached images when the volume of the store is nearly full, the least recently pulled first.
//!
//! Ordinary eviction frees its space only after `gc.deletedelay`, which is too late here. So these images are purged. A pull that is
//! still reading one fails, and its retry fetches the layer from the upstream again.

use super::eviction::RECENT_MS;
use crate::{gc::collects, registry::Registry};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_client::words;
use flotilla_proto::wire::metadata as wire;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Largest number of manifests that one pass evicts.
const MANIFESTS_MAX: u64 = 1_000;

pub(crate) struct PressureEviction(pub(crate) Registry);

impl PressureEviction {
    /// The command for the next manifest, if there is one that nobody has pulled lately.
    fn next_command(&self) -> anyhow::Result<Option<wire::PurgeCached>> {
        let view = self.0.metadata().view()?;
        let cluster = view.cluster()?;
        if !collects(&view)? {
            return Ok(None);
        }

        let Some(until_mono) = cluster.mono.checked_sub(RECENT_MS) else { return Ok(None) };
        Ok(view.longest_unused()?.filter(|oldest| *oldest <= until_mono).map(|_| wire::PurgeCached { until_mono }))
    }

    /// True while the store is deleting objects. Its free space does not show them yet.
    fn has_pending_deletes(&self) -> anyhow::Result<bool> {
        let view = self.0.metadata().view()?;
        Ok(view.garbage_waits()? || !view.deleting(None, 1)?.is_empty())
    }
}

#[async_trait]
impl Worker for PressureEviction {
    const NAME: &'static str = "proxy_pressure";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if self.next_command()?.is_none() || self.has_pending_deletes()? {
            return Ok(Report::default());
        }
        let shortage = self.0.blob_store().shortage().await?;

        let mut freed = 0;
        let mut done = 0;
        while freed < shortage && done < MANIFESTS_MAX && !stop.is_cancelled() {
            let Some(command) = self.next_command()? else { break };
            freed += self.0.metadata().change(command).await?.bytes;
            done += 1;
        }

        if freed > 0 {
            info!("the volume of the store is nearly full: evicted {} of cached images", words::size(freed));
        }
        Ok(Report { done, more: false })
    }
}
