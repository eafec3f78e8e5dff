//! The results of a long-running task: its row in `flotillactl workers`, its log lines, and its pauses after failures.
//!
//! The supervisor of `workers` does not fit these tasks: they wait for events instead of an interval, and some must run before
//! the node is ready and while it stops. Both keep their failures, and get their backoff, in a [`Record`].

use flotilla_base::problems::Record;
use flotilla_raft::RaftStore;
use prometheus_client::metrics::counter::Counter;
use std::time::Duration;
use tokio::time::sleep;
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
}

impl Task {
    /// Adds a task to the workers of the node. It is on standby until its first result.
    pub(crate) fn new(raft: &RaftStore, name: &str, complaint: &'static str) -> Self {
        let record = raft.problems().add_unreported_worker(name);
        record.stand_by();
        Self { record, complaint, pause_max: PAUSE_MIN, failures: Counter::default() }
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
    }

    pub(crate) fn succeed(&self) {
        if self.record.succeed() {
            info!("no longer true: {}", self.complaint);
        }
    }

    /// Records a failure. Only the first one in a row is logged.
    pub(crate) fn fail(&self, error: &anyhow::Error) {
        self.failures.inc();
        if self.record.fail(format!("{error:#}"), true) {
            warn!("{}, will retry: {error:#}", self.complaint);
        }
    }

    /// Records a failure, and waits before the next attempt.
    pub(crate) async fn pause_after(&self, error: anyhow::Error) {
        self.fail(&error);
        sleep(self.record.backoff(PAUSE_MIN, self.pause_max)).await;
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.cause_after(Duration::ZERO).is_some()
    }

    /// The last error, if the task has failed for at least this time.
    pub(crate) fn cause_after(&self, time: Duration) -> Option<String> {
        self.record.cause_after(time)
    }

    /// The same as a whole message.
    pub(crate) fn problem_after(&self, time: Duration) -> Option<String> {
        Some(format!("{}: {}", self.complaint, self.cause_after(time)?))
    }
}
