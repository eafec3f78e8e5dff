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
pub(crate) struct Record(Arc<Mutex<Worker>>);

impl Record {
    pub(super) fn new(name: &str) -> Self {
        let mut worker = Worker::default();
        name.clone_into(&mut worker.name);
        Self(Arc::new(Mutex::new(worker)))
    }

    /// Records that the work is now the task of another node, and so are its failures.
    pub(crate) fn stand_by(&self) {
        let mut worker = self.0.lock();
        worker.standby = true;
        worker.failures = 0;
    }

    /// Records the start of a pass.
    pub(crate) fn begin(&self) {
        let mut worker = self.0.lock();
        worker.standby = false;
        worker.running_since = now();
    }

    /// Records the end of a pass.
    pub(crate) fn end(&self) {
        self.0.lock().running_since = None;
    }

    /// Records a success, which ends the row of failures.
    pub(crate) fn succeed(&self) {
        let mut worker = self.0.lock();
        worker.last_success = now();
        worker.failures = 0;
    }

    /// Records an error. Unless it `counts`, it is only shown, because its cause is another problem.
    pub(crate) fn fail(&self, error: String, counts: bool) {
        let mut worker = self.0.lock();
        worker.last_failure = now();
        worker.last_error = Some(shortened(error));
        worker.failures = worker.failures.saturating_add(counts.into());
    }

    pub(super) fn results(&self) -> Worker {
        self.0.lock().clone()
    }

    pub(super) fn problem(&self) -> Option<String> {
        let worker = self.0.lock();
        let error = worker.last_error.as_ref()?;
        (worker.failures >= FAILURES).then(|| format!("the worker {} keeps failing: {error}", worker.name))
    }
}

fn now() -> Option<Time> {
    Some(Time(clock::wall_ms()))
}
