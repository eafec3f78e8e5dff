//! Merges the blobs that this node has queued, one at a time. `registry::merge` says why and how.

use crate::registry::{Body, BodyError, Registry};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::{
    rate::Rate,
    workers::{Report, Scope, Worker},
};
use flotilla_proto::wire::metadata::GcMode;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// A timer for each piece of a body would take longer than the piece.
const BYTES_BETWEEN_PAUSES: u64 = 1 << 20;

pub(crate) struct BlobMerger {
    registry: Registry,
    rate: Arc<Rate>,
}

impl BlobMerger {
    /// Time after which blobs that had to wait are tried again. A new one wakes the worker.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

    pub(crate) fn new(registry: Registry, bytes_per_second: u64) -> Self {
        Self { registry, rate: Arc::new(Rate::new(Some(bytes_per_second))) }
    }

    fn may_merge(&self) -> anyhow::Result<bool> {
        let metadata = self.registry.metadata();
        let view = metadata.view()?;
        let can_write = !self.registry.settings().read_only && metadata.degraded().is_none();
        // While collection is paused, the old objects would stay beside each copy.
        let is_collecting = view.gc()?.1.mode() == GcMode::On;
        Ok(can_write && is_collecting)
    }

    /// Slows a body down to the rate. It fails when the node stops, so that the merge cleans up after itself.
    fn throttle(&self, body: Body, stop: CancellationToken) -> Body {
        let rate = self.rate.clone();
        let mut since_pause: u64 = 0;

        let throttled = body.and_then(move |piece| {
            since_pause += piece.len() as u64;
            let due = (since_pause >= BYTES_BETWEEN_PAUSES).then(|| std::mem::take(&mut since_pause));
            let rate = rate.clone();
            let stop = stop.clone();
            async move {
                if let Some(bytes) = due {
                    stop.run_until_cancelled(rate.pay(bytes)).await.ok_or("the node is stopping")?;
                }
                Ok::<_, BodyError>(piece)
            }
        });
        throttled.boxed()
    }
}

#[async_trait]
impl Worker for BlobMerger {
    const NAME: &'static str = "blob_merge";
    const SCOPE: Scope = Scope::EveryNode;
    // One pass copies a whole blob, which can take an hour.
    const IS_CONTINUOUS: bool = true;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if !self.may_merge()? {
            return Ok(Report::default());
        }
        let Some(digest) = self.registry.merges().dequeue() else { return Ok(Report::default()) };

        let result =
            self.registry.merges().run(digest, self.rate.per_second(), |body| self.throttle(body, stop.clone())).await;
        if stop.is_cancelled() {
            return Ok(Report::default());
        }

        let has_merged = result.with_context(|| format!("cannot merge the chunks of blob {digest}"))?;
        if has_merged {
            info!(oci.digest = %digest, "merged the chunks of a blob, so that its pulls can be redirected");
        }
        Ok(Report { done: has_merged.into(), more: true })
    }
}
