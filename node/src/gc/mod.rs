//! Garbage collection: deletes what nothing references. `node/metadata/README.md` has the rules, the workers and the proofs.
//!
//! 1. `Collect` removes links that have no references and whose leases have ended. A blob without links is removed, and
//!    its objects are condemned.
//! 2. `SweepManifests` reviews manifests that lost an index or their subject, and removes those that nothing holds. The
//!    tags of cosign go with their image (`metadata::state::signatures`).
//! 3. `StartDelete` moves condemned objects to `Deleting` after a delay, and the nodes delete them from the store.
//! 4. Objects that were never recorded are found by a sweep of the hour in which their upload began.
//!
//! Each worker reads a queue of the state, selects items in a pure function, and proposes one bounded change or sends
//! one bounded request to the store. Apply checks every item again, and all effects are safe to repeat: a worker may
//! stop at any point, and two may run at once. What a worker remembers between passes only saves work.
//!
//! A purge leaves alone whatever is deleted while its preview is being read. It also keeps the older object of a layer
//! that was uploaded again or merged, as long as the layer exists, because pulls and restores may need it for
//! `gc.deletedelay`. Purged layers that a push relies on cannot be pulled, but its manifest makes them visible again. A
//! push that has only checked a purged platform manifest, and has not sent it, is rejected.

mod delete;
mod foreign_layers;
mod metrics;
mod old_tree;
mod preview;
mod queues;
pub(crate) mod settings;
mod share;
mod status;
pub(crate) mod sweep;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use delete::delete_now;
pub(crate) use foreign_layers::collect_links;
pub(crate) use metrics::Metrics;
pub(crate) use preview::{LogPreview, would_collect};
pub(crate) use share::{Share, ShareOf};
pub(crate) use status::{mode_name, status};
#[cfg(test)]
pub(crate) use tests::settle;

use crate::storage::marker::ensure_ours;
use flotilla_base::workers::Supervisor;
use flotilla_blobstore::BlobStore;
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use queues::Shorten;
use std::{sync::Arc, time::Duration};

/// Maximum number of items in one change, and of keys in one request to the store.
pub(crate) const STEP: usize = WORK_MAX;
/// [`STEP`] in the type that commands use.
pub(crate) const STEP_LIMIT: u32 = 1_000;
/// Time between two passes of most workers.
const INTERVAL: Duration = Duration::from_secs(5);

/// Stores, settings and metrics that the workers share.
#[derive(Clone)]
pub(crate) struct Setup {
    /// Replicated metadata.
    pub metadata: Arc<dyn MetadataStore>,
    /// Blob store.
    pub blobs: Arc<dyn BlobStore>,
    /// `gc.rate`: blobs per second.
    pub rate: usize,
    /// Function that returns this node's current share of the deletes.
    pub share: ShareOf,
    /// Metrics of the workers.
    pub metrics: Metrics,
}

/// Starts all workers of garbage collection.
pub(crate) fn run(supervisor: &Supervisor, setup: &Setup) {
    supervisor.run(Shorten::<queues::Links>::new(setup.clone()), INTERVAL);
    supervisor.run(Shorten::<queues::Manifests>::new(setup.clone()), INTERVAL);
    supervisor.run(Shorten::<queues::Trash>::new(setup.clone()), INTERVAL);
    supervisor.run(Shorten::<queues::Repositories>::new(setup.clone()), INTERVAL);
    supervisor.run(Shorten::<queues::Lists>::new(setup.clone()), INTERVAL);
    supervisor.run(Shorten::<foreign_layers::Scan>::new(setup.clone()), INTERVAL);
    supervisor.run(delete::Delete::new(setup.clone()), INTERVAL);
    supervisor.run(sweep::Sweep::new(setup.clone()), INTERVAL);
    supervisor.run(old_tree::OldTree::new(setup.clone()), INTERVAL);
}

impl Setup {
    async fn ensure_deletable(&self) -> anyhow::Result<()> {
        ensure_deletable(&*self.metadata, &*self.blobs).await
    }
}

/// Fails unless a majority recently had the same history as this node, and the store is ours. Otherwise this node's state may be
/// wrong, and objects that it does not record may be in use. Call this right before each request that deletes them.
async fn ensure_deletable(metadata: &dyn MetadataStore, store: &dyn BlobStore) -> anyhow::Result<()> {
    anyhow::ensure!(
        metadata.is_agreed(),
        "no quorum has confirmed this node's state recently: nothing is deleted until one does"
    );
    ensure_ours(metadata, store).await
}

/// Value of `result`. If it is an error, `first` keeps it, unless there was an earlier one.
pub(crate) fn ok_or_keep<T>(result: anyhow::Result<T>, first: &mut Option<anyhow::Error>) -> Option<T> {
    result.map_err(|error| _ = first.get_or_insert(error)).ok()
}

/// True if collection is on, so that blobs that clients could read may be deleted. Otherwise workers propose no such change:
/// apply would refuse it.
pub(crate) fn collects(view: &View) -> anyhow::Result<bool> {
    Ok(view.gc()?.1.mode() == wire::GcMode::On)
}

/// True if nothing at all may be deleted from the store, not even data that no client could read: collection is paused in a
/// cluster that was recovered. The operator may find a disk with later entries, in which blobs consist of this data.
pub(crate) fn keeps_everything(view: &View) -> anyhow::Result<bool> {
    Ok(!collects(view)? && view.places()?.len() > 1)
}
