//! The store that an archiver writes to.

use crate::storage::{
    marker::{Claim, ensure_ours},
    roles::Stores,
};
use flotilla_blobstore::BlobStore;
use flotilla_raft::RaftStore;
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) enum Destination {
    /// Whichever store is the primary. It has each object before the log names it.
    Primary(Stores),
    /// A store that gets its objects later. Its archive must not name one that has not arrived.
    Secondary {
        claim: Claim,
        /// Index of the last log entry whose objects have arrived.
        copied: watch::Receiver<u64>,
        primary: Arc<dyn BlobStore>,
    },
}

impl Destination {
    pub(super) fn is_primary(&self) -> bool {
        matches!(self, Self::Primary(_))
    }

    pub(in crate::backup) fn store(&self) -> &Arc<dyn BlobStore> {
        match self {
            Self::Primary(stores) => stores.current(),
            Self::Secondary { claim, .. } => &claim.store,
        }
    }

    /// Changes whenever [`Destination::store`] is another one.
    pub(super) fn generation(&self) -> u64 {
        match self {
            Self::Primary(stores) => stores.generation(),
            Self::Secondary { .. } => 0,
        }
    }

    /// A store whose archive may have the entries that Raft has purged.
    pub(super) fn log_fallback(&self) -> Option<Arc<dyn BlobStore>> {
        match self {
            Self::Primary(_) => None,
            Self::Secondary { primary, .. } => Some(primary.clone()),
        }
    }

    /// Reads the marker, and fails if this cluster must not use the store.
    pub(super) async fn ensure_ours(&self, raft: &RaftStore) -> anyhow::Result<()> {
        match self {
            Self::Primary(stores) => ensure_ours(raft, &*stores.primary()).await,
            Self::Secondary { claim, .. } => claim.ensure_holds().await,
        }
    }

    /// Index of the last entry that may be archived now.
    pub(super) fn limit(&self) -> u64 {
        match self {
            Self::Primary(_) => u64::MAX,
            Self::Secondary { copied, .. } => *copied.borrow(),
        }
    }

    /// Waits until the entry `index` may be archived.
    pub(super) async fn wait_for_limit(&self, index: u64) -> anyhow::Result<()> {
        if let Self::Secondary { copied, .. } = self {
            copied.clone().wait_for(|copied| *copied >= index).await?;
        }
        Ok(())
    }
}
