//! Reads the committed log entries of this cluster, and measures how far an archive is behind them.

use super::{
    format::Place,
    read::{self, Archive, Point},
};
use flotilla_blobstore::BlobStore;
use flotilla_proto::wire::{
    cluster::Entry,
    metadata::{Command, Operation, command::Kind},
};
use flotilla_raft::RaftStore;
use futures_util::StreamExt as _;
use prost::Message as _;
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// Size of the entries in a page, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Size of the entries that are read from an archive at once, in bytes. Each read begins with a listing.
const BACKLOG_BYTES: usize = 16 << 20;

pub(crate) struct LogReader {
    raft: Arc<RaftStore>,
    place: Place,
    /// A store whose archive may have the entries that Raft has purged.
    fallback: Option<Arc<dyn BlobStore>>,
    /// Entries from there.
    backlog: VecDeque<Entry>,
}

impl LogReader {
    pub(crate) fn new(raft: Arc<RaftStore>, place: Place, fallback: Option<Arc<dyn BlobStore>>) -> Self {
        Self { raft, place, fallback, backlog: VecDeque::new() }
    }

    /// A page of the entries that follow the index `after`. If they are gone, it begins with a later one.
    pub(crate) async fn after(&mut self, after: u64) -> anyhow::Result<Vec<Entry>> {
        while self.backlog.pop_front_if(|entry| index(entry) <= after).is_some() {}
        if self.backlog.front().map(index) == Some(after + 1) {
            return Ok(self.page_of_backlog());
        }

        self.backlog.clear();
        if self.raft.applied_index() <= after {
            return Ok(Vec::new());
        }
        let entries = self.raft.committed_after(after).await?;
        if entries.first().map(index) != Some(after + 1) {
            self.fill_backlog(after).await?;
        }
        Ok(if self.backlog.is_empty() { entries } else { self.page_of_backlog() })
    }

    fn page_of_backlog(&self) -> Vec<Entry> {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let fits = bytes < PAGE_BYTES;
            bytes += entry.encoded_len();
            fits
        };
        self.backlog.iter().take_while(fits).cloned().collect()
    }

    async fn fill_backlog(&mut self, after: u64) -> anyhow::Result<()> {
        let Some(store) = &self.fallback else { return Ok(()) };
        let mut entries = Archive::open(store, self.place.clone()).await?.entries(after);
        let mut bytes = 0;
        while bytes < BACKLOG_BYTES {
            match entries.next().await {
                Some(Ok(read)) => {
                    bytes += read.entry.encoded_len();
                    self.backlog.push_back(read.entry);
                }
                Some(Err(error @ read::Error::Store(_))) => return Err(error.into()),
                Some(Err(_)) | None => break,
            }
        }
        Ok(())
    }
}

/// The lag of an archive: the age of the oldest change after the last moment that is `restorable`. Zero if there is none.
pub(crate) async fn lag(raft: &RaftStore, restorable: Point) -> anyhow::Result<Duration> {
    let applied = raft.applied_index();
    if restorable.index >= applied {
        return Ok(Duration::ZERO);
    }

    let entries = raft.committed_after(restorable.index).await?;
    let has_next_entry = entries.first().map(index) == Some(restorable.index + 1);
    let has_last_entry = entries.last().map(index) >= Some(applied);
    let changes = entries.iter().map(read::operations).filter(|operations| !are_ticks(operations));
    // Raft's own entries have no time.
    let oldest_change_ms = changes.map(|operations| read::wall_ms(&operations)).find(|wall_ms| *wall_ms > 0);

    let lacks_since_ms = match oldest_change_ms {
        Some(wall_ms) if has_next_entry => wall_ms,
        None if has_next_entry && has_last_entry => return Ok(Duration::ZERO),
        _ => restorable.wall_ms,
    };
    // Whatever the clocks say, a missing change is a lag.
    Ok(Duration::from_millis(raft.wall_ms().saturating_sub(lacks_since_ms).max(1)))
}

pub(crate) fn index(entry: &Entry) -> u64 {
    entry.log_id.map_or(0, |id| id.index)
}

/// True if the operations of an entry only advance the replicated time.
pub(super) fn are_ticks(operations: &[Operation]) -> bool {
    let is_tick = |operation: &Operation| matches!(operation.command, Some(Command { kind: Some(Kind::Tick(_)) }));
    !operations.is_empty() && operations.iter().all(is_tick)
}
