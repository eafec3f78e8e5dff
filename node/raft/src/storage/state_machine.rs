//! The applied state: a database file, and overlays in memory with the changes since its last checkpoint (`applied`).
//!
//! The `writer` thread applies every entry to an overlay, and never writes to the file. The `checkpointer` thread freezes that
//! overlay and writes it to the file in one durable transaction, while the writer continues with a new one. After a crash, the
//! overlays are rebuilt from the log. openraft sees only checkpoints as snapshots, so it never purges an entry before the file
//! contains it. `snapshot` transfers states between nodes.
//!
//! An overlay that grows faster than checkpoints finish passes two limits:
//!
//! | size | default | effect |
//! |---|---|---|
//! | `checkpoint_bytes` | 16 MiB | the next checkpoint starts as soon as possible, and background work pauses until it does |
//! | three times that | 48 MiB | no entry is applied until the next checkpoint starts, and the disk counts as stalled |

mod checkpointer;
pub mod compaction;
pub mod files;
pub mod rewrite;
#[cfg(test)]
mod tests;
mod writer;

use super::{
    applied::AppliedState,
    disk::Progress,
    snapshot::{self, Snapshot, SnapshotData, SnapshotMeta, SnapshotView, Staging},
    tables::{Database, Position},
};
use crate::{
    metrics::CheckpointMetrics,
    threads::Threads,
    types::{LogId, StoredMembership, TypeConfig},
};
use checkpointer::{Checkpointer, Request};
use flotilla_metadata as metadata;
use flotilla_proto::wire::cluster as wire;
use futures_util::{Stream, StreamExt as _};
use openraft::{
    OptionalSend,
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use std::{
    io,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::{Mutex, Notify, mpsc, oneshot, watch};
pub use writer::apply_entry;
use writer::{Entries, Task, Writer};

/// Largest number of entries that become visible at once.
const ENTRIES_PER_COMMIT_MAX: usize = 512;
/// Largest number of messages that wait for each of the two threads.
const TASKS_MAX: usize = 16;
/// An overlay is full at this multiple of `Options::checkpoint_bytes`.
const FULL_FACTOR: u64 = 3;
/// Time after which a checkpoint counts as hung rather than slow.
const CHECKPOINT_TIME_MAX: Duration = Duration::from_secs(300);
/// Default size of the page cache. The kernel caches the file, too, and a single scan fills any size.
pub(crate) const CACHE_BYTES_MAX: usize = 8 << 20;

/// Options of the state store.
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory of the state files. It must contain nothing else.
    pub dir: PathBuf,
    /// Id of the cluster. Files and snapshots of another cluster are refused.
    pub cluster_id: String,
    /// Time from the end of one checkpoint to the start of the next.
    pub checkpoint_every: Duration,
    /// Memory of the changes, in bytes, that triggers an earlier checkpoint.
    pub checkpoint_bytes: u64,
    /// Size of the page cache, in bytes.
    pub cache_bytes_max: usize,
    /// Index of an entry that is not applied. The operator must choose the same one on all nodes.
    pub skip: Option<u64>,
    /// Threads for changes of the state, and for work that blocks.
    pub threads: Threads,
}

impl Options {
    /// The defaults: a checkpoint every 5 s or 16 MiB.
    pub fn new(dir: impl Into<PathBuf>, cluster_id: impl Into<String>) -> Self {
        Self {
            dir: dir.into(),
            cluster_id: cluster_id.into(),
            checkpoint_every: Duration::from_secs(5),
            checkpoint_bytes: 16 << 20,
            cache_bytes_max: CACHE_BYTES_MAX,
            skip: None,
            threads: Threads::default(),
        }
    }
}

/// State shared by readers, the two threads and snapshots.
struct Shared {
    options: Options,
    /// Only the writer replaces it.
    state: watch::Sender<Arc<AppliedState>>,
    applied: watch::Sender<Option<LogId>>,
    durable: watch::Sender<Option<LogId>>,
    /// Wakes the checkpointer when the overlay has become large.
    overlay_grew: Notify,
    /// Locked while a snapshot is received or installed.
    staging: Arc<Mutex<()>>,
    /// Work and waits that hold up new entries.
    work: Arc<Progress>,
    /// Work of the checkpointer, which does not.
    file_work: Arc<Progress>,
    metrics: OnceLock<CheckpointMetrics>,
    /// The error of an entry that cannot be applied, which has ended the writer.
    refusal: OnceLock<String>,
    /// The error that has ended the checkpointer.
    failure: OnceLock<String>,
}

impl Shared {
    fn state(&self) -> Arc<AppliedState> {
        self.state.borrow().clone()
    }

    fn database(&self) -> Arc<Database> {
        self.state.borrow().checkpoint().database().clone()
    }

    fn is_large(&self, state: &AppliedState) -> bool {
        state.active_overlay().bytes() as u64 > self.options.checkpoint_bytes
    }

    fn is_full(&self, state: &AppliedState) -> bool {
        state.active_overlay().bytes() as u64 > self.options.checkpoint_bytes.saturating_mul(FULL_FACTOR)
    }

    /// The error for a thread that no longer runs.
    fn stopped(&self) -> io::Error {
        match self.failure.get() {
            Some(failure) => io::Error::other(failure.clone()),
            None => io::Error::other("the state machine has stopped"),
        }
    }

    /// Sends a message to one of the threads, and waits for its answer.
    async fn ask<M, T>(&self, thread: &mpsc::Sender<M>, message: impl FnOnce(Answer<T>) -> M) -> io::Result<T> {
        let (answer, answered) = oneshot::channel();
        thread.send(message(answer)).await.map_err(|_| self.stopped())?;
        answered.await.map_err(|_| self.stopped())?
    }
}

/// If it is dropped unused, the thread has stopped.
type Answer<T> = oneshot::Sender<io::Result<T>>;

/// Sends an answer. This fails if the caller has given up, which does not matter.
fn reply<T>(answer: Answer<T>, result: io::Result<T>) {
    drop(answer.send(result));
}

/// The metadata state, as used by openraft.
pub struct StateMachine {
    handle: StateHandle,
}

/// The metadata state, as used by the rest of the node. Its threads make a last checkpoint and end when the state machine and
/// all handles are dropped, or on [`StateHandle::shutdown`].
#[derive(Clone)]
pub struct StateHandle {
    shared: Arc<Shared>,
    writer: mpsc::Sender<Task>,
    checkpointer: mpsc::Sender<Request>,
}

impl StateMachine {
    /// Opens or creates the state and starts its threads. After a crash, openraft applies the missing entries again from the log.
    pub fn open(options: Options) -> io::Result<(Self, StateHandle)> {
        let database = files::open(&options.dir, &options.cluster_id, options.cache_bytes_max)?;
        Self::start(options, database)
    }

    fn start(options: Options, database: Database) -> io::Result<(Self, StateHandle)> {
        let state = AppliedState::new(SnapshotView::open(Arc::new(database), &options.cluster_id)?);
        let shared = Arc::new(Shared {
            options,
            applied: watch::Sender::new(state.position.applied),
            durable: watch::Sender::new(state.position.applied),
            state: watch::Sender::new(Arc::new(state)),
            overlay_grew: Notify::new(),
            staging: Arc::default(),
            work: Arc::default(),
            file_work: Arc::default(),
            metrics: OnceLock::new(),
            refusal: OnceLock::new(),
            failure: OnceLock::new(),
        });

        let threads = shared.options.threads;
        let (writer, tasks) = mpsc::channel(TASKS_MAX);
        threads.run("state", Writer::new(shared.clone()).run(tasks))?;
        let (checkpointer, requests) = mpsc::channel(TASKS_MAX);
        threads.run("checkpoint", Checkpointer::new(shared.clone(), writer.clone()).run(requests))?;

        let handle = StateHandle { shared, writer, checkpointer };
        Ok((Self { handle: handle.clone() }, handle))
    }
}

impl StateHandle {
    /// A view of the current state. Never waits for the writer or for a checkpoint.
    pub fn view(&self) -> Result<metadata::View, metadata::Error> {
        Ok(metadata::View::new(self.shared.state()))
    }

    /// A view of the current state, with the index of its last entry.
    pub fn indexed_view(&self) -> (u64, metadata::View) {
        let state = self.shared.state();
        (state.position.applied.map_or(0, |id| id.index), metadata::View::new(state))
    }

    /// Position of the state in the log.
    pub fn position(&self) -> Position {
        self.shared.state().position.clone()
    }

    /// Time for which new entries have been waiting for the disk. A checkpoint only counts if it seems to hang.
    pub fn stalled(&self) -> Duration {
        self.shared.work.stalled().max(self.hung_checkpoint().unwrap_or_default())
    }

    /// True if changes pile up behind a slow checkpoint. A hung one does not count: it would pause background work for ever.
    pub fn is_backlogged(&self) -> bool {
        self.shared.is_large(&self.shared.state()) && self.hung_checkpoint().is_none()
    }

    /// The duration of the running checkpoint so far; zero if there is none.
    pub(crate) fn checkpoint_time(&self) -> Duration {
        self.shared.file_work.stalled()
    }

    /// The duration of the running checkpoint, if it exceeds [`CHECKPOINT_TIME_MAX`].
    fn hung_checkpoint(&self) -> Option<Duration> {
        Some(self.checkpoint_time()).filter(|running| *running >= CHECKPOINT_TIME_MAX)
    }

    /// Memory of the changes that are not in the file yet, in bytes.
    pub(crate) fn overlay_bytes(&self) -> u64 {
        self.shared.state().overlay_bytes() as u64
    }

    /// Records all further checkpoints in `metrics`.
    pub(crate) fn report_to(&self, metrics: CheckpointMetrics) {
        _ = self.shared.metrics.set(metrics);
    }

    /// Reason why an entry could not be applied, if there is one. After a restart, the same entry fails again.
    pub fn refusal(&self) -> Option<&str> {
        self.shared.refusal.get().map(String::as_str)
    }

    /// The error of a failed checkpoint, if there was one. Nothing more can be applied, and reads may fail.
    pub fn failure(&self) -> Option<&str> {
        self.shared.failure.get().map(String::as_str)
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
        Ok(self.durable_view().await?.position.applied)
    }

    /// Makes a checkpoint and returns a view of it. This suits a long read, because it keeps no overlay in memory.
    pub(crate) async fn durable_view(&self) -> io::Result<SnapshotView> {
        self.request(Request::Checkpoint).await
    }

    /// Last applied entry of one view, and SHA-256 over all its pairs (see [`SnapshotView::hash`]). Reads the whole state.
    pub async fn hash(&self) -> io::Result<(Option<LogId>, [u8; 32])> {
        let state = self.shared.state();
        let work = self.shared.options.threads.block(move || Ok((state.position.applied, state.hash()?)));
        work.await.map_err(io::Error::other)?
    }

    /// Starts to receive a snapshot. Only one can be received at a time. Creates a file, so call it where blocking is allowed.
    pub fn stage(&self, header: &wire::SnapshotHeader) -> Result<Staging, snapshot::Error> {
        Staging::begin(&self.shared.options, &self.shared.staging, header)
    }

    /// Makes a checkpoint and ends the threads. The file is closed when the last handle and view are dropped. Stop openraft first.
    pub async fn shutdown(&self) -> io::Result<()> {
        self.request(Request::Stop).await
    }

    async fn request<T>(&self, request: impl FnOnce(Answer<T>) -> Request) -> io::Result<T> {
        self.shared.ask(&self.checkpointer, request).await
    }

    /// Applies entries, and waits for a checkpoint whenever the overlay is full.
    async fn apply(&self, mut entries: Entries) -> io::Result<()> {
        while !entries.is_empty() {
            self.wait_for_room().await?;
            entries = self.shared.ask(&self.writer, |answer| Task::Apply(entries, answer)).await?;
        }
        Ok(())
    }

    /// Waits until the overlay can take another entry. Fails if it would never be written to the file.
    async fn wait_for_room(&self) -> io::Result<()> {
        let _waiting = self.shared.work.begin();
        let mut states = self.shared.state.subscribe();
        let has_room = async { _ = states.wait_for(|state| !self.shared.is_full(state)).await };
        tokio::select! {
            biased;
            () = self.checkpointer.closed() => Err(self.shared.stopped()),
            () = has_room => Ok(()),
        }
    }

    /// The last checkpoint is the snapshot; nothing is copied or written.
    fn snapshot(&self) -> Snapshot {
        let view = self.shared.state().checkpoint().clone();
        Snapshot { meta: view.position.meta(), snapshot: SnapshotData::View(Box::new(view)) }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = StateHandle;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.handle.position();
        Ok((position.applied, position.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(ENTRIES_PER_COMMIT_MAX);
        while let Some(batch) = batches.next().await {
            self.handle.apply(batch.into_iter().collect::<io::Result<Entries>>()?).await?;
        }
        Ok(())
    }

    /// With `force`, openraft needs a snapshot of all applied entries. It asks for that only during its start.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<StateHandle> {
        if force {
            // `build_snapshot` reports a failure.
            _ = self.handle.checkpoint().await;
        }
        Some(self.handle.clone())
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
        self.handle.request(|answer| Request::Install(staged, answer)).await
    }

    /// openraft applies no entry during this call, so it must not wait for a checkpoint.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(Some(self.handle.snapshot()).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateHandle {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        if self.checkpointer.is_closed() {
            return Err(self.shared.stopped());
        }
        Ok(self.snapshot())
    }
}
