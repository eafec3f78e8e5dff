//! The Raft log on disk: a write-ahead log of entries, votes, committed ids, truncations and purges in the order in which they
//! were written. One thread flushes it. Entries are opaque here; `state_machine` applies them.

#![expect(clippy::disallowed_types, reason = "a writer that has panicked must poison the log")]

mod record;
pub mod tail;
#[cfg(test)]
mod tests;

use super::{disk::Progress, standing::Standing};
use crate::types::{self, Entry, LogId, TypeConfig, Vote};
use bytes::Bytes;
use flotilla_proto::wire::cluster as wire;
use futures_util::{Stream, TryStreamExt as _, stream};
use openraft::{
    OptionalSend,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
    type_config::TypeConfigExt as _,
};
use prost::Message as _;
use raft_log::{RaftLog, api::raft_log_writer::RaftLogWriter as _};
use record::{Flushed, Payload, StoredLogId, StoredVote, Types};
use std::{
    fmt::{self, Debug},
    io,
    ops::{Bound, RangeBounds},
    path::Path,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::Duration,
};

/// Settings of the log.
#[derive(Clone, Debug)]
pub struct Config {
    /// Time for which the flush thread waits for more writes to share an fsync. Zero gives every append its own fsync.
    pub flush_wait: Duration,
    /// Largest size of one file, in bytes. A file is deleted once all its entries are purged. The entries of the newest
    /// file all stay in memory, where small ones take several times their size.
    pub chunk_bytes_max: usize,
    /// Size of the entries kept in memory, in bytes.
    pub cache_bytes_max: usize,
    /// Largest size of the entries returned by one read for replication, in bytes. At least one entry is returned.
    pub read_bytes_max: usize,
    /// Number of entries kept although the durable state contains them, so that a peer can catch up without a snapshot after some
    /// minutes of downtime.
    pub keep_entries: u64,
    /// Largest size of these entries on disk, in bytes, accurate to one log file.
    pub keep_bytes: u64,
    /// Delays the answers to synced writes. Only for simulations: each write then also waits for the flush thread.
    pub delay: Option<Delay>,
}

/// Takes the answers to synced writes, and calls them later, in the same order.
#[derive(Clone)]
pub struct Delay(pub Arc<dyn Fn(Answer) + Send + Sync>);
/// Answers a synced write.
pub type Answer = Box<dyn FnOnce() + Send>;

impl Debug for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Delay")
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            flush_wait: Duration::from_micros(150),
            chunk_bytes_max: 8 << 20,
            cache_bytes_max: 8 << 20,
            read_bytes_max: 1 << 20,
            keep_entries: 100_000,
            keep_bytes: 256 << 20,
            delay: None,
        }
    }
}

/// The log of this node. Clones share it. After a failed fsync the flush thread ends, and openraft then stops the node.
#[derive(Clone)]
pub struct LogStore {
    // Held for work in memory and for bounded reads of entries that are no longer cached. Never held across an await or an fsync.
    log: Arc<RwLock<RaftLog<Types>>>,
    config: Arc<Config>,
    syncs: Arc<Progress>,
    standing: Arc<Standing>,
}

