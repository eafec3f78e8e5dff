//! Finds the images that have become blocked, for the endpoints and webhooks that subscribe to that.

use crate::registry::Registry;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time between two passes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Blocks {
    pub(crate) registry: Registry,
    pub(crate) cursor: String,
    /// True while an endpoint of the configuration subscribes.
    pub(crate) is_wanted: Box<dyn Fn() -> bool + Send>,
}

#[async_trait]
impl Worker for Blocks {
    const NAME: &'static str = "blocks";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if !(self.is_wanted)()
            && self.registry.metadata().view()?.cluster()?.namespaces.is_none_or(|all| all.webhooks == 0)
        {
            return Ok(Report::default());
        }
        let done =
            stop.run_until_cancelled(self.registry.trust().announce_blocks(&mut self.cursor)).await.transpose()?;
        Ok(Report { done: done.unwrap_or(0), more: false })
    }
}
