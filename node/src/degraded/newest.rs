//! The newest state that a node without a leader can get: its own, with the later committed entries of its log, of the archive and
//! of other members. They are applied in memory, so Raft finds its log and state unchanged when a leader returns.

use crate::{
    backup::{format::Place, read::Archive},
    storage::roles::StoreId,
};
use anyhow::{Context as _, ensure};
use flotilla_blobstore::BlobStore;
use flotilla_metadata::{View, overlay::Overlay, state::keys::Table};
use flotilla_proto::wire::{
    cluster::{CompareResponse, Entry, entry::Payload},
    metadata::Batch,
};
use flotilla_raft::{Members, RaftStore};
use futures_util::StreamExt as _;
use prost::Message as _;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::timeout};

/// Largest size of the changes in memory, in bytes.
const BYTES_MAX: usize = 256 << 20;
/// Number of archived entries that are applied at once.
const BATCH: usize = 256;
/// Longest wait for a page of a log.
const PAGE_WAIT: Duration = Duration::from_secs(2);
/// The archive has zeros in place of the secrets in these tables, so the node keeps the keys that it has.
const SECRET: &[Table] = &[Table::TokenKey, Table::Acme];

pub(super) struct Newest {
    /// Index of the last entry.
    pub(super) index: u64,
    /// The stores whose archives are known to have the same history.
    pub(super) matching_stores: BTreeSet<StoreId>,
    /// `None` after an entry has failed.
    overlay: Option<Arc<Overlay>>,
}

impl Newest {
    /// The state that Raft has applied.
    pub(super) fn of(raft: &RaftStore) -> anyhow::Result<Self> {
        let (index, view) = raft.indexed_view()?;
        Ok(Self { index, matching_stores: BTreeSet::new(), overlay: Some(Arc::new(Overlay::new(view))) })
    }

    /// `None` if an entry could not be applied.
    pub(super) fn view(&self) -> Option<View> {
        Some(View::new(self.overlay.clone()?))
    }

    /// Adds the committed entries of a member, which may be this node.
    pub(super) async fn add_log(&mut self, raft: &RaftStore, node: u64) -> anyhow::Result<()> {
        loop {
            let entries = timeout(PAGE_WAIT, raft.committed_of(node, self.index)).await??;
            if entries.is_empty() {
                return Ok(());
            }
            self.add(entries, &[]).await?;
        }
    }

    /// Adds the entries of the `wanted` members that are ahead, as far as they send them.
    pub(super) async fn add_members(
        &mut self,
        raft: &RaftStore,
        members: &Members,
        wanted: fn(&CompareResponse) -> bool,
    ) {
        for (id, (_, answer)) in &members.answers {
            let is_ahead = answer.committed.is_some_and(|committed| committed.index > self.index);
            if is_ahead
                && wanted(answer)
                && let Err(error) = self.add_log(raft, *id).await
            {
                tracing::debug!("cannot read the log of node {id}: {error:#}");
            }
        }
    }

    /// Adds the entries of the archive. Fails unless that reaches its end.
    pub(super) async fn add_archive(&mut self, store: &Arc<dyn BlobStore>, place: &Place) -> anyhow::Result<()> {
        let archive = Archive::open(store, place.clone()).await?;
        let mut batches = archive.entries(self.index).ready_chunks(BATCH);
        while let Some(batch) = batches.next().await {
            let entries = batch.into_iter().map(|read| read.map(|read| read.entry)).collect::<Result<_, _>>()?;
            self.add(entries, SECRET).await?;
        }
        let snapshot = archive.snapshots.last().map_or(0, |snapshot| snapshot.point().index);
        ensure!(snapshot <= self.index, "the archive lacks the log entries {} to {snapshot}", self.index + 1);
        Ok(())
    }

    async fn add(&mut self, entries: Vec<Entry>, frozen: &'static [Table]) -> anyhow::Result<()> {
        let indexes = self.index + 1..self.index + 1 + entries.len() as u64;
        let are_next = entries.iter().map(|entry| entry.log_id.map(|id| id.index)).eq(indexes.clone().map(Some));
        ensure!(are_next, "the log entries after {} were purged", self.index);
        let last = indexes.end - 1;
        let mut overlay = self.overlay.take().context("an earlier entry could not be applied")?;
        let apply = move || {
            let tables = Arc::make_mut(&mut overlay);
            for (index, entry) in indexes.zip(entries) {
                let Some(Payload::Normal(batch)) = entry.payload else { continue };
                tables.apply(index, &Batch::decode(batch)?, frozen)?;
                ensure!(tables.bytes() <= BYTES_MAX, "the node lacks more than {} MiB of changes", BYTES_MAX >> 20);
            }
            Ok(overlay)
        };
        self.overlay = Some(spawn_blocking(apply).await??);
        self.index = last;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_metadata::{Command, state::MemoryTables};
    use flotilla_proto::{
        metadata::{TOKEN_SECRET_BYTES, batch_of, operation},
        wire::{cluster::LogId, metadata::AddTokenKey},
    };

    fn empty() -> Newest {
        Newest {
            index: 0,
            matching_stores: BTreeSet::new(),
            overlay: Some(Arc::new(Overlay::new(View::new(Arc::new(MemoryTables::new()))))),
        }
    }

    fn new_key(index: u8, secret: u8) -> Entry {
        let secret = vec![secret; TOKEN_SECRET_BYTES].into();
        let add = AddTokenKey { key_id: vec![index; 16].into(), secret, rotate_ms: 0, keep_ms: 0 };
        let batch = batch_of(operation(vec![index; 16].into(), 0, Command::AddTokenKey(add)));
        let log_id = Some(LogId { term: 1, node_id: 1, index: index.into() });
        Entry { log_id, payload: Some(Payload::Normal(batch.encode_to_vec().into())) }
    }

    #[tokio::test]
    async fn an_archived_key_without_its_secret_replaces_none() {
        let mut newest = empty();
        newest.add(vec![new_key(1, 7)], &[]).await.unwrap();
        newest.add(vec![new_key(2, 0)], SECRET).await.unwrap();
        let keys = newest.view().unwrap().token_keys().unwrap();
        assert_eq!(keys.iter().map(|(id, key)| (id[0], key.replaced_mono)).collect::<Vec<_>>(), [(1, None)]);
        assert_eq!(newest.index, 2);
    }

    #[tokio::test]
    async fn a_gap_changes_nothing_and_an_unknown_entry_leaves_no_state() {
        let mut newest = empty();
        newest.add(vec![new_key(2, 7)], &[]).await.unwrap_err();
        assert!(newest.view().unwrap().token_keys().unwrap().is_empty());
        let unknown = Batch { operations: vec![Default::default()] }.encode_to_vec();
        newest
            .add(vec![Entry { payload: Some(Payload::Normal(unknown.into())), ..new_key(1, 7) }], &[])
            .await
            .unwrap_err();
        assert!(newest.view().is_none());
    }
}
