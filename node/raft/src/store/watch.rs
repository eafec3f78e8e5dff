//! Publishes the few facts about the cluster that background tasks wait for.
//!
//! They have many sources, and one of them is the passing of time. So one task samples them, and wakes the others on a change.

use super::RaftStore;
use crate::host::Host;
use flotilla_proto::wire::metadata as meta;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{future::pending, time::Duration};
use tokio::{sync::watch, time::sleep};

/// A node follows a leader while its last confirmed read is younger than this.
pub const FRESH: Duration = Duration::from_millis(1200);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The cluster as this node saw it a moment ago. Use it to begin and end work; safety must not depend on it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterState {
    /// True once Raft runs.
    pub has_started: bool,
    pub term: u64,
    /// True if this node believes that it leads, and its fence is open.
    pub is_leader: bool,
    /// True if a leader has just confirmed a read.
    pub has_leader: bool,
    /// True if another node leads, and reports no problem.
    pub has_sound_leader: bool,
    /// The record of the primary store. It is known before Raft starts.
    pub store: Option<meta::Store>,
    /// The id of the copy in the secondary store.
    pub copy_id: Option<u64>,
    /// True while an operator waits for a switch of the stores.
    pub is_switch_wanted: bool,
}

impl ClusterState {
    fn sample(host: &Host) -> Self {
        let store = host.store_record();
        let Some(parts) = host.parts() else { return Self { store, ..Self::default() } };
        let cluster = parts.replica.state.view().and_then(|view| view.cluster()).unwrap_or_default();
        let term = parts.replica.raft.metrics().borrow_watched().current_term;

        Self {
            has_started: true,
            term,
            is_leader: parts.replica.is_leader() && host.fence().is_none(),
            has_leader: parts.barrier.fresh_age().is_some_and(|age| age < FRESH),
            has_sound_leader: host.has_sound_leader(),
            store,
            copy_id: cluster.second_store.map(|copy| copy.id),
            is_switch_wanted: cluster.second_store.is_some_and(|copy| cluster.mono < copy.switch_until_mono),
        }
    }

    pub fn leads_in(&self, term: u64) -> bool {
        self.is_leader && self.term == term
    }
}

impl RaftStore {
    pub fn cluster_state(&self) -> ClusterState {
        self.cluster_states().borrow().clone()
    }

    /// Waits until the cluster meets a condition, and returns its state. Never returns if Raft stops first.
    pub async fn wait_until(&self, condition: impl FnMut(&ClusterState) -> bool) -> ClusterState {
        let found = self.cluster_states().clone().wait_for(condition).await.map(|state| state.clone());
        match found {
            Ok(state) => state,
            Err(_) => pending().await,
        }
    }

    /// Waits until the metadata names its store.
    pub async fn wait_for_store_record(&self) -> meta::Store {
        self.wait_until(|cluster| cluster.store.is_some()).await.store.unwrap_or_default()
    }

    /// The first call starts the task that samples.
    fn cluster_states(&self) -> &watch::Receiver<ClusterState> {
        self.cluster_states.get_or_init(|| {
            let host = self.host.clone();
            let (sender, receiver) = watch::channel(ClusterState::sample(&host));
            self.host.spawn(async move {
                while host.stopping.run_until_cancelled(sleep(SAMPLE_INTERVAL)).await.is_some() {
                    let state = ClusterState::sample(&host);
                    let has_changed = *sender.borrow() != state;
                    if has_changed {
                        sender.send_replace(state);
                    }
                }
            });
            receiver
        })
    }
}
