//! Deletes purged objects from the second store, and tells a purge what the stores still have. An admin's login never deletes here
//! at once (`scheduled_purges`).

use super::SecondaryStore;
use crate::{
    backup::read::Archive,
    gc::collects,
    integrity::{run_all, transfer::COPIES},
    storage::{
        marker::{Marker, ensure_ours},
        roles::Pair,
    },
};
use anyhow::{Context as _, Result, ensure};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::{MetadataStore as _, View};
use flotilla_proto::{
    admin::Refused,
    metadata::WORK_MAX,
    wire::metadata::{self as wire, object::State},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Longest wait for a metadata backup, and the time between two looks at it.
const BACKUP_WAIT: Duration = Duration::from_secs(8);
const BACKUP_POLL: Duration = Duration::from_millis(100);

impl SecondaryStore {
    /// The second store, if this node has one.
    pub(crate) fn store(&self) -> Option<Arc<dyn BlobStore>> {
        self.stores.pair().map(|pair| pair.secondary)
    }

    /// The longest time for which the second store keeps a deleted object; `None` if it does so for ever, or there is none.
    pub(crate) fn retention(&self) -> Option<Duration> {
        self.settings.as_ref()?.delete_delay.map(super::expiry::longest_stay)
    }

    /// Waits until a restore from `store` would know the log entry `index`. Returns false if that takes too long.
    pub(crate) async fn await_backup(&self, store: &Arc<dyn BlobStore>, index: u64) -> bool {
        let has_entry = async || anyhow::Ok(Archive::open(store, self.place()?).await?.reaches(index).await?);
        let wait = async {
            while !has_entry().await.unwrap_or(false) {
                sleep(BACKUP_POLL).await;
            }
        };
        !self.has_archive || timeout(BACKUP_WAIT, wait).await.is_ok()
    }

    /// The objects among `keys` that the second store has, each with its length.
    pub(crate) async fn copies_among(&self, keys: &BTreeSet<String>) -> Result<Vec<(Key, u64)>> {
        let store = &self.pair()?.secondary;
        let look = |key: Key| async move { Ok(store.length(&key).await?.map(|length| (key, length))) };
        let keys = keys.iter().map(|key| key.parse()).collect::<Result<Vec<Key>, _>>()?;
        Ok(run_all(COPIES, keys.into_iter().map(look).collect()).await?.into_iter().flatten().collect())
    }

    /// Deletes objects that the first store no longer has, and returns their bytes.
    pub(crate) async fn delete_purged(&self, keys: &BTreeSet<String>) -> Result<u64> {
        let copies = self.copies_among(keys).await?;
        for copies in copies.chunks(WORK_MAX) {
            let pair = self.ensure_purgeable().await?;
            let view = self.raft.view()?;
            for (key, _) in copies {
                ensure!(!is_live_in_first_store(&view, key.as_str())?, "{key} is still in the first store");
            }
            drop(view);
            let deleted = pair.secondary.delete(copies.iter().map(|(key, _)| key.clone()).collect()).await;
            deleted.into_iter().try_for_each(|one| one.result).context("cannot delete from the second store")?;
        }
        Ok(copies.iter().map(|(_, length)| length).sum())
    }

    /// Fails unless the store is this cluster's copy, and collection may delete.
    pub(crate) async fn ensure_purgeable(&self) -> Result<Pair> {
        let pair = self.pair()?;
        self.raft.catch_up().await?;
        let is_paused = "garbage collection is paused, so nothing can be purged: see `flotillactl gc status`";
        ensure!(collects(&self.raft.view()?)?, Refused::Conflict(is_paused.to_owned()));
        ensure!(self.raft.is_agreed(), "no quorum has confirmed this node's state recently");
        ensure_ours(&*self.raft, &*pair.primary).await?;

        let record = self.store_record()?;
        let marker = Marker::read(&*pair.secondary).await?;
        let is_our_copy = marker.is_some_and(|marker| marker.role.is_copy() && marker == record.into());
        let is_foreign = "the second store is not a copy of this cluster yet: see `flotillactl store status`";
        ensure!(is_our_copy, Refused::Conflict(is_foreign.to_owned()));
        Ok(pair)
    }

    fn pair(&self) -> Result<Pair, Refused> {
        self.stores.pair().ok_or_else(|| Refused::Disabled("this node has no second store".to_owned()))
    }
}

/// True until the deletion of the object from the first store has begun. Up to then, it may be copied again.
pub(crate) fn is_live_in_first_store(view: &View, key: &str) -> Result<bool> {
    Ok(matches!(view.object(key)?, Some(wire::Object { state: Some(State::Live(_)) })))
}
