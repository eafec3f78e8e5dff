//! Writes a part of the leader's configuration into the replicated state. Apply reads it there, so all nodes use the same values
//! for each log entry, whatever their own files say.

use super::{Report, Worker};
use async_trait::async_trait;
use flotilla_metadata::{self as metadata, MetadataStore, View};
use flotilla_proto::metadata::changes::Change;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Time between two passes.
pub const INTERVAL: Duration = Duration::from_secs(5);
/// Wait before the next check of a state that does not have the setting yet.
const POLL: Duration = Duration::from_millis(20);
/// Wait after a failed change.
const POLL_FAILED: Duration = Duration::from_secs(1);

/// A part of this node's configuration that the state has, too.
pub trait Setting: Send + 'static {
    /// Name of its worker.
    const NAME: &'static str;
    /// Its name in messages, in the plural.
    const WHAT: &'static str;
    /// Longest wait for it when a node starts. `None` if a node must not serve without it.
    const WAIT_MAX: Option<Duration>;
    /// Command that sets it.
    type Command: Change;

    /// Command that brings the state up to date; `None` if it is.
    fn change(&mut self, view: &View) -> Result<Option<Self::Command>, metadata::Error>;

    /// True if a node may serve with this state.
    fn suffices(&mut self, view: &View) -> Result<bool, metadata::Error> {
        Ok(self.change(view)?.is_none())
    }
}

/// Worker that keeps a setting in the state equal to that of the leader.
pub struct Replicated<S> {
    metadata: Arc<dyn MetadataStore>,
    setting: S,
}

impl<S: Setting> Replicated<S> {
    /// Creates the worker.
    pub fn new(metadata: Arc<dyn MetadataStore>, setting: S) -> Self {
        Self { metadata, setting }
    }

    /// Waits until the state suffices. Call it before the node serves. The leader writes its own setting.
    pub async fn settle(
        &mut self,
        leads: &(dyn Fn() -> bool + Send + Sync),
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let written = if leads() { self.pass(stop).await.map(drop) } else { Ok(()) };
            if self.setting.suffices(&self.metadata.view()?)? || S::WAIT_MAX.is_some() && stop.is_cancelled() {
                return Ok(());
            }
            if S::WAIT_MAX.is_some_and(|limit| begun.elapsed() >= limit) {
                warn!("the cluster does not use the {} of this node: write the same ones on all nodes", S::WHAT);
                return Ok(());
            }
            match written {
                Ok(()) => sleep(POLL).await,
                Err(error) => {
                    warn!("failed to write the {}, will retry: {error:#}", S::WHAT);
                    sleep(POLL_FAILED).await;
                }
            }
        }
    }
}

#[async_trait]
impl<S: Setting> Worker for Replicated<S> {
    const NAME: &'static str = S::NAME;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(change) = self.setting.change(&self.metadata.view()?)? else { return Ok(Report::default()) };
        self.metadata.change(change).await?;
        info!("the cluster now uses the {} of this node's configuration", S::WHAT);
        Ok(Report { done: 1, more: false })
    }
}
