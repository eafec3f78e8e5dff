//! The supervisor of background workers, which live with their features. Each pass compares the actual state with the desired
//! one and takes one bounded step towards it.
//!
//! Workers have no state of their own that matters: what they remember between passes only saves work. So a missed pass costs
//! time but no correctness, and any node can continue where another stopped. `registry::workers::upload_reaper` is the simplest
//! example: it reads the due items, then proposes a change that is safe to repeat.

mod metrics;
pub mod pace;
pub mod settings;
mod supervisor;

pub use supervisor::Supervisor;

use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

/// Nodes that run a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only the leader. Two leaders for a short time do no harm: apply checks every change again.
    Leader,
    /// Every node.
    EveryNode,
}

/// Result of one pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Number of changed items.
    pub done: u64,
    /// True if the pass reached its limit, so that the next one should follow at once.
    pub more: bool,
}

/// A background worker.
#[async_trait]
pub trait Worker: Send + 'static {
    /// Name in logs and metrics: a noun.
    const NAME: &'static str;
    /// Nodes that run it.
    const SCOPE: Scope = Scope::Leader;
    /// True if a pass may last until it fails. It then counts as a success while it runs.
    const IS_CONTINUOUS: bool = false;

    /// Takes one bounded step. Returns early, with the result so far, once `stop` is cancelled.
    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report>;

    /// True while failed items wait for their next attempt. A pass without an error is no success then.
    fn awaits_retry(&self) -> bool {
        false
    }
}
