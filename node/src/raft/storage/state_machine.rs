//! The applied state on disk. One thread applies every entry with `metadata::state::apply`. Changes are volatile until the next
//! checkpoint; after a crash, they are applied again from the log. openraft sees only durable states as snapshots, so it never
//! purges an entry before a state that contains it is on disk. `snapshot` transfers states between nodes.

pub mod compaction;
pub(crate) mod files;
pub(crate) mod rewrite;
#[cfg(test)]
mod tests;
mod writer;

use super::{
    disk::Progress,
    snapshot::{self, Snapshot, SnapshotData, SnapshotMeta, SnapshotView, Staging},
    tables::{Database, Position, ReadTables},
};
use crate::{
    metadata,
    raft::{
        threads::Threads,
        types::{LogId, StoredMembership, TypeConfig},
    },
};
use flotilla_proto::wire::cluster as wire;
use futures_util::{Stream, StreamExt as _};
use openraft::{
    OptionalSend,
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use parking_lot::RwLock;
use std::{
    io,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
pub(crate) use writer::apply_entry;
use writer::{Task, Writer};

/// Largest number of entries applied in one commit.
const ENTRIES_PER_COMMIT_MAX: usize = 512;
/// Largest number of tasks that wait for the thread. openraft submits one at a time.
const TASKS_MAX: usize = 16;
/// Default size of the page cache. The kernel caches the file, too, and a single scan fills any size.
pub(crate) const CACHE_BYTES_MAX: usize = 8 << 20;

/// Options of the state store.
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory of the state files. It must contain nothing else.
    pub dir: PathBuf,
    /// Id of the cluster. Files and snapshots of another cluster are refused.
    pub cluster_id: String,
    /// Longest time until applied entries are durable in the state.
    pub checkpoint_every: Duration,
    /// Size of changes that triggers an earlier checkpoint, in bytes.
    pub checkpoint_bytes: u64,
    /// Size of the page cache, in bytes.
    pub cache_bytes_max: usize,
    /// Index of an entry that is not applied. The operator must choose the same one on all nodes.
    pub skip: Option<u64>,
    /// Threads for changes of the state, and for work that blocks.
    pub threads: Threads,
}

impl Options {
    /// The defaults: a checkpoint every 5 s or 32 MiB.
    pub fn new(dir: impl Into<PathBuf>, cluster_id: impl Into<String>) -> Self {
        Self {
            dir: dir.into(),
            cluster_id: cluster_id.into(),
            checkpoint_every: Duration::from_secs(5),
            checkpoint_bytes: 32 << 20,
            cache_bytes_max: CACHE_BYTES_MAX,
            skip: None,
            threads: Threads::default(),
        }
    }
}

/// State shared by readers, the writer and snapshots.
struct Shared {
    options: Options,
    database: RwLock<Arc<Database>>,
    applied: watch::Sender<Option<LogId>>,
    durable: watch::Sender<Option<LogId>>,
    /// Locked while a snapshot is received or installed.
    staging: Arc<Mutex<()>>,
    work: Arc<Progress>,
    refusal: OnceLock<String>,
}

impl Shared {
    fn database(&self) -> Arc<Database> {
        self.database.read().clone()
    }

    /// The old file is deleted when its last reader is dropped.
    fn replace_database(&self, new: Arc<Database>) {
        let old = std::mem::replace(&mut *self.database.write(), new);
        old.doom();
    }
}

/// The metadata state, as used by openraft.
pub struct StateMachine {
    handle: StateHandle,
}

/// The metadata state, as used by the rest of the node. Its thread makes a last checkpoint and ends when the state machine and
/// all handles are dropped, or on [`StateHandle::shutdown`].
#[derive(Clone)]
pub struct StateHandle {
    shared: Arc<Shared>,
    tasks: mpsc::Sender<Task>,
}

impl StateMachine {
    /// Opens or creates the state and starts its thread. After a crash, openraft applies the missing entries again from the log.
    pub fn open(options: Options) -> io::Result<(Self, StateHandle)> {
        let database = Arc::new(files::open(&options.dir, &options.cluster_id, options.cache_bytes_max)?);
        let position = Position::load(&database.begin_read()?)?;
        let shared = Arc::new(Shared {
            options,
            database: RwLock::new(database),
            applied: watch::Sender::new(position.applied),
            durable: watch::Sender::new(position.applied),
            staging: Arc::default(),
            work: Arc::default(),
            refusal: OnceLock::new(),
        });
        let (tasks, queue) = mpsc::channel(TASKS_MAX);
        shared.options.threads.run("state", Writer::new(shared.clone(), position).run(queue))?;
        let handle = StateHandle { shared, tasks };
        Ok((Self { handle: handle.clone() }, handle))
    }
}

impl StateHandle {
    /// A view of the current state. Never waits for the writer.
    pub fn view(&self) -> Result<metadata::View, metadata::Error> {
        match ReadTables::searchable(self.shared.database()) {
            Ok(tables) => Ok(metadata::View::new(Arc::new(tables))),
            Err(error) => Err(metadata::Error::Storage(Arc::new(error))),
        }
    }

    /// A view of the current state, with the index of its last entry.
    pub(crate) fn indexed_view(&self) -> io::Result<(u64, metadata::View)> {
        let database = self.shared.database();
        let txn = database.begin_read()?;
        let index = Position::load(&txn)?.applied.map_or(0, |id| id.index);
        Ok((index, metadata::View::new(Arc::new(ReadTables::new(database.clone(), &txn)?))))
    }

    /// Position of the state in the log.
    pub(crate) fn position(&self) -> io::Result<Position> {
        Position::load(&self.shared.database().begin_read()?)
    }

    /// Time for which the thread has been working on its current task.
    pub fn stalled(&self) -> Duration {
        self.shared.work.stalled()
    }

    /// Reason why an entry could not be applied, if there is one. After a restart, the same entry fails again.
    pub fn refusal(&self) -> Option<&str> {
        self.shared.refusal.get().map(String::as_str)
    }

    /// First damage found while reading the state, if any.
    pub fn damage(&self) -> Option<String> {
        self.shared.database().damage().map(str::to_owned)
    }

    /// Feature level of the cluster in the applied state.
    pub fn feature_level(&self) -> io::Result<u32> {
        let cluster = self.view().and_then(|view| view.cluster());
        Ok(cluster.map_err(io::Error::other)?.feature_level)
    }

    /// Index of the last applied entry; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.shared.applied.borrow().as_ref().map_or(0, |id| id.index)
    }

    /// Watches the last applied entry. A view opened after a notification contains the entry.
    pub fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.applied.subscribe()
    }

    /// Watches the last entry that the durable state contains. The log may be purged up to this entry, but not further.
    pub fn durable(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.durable.subscribe()
    }

    /// Makes all applied entries durable and returns the last one.
    pub async fn checkpoint(&self) -> io::Result<Option<LogId>> {
        Ok(self.ask(Task::Checkpoint).await?.position.applied)
    }

    /// Makes a checkpoint and returns a view of it, for a long read. While a view of a volatile state is open, redb reuses no
    /// pages, and all changes become slower.
    pub(crate) async fn durable_view(&self) -> io::Result<SnapshotView> {
        self.ask(Task::Checkpoint).await
    }

    /// Last applied entry of one view, and SHA-256 over all its pairs (see [`SnapshotView::hash`]). Reads the whole state.
    pub async fn hash(&self) -> io::Result<(Option<LogId>, [u8; 32])> {
        let view = SnapshotView::open(self.shared.database(), &self.shared.options.cluster_id)?;
        let work = self.shared.options.threads.block(move || Ok((view.position.applied, view.hash()?)));
        work.await.map_err(io::Error::other)?
    }

    /// Starts to receive a snapshot. Only one can be received at a time. Creates a file, so call it where blocking is allowed.
    pub fn stage(&self, header: &wire::SnapshotHeader) -> Result<Staging, snapshot::Error> {
        Staging::begin(&self.shared.options, &self.shared.staging, header)
    }

    /// Makes a checkpoint and ends the thread. The file is closed when the last handle and view are dropped. Stop openraft first.
    pub async fn shutdown(&self) -> io::Result<()> {
        self.ask(Task::Stop).await
    }

    async fn ask<T>(&self, task: impl FnOnce(oneshot::Sender<io::Result<T>>) -> Task) -> io::Result<T> {
        let (answer, answered) = oneshot::channel();
        let stopped = || io::Error::other("the state machine's thread stopped");
        self.tasks.send(task(answer)).await.map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = StateHandle;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.handle.position()?;
        Ok((position.applied, position.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(ENTRIES_PER_COMMIT_MAX);
        while let Some(batch) = batches.next().await {
            let batch = batch.into_iter().collect::<io::Result<Vec<_>>>()?;
            self.handle.ask(|answer| Task::Apply(batch, answer)).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateHandle {
        self.handle.clone()
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let staged = match data {
            SnapshotData::Staged(staged) => staged,
            // Only tests and a restore install a view. It is copied into a file first.
            SnapshotData::View(view) => {
                let shared = self.handle.shared.clone();
                let copy = shared.options.threads.block(move || view.copy(&shared.options, &shared.staging));
                Box::new(copy.await.map_err(io::Error::other)??)
            }
        };
        self.handle.ask(|answer| Task::Install(staged, answer)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if self.handle.shared.applied.borrow().is_none() {
            return Ok(None);
        }
        self.handle.build_snapshot().await.map(Some)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateHandle {
    type SnapshotData = SnapshotData;

    /// Snapshot of the durable state. The checkpoint is the snapshot; nothing is copied.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let view = self.ask(Task::Checkpoint).await?;
        Ok(Snapshot { meta: view.position.meta(), snapshot: SnapshotData::View(Box::new(view)) })
    }
}