impl LogStore {
    /// Opens or creates the log in `dir` and locks it. An incomplete record at the very end is removed; other damage is an error.
    pub fn open(dir: &Path, config: Config) -> io::Result<Self> {
        super::dir::close_dir(dir)?;
        tail::cut(dir)?;
        let dir = dir.to_str().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "log path is not UTF-8"))?;
        let mut settings = raft_log::Config::new(dir);
        settings.wal.flush_batch_wait = Some(config.flush_wait);
        settings.wal.chunk_max_size = Some(config.chunk_bytes_max);
        settings.wal.truncate_incomplete_record = Some(true);
        settings.wal.read_buffer_size = Some(1 << 20);
        settings.log_cache_capacity = Some(config.cache_bytes_max);
        let (log, standing) = (RaftLog::<Types>::open(Arc::new(settings))?, Arc::<Standing>::default());
        standing.record_vote(log.log_state().vote().map(|vote| vote.0));
        Ok(Self { log: Arc::new(RwLock::new(log)), config: Arc::new(config), syncs: Arc::default(), standing })
    }

    /// Vote and commit index. Reading them never waits for the disk.
    pub fn standing(&self) -> &Arc<Standing> {
        &self.standing
    }

    /// Creates the log in `dir` for a state that contains all entries up to `applied`.
    pub(crate) async fn begin_after(dir: &Path, vote: Vote, applied: LogId) -> io::Result<()> {
        let mut log = Self::open(dir, Config::default())?;
        log.save_vote(&vote).await?;
        log.purge(applied).await
    }

    /// Index up to which the log may be purged if the durable state contains everything up to `durable`. The last entries are
    /// kept as configured. `None` if there is nothing to purge.
    pub fn purge_target(&self, durable: u64) -> Option<u64> {
        let log = self.read();
        let by_count = durable.checked_sub(self.config.keep_entries);
        let stat = log.stat();
        let mut kept = stat.open_chunk.size;
        let newest_to_purge = stat.closed_chunks.iter().rev().find(|chunk| {
            kept += chunk.size;
            kept > self.config.keep_bytes
        });
        let by_bytes = newest_to_purge.and_then(|chunk| chunk.log_state.last()).map(|last| last.0.index);
        let target = by_count.max(by_bytes)?.min(durable);
        let purged = log.log_state().purged().map(|id| id.0.index);
        (Some(target) > purged).then_some(target)
    }

    /// True if the log still has every entry since the first.
    pub fn is_whole(&self) -> bool {
        let log = self.read();
        log.log_state().purged().is_none() && log.log_state().last().is_some()
    }

    /// Time for which writes have been waiting for the disk without any of them finishing.
    pub fn stalled(&self) -> Duration {
        self.syncs.stalled()
    }

    /// Time that a synced write takes.
    pub fn sync_time(&self) -> Duration {
        self.syncs.delay()
    }

    /// Appends entries, and waits until they are on disk. Only while openraft does not use the log.
    pub(crate) async fn append_durably(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        let (sender, flushed) = TypeConfig::oneshot();
        self.append(entries, IOFlushed::signal(sender)).await?;
        flushed.await.map_err(|_| io::Error::other("the log's flush thread stopped"))?
    }

    /// The entry with this index, as stored. `None` if the log does not have it.
    pub fn entry(&self, index: u64) -> io::Result<Option<wire::Entry>> {
        let entry = self.page(index, index.saturating_add(1))?.pop();
        Ok(entry.filter(|entry| entry.log_id.is_some_and(|id| id.index == index)))
    }

    /// Total size of the log files, in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.read().on_disk_size()
    }

    fn read(&self) -> RwLockReadGuard<'_, RaftLog<Types>> {
        self.log.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the log for writing. Fails if a writer has panicked, because it may have left a record half applied.
    fn write(&self) -> io::Result<RwLockWriteGuard<'_, RaftLog<Types>>> {
        self.log.write().map_err(|_| io::Error::other("the log cannot be written after an earlier failure"))
    }

    /// Entries from `start` up to, but not including, `end`. Stops when their encoded size exceeds `bytes_max`, but returns at
    /// least one entry if there is one.
    fn entries(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let entries = self.stored(start, end, bytes_max)?.into_iter();
        entries.map(|entry| Ok(types::entry_from_wire(entry)?)).collect()
    }

    /// Entries of the log as they are stored, up to a limited size.
    pub fn page(&self, start: u64, end: u64) -> io::Result<Vec<wire::Entry>> {
        self.stored(start, end, self.config.read_bytes_max)
    }

    fn stored(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<wire::Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        let mut payloads: Vec<Bytes> = Vec::new();
        {
            let log = self.read();
            let mut bytes = 0;
            for item in log.read(start, end) {
                let (_, payload) = item?;
                bytes += payload.0.len();
                if bytes > bytes_max && !payloads.is_empty() {
                    break;
                }
                payloads.push(payload.0);
            }
        }
        payloads.into_iter().map(|payload| Ok(wire::Entry::decode(payload)?)).collect()
    }

    /// Writes a record with `change` and waits until it is on disk.
    async fn write_durably(&self, change: impl FnOnce(&mut RaftLog<Types>) -> io::Result<()>) -> io::Result<()> {
        let (sender, flushed) = TypeConfig::oneshot();
        {
            let mut log = self.write()?;
            change(&mut log)?;
            self.flush(&mut log, Some(IOFlushed::signal(sender)))?;
        }
        flushed.await.map_err(|_| io::Error::other("the log's flush thread stopped"))?
    }

    /// Passes the pending records to the flush thread. With `answer`, they are synced and then answered.
    fn flush(&self, log: &mut RaftLog<Types>, answer: Option<IOFlushed<TypeConfig>>) -> io::Result<()> {
        let delay = &self.config.delay;
        let flushed = answer.map(|to| Flushed { to, sync: self.syncs.begin(), delay: delay.clone() });
        log.flush(flushed.is_some(), flushed)?;
        if delay.is_some() { log.wait_worker_idle() } else { Ok(()) }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Reads entries while the caller consumes them, so that a long replay needs little memory.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = limits(&range);
        let pages = stream::try_unfold((self.clone(), start), move |(log, start)| async move {
            let page = log.entries(start, end, log.config.read_bytes_max)?;
            Ok::<_, io::Error>(page.last().map(|last| last.log_id.index + 1).map(|next| {
                let page = stream::iter(page.into_iter().map(Ok::<_, io::Error>));
                (page, (log, next))
            }))
        });
        Box::pin(pages.try_flatten())
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = limits(&range);
        self.entries(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.read().log_state().vote().map(|vote| vote.0))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start, end, self.config.read_bytes_max)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.read();
        let state = log.log_state();
        Ok(LogState { last_purged_log_id: state.purged().map(|id| id.0), last_log_id: state.last().map(|id| id.0) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.standing.record_vote(Some(*vote));
        self.write_durably(|log| log.save_vote(StoredVote(*vote)).map(drop)).await
    }

    /// Not synced itself, but with the next append. Losing it only means more work after a restart.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.standing.record_commit(committed);
        let Some(committed) = committed.map(StoredLogId) else { return Ok(()) };
        let mut log = self.write()?;
        let state = log.log_state();
        // After a snapshot, the committed id may be past the end of this log. The installed state records it in that case.
        if Some(&committed) > state.last() || Some(&committed) <= state.committed() {
            return Ok(());
        }
        let is_last = Some(&committed) == state.last();
        log.commit(committed)?;
        // Otherwise the commit of a later entry follows, which saves waking the flush thread twice.
        if is_last { self.flush(&mut log, None) } else { Ok(()) }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.read().log_state().committed().map(|id| id.0))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encode = |entry: &Entry| Payload(types::entry_to_wire(entry).encode_to_vec().into());
        let entries: Vec<_> = entries.into_iter().map(|entry| (StoredLogId(entry.log_id), encode(&entry))).collect();
        let mut log = self.write()?;
        log.append(entries)?;
        self.flush(&mut log, Some(callback))
    }

    /// Synced with the append that follows it. Does nothing if the log has no entries after `last_log_id`.
    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let first_removed = last_log_id.map_or(0, |id| id.index + 1);
        let mut log = self.write()?;
        if log.log_state().last().is_none_or(|last| last.0.index < first_removed) {
            return Ok(());
        }
        log.truncate(first_removed)?;
        self.flush(&mut log, None)
    }

    /// Files that contain only purged entries are deleted after the purge is on disk.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.write_durably(|log| log.purge(StoredLogId(log_id)).map(drop)).await
    }
}

fn limits(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
