//! Work that concerns all members, but needs no leader: their load, and their turns to rewrite the state file.

use super::RaftStore;
use crate::storage::state_machine::StateHandle;
use flotilla_base::limits::Admission;
use flotilla_proto::{admin::load::Load, wire::cluster as wire};
use futures_util::future::join_all;
use std::{io, sync::Arc, time::Duration};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Longest wait for the answer of another member.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

impl RaftStore {
    /// Sets the source of this node's load.
    pub fn serve_load(&self, admission: Arc<Admission>) {
        let _first_counts = self.host.admission.set(admission);
    }

    async fn activities(&self) -> Vec<(u64, Option<wire::ActivityResponse>)> {
        let ask = |node: u64| async move {
            let answer = timeout(ANSWER_LIMIT, self.outage_client(node).ok()?.activity(wire::ActivityRequest {})).await;
            Some(answer.ok()?.ok()?.into_inner())
        };
        let others: Vec<u64> = self.members().map(|members| members.others().collect()).unwrap_or_default();
        let answers = join_all(others.iter().copied().map(ask)).await;
        others.into_iter().zip(answers).collect()
    }

    /// The load of all members together.
    pub async fn load(&self) -> Load {
        let mut load = self.host.admission.get().map(|admission| admission.load()).unwrap_or_default();
        for (node, answer) in self.activities().await {
            match answer.and_then(|answer| serde_json::from_slice::<Load>(&answer.load).ok()) {
                Some(other) => load.add(other.callers, other.repositories),
                None => load.silent_nodes.push(node),
            }
        }
        load.keep_largest();
        load
    }

    /// `None` before Raft has started.
    pub(crate) fn state(&self) -> Option<&StateHandle> {
        Some(&self.host.parts()?.replica.state)
    }

    /// Rewrites the state file. False if another member does so, or is about to.
    pub(crate) async fn rewrite_in_turn(&self, state: &StateHandle, stop: &CancellationToken) -> io::Result<bool> {
        let _announced = self.host.rewriting.lock().await;
        if self.activities().await.into_iter().any(|(_, answer)| answer.is_some_and(|answer| answer.rewrites_state)) {
            return Ok(false);
        }
        state.rewrite(stop.clone()).await.map(|()| true)
    }
}
