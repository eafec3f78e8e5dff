//! Purges log entries that the durable state contains.

#[cfg(test)]
mod tests;

use super::{StateHandle, StateMachine};
use crate::{storage::log::LogStore, types::TypeConfig};
use flotilla_proto::wire::metadata as meta;
use openraft::{
    EntryPayload, RaftLogReader as _, RaftMetrics, async_runtime::watch::WatchReceiver as _, metrics::WaitError,
};
use prost::Message as _;
use std::time::Duration;

/// Number of entries that a new node applies about as fast as it installs a small snapshot.
const REPLAYED_MAX: u64 = 1_000;
/// Longest wait for the purge before a join.
const PURGE_MAX: Duration = Duration::from_secs(1);
/// Time after which openraft is asked again for a snapshot.
const TRIGGER_INTERVAL: Duration = Duration::from_secs(1);

/// After each checkpoint, reports it to openraft as a snapshot and purges the log up to it, except for the entries to keep. Ends
/// when openraft or the state machine has stopped. Cancel safe: a later checkpoint makes up for a missed purge.
///
/// openraft must run with `SnapshotPolicy::Never`, and with `max_in_snapshot_log_to_keep` equal to the log's `keep_entries`.
/// Otherwise it also purges by its own count, though never past a durable state.
pub async fn run(raft: openraft::Raft<TypeConfig, StateMachine>, log: LogStore, state: StateHandle) {
    let mut durable = state.durable();
    // A handle would keep the state's thread alive, and with it this channel.
    drop(state);
    while durable.changed().await.is_ok() {
        let Some(index) = durable.borrow_and_update().map(|id| id.index) else { continue };
        let Some(target) = log.purge_target(index) else { continue };
        if purge(&raft, target).await.is_none() {
            return;
        }
    }
}

/// Purges the first entries of a log that a new node should not replay, because openraft sends it a snapshot only if the log lacks
/// what it needs. This is not done before a node joins: a node that is alone repairs a damaged state from its whole log.
///
/// If the purge does not succeed in time, the new node applies the log.
pub(crate) async fn prepare_join(raft: &openraft::Raft<TypeConfig, StateMachine>, log: &LogStore, state: &StateHandle) {
    let is_whole = raft.metrics().borrow_watched().purged.is_none();
    let is_long = state.applied().borrow().is_some_and(|applied| applied.index > REPLAYED_MAX);
    let has_checkpoint = state.durable().borrow().is_some_and(|durable| durable.index > 0);
    if !is_whole || !has_checkpoint || !(is_long || deletes_a_robot(log.clone()).await) {
        return;
    }

    let purge_start = async {
        purge(raft, 1).await?;
        raft.wait(None).metrics(|metrics| metrics.purged.is_some(), "the purge before a join").await.ok()
    };
    _ = tokio::time::timeout(PURGE_MAX, purge_start).await;
}

/// Releases before 0.4.0 hashed the deletion of a robot differently. A new node that replays one of theirs gets the right state, but
/// would stop for its different history. A snapshot includes the hash.
async fn deletes_a_robot(mut log: LogStore) -> bool {
    let entries = log.try_get_log_entries(..=REPLAYED_MAX).await.unwrap_or_default();
    let batches = entries.into_iter().filter_map(|entry| match entry.payload {
        EntryPayload::Normal(proposal) => meta::Batch::decode(proposal.0).ok(),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    let mut commands = batches.flat_map(|batch| batch.operations).filter_map(|operation| operation.command?.kind);
    commands.any(|command| matches!(command, meta::command::Kind::SetRobot(change) if change.robot.is_none()))
}

/// Lets openraft purge the log up to `target`, which the durable state must contain. `None` if openraft has stopped.
async fn purge(raft: &openraft::Raft<TypeConfig, StateMachine>, target: u64) -> Option<()> {
    let included =
        |metrics: &RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|snapshot| snapshot.index >= target);

    // openraft ignores the trigger while it builds a snapshot, which may be that of an earlier checkpoint.
    loop {
        raft.trigger().snapshot().await.ok()?;
        match raft.wait(Some(TRIGGER_INTERVAL)).metrics(included, "the durable state as a snapshot").await {
            Ok(_) => break,
            Err(WaitError::Timeout(..)) => {}
            Err(WaitError::ShuttingDown) => return None,
        }
    }
    raft.trigger().purge_log(target).await.ok()
}
