use super::Proxy;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Worker that finds out if the limit of an upstream is over, and then ends the pause of all nodes.
pub(crate) struct Limits(Proxy);

impl Limits {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

    /// Creates the worker for the upstreams of `proxy`.
    pub(crate) fn new(proxy: Proxy) -> Self {
        Self(proxy)
    }
}

#[async_trait]
impl Worker for Limits {
    const NAME: &'static str = "proxy_limits";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let mut done = 0;
        for upstream in &self.0.0.upstreams {
            for endpoint in upstream.endpoints() {
                done += endpoint.review_pauses().await?;
            }
        }
        Ok(Report { done, more: false })
    }
}
