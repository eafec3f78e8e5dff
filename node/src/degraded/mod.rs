//! Keeps pulls going without a leader, and keeps clients away from a node that lacks the cluster's blob store
//! (`docs/outages.md`).
//!
//! `rules` decides if a node without a leader serves. Its `evidence` comes from a `search` for the leader's `heartbeat`
//! and for the `newest` state, in both stores. `sharing` compares the primary stores of the nodes. Requests see the
//! results through a `gate`.
//!
//! The node decides four times a second, also before Raft has started. Before it serves, it applies the newer committed
//! entries to an overlay in memory, which the gate gives to requests. A decision to serve ends after 2 s, or as soon as
//! Raft applies an entry. The gate also holds back changes of the content until the node has proven that it shares the
//! store of the cluster.

mod evidence;
mod gate;
mod heartbeat;
#[cfg(test)]
mod model;
mod newest;
mod rules;
mod search;
mod sharing;

pub(crate) use rules::{QUIET, Verdict};

use crate::storage::{
    monitor::{Monitors, place_of},
    roles::Stores,
};
use flotilla_base::{
    config::Config,
    problems::{Finding, kinds},
};
use flotilla_blobstore::{self as blobstore, BlobStore};
use flotilla_metadata::{MetadataStore as _, View};
use flotilla_proto::{admin::Remedy, wire::metadata as wire};
use flotilla_raft::{FRESH, RaftStore, Soundness};
use futures_util::future::join_all;
use parking_lot::{Mutex, RwLock};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// Time between two looks at values in memory.
const POLL: Duration = Duration::from_millis(100);

/// Knowledge of a node about outages of the leader and of the blob store.
pub(crate) struct Outage {
    raft: Arc<RaftStore>,
    stores: Stores,
    requests: blobstore::Metrics,
    monitors: Monitors,
    has_archive: bool,
    /// False with `backup.deletedelay: never`.
    deletes_in_secondary: bool,
    is_read_only: bool,
    /// `cluster.stricttags`
    has_strict_tags: bool,
    /// Findings since the loss of the leader.
    evidence: Mutex<Option<evidence::Evidence>>,
    /// The last decision.
    verdict: Mutex<Verdict>,
    /// Set while the node may serve without a leader.
    permit: RwLock<Option<Permit>>,
    /// A state that is newer than that of Raft, with the index of its last entry.
    newest: RwLock<Option<(u64, View)>>,
    store: Mutex<sharing::Condition>,
    /// Set after a push, and when another node seems to have another store.
    wants_proof: Arc<AtomicBool>,
    /// Set when the start has come far enough for writes.
    is_writable: AtomicBool,
}

/// Permission to serve without a leader.
#[derive(Clone, Copy)]
struct Permit {
    /// Time of the decision. A process that was paused must not use an old one.
    given: Instant,
    /// Last entry that Raft had applied then. A later one comes from a new leader.
    applied: u64,
    /// Age of the state at that time.
    age: Duration,
}

impl Outage {
    /// `requests` counts the requests to the first store.
    pub(crate) fn new(
        config: &Config,
        raft: Arc<RaftStore>,
        requests: blobstore::Metrics,
        monitors: Monitors,
    ) -> Arc<Self> {
        Arc::new(Self {
            raft,
            stores: monitors.stores().clone(),
            requests,
            monitors,
            deletes_in_secondary: config.second_store.as_ref().is_some_and(|store| store.delete_delay.is_some()),
            has_archive: config.backup.is_some(),
            is_read_only: config.storage.read_only,
            has_strict_tags: config.cluster.as_ref().is_some_and(|cluster| cluster.strict_tags),
            evidence: Mutex::default(),
            verdict: Mutex::new(Verdict::Wait),
            permit: RwLock::default(),
            newest: RwLock::default(),
            store: Mutex::default(),
            wants_proof: Arc::default(),
            is_writable: AtomicBool::new(false),
        })
    }

    /// Runs while the node does, and never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let weak = Arc::downgrade(&self);
        let rejects_writes = move || Some(Finding::new(weak.upgrade()?.store_problem()?, [Remedy::FixFirstStore]));
        self.raft.problems().register(kinds::STORE, rejects_writes);
        let record = self.raft.wait_for_store_record().await;
        let store = Store { blobs: self.stores.primary(), record };
        let place = place_of(&store.record);

        let heartbeats = join_all(self.stores.ids().iter().copied().map(|id| self.write_heartbeats(id, &place)));
        tokio::join!(heartbeats, self.gather_evidence(&place), self.compare_stores(&store));
    }

    /// Lets clients write from now on.
    pub(crate) fn allow_writes(&self) {
        self.is_writable.store(true, Ordering::Relaxed);
    }

    /// Reason why a node with a sound disk serves no pulls without a leader.
    pub(crate) fn objection(&self) -> Option<&'static str> {
        let Verdict::StepAside(reason) = *self.verdict.lock() else { return None };
        (self.raft.soundness() != Soundness::Doubted).then_some(reason)
    }

    /// Reason why a degraded node takes no writes.
    pub(crate) fn cause(&self) -> &'static str {
        if self.has_leader() {
            self.awaited_proof().unwrap_or("the node is still starting")
        } else {
            "there is no leader"
        }
    }

    /// True if a leader has just confirmed a read.
    pub(crate) fn has_leader(&self) -> bool {
        self.raft.fresh_age().is_some_and(|age| age < FRESH)
    }
}

/// The blob store of a cluster that has written its marker.
#[derive(Clone)]
struct Store {
    blobs: Arc<dyn BlobStore>,
    record: wire::Store,
}
