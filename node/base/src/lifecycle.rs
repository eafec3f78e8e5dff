//! Tracks the tasks of the process, and ends them in order.
//!
//! Steps of a soft stop: [`Lifecycle::leave`] (the node becomes unready) → [`Lifecycle::drain`] (no new work begins, leadership is
//! handed over) → the tracked tasks end → Raft stops. [`Lifecycle::stop`] ends all work at once.

use futures_util::FutureExt as _;
use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinHandle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Lifecycle of the process. Every module that spawns tasks has a clone.
#[derive(Clone, Default)]
pub struct Lifecycle(Arc<Inner>);

#[derive(Default)]
struct Inner {
    tracker: TaskTracker,
    leaving: CancellationToken,
    draining: CancellationToken,
    stopping: CancellationToken,
    restarts: AtomicBool,
}

impl Lifecycle {
    /// Lifecycle of a running process.
    pub fn new() -> Self {
        Self::default()
    }

    /// Spawns a task that a soft stop waits for, such as a request, or a commit that continues after its connection has ended.
    #[expect(clippy::disallowed_methods, reason = "this is where tasks are tracked")]
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // In a box, so that tokio's code for a task is compiled once for each type of result, and not for each caller.
        tokio::spawn(self.0.tracker.track_future(task.boxed()))
    }

    /// Cancelled when the process is asked to stop. It still accepts requests until load balancers had time to notice.
    pub fn leaving(&self) -> &CancellationToken {
        &self.0.leaving
    }

    /// Cancelled when no new work may begin. Running work may finish.
    pub fn draining(&self) -> &CancellationToken {
        &self.0.draining
    }

    /// Cancelled when everything must end now.
    pub fn stopping(&self) -> &CancellationToken {
        &self.0.stopping
    }

    /// Begins a soft stop.
    pub fn leave(&self) {
        self.0.leaving.cancel();
    }

    /// Begins a soft stop, after which the program starts again.
    pub fn restart(&self) {
        self.0.restarts.store(true, Ordering::Relaxed);
        self.leave();
    }

    /// True after [`Lifecycle::restart`].
    pub fn restarts(&self) -> bool {
        self.0.restarts.load(Ordering::Relaxed)
    }

    /// Accepts no new work from now on.
    pub fn drain(&self) {
        self.0.leaving.cancel();
        self.0.draining.cancel();
    }

    /// Begins a hard stop: everything must end now.
    pub fn stop(&self) {
        self.drain();
        self.0.stopping.cancel();
    }

    /// Waits for the tracked tasks; `false` if `limit` passed first.
    pub async fn drained(&self, limit: Duration) -> bool {
        self.0.tracker.close();
        tokio::time::timeout(limit, self.0.tracker.wait()).await.is_ok()
    }
}

/// Readiness of this node for client requests. The node publishes it through a `tokio::sync::watch` channel, and load balancers
/// read it at `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Not ready yet, for this reason.
    Starting(String),
    /// A barrier through the leader succeeded.
    Ready,
    /// The node serves only pulls: it has no leader, or has not reached the blob store since its start.
    Degraded,
    /// Not ready any more, for this reason (for example a soft stop, or a lost leader that other nodes still reach).
    Unready(String),
}

impl Readiness {
    /// True if `/readyz` answers 200.
    pub fn is_ready(&self) -> bool {
        matches!(self, Self::Ready | Self::Degraded)
    }
}
