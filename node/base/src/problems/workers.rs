//! The results of a worker or a task, its pause after a failure, and the rule by which its failures become a problem.

use super::shortened;
use flotilla_metadata::clock;
use flotilla_proto::{admin::Worker, browse::Time};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Number of failed passes in a row that is a problem.
const FAILURES: u32 = 3;

/// The results of one worker. Clones share them.
#[derive(Clone)]
pub struct Record {
    results: Arc<Mutex<Worker>>,
    streak: Arc<Mutex<Option<Streak>>>,
    /// True if a row of failures is a problem.
    is_reported: bool,
}

/// Consecutive failures, for the backoff. `Worker::failures` differs: it counts only those that can become a problem.
struct Streak {
    since: Instant,
    last_cause: String,
}

impl Record {
    pub(super) fn new(name: &str) -> Self {
        let mut worker = Worker::default();
        name.clone_into(&mut worker.name);
        Self { results: Arc::new(Mutex::new(worker)), streak: Arc::default(), is_reported: true }
    }

    pub(super) fn unreported(name: &str) -> Self {
        Self { is_reported: false, ..Self::new(name) }
    }

    /// Records that the work is now the task of another node, and so are its failures.
    pub fn stand_by(&self) {
        self.end_streak();
        let mut worker = self.results.lock();
        worker.standby = true;
        worker.failures = 0;
    }

    /// Records the start of a pass.
    pub fn begin(&self) {
        let mut worker = self.results.lock();
        worker.standby = false;
        worker.running_since = now();
    }

    /// Records the end of a pass.
    pub fn end(&self) {
        self.results.lock().running_since = None;
    }

    /// Records a success. Returns true if it ends a streak of failures.
    pub fn succeed(&self) -> bool {
        let had_failed = self.end_streak();
        let mut worker = self.results.lock();
        worker.standby = false;
        worker.last_success = now();
        worker.failures = 0;
        had_failed
    }

    /// Records an error. Unless it `counts`, it is only shown, because its cause is another problem. Returns true if it begins a
    /// streak of failures.
    pub fn fail(&self, cause: String, counts: bool) -> bool {
        let mut worker = self.results.lock();
        worker.standby = false;
        worker.last_failure = now();
        worker.last_error = Some(shortened(cause.clone()));
        worker.failures = worker.failures.saturating_add(counts.into());

        let mut streak = self.streak.lock();
        let since = streak.as_ref().map_or_else(Instant::now, |streak| streak.since);
        streak.replace(Streak { since, last_cause: cause }).is_none()
    }

    /// Records the result of one step of a task that has no passes.
    pub fn report(&self, error: Option<String>) {
        match error {
            Some(error) => self.fail(error, true),
            None => self.succeed(),
        };
    }

    /// Lets the next failure have the shortest pause again. Returns true if there was a streak.
    pub(crate) fn end_streak(&self) -> bool {
        self.streak.lock().take().is_some()
    }

    /// The pause before the next attempt: half of the time since the first failure. It does not depend on the number of attempts,
    /// so concurrent ones can share a record.
    pub fn backoff(&self, shortest: Duration, longest: Duration) -> Duration {
        let failing_for = self.streak.lock().as_ref().map(|streak| streak.since.elapsed()).unwrap_or_default();
        (failing_for / 2).max(shortest).min(longest)
    }

    /// The last error, if the failures have lasted for at least this time.
    pub fn cause_after(&self, time: Duration) -> Option<String> {
        let streak = self.streak.lock();
        streak.as_ref().filter(|streak| streak.since.elapsed() >= time).map(|streak| streak.last_cause.clone())
    }

    pub(super) fn results(&self) -> Worker {
        self.results.lock().clone()
    }

    pub(super) fn problem(&self) -> Option<String> {
        let worker = self.results.lock();
        let error = worker.last_error.as_ref()?;
        (self.is_reported && worker.failures >= FAILURES)
            .then(|| format!("the worker {} keeps failing: {error}", worker.name))
    }
}

fn now() -> Option<Time> {
    Some(Time(clock::wall_ms()))
}
