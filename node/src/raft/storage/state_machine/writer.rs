//! The only thread that changes the state. It applies entries, makes checkpoints and installs snapshots, in request order.

use super::{Shared, files};
use crate::{
    metadata::state,
    raft::{
        storage::{
            snapshot::{SnapshotView, Staged},
            tables::{Position, WriteTables, io_error},
        },
        types::{Entry, Reply, StoredMembership, TypeConfig, membership_to_wire},
    },
};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use futures_util::future::OptionFuture;
use openraft::{EntryPayload, storage::EntryResponder};
use prost::Message as _;
use std::{collections::BTreeSet, fs::File, io, sync::Arc};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};

/// Number of keys that may change during a rewrite. No entry is applied while they are copied.
const CHANGED_KEYS_MAX: usize = 100_000;
/// Size of the changes, in bytes, from which a periodic checkpoint begins with a writeback.
const WRITEBACK_BYTES_MIN: u64 = 256 << 10;

type Answer<T> = oneshot::Sender<io::Result<T>>;

/// A task for the thread. Each task gets an answer. If the answer's sender is dropped, the thread has stopped.
pub(super) enum Task {
    /// Applies committed entries in one volatile commit, then answers their proposers.
    Apply(Vec<EntryResponder<TypeConfig>>, Answer<()>),
    /// Makes all applied entries durable and answers with a view of exactly that state.
    Checkpoint(Answer<SnapshotView>),
    /// Replaces the state by a snapshot.
    Install(Box<Staged>, Answer<()>),
    /// Like `Checkpoint`, and begins to note the keys that change.
    BeginRewrite(Answer<SnapshotView>),
    /// Replaces the file by the copy of that view, if there is one.
    FinishRewrite(io::Result<Box<Staged>>, Answer<()>),
    /// Makes a checkpoint and ends the thread.
    Stop(Answer<()>),
}

/// Data of the thread.
pub(super) struct Writer {
    shared: Arc<Shared>,
    position: Position,
    /// Size of the changes since the last checkpoint, in bytes. `None` if there were none.
    changed_bytes: Option<u64>,
    /// True after a failed task. All later tasks fail too, because the state is no longer reliable.
    failed: bool,
    /// The keys that have changed since the start of a rewrite. `None` if there is none, or if it cannot succeed.
    changed_keys: Option<BTreeSet<Vec<u8>>>,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, position: Position) -> Self {
        Self { shared, position, changed_bytes: None, failed: false, changed_keys: None }
    }

    /// Runs until it is stopped or all senders of tasks are dropped.
    pub(super) async fn run(mut self, mut tasks: mpsc::Receiver<Task>) {
        let every = self.shared.options.checkpoint_every;
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + every, every);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut writeback: Option<JoinHandle<io::Result<()>>> = None;
        loop {
            let task = tokio::select! {
                task = tasks.recv() => task,
                _ = ticks.tick(), if writeback.is_none() => {
                    writeback = self.begin_writeback();
                    if writeback.is_none() {
                        self.on_tick(Ok(()));
                    }
                    continue;
                }
                Some(written) = OptionFuture::from(writeback.as_mut()) => {
                    writeback = None;
                    self.on_tick(written.map_err(io::Error::other).flatten());
                    continue;
                }
            };
            let _work = self.shared.work.begin();
            match task {
                Some(Task::Apply(entries, answer)) => reply(answer, self.attempt(|writer| writer.apply(entries))),
                Some(Task::Checkpoint(answer)) => reply(answer, self.attempt(Self::checkpoint_view)),
                Some(Task::Install(staged, answer)) => reply(answer, self.attempt(|writer| writer.install(*staged))),
                Some(Task::BeginRewrite(answer)) => {
                    self.changed_keys = Some(BTreeSet::new());
                    reply(answer, self.attempt(Self::checkpoint_view));
                }
                Some(Task::FinishRewrite(copy, answer)) => reply(answer, self.finish_rewrite(copy)),
                Some(Task::Stop(answer)) => return self.on_stop(answer),
                None => return self.on_abandoned(),
            }
        }
    }

    /// Drops the writer before answering, so that only handles and views still hold the database afterwards.
    fn on_stop(mut self, answer: Answer<()>) {
        let result = self.attempt(Self::checkpoint);
        drop(self);
        reply(answer, result);
    }

    /// Syncs the file on another thread, if much has changed. No entry is applied during a checkpoint, and most of its time would
    /// go into writing these scattered pages.
    fn begin_writeback(&self) -> Option<JoinHandle<io::Result<()>>> {
        if self.failed || self.changed_bytes? < WRITEBACK_BYTES_MIN {
            return None;
        }

        // The kernel reports a failed write once for each `open`. So this sync hides no error from that of a checkpoint.
        let file = File::open(&self.shared.database().path).ok()?;
        Some(self.shared.options.threads.block(move || file.sync_data()))
    }

    /// Makes a periodic checkpoint, which fails if its `writeback` has.
    fn on_tick(&mut self, writeback: io::Result<()>) {
        let _work = self.shared.work.begin();
        if !self.failed
            && self.changed_bytes.is_some()
            && let Err(error) = self.attempt(|writer| writeback.and_then(|()| writer.checkpoint()))
        {
            tracing::error!(%error, "checkpoint failed; the metadata state accepts no more changes");
        }
    }

    fn on_abandoned(mut self) {
        if let Err(error) = self.attempt(Self::checkpoint) {
            tracing::warn!(%error, "last checkpoint failed; the next start replays the missing entries");
        }
    }

    fn attempt<T>(&mut self, work: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<T> {
        if self.failed {
            return Err(io::Error::other("the state machine has stopped after an earlier failure"));
        }
        let result = work(self);
        self.failed = result.is_err();
        result
    }

    fn apply(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let database = self.shared.database();
        let mut position = self.position.clone();
        let mut answers = Vec::new();
        let txn = database.begin_write(true)?;
        let mut tables = WriteTables::new(&txn)?;
        tables.changed_keys = self.changed_keys.take();
        tables.changed_names = Some(Vec::new());
        for (entry, responder) in entries {
            let reply = apply_entry(&mut tables, &mut position, entry, self.shared.options.skip);
            let reply = reply.inspect_err(|error| _ = self.shared.refusal.set(error.to_string()))?;
            answers.extend(responder.map(|responder| (responder, reply)));
        }
        let changed_bytes = tables.changed_bytes;
        self.changed_keys = tables.changed_keys.take().filter(|keys| keys.len() <= CHANGED_KEYS_MAX);
        let changed_names = tables.changed_names.take().unwrap_or_default();
        drop(tables);
        position.save(&txn, &self.position)?;
        database.names.commit(changed_names, || txn.commit().map_err(io_error))?;
        self.position = position;
        self.shared.applied.send_replace(self.position.applied);
        for (responder, reply) in answers {
            responder.send(reply);
        }
        let changed_bytes = self.changed_bytes.unwrap_or(0) + changed_bytes;
        self.changed_bytes = Some(changed_bytes);
        if changed_bytes >= self.shared.options.checkpoint_bytes {
            self.checkpoint()?;
        }
        Ok(())
    }

    fn checkpoint(&mut self) -> io::Result<()> {
        if self.changed_bytes.is_some() {
            // A durable commit also makes all earlier commits durable.
            let txn = self.shared.database().begin_write(false)?;
            txn.commit().map_err(io_error)?;
            self.changed_bytes = None;
            self.shared.durable.send_replace(self.position.applied);
        }
        Ok(())
    }

    fn checkpoint_view(&mut self) -> io::Result<SnapshotView> {
        self.checkpoint()?;
        SnapshotView::open(self.shared.database(), &self.shared.options.cluster_id)
    }

    fn install(&mut self, staged: Staged) -> io::Result<()> {
        if staged.position.applied <= self.position.applied {
            // All nodes have the same committed history, so the current state already contains this one.
            return Ok(());
        }
        self.replace_file(staged)
    }

    fn finish_rewrite(&mut self, copy: io::Result<Box<Staged>>) -> io::Result<()> {
        let keys = self.changed_keys.take().ok_or_else(|| io::Error::other("too much has changed meanwhile"))?;
        let mut copy = copy?;
        let present = self.shared.database();
        // The copy would get the name of the old file, and be deleted in its place.
        if present.path.ends_with(files::file_name(self.position.applied)) {
            return Err(io::Error::other("no entry was applied since the file was made"));
        }
        copy.catch_up(&present, &self.position, keys)?;
        self.attempt(|writer| writer.replace_file(*copy))
    }

    fn replace_file(&mut self, staged: Staged) -> io::Result<()> {
        self.changed_keys = None;
        let (database, position) = staged.install()?;
        self.shared.replace_database(Arc::new(database));
        self.position = position;
        self.changed_bytes = None;
        self.shared.applied.send_replace(self.position.applied);
        self.shared.durable.send_replace(self.position.applied);
        Ok(())
    }
}

