//! Ties the metadata to one blob store, and the store to one cluster. The marker `flotilla.json` names the owner.
//!
//! `rules` decides who may use or take a store. `establish` writes the first marker, `origin` restores the metadata of an empty
//! node, `standing` checks a node with metadata at its start, and `watch` while it runs. `call` finds out if an owner runs, and
//! `decisions` has the commands of operators. Read `rules` next.

pub(crate) mod call;
mod decisions;
pub(crate) mod establish;
#[cfg(test)]
mod model;
mod origin;
mod rules;
mod standing;
mod watch;

pub(crate) use decisions::{ensure_silent, while_answering};
#[cfg(test)]
pub(crate) use origin::SILENCE;
pub(crate) use standing::{newest_testimony, testimony};
pub(crate) use watch::NOTICE;

use crate::storage::{marker::Kind, monitor::Monitors, roles::Stores};
use flotilla_base::{config::Config, problems::Finding};
use flotilla_blobstore::BlobStore;
use flotilla_raft::offline::Aside;
use parking_lot::{Mutex, MutexGuard};
use std::{fmt, path::PathBuf, sync::Arc};
use tokio::{runtime::Handle, sync::Notify};

/// The relation of a node to its blob store. Clones share it.
#[derive(Clone)]
pub(crate) struct Fencing(Arc<Inner>);

struct Inner {
    monitors: Monitors,
    stores: Stores,
    /// The first of them.
    blobs: Arc<dyn BlobStore>,
    /// Runtime for the work: that of Raft has other tasks.
    runtime: Handle,
    data_dir: PathBuf,
    /// Kind of owner that this node is, by its configuration.
    kind: Kind,
    is_read_only: bool,
    has_archive: bool,
    /// True if this node has given up its metadata because another one took the store.
    was_displaced: bool,
    /// Notified when an operator has decided.
    decided: Notify,
    seen: Mutex<Seen>,
}

/// Findings of the tasks, for operators.
#[derive(Default)]
struct Seen {
    /// True if an operator has told this node, which has no metadata, to take the store.
    is_chosen: bool,
    /// True if the operator has done so after seeing that the second store has another history.
    has_given_up_second_store: bool,
    /// Reason why this node does not restore the metadata.
    obstacle: Option<Finding>,
    watched: watch::Watched,
}

impl Fencing {
    /// Uses the runtime of the caller. `aside` is the cause for which this start has set the metadata aside.
    pub(crate) fn new(config: &Config, monitors: Monitors, aside: Option<Aside>) -> Self {
        let stores = monitors.stores().clone();
        Self(Arc::new(Inner {
            blobs: stores.primary(),
            stores,
            monitors,
            runtime: Handle::current(),
            data_dir: config.data_dir.clone(),
            kind: kind_of(config),
            is_read_only: config.storage.read_only,
            has_archive: config.backup.is_some(),
            was_displaced: aside == Some(Aside::Displaced),
            decided: Notify::new(),
            seen: Mutex::new(Seen { is_chosen: aside == Some(Aside::Chosen), ..Seen::default() }),
        }))
    }

    fn blobs(&self) -> &dyn BlobStore {
        &*self.0.blobs
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.seen.lock()
    }
}

impl fmt::Debug for Fencing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ownership({})", self.blobs().describe())
    }
}

/// Kind of owner that a node with this configuration is.
pub(crate) fn kind_of(config: &Config) -> Kind {
    let is_alone = config.cluster.as_ref().is_none_or(|cluster| {
        cluster.bootstrap_expect <= 1 && cluster.peers.iter().all(|peer| *peer == cluster.advertise)
    });
    if is_alone && config.backup.is_some_and(|backup| backup.sync) { Kind::Ephemeral } else { Kind::Durable }
}
