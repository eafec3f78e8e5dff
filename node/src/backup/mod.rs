//! Archive of the metadata in the blob store, so that the store alone is enough to restore the registry
//! (`docs/backup.md`).
//!
//! [`mod@format`] defines the objects, `write` writes them, and [`read`] finds and checks them. The `archiver` keeps
//! the archive of a store up to date. `history` chooses between the archives of two stores, `restore` has the steps of
//! a restore, and `lineage` links the archives of a registry. `drill` rehearses a restore, `last_drill` tells the cluster its
//! result, `overwrite` tests if the store allows a restore, and `check` finds and repairs damage for `verify`. Read `format` next.
//!
//! The archive has committed log entries and snapshots of the state, without secrets. In the secondary store, an entry
//! is archived only after its objects were copied (`second_store::copier`). So every archived moment has its blobs.

mod archiver;
pub(crate) mod check;
pub(crate) mod drill;
mod expiry;
pub(crate) mod format;
pub(crate) mod history;
pub(crate) mod last_drill;
pub(crate) mod lineage;
pub(crate) mod log;
mod metrics;
pub(crate) mod overwrite;
pub(crate) mod progress;
pub(crate) mod read;
pub(crate) mod restore;
mod status;
#[cfg(test)]
mod tests;
pub(crate) mod write;

pub(crate) use archiver::Archiver;
pub(crate) use archiver::{Destination, Held, Lag};
pub(crate) use metrics::Metrics;
pub(crate) use status::status;

use crate::storage::roles::Stores;
use archiver::{IDLE, Snapshots};
use expiry::Expiry;
use flotilla_base::{config::Config, problems::kinds, workers::Supervisor};
use flotilla_raft::RaftStore;
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;

/// Time after which a running cluster has certainly extended its archive.
pub(crate) const SILENCE: Duration = IDLE.saturating_add(Duration::from_secs(15));
/// Time between two checks if a snapshot is due.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// Limits of the time between two searches for old parts.
const EXPIRY_INTERVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

/// Opens the archive of a node that belongs to a cluster, unless the archive is disabled.
pub(crate) fn open(
    config: &Config,
    raft: &Arc<RaftStore>,
    stores: Stores,
    metrics: Metrics,
) -> anyhow::Result<Option<Arc<Archiver>>> {
    config.backup.map(|backup| Archiver::new(raft.clone(), stores, backup.window, metrics)).transpose()
}

/// Starts all tasks of the archive. The one in `services` runs until [`Archiver::close`].
pub(crate) fn run(archiver: &Arc<Archiver>, services: &mut JoinSet<()>, supervisor: &Supervisor) {
    services.spawn(archiver.clone().run());
    // Weak, because Raft has the list of problems, and the archiver uses Raft.
    let weak = Arc::downgrade(archiver);
    supervisor.problems().register(kinds::ARCHIVE, move || weak.upgrade()?.problem());
    supervisor.run(Snapshots::new(archiver.clone()), SNAPSHOT_INTERVAL);
    let (shortest, longest) = EXPIRY_INTERVAL;
    supervisor.run(Expiry::new(archiver.clone()), (archiver.window / 8).clamp(shortest, longest));
}