/// Sends an answer. This fails if the caller has given up, which does not matter.
fn reply<T>(answer: Answer<T>, result: io::Result<T>) {
    drop(answer.send(result));
}

/// Applies an entry and advances `position` to it. `skip` is the index of an entry that is not applied.
pub(crate) fn apply_entry(
    tables: &mut WriteTables<'_>,
    position: &mut Position,
    entry: Entry,
    skip: Option<u64>,
) -> io::Result<Reply> {
    let (mut reply, mut ticks, mut members) = (Reply::default(), false, Vec::new());
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(_) if skip == Some(entry.log_id.index) => {
            tracing::warn!("skipping log entry {}, as requested by the file `skip-entry`", entry.log_id.index);
        }
        EntryPayload::Normal(proposal) => {
            (reply, ticks) = apply_batch(tables, entry.log_id.index, proposal.0)?;
        }
        EntryPayload::Membership(membership) => {
            members = membership_to_wire(&membership).encode_to_vec();
            position.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
    }
    position.applied = Some(entry.log_id);
    position.history.add(entry.log_id, tables.take_changes(&members));
    if ticks {
        position.history.mark(entry.log_id.index);
    }
    Ok(reply)
}

/// Applies a batch. Returns the outcomes, and `true` if replicated time advanced. An entry that this version does not understand
/// must stop the node: if it skipped the entry, its state would differ from that of the other nodes.
fn apply_batch(tables: &mut WriteTables<'_>, index: u64, bytes: Bytes) -> io::Result<(Reply, bool)> {
    let batch = wire::Batch::decode(bytes).map_err(|error| refused(index, error))?;
    let kinds = batch.operations.iter().map(|operation| operation.command.as_ref()?.kind.as_ref());
    let kinds = kinds.collect::<Option<Vec<_>>>();
    let kinds = kinds.ok_or_else(|| refused(index, "unknown command: this version is too old for the log"))?;
    let outcomes = state::apply(tables, index, &batch).map_err(|error| refused(index, error))?;
    let reply = Reply(outcomes.iter().map(|outcome| Bytes::from(outcome.encode_to_vec())).collect());
    Ok((reply, kinds.iter().any(|kind| matches!(kind, wire::command::Kind::Tick(_)))))
}

fn refused(index: u64, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} cannot be applied: {}", error.into()))
}
