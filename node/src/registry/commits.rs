//! Uploads that this process is committing. A repeated request waits for the result of the first one.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::HashMap, sync::Arc};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The running commits, one entry per commit task.
#[derive(Clone, Default)]
pub(super) struct Commits(Arc<Mutex<HashMap<Uuid, CancellationToken>>>);

/// A running commit. Dropping it wakes the requests that wait for it.
pub(super) struct Running {
    commits: Commits,
    id: Uuid,
    done: CancellationToken,
}

impl Commits {
    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, CancellationToken>> {
        self.0.lock()
    }

    /// Registers a commit; `None` if this upload is already being committed.
    pub(super) fn begin(&self, id: Uuid) -> Option<Running> {
        let mut running = self.lock();
        if running.contains_key(&id) {
            return None;
        }
        let done = CancellationToken::new();
        running.insert(id, done.clone());
        Some(Running { commits: self.clone(), id, done })
    }

    /// Token that is cancelled when the running commit of this upload ends.
    pub(super) fn running(&self, id: Uuid) -> Option<CancellationToken> {
        self.lock().get(&id).cloned()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.commits.lock().remove(&self.id);
        self.done.cancel();
    }
}
