//! Interface of Raft for the archive of the metadata (`backup`): committed entries and states without secrets, and the answers that
//! wait for it (`backup.sync`).

use crate::{
    storage::snapshot::{Chunks, SnapshotView},
    types::log_id_to_wire,
};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{changes::Archive, secret::erase_secrets},
    wire::{
        cluster::{self as wire, entry::Payload},
        metadata as meta,
    },
};
use prost::Message as _;
use std::{
    io,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::sync::{Notify, watch};

/// Last log entry in the archive, for clients that wait for it.
#[derive(Debug, Default)]
pub struct Archived {
    last: watch::Sender<u64>,
    wanted: Notify,
    /// The last revocation that was answered before the archive had it.
    overdue: AtomicU64,
}

/// Longest wait of a revocation. The node that has forwarded it must not give up first.
const REVOCATION_WAIT: Duration = Duration::from_secs(8);

impl Archived {
    /// Reports that the cluster can be restored from the archive up to entry `index`.
    pub fn reach(&self, index: u64) {
        // Reports may arrive in another order.
        self.last.send_if_modified(|last| {
            let is_later = index > *last;
            *last = index.max(*last);
            is_later
        });
    }

    /// True if entry `index` was reported.
    pub fn has(&self, index: u64) -> bool {
        *self.last.borrow() >= index
    }

    /// Returns when clients have begun to wait since the last call.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Waits until the archive has the entry `index`.
    pub async fn wait(&self, index: u64) {
        let mut last = self.last.subscribe();
        self.wanted.notify_one();
        // The sender is part of `self`, so this cannot fail.
        drop(last.wait_for(|last| *last >= index).await);
    }

    /// The same for a revocation, which must take effect without the archive, too. False if the archive lacks it.
    pub(crate) async fn wait_briefly(&self, index: u64) -> bool {
        // While the blob store is down, only the first revocation waits.
        if !self.lacks_revocation() && tokio::time::timeout(REVOCATION_WAIT, self.wait(index)).await.is_ok() {
            return true;
        }
        self.overdue.fetch_max(index, Ordering::Relaxed);
        self.has(index)
    }

    /// True if a revocation has taken effect without the archive, and is still not in it.
    pub fn lacks_revocation(&self) -> bool {
        !self.has(self.overdue.load(Ordering::Relaxed))
    }
}

/// True for an encoded `Operation` that changes what clients can pull.
pub(crate) fn is_awaited(operation: &Bytes) -> bool {
    meta::Operation::decode(operation.clone()).is_ok_and(changes_content)
}

/// True for a log entry with such an operation.
pub fn has_awaited(entry: &wire::Entry) -> bool {
    let Some(Payload::Normal(batch)) = &entry.payload else { return false };
    meta::Batch::decode(batch.clone()).is_ok_and(|batch| batch.operations.into_iter().any(changes_content))
}

fn changes_content(operation: meta::Operation) -> bool {
    operation.command.and_then(|command| command.kind).is_some_and(|kind| kind.row().archive == Archive::Awaited)
}

/// A state for the archive. Holds old pages of the database, so drop it soon.
pub struct StateCopy {
    /// Last entry that the state contains.
    pub last: wire::LogId,
    /// Record of the cluster, with the replicated time and the wall time of the state.
    pub cluster: meta::Cluster,
    chunks: Chunks,
    // Dropped last: this may delete the file.
    _view: SnapshotView,
}

impl StateCopy {
    /// Copy of the state in `view`. Fails if it contains no log entry.
    pub fn of(view: SnapshotView) -> io::Result<Self> {
        let last = view.position.applied.ok_or_else(|| io::Error::other("the state is empty"))?;
        let (last, cluster) = (log_id_to_wire(&last), view.cluster()?);
        Ok(Self { last, cluster, chunks: view.archived_chunks()?, _view: view })
    }

    /// The next message: header, frames, footer. Reads from the disk, so call it where blocking is allowed.
    pub fn chunk(&mut self) -> io::Result<Option<wire::SnapshotChunk>> {
        self.chunks.next().transpose()
    }
}

/// The entry as the archive has it.
pub(crate) fn without_secrets(mut entry: wire::Entry) -> io::Result<wire::Entry> {
    if let Some(Payload::Normal(batch)) = &mut entry.payload {
        let mut erased = batch.to_vec();
        if !erase_secrets("Batch", &mut erased) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a log entry is damaged"));
        }
        *batch = erased.into();
    }
    Ok(entry)
}
