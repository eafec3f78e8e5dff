//! The Raft part of a node that has an id: its openraft instance, its stores, and its knowledge of the leader.
//!
//! A DNS name in `cluster.peers` is resolved again whenever a node searches for the others.

pub(super) mod archive;
pub mod backup_log;
pub(super) mod barrier;
pub(super) mod compare;
pub(super) mod elections;
pub(super) mod feature_level;
pub(super) mod handover;
pub(super) mod old_disk;
pub(super) mod opened;
pub(super) mod propose;
pub(super) mod read_index;
pub mod step;
pub(super) mod succession;
pub(super) mod upkeep;
pub(super) mod validate;

use super::{
    error::Error,
    metrics::Metrics,
    net::{
        ballots::Ballots,
        confirmations::Confirmations,
        lines::Lines,
        network::Network,
        peers::{LocalNode, Peers},
    },
    options::Options,
    quorum::{self, is_sole_voter},
    storage::{
        disk::Disk,
        log::LogStore,
        state_machine::{StateHandle, StateMachine},
    },
    types::{LogId, NodeInfo, TypeConfig},
};
use archive::Archived;
use compare::{Agreement, LATELY};
use flotilla_base::telemetry::Throttle;
use flotilla_metadata::clock;
use opened::Opened;
use openraft::{
    Instant as _, ServerState,
    async_runtime::watch::WatchReceiver as _,
    errors::{Fatal, RaftError},
};
use propose::LargeTurn;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::SetOnce, time::Instant};
use tokio_util::sync::CancellationToken;

/// Time without progress after which a disk counts as hung.
pub(crate) const STALLED_MAX: Duration = Duration::from_millis(2500);

/// openraft with our types.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// A running voter or learner.
pub struct Replica {
    /// Its identity.
    pub me: LocalNode,
    /// openraft.
    pub raft: Raft,
    /// The applied state.
    pub state: StateHandle,
    /// The log.
    pub log: LogStore,
    /// Connections to other nodes.
    pub peers: Arc<Peers>,
    /// Those for read barriers.
    pub lines: Arc<Lines>,
    /// Timing and size limits.
    pub options: Options,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// Latest answers of the other members.
    pub agreement: Agreement,
    /// Answers that prove that this node still leads.
    pub confirmations: Arc<Confirmations>,
    /// Votes that this node has received as a candidate.
    pub ballots: Arc<Ballots>,
    /// Rate limit for warnings about refusals.
    pub refusals: Throttle,
    /// Limits large changes while this node is the leader.
    pub large_turn: LargeTurn,
    /// Progress of the archive while this node is the leader.
    pub archived: Archived,
    /// Disk that contains the data directory.
    pub disk: Arc<Disk>,
    /// True while this node lacks the blob store that other nodes have.
    pub lacks_store: AtomicBool,
    /// Set once the state has the lowest feature level at which a node serves.
    pub has_minimum_level: SetOnce<()>,
    /// Cancelled when the node stops.
    pub stopping: CancellationToken,
    started: Instant,
    /// Time of the last message from a leader, in milliseconds after `started`.
    heard_ms: AtomicU64,
}

impl Replica {
    /// Starts openraft with the opened log and state, on the calling runtime. `agreement` is the result of `disk_check`.
    pub async fn start(
        opened: &Opened,
        machine: StateMachine,
        agreement: Agreement,
        lines: Arc<Lines>,
        options: Options,
        metrics: Arc<Metrics>,
        stopping: CancellationToken,
    ) -> Result<Arc<Self>, Error> {
        let disk = Disk::watch(&opened.dir, options.threads);
        let disk = disk.map_err(|error| Error::Io("cannot monitor the disk", error))?;
        let Opened { me, log, state, .. } = opened;
        state.report_to(metrics.checkpoints.clone());
        let config = options.raft(&me.cluster_name).map_err(|error| Error::Raft(error.to_string()))?;
        let (confirmations, ballots) = (Arc::<Confirmations>::default(), Arc::<Ballots>::default());
        let network = Network {
            me: me.clone(),
            peers: lines.peers.clone(),
            confirmations: confirmations.clone(),
            standing: log.standing().clone(),
            ballots: ballots.clone(),
            append_timeout: options.election_max * 2,
            threads: options.threads,
        };
        let raft = Raft::new(me.node_id, Arc::new(config), network, log.clone(), machine).await;
        let raft = raft.map_err(|error| match error {
            // openraft replays the log here. A full disk that fails a checkpoint meanwhile has damaged nothing.
            RaftError::Fatal(Fatal::StorageError(error)) if state.failure().is_none() => {
                Error::damaged("log and state", error)
            }
            error => Error::Raft(error.to_string()),
        })?;
        let (started, heard_ms) = (Instant::now(), AtomicU64::new(0));
        let (me, log, state) = (me.clone(), log.clone(), state.clone());
        Ok(Arc::new(Self {
            me,
            raft,
            state,
            log,
            peers: lines.peers.clone(),
            lines,
            options,
            metrics,
            agreement,
            confirmations,
            ballots,
            refusals: Throttle::default(),
            large_turn: LargeTurn::default(),
            archived: Archived::default(),
            disk,
            lacks_store: AtomicBool::new(false),
            has_minimum_level: SetOnce::new(),
            stopping,
            started,
            heard_ms,
        }))
    }

