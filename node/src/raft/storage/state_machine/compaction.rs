//! Purges log entries that the durable state contains.

#[cfg(test)]
mod tests;

use super::{StateHandle, StateMachine};
use crate::raft::{storage::log::LogStore, types::TypeConfig};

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
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        let included = |metrics: &openraft::RaftMetrics<TypeConfig>| {
            metrics.snapshot.is_some_and(|snapshot| snapshot.index >= target)
        };
        if raft.wait(None).metrics(included, "the durable state as a snapshot").await.is_err()
            || raft.trigger().purge_log(target).await.is_err()
        {
            return;
        }
    }
}
