//! Collection mode `verify`: nothing that clients could read is deleted. The log shows what would be deleted.

use super::Desk;
use crate::registry::Registry;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_proto::{admin::Collected, wire::metadata::GcMode};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Worker that logs what would be collected, whenever that changes.
pub(crate) struct Rehearsal {
    registry: Registry,
    told: Option<Collected>,
}

impl Rehearsal {
    /// Time between two passes. A pass runs the state machine on the due records, at most 10,000 of each kind.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(60);

    /// Creates the worker for this registry.
    pub(crate) fn new(registry: Registry) -> Self {
        Self { registry, told: None }
    }

    /// Data that would be collected now; `None` if it was already logged or the mode is another one.
    pub(super) async fn news(&mut self) -> anyhow::Result<Option<Collected>> {
        if self.registry.metadata().view()?.gc()?.1.mode() != GcMode::Verify {
            self.told = None;
            return Ok(None);
        }
        let would = Desk::new(self.registry.clone()).would_collect(false).await?;
        if self.told.as_ref() == Some(&would) {
            return Ok(None);
        }
        self.told = Some(would.clone());
        Ok(Some(would))
    }
}

#[async_trait]
impl Worker for Rehearsal {
    const NAME: &'static str = "gc_rehearsal";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        if let Some(would) = self.news().await? {
            let (manifests, links, blobs, bytes) = (would.manifests.len(), would.links, would.blobs.len(), would.bytes);
            let (lists, list_bytes) = (would.lists, would.list_bytes);
            info!(
                manifests,
                links,
                blobs,
                bytes,
                lists,
                list_bytes,
                more = would.more,
                "mode verify: {manifests} manifests, {links} links and {blobs} blobs ({bytes} bytes) would be collected, and \
                 the objects of {lists} dead segment lists ({list_bytes} bytes) would be deleted"
            );
        }
        Ok(Report::default())
    }
}
