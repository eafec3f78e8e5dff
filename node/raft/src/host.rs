//! The parts of a node that exist before it has an id: data directory, configuration and runtime. Holds the [`Replica`] once it
//! has started.

use super::{
    error::{self, Error, Failure},
    handlers::{Answerer, Handler, ProofFinder},
    members,
    metrics::Metrics,
    net::{names, peers::Peers},
    offline::{Aside, Origin},
    options::Options,
    replica::{
        Replica,
        backup_log::{BackupLog, IF_DIVERGED, IF_REPLACED},
        barrier::Barrier,
        compare::{Agreement, LATELY},
        opened::{Opened, Soundness},
        propose::Proposer,
    },
    slot::Slot,
    storage::{identity::IdentityFile, state_machine::files},
    types::NodeInfo,
};
use flotilla_base::{
    config,
    frozen_text::node_removed,
    limits::Admission,
    problems::{Finding, Problems, kinds},
};
use flotilla_metadata::clock::millis;
use flotilla_proto::{
    admin,
    wire::{cluster as wire, metadata as meta},
};
use futures_util::FutureExt as _;
use parking_lot::RwLock;
use std::{
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{SetOnce, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Knowledge that a starting node gets from the blob store.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// Source of the metadata for nodes that would form a new cluster. `None`: it starts empty.
    pub origin: Option<Arc<dyn Origin>>,
    /// The blob store, which a node asks before it starts a cluster without a leader. `None`: the disks are trusted.
    pub backup_log: Option<Arc<dyn BackupLog>>,
    /// Cluster that owned the blob store before the start, if that is known. A member of another cluster starts with its fence
    /// closed, so that it does not help a leader that has not noticed a recovery.
    pub store_owner: Option<String>,
}

/// Time after a request for which its client counts as active.
const CLIENT_SECONDS: u64 = 10;

/// Reason why a node has not started Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    /// Cause and next step.
    pub reason: String,
    /// Empty if the wait ends by itself, or if the monitor of the store knows them.
    pub remedies: Vec<admin::Remedy>,
    /// True if the node starts as soon as enough others do.
    pub is_for_others: bool,
    /// Knowledge about the disk, which decides if the node may serve pulls meanwhile.
    pub soundness: Soundness,
}

impl Wait {
    /// A wait that the start of other nodes does not end.
    pub(crate) fn because(reason: String) -> Self {
        Self { reason, remedies: Vec::new(), is_for_others: false, soundness: Soundness::Doubted }
    }

    /// The same, if an operator can end it.
    pub(crate) fn with_remedies(reason: String, remedies: impl Into<Vec<admin::Remedy>>) -> Self {
        Self { remedies: remedies.into(), ..Self::because(reason) }
    }
}

/// State shared by the services, the bootstrap and the store.
pub(crate) struct Host {
    /// `data_dir`
    pub dir: PathBuf,
    /// Section `cluster` of the configuration. `None` for a single node.
    pub cluster: Option<config::Cluster>,
    /// Settings that must be the same on all nodes.
    pub settings: Arc<RwLock<config::Fingerprints>>,
    /// Start of this node.
    pub started: Instant,
    /// Identity of this data directory.
    pub identity: IdentityFile,
    /// Connections to other nodes.
    pub peers: Arc<Peers>,
    /// Timing and size limits.
    pub options: Options,
    /// The blob store.
    pub sources: Sources,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// Runtime for all tasks of Raft and the cluster port.
    pub runtime: tokio::runtime::Handle,
    /// Runtime of the node's other work.
    pub outside: tokio::runtime::Handle,
    /// Tasks on this runtime.
    pub tasks: TaskTracker,
    /// Cancelled when the node stops.
    pub stopping: CancellationToken,
    /// Cancelled when the node is asked to stop.
    pub leaving: CancellationToken,
    /// Fatal failure of the Raft part, if there was one.
    pub failed: watch::Sender<Option<Failure>>,
    /// Locked while the identity is changed or the replica is started.
    pub turn: tokio::sync::Mutex<()>,
    /// Handler of operator requests, once it is set.
    pub operators: OnceLock<Answerer>,
    /// Handler for transfers to other nodes, while there is one.
    pub transfers: Slot<Handler>,
    /// Handler for the proofs of other nodes, once it is set.
    pub proofs: OnceLock<ProofFinder>,
    /// Source of this node's load, once it is set.
    pub admission: OnceLock<Arc<Admission>>,
    /// Locked while this node rewrites its state file, or is about to.
    pub rewriting: tokio::sync::Mutex<()>,
    /// Start and result of the last check of the blob store.
    pub store_state: Slot<(Instant, wire::StoreState)>,
    /// Id in the marker of this node's second store; 0 if it is unknown.
    pub second_store: AtomicU64,
    /// The last drill of each store, while this node leads.
    pub drills: Slot<Vec<wire::LastDrill>>,
    /// In seconds after `started`.
    pub(crate) has_clients_until: AtomicU64,
    /// Latest answers of the other members, until `parts` is set.
    pub early_agreement: Agreement,
    /// The log and the state, while they are open. Other nodes compare their history with them even before `parts` is set.
    pub opened: Slot<Opened>,
    /// Damage to this disk, while the node waits for the other nodes to have a leader before it starts over.
    pub damage: Slot<Error>,
    /// Reason why this node must not change or confirm anything: the store belongs to another cluster.
    pub fence: Slot<String>,
    /// The same, because the archive has another history.
    pub conflict: Slot<String>,
    /// Reason why this node has not started Raft, although it has metadata.
    pub wait: Slot<Wait>,
    /// Reason why another node, which would restore the metadata, waits.
    pub peer_obstacle: Slot<String>,
    /// Problems that this node reports to the others.
    pub problems: Problems,
    /// Addresses in `cluster.peers` that do not answer, while this node looks for a cluster.
    pub silent_peers: Slot<String>,
    /// Reason for which the cluster has last refused to let this node join.
    pub refusal: Slot<String>,
    /// True while this node restores the metadata of an earlier cluster.
    pub is_restoring: AtomicBool,
    /// False once this node is known to have no folder `damaged` with changes that the cluster lacks.
    pub may_have_lost: AtomicBool,
    /// Last entry of a data directory of format 1, while this node waits for the conversion.
    pub unconverted: Slot<wire::Unconverted>,
    /// Reason for which this node has refused the last snapshot, and the index of its last entry.
    pub refused_snapshot: Slot<(String, u64)>,
    /// Set once, after the identity is on disk.
    pub parts: SetOnce<Parts>,
}

