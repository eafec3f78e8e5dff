//! The only thread that changes the state that readers see. It never writes to the disk.

use super::{Answer, Shared, reply};
use crate::{
    storage::{applied::AppliedState, history::HashedChanges, snapshot::SnapshotView, tables::Position},
    types::{Entry, Reply, StoredMembership, TypeConfig, membership_to_wire},
};
use bytes::Bytes;
use flotilla_metadata::state::{self, TablesMut};
use flotilla_proto::wire::metadata as wire;
use openraft::{EntryPayload, storage::EntryResponder};
use prost::Message as _;
use std::{collections::VecDeque, io, sync::Arc};
use tokio::sync::mpsc;

/// Committed entries, with the channels to their proposers.
pub(super) type Entries = VecDeque<EntryResponder<TypeConfig>>;

/// A task for the thread. All but `Apply` come from the checkpointer.
pub(super) enum Task {
    /// Applies entries until the overlay is full, and answers with the rest.
    Apply(Entries, Answer<Entries>),
    /// Starts a new overlay, and answers with the state before that.
    Freeze(Answer<Arc<AppliedState>>),
    /// Replaces the file and the frozen overlay by a checkpoint that has the same records.
    Rebase(SnapshotView, Answer<()>),
    /// Replaces the whole state.
    Reset(SnapshotView, Answer<()>),
    /// Ends the thread.
    Stop(Answer<()>),
}

pub(super) struct Writer {
    shared: Arc<Shared>,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Runs until it is stopped, an entry cannot be applied, or all senders of tasks are dropped.
    pub(super) async fn run(self, mut tasks: mpsc::Receiver<Task>) {
        while let Some(task) = tasks.recv().await {
            match task {
                Task::Apply(entries, answer) => match self.apply(entries) {
                    Ok(rest) => reply(answer, Ok(rest)),
                    Err(error) => return self.stop(answer, Err(error)),
                },
                Task::Freeze(answer) => {
                    let before = self.shared.state();
                    self.publish(before.freeze());
                    reply(answer, Ok(before));
                }
                Task::Rebase(checkpoint, answer) => {
                    self.publish(self.shared.state().rebase(checkpoint));
                    reply(answer, Ok(()));
                }
                Task::Reset(snapshot, answer) => {
                    self.publish(AppliedState::new(snapshot));
                    reply(answer, Ok(()));
                }
                Task::Stop(answer) => return self.stop(answer, Ok(())),
            }
        }
    }

    /// Drops the writer before answering, so that it no longer keeps the file open afterwards.
    fn stop<T>(self, answer: Answer<T>, result: io::Result<T>) {
        drop(self);
        reply(answer, result);
    }

    /// Returns the entries for which the overlay has no room. After an error, none of the entries is visible.
    fn apply(&self, mut entries: Entries) -> io::Result<Entries> {
        let _work = self.shared.work.begin();
        let mut state = AppliedState::clone(&self.shared.state());
        let mut position = state.position.clone();
        let mut replies = Vec::new();

        while !self.shared.is_full(&state)
            && let Some((entry, responder)) = entries.pop_front()
        {
            let outcomes = apply_entry(&mut state, &mut position, entry, self.shared.options.skip);
            let outcomes = outcomes.inspect_err(|error| self.record_refusal(error))?;
            replies.extend(responder.map(|responder| (responder, outcomes)));
        }
        state.position = position;

        let needs_checkpoint = self.shared.is_large(&state);
        self.publish(state);
        for (responder, outcomes) in replies {
            responder.send(outcomes);
        }
        if needs_checkpoint {
            self.shared.overlay_grew.notify_one();
        }
        Ok(entries)
    }

    /// Records that an entry will fail again after a restart. That is not so if it has only met the file of a failed checkpoint.
    fn record_refusal(&self, error: &io::Error) {
        if !self.shared.database().has_rejected_reads() {
            _ = self.shared.refusal.set(error.to_string());
        }
    }

    fn publish(&self, state: AppliedState) {
        let applied = state.position.applied;
        self.shared.state.send_replace(Arc::new(state));
        self.shared.applied.send_if_modified(|last| std::mem::replace(last, applied) != applied);
    }
}

/// Applies an entry and advances `position` to it. `skip` is the index of an entry that is not applied.
pub fn apply_entry(
    tables: &mut dyn TablesMut,
    position: &mut Position,
    entry: Entry,
    skip: Option<u64>,
) -> io::Result<Reply> {
    let mut tables = HashedChanges::new(tables);
    let (mut reply, mut ticks, mut members) = (Reply::default(), false, Vec::new());
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(_) if skip == Some(entry.log_id.index) => {
            tracing::warn!("skipping log entry {}, as requested by the file `skip-entry`", entry.log_id.index);
        }
        EntryPayload::Normal(proposal) => {
            (reply, ticks) = apply_batch(&mut tables, entry.log_id.index, proposal.0)?;
        }
        EntryPayload::Membership(membership) => {
            members = membership_to_wire(&membership).encode_to_vec();
            position.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
    }
    position.applied = Some(entry.log_id);
    position.history.add(entry.log_id, tables.finish(&members));
    if ticks {
        position.history.mark(entry.log_id.index);
    }
    Ok(reply)
}

/// Applies a batch. Returns the outcomes, and `true` if replicated time advanced. An entry that this version does not understand
/// must stop the node: if it skipped the entry, its state would differ from that of the other nodes.
fn apply_batch(tables: &mut dyn TablesMut, index: u64, bytes: Bytes) -> io::Result<(Reply, bool)> {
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
