//! The steps in which a node stops.

use super::Node;
use crate::backup::Archiver;
use flotilla_base::{
    lifecycle::{Lifecycle, Readiness},
    workers::Worker as _,
};
use std::time::Duration;
use tokio::{task::JoinHandle, time::Instant};
use tracing::warn;

/// Divisor of the drain time: a node of a cluster that stops first reports that it is unready, and keeps serving for this share
/// of the drain time, at most [`LEAD_MAX`]. So load balancers notice before its port closes.
const LEAD_SHARE: u32 = 5;
const LEAD_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the last lines of the access log.
pub(super) const FLUSH_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the last mark of the audit log. There may be no leader if all nodes stop at once.
const MARK_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the record of the last pulls.
const PULLS_MAX: Duration = Duration::from_secs(1);

/// Time for which a node that stops is unready, but still takes requests.
pub(super) fn lead_time(drain_timeout: Duration) -> Duration {
    (drain_timeout / LEAD_SHARE).min(LEAD_MAX)
}

/// Waits until the running requests have ended, `limit` has passed, or a hard stop begins.
pub(super) async fn wait_for_requests(lifecycle: &Lifecycle, limit: Duration) {
    if lifecycle.stopping().run_until_cancelled(lifecycle.drained(limit)).await == Some(false) {
        warn!("the drain timeout has passed: aborting the remaining requests");
    }
}

impl Node {
    pub(super) async fn stop(&self, accepting: JoinHandle<()>, archiver: Option<&Archiver>) {
        self.say(Readiness::Unready("stopping".into()));
        let limit = self.config.http.drain_timeout;
        let deadline = Instant::now() + limit;
        if self.config.cluster.is_some() {
            self.lifecycle.draining().run_until_cancelled(tokio::time::sleep(lead_time(limit))).await;
            self.lifecycle.draining().run_until_cancelled(self.raft.resign()).await;
        }
        self.lifecycle.drain();
        // When this returns, the listener is closed. Accepted connections continue.
        let _ = accepting.await;
        // Requests may run for minutes, but the workers of this node have stopped: another node should lead.
        self.raft.transfer_leadership().await;
        wait_for_requests(&self.lifecycle, deadline.saturating_duration_since(Instant::now())).await;
        let (mut pulls, stopping) = (self.last_pulls(), self.lifecycle.stopping());
        if let Ok(Err(error)) = tokio::time::timeout(PULLS_MAX, pulls.pass(stopping)).await {
            warn!("the last pulls were not recorded: {error:#}");
        }
        if let Some(marks) = self.audit_marks()
            && let Some(Err(error)) = self.lifecycle.stopping().run_until_cancelled(marks.leave(MARK_MAX)).await
        {
            warn!("{error:#}");
        }
        if let Some(archiver) = archiver {
            self.lifecycle.stopping().run_until_cancelled(archiver.close()).await;
        }
        self.raft.shutdown().await;
        self.lifecycle.stop();
    }

    /// Ends a node that does not serve clients yet.
    pub(super) async fn end(&self) {
        self.lifecycle.stop();
        self.raft.shutdown().await;
    }

    /// Writes the last lines of the access log and the audit log, and the last events about pulls.
    pub(super) async fn close_logs(&self) {
        self.access_log.flush(FLUSH_MAX);
        if let Some(pulls) = self.remotes().pulls() {
            pulls.flush(FLUSH_MAX).await;
        }
        if let Some(audit) = &self.audit {
            audit.close().await;
        }
    }
}
