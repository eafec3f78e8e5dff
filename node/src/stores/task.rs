//! The results of a long-running task: its row in `flotillactl workers`, its log lines, and its pauses after failures.
//!
//! The supervisor of `workers` does not fit these tasks: they wait for events instead of an interval, and some must run before
//! the node is ready and while it stops.

use crate::{problems::Record, raft::RaftStore};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Time for which something may fail before that is a problem.
pub(crate) const FAILING_MAX: Duration = Duration::from_secs(10);
/// Pause after the first failure.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Evaluates to the value of `step`, a future that is made anew until it succeeds.
macro_rules! retry {
    ($task:expr, $step:expr) => {
        loop {
            match $step.await {
                Ok(value) => {
                    $task.succeed();
                    break value;
                }
                Err(error) => $task.pause_after(error).await,
            }
        }
    };
}
pub(crate) use retry;

/// Clones share the results.
#[derive(Clone)]
pub(crate) struct Task {
    record: Record,
    /// Begins each message about a failure.
    complaint: &'static str,
    pause_max: Duration,
    failures: Counter,
    failure: Arc<Mutex<Option<Failure>>>,
}

/// A row of failed attempts.
struct Failure {
    since: Instant,
    last_cause: String,
}

impl Task {
    /// Adds a task to the workers of the node. It is on standby until its first result.
    pub(crate) fn new(raft: &RaftStore, name: &str, complaint: &'static str) -> Self {
        let record = raft.problems().add_unreported_worker(name);
        record.stand_by();
        Self { record, complaint, pause_max: PAUSE_MIN, failures: Counter::default(), failure: Arc::default() }
    }

    /// Lets the pauses grow with the duration of a failure.
    pub(crate) fn backing_off_to(self, pause_max: Duration) -> Self {
        Self { pause_max, ..self }
    }

    pub(crate) fn counting_in(self, failures: Counter) -> Self {
        Self { failures, ..self }
    }

    /// Records that there is no work for this node, and forgets its failures.
    pub(crate) fn stand_by(&self) {
        self.record.stand_by();
        *self.failure.lock() = None;
    }

    pub(crate) fn succeed(&self) {
        self.record.report(None);
        if self.failure.lock().take().is_some() {
            info!("no longer true: {}", self.complaint);
        }
    }

    /// Records a failure, and returns the time since the first one in a row. Only that one is logged.
    pub(crate) fn fail(&self, error: &anyhow::Error) -> Duration {
        let cause = format!("{error:#}");
        self.failures.inc();
        self.record.report(Some(cause.clone()));

        let mut failure = self.failure.lock();
        if failure.is_none() {
            warn!("{}, will retry: {cause}", self.complaint);
        }
        let since = failure.as_ref().map_or_else(Instant::now, |failure| failure.since);
        *failure = Some(Failure { since, last_cause: cause });
        since.elapsed()
    }

    /// Records a failure, and waits before the next attempt.
    pub(crate) async fn pause_after(&self, error: anyhow::Error) {
        let failing_for = self.fail(&error);
        sleep((failing_for / 2).clamp(PAUSE_MIN, self.pause_max)).await;
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failure.lock().is_some()
    }

    /// The last error, if the task has failed for at least this time.
    pub(crate) fn cause_after(&self, time: Duration) -> Option<String> {
        let failure = self.failure.lock();
        failure.as_ref().filter(|failure| failure.since.elapsed() >= time).map(|failure| failure.last_cause.clone())
    }

    /// The same as a whole message.
    pub(crate) fn problem_after(&self, time: Duration) -> Option<String> {
        Some(format!("{}: {}", self.complaint, self.cause_after(time)?))
    }
}
