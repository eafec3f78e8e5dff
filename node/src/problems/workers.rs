//! The results of a worker, and the rule by which its failures become a problem.

use super::shortened;
use crate::clock;
use flotilla_proto::{admin::Worker, browse::Time};
use parking_lot::Mutex;
use std::sync::Arc;

/// Number of failed passes in a row that is a problem.
const FAILURES: u32 = 3;

/// The results of one worker. Clones share them.
#[derive(Clone)]
pub(crate) struct Record {
    results: Arc<Mutex<Worker>>,
    /// True if a row of failures is a problem.
    is_reported: bool,
}

impl Record {
    pub(super) fn new(name: &str) -> Self {
        let mut worker = Worker::default();
        name.clone_into(&mut worker.name);
        Self { results: Arc::new(Mutex::new(worker)), is_reported: true }
    }

    pub(super) fn unreported(name: &str) -> Self {
        Self { is_reported: false, ..Self::new(name) }
    }

    /// Records that the work is now the task of another node, and so are its failures.
    pub(crate) fn stand_by(&self) {
        let mut worker = self.results.lock();
        worker.standby = true;
        worker.failures = 0;
    }

    /// Records the start of a pass.
    pub(crate) fn begin(&self) {
        let mut worker = self.results.lock();
        worker.standby = false;
        worker.running_since = now();
    }

    /// Records the end of a pass.
    pub(crate) fn end(&self) {
        self.results.lock().running_since = None;
    }

    /// Records a success, which ends the row of failures.
    pub(crate) fn succeed(&self) {
        let mut worker = self.results.lock();
        worker.last_success = now();
        worker.failures = 0;
    }

    /// Records an error. Unless it `counts`, it is only shown, because its cause is another problem.
    pub(crate) fn fail(&self, error: String, counts: bool) {
        let mut worker = self.results.lock();
        worker.last_failure = now();
        worker.last_error = Some(shortened(error));
        worker.failures = worker.failures.saturating_add(counts.into());
    }

    /// Records the result of one step of a task that has no passes.
    pub(crate) fn report(&self, error: Option<String>) {
        self.results.lock().standby = false;
        match error {
            Some(error) => self.fail(error, true),
            None => self.succeed(),
        }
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