    /// Records a message from a leader.
    pub(crate) fn hear(&self) {
        self.heard_ms.fetch_max(self.elapsed_ms(), Ordering::Relaxed);
    }

    /// Time since the start of this replica.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Time for a change in Unix milliseconds: that on which most nodes agree. 0, which changes nothing, while a node that has just
    /// started knows no other clock.
    pub fn wall_ms(&self) -> u64 {
        let last = || self.state.view().and_then(|view| view.cluster()).map_or(0, |cluster| cluster.wall);
        let own = || if self.elapsed() < LATELY && self.has_others() { 0 } else { clock::wall_ms() };
        self.agreement.measures.agreed(last).unwrap_or_else(own)
    }

    /// True if the cluster has other members.
    pub fn has_others(&self) -> bool {
        let server = self.raft.server_metrics();
        server.borrow_watched().membership_config.membership().nodes().any(|(id, _)| *id != self.me.node_id)
    }

    /// Time for which operations on this node's disk have been waiting without progress.
    pub(crate) fn stalled(&self) -> Duration {
        self.log.stalled().max(self.state.stalled()).max(self.disk.stalled())
    }

    /// Number of entries in this node's log that its state has not applied yet.
    pub(crate) fn unapplied(&self) -> u64 {
        let last = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        last.saturating_sub(self.state.applied_index())
    }

    /// True if this node can lead: its disk responds and has free space.
    pub fn is_fit(&self) -> bool {
        self.stalled() < STALLED_MAX && !self.disk.is_full()
    }

    /// True if this node has no disk space for further entries from the leader.
    pub(crate) fn is_disk_spent(&self) -> bool {
        self.disk.is_spent(self.state.overlay_bytes())
    }

    /// On the leader: true if a new entry would not be committed, because it needs a voter that has no disk space for it.
    pub(crate) fn followers_lack_room(&self) -> bool {
        let Some(with_room) = self.agreement.with_room() else { return false };
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        !quorum::has_quorum(membership.membership(), |id| id == self.me.node_id || with_room.contains(&id))
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Time since this node last heard of a leader with a quorum. Zero if it is the leader and the only voter.
    pub fn leaderless(&self) -> Duration {
        self.hear_quorum();
        Duration::from_millis(self.elapsed_ms().saturating_sub(self.heard_ms.load(Ordering::Relaxed)))
    }

    /// On the leader: records the last answer of its quorum. If the node loses leadership, [`Self::leaderless`] counts from
    /// there. Must be called regularly.
    pub(crate) fn hear_quorum(&self) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return;
        }
        let ago = match is_sole_voter(&metrics.membership_config, self.me.node_id) {
            true => Some(Duration::ZERO),
            false => metrics.last_quorum_acked.map(|acked| acked.elapsed()),
        };
        if let Some(ago) = ago {
            let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
            self.heard_ms.fetch_max(self.elapsed_ms().saturating_sub(ago_ms), Ordering::Relaxed);
        }
    }

    /// Last known leader. It may have failed since.
    pub fn leader(&self) -> Option<(u64, NodeInfo)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader?;
        Some((id, metrics.membership_config.membership().get_node(&id)?.clone()))
    }

    /// The leader, if this node has recently heard of it.
    pub(crate) fn live_leader(&self) -> Option<u64> {
        let leader = self.raft.server_metrics().borrow_watched().current_leader?;
        (self.leaderless() < self.options.leader_memory()).then_some(leader)
    }

    /// Waits until this node knows a leader other than `leader`.
    pub(crate) async fn leader_is_not(&self, leader: u64) {
        let mut server = self.raft.server_metrics();
        while server.borrow_watched().current_leader.is_none_or(|current| current == leader) {
            if server.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until there has been no leader with a quorum for `options.give_up_after`.
    pub(crate) async fn quorum_is_lost(&self) {
        loop {
            tokio::time::sleep(self.options.election_max).await;
            if self.leaderless() >= self.options.give_up_after {
                return;
            }
        }
    }

    /// True if this node believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    /// True if the local state already contains every acknowledged change: this node is the leader and the only voter, and it has
    /// applied an entry of its own term. Then no other node acknowledges changes, and this node does so only after applying them.
    /// Another voter can acknowledge a change only after this node's openraft has adopted the membership with that voter and has
    /// published it in its metrics.
    pub fn is_alone(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader
            && metrics.running_state.is_ok()
            && metrics.last_applied.is_some_and(|applied| applied.leader_id == metrics.vote.leader_id)
            && is_sole_voter(&metrics.membership_config, self.me.node_id)
    }

    /// Waits until entry `index` is in the local state; `false` if the node stops first.
    pub async fn applied(&self, index: u64) -> bool {
        if self.state.applied_index() >= index {
            return true;
        }
        let mut applied = self.state.applied();
        let reached = applied.wait_for(|id| id.is_some_and(|id: LogId| id.index >= index));
        tokio::select! {
            reached = reached => reached.is_ok(),
            () = self.stopping.cancelled() => false,
        }
    }

    /// Waits until openraft has stopped. Returns the error, or `None` after a regular shutdown.
    pub async fn failure(&self) -> Option<String> {
        // This channel closes when openraft has stopped. Unlike the one with the error, it does not change with every entry.
        let mut server = self.raft.server_metrics();
        while server.changed().await.is_ok() {}
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) | Err(Fatal::Stopped) => None,
            Err(fatal) => Some(fatal.to_string()),
        }
    }
}