/// Parts that run once the node has an id.
pub(crate) struct Parts {
    /// openraft and its stores.
    pub replica: Arc<Replica>,
    /// Proposes changes of the metadata.
    pub proposer: Proposer,
    /// Confirms linearizable reads.
    pub barrier: Arc<Barrier>,
    /// Accepts requests to change the members.
    pub membership: members::Requests,
}

impl Host {
    /// Address, name and disk id of this node.
    pub(crate) fn info(&self) -> NodeInfo {
        let address = self.cluster.as_ref().map(|cluster| cluster.advertise.clone()).unwrap_or_default();
        NodeInfo { name: address.clone(), address, disk_id: self.identity.get().disk_id }
    }

    /// Addresses of `cluster.peers`, with or without this node.
    pub(crate) async fn listed_peers(&self) -> Vec<String> {
        names::peers(self.cluster.as_ref()).await
    }

    /// Runs a task on the runtime of Raft. The node waits for it when it stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // In a box, so that tokio's code for a task is compiled only once.
        self.tasks.spawn_on(task.boxed(), &self.runtime);
    }

    /// Reason why this node must not change or confirm anything, if there is one.
    pub(crate) fn fence(&self) -> Option<String> {
        self.fence_with_remedies().map(|fence| fence.text)
    }

    pub(crate) fn fence_with_remedies(&self) -> Option<Finding> {
        if let Some(reason) = self.fence.get() {
            return Some(Finding::new(Arc::unwrap_or_clone(reason), IF_REPLACED));
        }
        if let Some(reason) = self.conflict.get() {
            return Some(Finding::new(Arc::unwrap_or_clone(reason), IF_DIVERGED));
        }
        Some(Finding::new(self.parts()?.replica.agreement.dispute()?, [admin::Remedy::StartNodes]))
    }

    pub(crate) fn record_client(&self) {
        self.has_clients_until.store(self.started.elapsed().as_secs() + CLIENT_SECONDS, Ordering::Relaxed);
    }

    pub(crate) fn has_clients(&self) -> bool {
        self.started.elapsed().as_secs() < self.has_clients_until.load(Ordering::Relaxed)
    }

    /// Reason why this node has not started Raft, if it waits for the blob store, for an operator or for other voters.
    pub(crate) fn obstacle(&self) -> Option<Finding> {
        if let Some(wait) = self.wait.get() {
            return Some(Finding::new(wait.reason.clone(), wait.remedies.clone()));
        }
        let origin = self.sources.origin.as_ref().filter(|_| self.parts().is_none())?;
        Some(Finding::new(origin.obstacle()?, origin.remedies()))
    }

    /// All problems of this node.
    pub(crate) fn list_problems(&self) -> Vec<admin::Problem> {
        let applied = self.parts().map_or(0, |parts| parts.replica.state.applied_index());
        let refused =
            self.refused_snapshot.get().filter(|refused| applied < refused.1).map(|refused| refused.0.clone());
        let own = kinds::NODE.each(refused).chain(kinds::NODE.each(self.hung_disk()));
        own.chain(self.problems.list())
            .chain(kinds::HISTORY.each(self.lost_changes()))
            .chain(kinds::SLOW_DISK.each(self.paused_background_work()))
            .collect()
    }

    /// A node without others that serve stays ready in spite of its disk, so its readiness would not show this.
    fn hung_disk(&self) -> Option<String> {
        // A disk that is only busy for a moment must raise no alert.
        const LIMIT: Duration = Duration::from_secs(10);

        let is_hung = self.parts()?.replica.stalled() >= LIMIT;
        is_hung.then(|| format!("the disk of the data directory has not responded for over {} s", LIMIT.as_secs()))
    }

    /// Short pauses are how background work adapts to the disk. During a long one, `gc status` still says that collection is on.
    fn paused_background_work(&self) -> Option<String> {
        const LIMIT: Duration = Duration::from_secs(30);

        let state = &self.parts()?.replica.state;
        let is_long_pause = state.is_backlogged() && state.checkpoint_time() >= LIMIT;
        is_long_pause.then(|| {
            format!(
                "a checkpoint has been waiting for the disk for over {} s, so garbage collection and other background work are \
                 paused on all nodes",
                LIMIT.as_secs()
            )
        })
    }

    /// Warning while the folder `damaged` has changes that the cluster lacks.
    fn lost_changes(&self) -> Option<String> {
        // The folder is made before Raft starts.
        self.parts().filter(|_| self.may_have_lost.load(Ordering::Relaxed))?;
        let folder = self.dir.join("damaged");
        let has_lost = files::has_lost(&folder.join("state"));
        self.may_have_lost.store(has_lost, Ordering::Relaxed);
        has_lost.then(|| {
                format!(
                    "this node had a history that diverged from the quorum, whose disks may have been rolled back: the last pushes \
                     before that may be missing. Push them again, then remove {}; see docs/damage.md",
                    folder.display() ) })
    }

    /// True if this node does not vote until the blob store answers, a majority decides, or an operator does.
    pub(crate) fn is_held(&self) -> bool {
        self.conflict.get().is_some() || self.wait.get().is_some_and(|wait| !wait.is_for_others)
    }

    /// Result of the last check of the blob store, for other nodes.
    pub(crate) fn store_state(&self) -> wire::StoreState {
        match self.store_state.get().as_deref() {
            Some((checked, state)) => wire::StoreState { age_ms: millis(checked.elapsed()), ..*state },
            None => wire::StoreState { sharing: wire::store_state::Sharing::Unproven.into(), ..Default::default() },
        }
    }

    pub(crate) fn store_record(&self) -> Option<meta::Store> {
        let opened = self.opened.get()?;
        let applied = opened.state.view().and_then(|view| view.cluster()).ok().and_then(|cluster| cluster.store);
        applied.filter(|store| store.marked).or_else(|| opened.store.clone())
    }

    pub(crate) fn has_sound_leader(&self) -> bool {
        let Some(parts) = self.parts() else { return false };
        let leader = parts.replica.live_leader().and_then(|leader| parts.replica.agreement.last(leader));
        leader.is_some_and(|(since, answer)| since < LATELY && answer.problem.is_empty())
    }

    /// Name of the cluster.
    pub(crate) fn cluster_name(&self) -> &str {
        self.cluster.as_ref().map_or("", |cluster| &cluster.name)
    }

    /// The parts, once the node has an id.
    pub(crate) fn parts(&self) -> Option<&Parts> {
        self.parts.get()
    }

    /// Waits for the parts until `deadline`.
    pub(crate) async fn parts_by(&self, deadline: Instant) -> Option<&Parts> {
        if let Some(parts) = self.parts.get() {
            return Some(parts);
        }
        tokio::select! {
            parts = tokio::time::timeout_at(deadline, self.parts.wait()) => parts.ok(),
            () = self.stopping.cancelled() => self.parts.get(),
        }
    }

    /// Stops this node, which was removed from the cluster. With `cluster.forgetafter`, its next start joins as a new node.
    pub(crate) fn fail_as_removed(&self, node_id: u64) {
        let rejoins = self.cluster.as_ref().is_some_and(|cluster| cluster.forget_after.is_some());
        let Failure { reason, lasts } = match rejoins.then(|| Aside::Removed.request(&self.dir)) {
            Some(Ok(_)) => Failure {
                reason: format!("{}: its next start joins as a new node", node_removed(node_id)),
                lasts: false,
            },
            Some(Err(_)) | None => error::removal(node_id),
        };
        self.fail(reason, lasts);
    }

    /// Reports a fatal failure of the Raft part.
    pub(crate) fn fail(&self, reason: String, lasts: bool) {
        tracing::error!(reason, "raft stopped after a fatal error");
        self.failed.send_replace(Some(Failure { reason, lasts }));
    }
}
