//! Changes the cluster's membership. One task per node makes all changes, and only while the node is the leader. In
//! openraft, concurrent changes could interleave and leave a joint membership behind.
//!
//! A new disk joins as a learner with a new node id. `voters` has the rules by which learners become voters. Operators
//! can request changes from any node, which forwards them to the leader.
//!
//! A failure is only noticed after 1.5 s, so the leader asks the future voters once more right before a change. A voter
//! that shuts down gracefully gives its seat to a learner and becomes a learner itself, so it returns without a
//! command. Nodes tell each other their zones in their answers.
//!
//! A member is removed if it is silent and a new disk has its address, or if it is a learner that has been silent for
//! `cluster.forgetafter`. Only operators remove other members (`flotillactl node remove`).

mod voters;

pub(super) use voters::ELASTIC_MIN;

use super::{
    quorum::{self, was_removed},
    replica::{Replica, feature_level, handover, propose},
    storage::state_machine::compaction,
    types::{DiskId, NodeInfo, StoredMembership, TypeConfig},
};
use flotilla_base::{
    config::{self, Voters},
    frozen_text::node_removed,
};
use flotilla_metadata::{Command, Outcome};
use flotilla_proto::{
    metadata::VOTERS_MAX,
    wire::{cluster as wire, metadata as meta},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{ChangeMembers, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver as _, raft::Precondition};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, MissedTickBehavior},
};
use tonic::Status;
use voters::{Facts, Step};

/// Largest number of calls that wait for the task.
const CALLS_MAX: usize = 64;
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Requests of operators wait for so long for members that do not answer.
const SILENT_WAIT: Duration = Duration::from_secs(3);
/// Longest time for one change. If no majority confirms it, the task continues with the next call: it may come from a member with
/// a new address, which the majority needs.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Change of the members that an operator requests. Nodes are given by their ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// Removes a node. If it is a voter, a learner that has caught up takes its seat.
    Remove(u64),
    /// Removes a node, but only if a learner can take its seat.
    Replace {
        /// The node to remove.
        node: u64,
        /// The learner that takes its seat; `None` for the best one.
        by: Option<u64>,
    },
    /// Makes a learner a voter.
    Promote(u64),
    /// Hands leadership over to this voter; `None` for the best one.
    Transfer(Option<u64>),
    /// Gives the seat of a voter that stops to a learner that has caught up. The voter becomes a learner.
    Resign(u64),
}

/// Reason why a [`NodeChange`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change is not possible in the current state; nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// No leader has confirmed the change. It may still take effect.
    #[error("{0}")]
    Unavailable(String),
}

impl NodeChange {
    pub(super) fn to_wire(self) -> wire::ChangeNodesRequest {
        use wire::change_nodes_request::Change;
        wire::ChangeNodesRequest {
            change: Some(match self {
                Self::Remove(node) => Change::Remove(node),
                Self::Replace { node, by } => Change::Replace(wire::ReplaceNode { node, by: by.unwrap_or(0) }),
                Self::Promote(node) => Change::Promote(node),
                Self::Transfer(to) => Change::Transfer(to.unwrap_or(0)),
                Self::Resign(node) => Change::Resign(node),
            }),
        }
    }

    /// `None` if this version does not know the change.
    fn from_wire(request: wire::ChangeNodesRequest) -> Option<Self> {
        use wire::change_nodes_request::Change;
        let given = |id: u64| (id != 0).then_some(id);
        Some(match request.change? {
            Change::Remove(node) => Self::Remove(node),
            Change::Replace(wire::ReplaceNode { node, by }) => Self::Replace { node, by: given(by) },
            Change::Promote(node) => Self::Promote(node),
            Change::Transfer(to) => Self::Transfer(given(to)),
            Change::Resign(node) => Self::Resign(node),
        })
    }
}

/// Accepts requests to change the members.
pub(crate) struct Requests(mpsc::Sender<Call>);

enum Call {
    Join { caller: NodeInfo, node_id: u64, answer: oneshot::Sender<wire::JoinResponse> },
    Change { change: NodeChange, answer: oneshot::Sender<wire::ChangeNodesResponse> },
}

impl Requests {
    /// Adds a node to the cluster, or updates the address of an existing one.
    pub(crate) async fn join(&self, request: wire::JoinRequest) -> Result<wire::JoinResponse, Status> {
        let wire::JoinRequest { disk_id, address, name, node_id, .. } = request;
        let disk_id = DiskId::from_bytes(&disk_id).ok_or_else(|| Status::invalid_argument("invalid disk id"))?;
        let caller = NodeInfo { address, disk_id, name };
        self.call(|answer| Call::Join { caller, node_id, answer }).await
    }

    /// Makes a change that an operator requested.
    pub(crate) async fn change(&self, request: wire::ChangeNodesRequest) -> Result<wire::ChangeNodesResponse, Status> {
        let change = NodeChange::from_wire(request).ok_or_else(|| Status::unimplemented("unknown change"))?;
        self.call(|answer| Call::Change { change, answer }).await
    }

    async fn call<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Result<T, Status> {
        let (answer, answered) = oneshot::channel();
        let sent = self.0.try_send(call(answer));
        sent.map_err(|_| Status::resource_exhausted("too many nodes are joining"))?;
        let unanswered = "the node is stopping, or no quorum has confirmed the change in time";
        answered.await.map_err(|_| Status::unavailable(unanswered))
    }
}

/// Creates the queue of requests, and the task that handles them. `cluster` is the section of the configuration.
pub(crate) fn open(
    replica: Arc<Replica>,
    cluster: Option<config::Cluster>,
) -> (Requests, impl Future<Output = ()> + Send + 'static) {
    let (sender, calls) = mpsc::channel(CALLS_MAX);
    let task = Task { replica, cluster, silent: BTreeMap::new(), looked: Instant::now(), ends: [0; 2] };
    (Requests(sender), task.run(calls))
}

struct Task {
    replica: Arc<Replica>,
    /// `None` for a single node.
    cluster: Option<config::Cluster>,
    /// Members that do not answer, and the time for which this has lasted.
    silent: BTreeMap<u64, Duration>,
    /// Time of the last look at the members.
    looked: Instant,
    /// Index of the last log entry at the latest review, and at the one before.
    ends: [u64; 2],
}

impl Task {
    async fn run(mut self, mut calls: mpsc::Receiver<Call>) {
        let replica = self.replica.clone();
        let mut timer = tokio::time::interval(replica.options.review);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let call = tokio::select! {
                call = calls.recv() => match call {
                    None => return,
                    call => call,
                },
                _ = timer.tick() => None,
                () = replica.stopping.cancelled() => return,
            };
            let work = async {
                match call {
                    Some(call) => self.on_call(call).await,
                    None => self.on_review().await,
                }
            };
            if tokio::time::timeout(CHANGE_TIMEOUT, work).await.is_err() {
                tracing::warn!("no quorum has confirmed a change of the members in time; it may still take effect");
            }
        }
    }

    /// Handles a call. Sending the answer fails if the caller has hung up; it will ask again.
    async fn on_call(&mut self, call: Call) {
        match call {
            Call::Join { caller, node_id, answer } => {
                let _ = answer.send(on_join(&self.replica, caller, node_id).await);
            }
            // The operator may have decided otherwise since.
            Call::Change { answer, .. } if answer.is_closed() => {}
            Call::Change { change, answer } => {
                let _ = answer.send(self.on_change(change).await);
            }
        }
    }

    async fn on_review(&mut self) {
        let metrics = self.replica.raft.metrics().borrow_watched().clone();
        self.ends = [metrics.last_log_index.unwrap_or(0), self.ends[0]];
        let facts = self.look(&metrics);
        if metrics.state != ServerState::Leader {
            return;
        }
        if facts.is_settled && self.declared().is_some() {
            self.record_voters(facts.wanted).await;
        }
        let Some(step) = voters::next_step(&facts) else {
            if self.cluster.as_ref().is_some_and(|cluster| cluster.auto_upgrade) {
                feature_level::upgrade_automatically(&self.replica).await;
            }
            return self.record_voters(facts.wanted).await;
        };
        if let Err(reason) = self.make(&facts, &step, &metrics.membership_config).await {
            tracing::warn!(reason, "the membership could not be changed; it will be tried again");
        }
    }

    async fn on_change(&mut self, change: NodeChange) -> wire::ChangeNodesResponse {
        use wire::change_nodes_response::Result as Answer;
        let result = match self.change(change).await {
            Ok(true) => Answer::Done(true),
            Ok(false) => Answer::NotLeader(propose::not_leader(&self.replica)),
            Err(reason) => Answer::Refused(reason),
        };
        wire::ChangeNodesResponse { result: Some(result) }
    }

    /// Makes a change that an operator requested. `false` if the caller must ask again: this node does not lead, or an earlier
    /// change is not complete. Fails if the change is not possible.
    async fn change(&mut self, change: NodeChange) -> Result<bool, String> {
        let metrics = self.replica.raft.metrics().borrow_watched().clone();
        let facts = self.look(&metrics);
        if !facts.is_settled || facts.is_joint {
            return Ok(false);
        }
        let step = match voters::step_for(&facts, change) {
            Ok(Some(step)) => step,
            Ok(None) => return Ok(true),
            // After its start, this node has not heard everybody yet.
            Err(_) if self.silent.values().any(|silence| *silence < SILENT_WAIT) => return Ok(false),
            Err(reason) => return Err(reason),
        };
        match self.make(&facts, &step, &metrics.membership_config).await {
            // The next leader completes the change.
            Ok(()) => Ok(!matches!(step, Step::HandOver(_))),
            Err(reason) => {
                tracing::warn!(reason, "a change of the members has failed: {change:?}");
                Ok(false)
            }
        }
    }

    /// Looks at the members. Must be called regularly, also if this node does not lead, because it counts for how long members have
    /// been silent. So a new leader knows this already.
    fn look(&mut self, metrics: &RaftMetrics<TypeConfig>) -> Facts {
        let replica = self.replica.clone();
        let me = replica.me.node_id;
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        let voters = configs.last().cloned().unwrap_or_default();
        let addresses: BTreeMap<u64, String> =
            membership.nodes().map(|(id, info)| (*id, info.address.clone())).collect();

        let others = addresses.keys().copied().filter(|id| *id != me);
        let heard: BTreeMap<u64, _> = others.map(|id| (id, replica.agreement.last(id))).collect();
        let passed = std::mem::replace(&mut self.looked, Instant::now()).elapsed();
        let ago = heard.iter().map(|(id, last)| (*id, last.as_ref().map(|(ago, _)| *ago)));
        let ago: BTreeMap<_, _> = ago.chain([(me, Some(Duration::ZERO))]).collect();
        self.silent = voters::count_silence(&self.silent, &voters, passed, replica.options.review * 2, &ago);
        // Nothing is known of a member that is not asked: it takes no seat, but its time of silence does not run.
        let is_skipped = |id: u64| replica.agreement.scope.skips(id);
        for (_, time) in self.silent.iter_mut().filter(|(id, _)| is_skipped(**id)) {
            *time = Duration::ZERO;
        }
        let unfit = heard.iter().filter(|(_, last)| last.as_ref().is_some_and(|(_, answer)| !answer.is_fit));
        let is_elastic = self.declared() == Some(Voters::Auto);
        let leaving =
            heard.iter().filter(|(_, last)| is_elastic && last.as_ref().is_some_and(|(_, answer)| answer.is_leaving));

        let zones = heard.iter().filter_map(|(id, last)| Some((*id, last.as_ref()?.1.zone.clone())));
        let own_zone = self.cluster.as_ref().map(|cluster| (me, cluster.zone.clone()));
        let zones = zones.chain(own_zone).filter(|(_, zone)| !zone.is_empty()).collect();

        let last = metrics.last_log_index.unwrap_or(0);
        let matching = |id: u64| {
            let matching = metrics.replication.as_ref().and_then(|all| all.get(&id).cloned().flatten());
            matching.map(|matching| matching.index)
        };
        // A new leader does not know yet which entries the others have, but it knows which ones they have applied.
        let applied = |id: u64| {
            let answer = heard.get(&id).and_then(|last| last.as_ref());
            answer.map(|(_, answer)| answer.applied).filter(|applied| *applied > 0)
        };
        // In a short log, even a node that accepts no entries is close to the end. So it must also reach an earlier end.
        let index_min = last.saturating_sub(replica.options.lag_max).max(self.ends[1]);
        let has_caught_up = |id: u64| matching(id).max(applied(id)).is_some_and(|index| index >= index_min);

        let set = self.state().voters;
        let wanted = wanted_voters(set, self.cluster.as_ref(), voters.len());
        let figure = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        replica.metrics.voters.set(figure(voters.len()));
        replica.metrics.voters_wanted.set(i64::from(set));
        replica.metrics.members_silent.set(figure(self.silent.keys().filter(|id| !is_skipped(**id)).count()));
        let mut facts = Facts {
            is_joint: configs.len() > 1,
            is_settled: is_settled(metrics),
            me,
            wanted,
            caught_up: addresses.keys().copied().filter(|id| has_caught_up(*id)).collect(),
            silent: self.silent.clone(),
            unfit: unfit.map(|(id, _)| *id).collect(),
            dead_after: self.cluster.as_ref().and_then(|cluster| cluster.dead_after),
            forget_after: self.cluster.as_ref().and_then(|cluster| cluster.forget_after),
            is_elastic,
            leaving: leaving.map(|(id, _)| *id).collect(),
            voters,
            addresses,
            zones,
        };
        facts.wanted = match self.declared() {
            Some(Voters::Fixed(count)) => count,
            Some(Voters::Auto) => facts.fillable(),
            None => wanted,
        };
        facts
    }

    /// `cluster.voters`
    fn declared(&self) -> Option<Voters> {
        self.cluster.as_ref()?.voters
    }

    fn state(&self) -> meta::Cluster {
        self.replica.state.view().and_then(|view| view.cluster()).unwrap_or_default()
    }

    /// Records the number of voters, if it is declared or there is none yet. From then on, `cluster.bootstrapexpect` does not change
    /// it.
    async fn record_voters(&self, count: usize) {
        let state = self.state();
        let (count, first) = (u32::try_from(count).unwrap_or(VOTERS_MAX).min(VOTERS_MAX), self.declared().is_none());
        let is_recorded = if first { state.voters > 0 } else { state.voters == count };
        if self.cluster.is_none() || is_recorded {
            return;
        }
        let command = Command::SetVoters(meta::SetVoters { count, first });
        if let Err(error) = propose::write_command(&self.replica, command).await {
            tracing::debug!(%error, "the number of voters could not be recorded; it will be tried again");
        }
    }

    /// Makes a step, unless the membership has changed since it was observed.
    async fn make(&self, facts: &Facts, step: &Step, observed: &StoredMembership) -> Result<(), String> {
        let replica = &self.replica;
        match step {
            Step::HandOver(to) => {
                let fits = |id: u64| to.is_none_or(|to| to == id) && facts.is_fit(id);
                let is_done = handover::hand_over(replica, fits).await;
                is_done.then_some(()).ok_or_else(|| "no other voter has taken over leadership".to_owned())
            }
            Step::Remove(node) => {
                tracing::info!(raft.node = node, "removing node {node}");
                change(replica, ChangeMembers::RemoveNodes([*node].into()), true, observed).await
            }
            Step::Vote { voters, retain } => {
                if !facts.is_joint && !majority_answers(replica, voters, observed).await {
                    return Err(format!("no quorum of the voters {voters:?} is reachable"));
                }
                let new = voters.difference(&facts.voters).next();
                let old = facts.voters.difference(voters).next();
                if let Some(new) = new {
                    tracing::info!(raft.node = new, "node {new} becomes a voter; all voters are now {voters:?}");
                }
                let silent = old.and_then(|old| facts.silent.get(old));
                if let (Some(old), Some(silent)) = (old, silent) {
                    tracing::warn!(raft.node = old, "node {old} loses its seat: silent for {} s", silent.as_secs());
                } else if let Some(old) = old {
                    tracing::info!(raft.node = old, "node {old} loses its seat; all voters are now {voters:?}");
                }
                change(replica, ChangeMembers::ReplaceAllVoters(voters.clone()), *retain, observed).await?;
                if new.is_some() && silent.is_some() {
                    replica.metrics.seats_replaced.inc();
                }
                Ok(())
            }
        }
    }
}

/// Number of voters that a cluster with `voters` should have. `set` is the number in the state; 0 if there is none yet.
pub(crate) fn wanted_voters(set: u32, cluster: Option<&config::Cluster>, voters: usize) -> usize {
    match usize::try_from(set) {
        Ok(0) | Err(_) => cluster.map_or(1, |cluster| cluster.bootstrap_expect).max(voters),
        Ok(set) => set,
    }
}

async fn on_join(replica: &Replica, caller: NodeInfo, node_id: u64) -> wire::JoinResponse {
    use wire::join_response::Result as Answer;
    let result = match join(replica, caller, node_id).await {
        Ok(Some(node_id)) => Answer::Joined(wire::Joined { cluster_id: replica.me.cluster_id.clone(), node_id }),
        Ok(None) => Answer::NotLeader(propose::not_leader(replica)),
        Err(reason) => Answer::Refused(reason),
    };
    wire::JoinResponse { result: Some(result) }
}

/// Node id of the caller's disk, which is added if it is new: then `node_id`, which the caller has now, is 0. `None` if the caller
/// must ask again: this node does not lead, or an earlier change is not complete.
async fn join(replica: &Replica, caller: NodeInfo, node_id: u64) -> Result<Option<u64>, String> {
    let metrics = replica.raft.metrics().borrow_watched().clone();
    if metrics.state != ServerState::Leader {
        return Ok(None);
    }
    let members = metrics.membership_config.membership();
    let known = members.nodes().find(|(_, info)| info.disk_id == caller.disk_id);
    if let Some((id, info)) = known
        && info.address == caller.address
    {
        // An entry that is not committed can be lost, and with it the id.
        return Ok(is_settled(&metrics).then_some(*id));
    }
    if known.is_none() && node_id != 0 && was_removed(&metrics.committed_membership_config, node_id) {
        return Err(node_removed(node_id));
    }
    if node_at(replica, &caller).await.is_none() {
        let NodeInfo { disk_id, address, .. } = caller;
        return Err(format!(
            "no node with disk {disk_id} answers at {address}: check its cluster.advertise and its certificate"
        ));
    }
    if let Some((&id, old)) = known {
        tracing::info!(raft.node = id, "node {id} has moved from {} to {}", old.address, caller.address);
        replica.peers.place(id, &caller.address);
        // The leader now reaches the caller, which it may need to settle.
        if !is_settled(&metrics) {
            return Ok(None);
        }
        // A member that is listed at the new address has moved, too. It must not look as if a new disk had replaced it, so it
        // gets the old address until it announces its own.
        let others = members.nodes().filter(|(other, info)| **other != id && info.address == caller.address);
        let others = others.map(|(other, info)| (*other, NodeInfo { disk_id: info.disk_id, ..old.clone() }));
        let moved = others.chain([(id, caller.clone())]).collect();
        change(replica, ChangeMembers::SetNodes(moved), true, &metrics.membership_config).await?;
        return Ok(Some(id));
    }
    if !is_settled(&metrics) || node_id != 0 {
        return Ok(None);
    }
    let allocate = Command::AllocateNodeId(meta::AllocateNodeId { disk_id: caller.disk_id.to_bytes() });
    let id = match propose::write_command(replica, allocate).await.map_err(|error| error.to_string())? {
        Some(Outcome::NodeIdAllocated(allocated)) => allocated.node_id,
        Some(_) => return Err("no node id was allocated".to_owned()),
        None => return Ok(None),
    };
    compaction::prepare_join(&replica.raft, &replica.log, &replica.state).await;
    replica.raft.add_learner(id, caller.clone(), false).await.map_err(|error| error.to_string())?;
    tracing::info!(raft.node = id, "disk {} joins as node {id} at {}", caller.disk_id, caller.address);
    Ok(Some(id))
}

/// True if this node leads, the last membership is committed, and the state contains all that earlier leaders have committed.
///
/// openraft adds or removes a single voter without a joint membership. That is only safe if every leader, also one of an older
/// release, waits for this before it changes the voters.
fn is_settled(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.committed_membership_config.log_id() == metrics.membership_config.log_id()
        && metrics.last_applied.is_some_and(|applied| applied.leader_id == metrics.vote.leader_id)
}

/// Makes one change, unless the membership has changed since it was observed. Voters that lose their seats become learners if
/// `retain`; otherwise they are removed.
async fn change(
    replica: &Replica,
    members: ChangeMembers<u64, NodeInfo>,
    retain: bool,
    observed: &StoredMembership,
) -> Result<(), String> {
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *observed.log_id() };
    let changed = replica.raft.change_membership_if(members, retain, [unchanged]).await;
    changed.map(drop).map_err(|error| error.to_string())
}

/// True if a majority of `voters` answers now. A node counts as silent only some time after its failure. A change that begins in
/// this time and depends on that node would stop the cluster, and could not be taken back.
async fn majority_answers(replica: &Replica, voters: &BTreeSet<u64>, members: &StoredMembership) -> bool {
    let mut answers = FuturesUnordered::new();
    for (id, info) in members.membership().nodes().filter(|(id, _)| voters.contains(id)) {
        answers.push(async move { *id == replica.me.node_id || node_at(replica, info).await == Some(*id) });
    }
    let mut count = 0;
    while !quorum::is_majority(count, voters.len()) {
        let Some(has_answered) = answers.next().await else { return false };
        count += usize::from(has_answered);
    }
    true
}

/// Id with which the node at this address takes part in Raft: 0 if it is new, still starting, or damaged. `None` if it does not
/// answer, or has another disk.
async fn node_at(replica: &Replica, node: &NodeInfo) -> Option<u64> {
    let mut client = replica.peers.join(&node.address).ok()?;
    let request = wire::DiscoverRequest {
        cluster_name: replica.me.cluster_name.clone(),
        disk_id: replica.me.info.disk_id.to_bytes(),
        address: replica.me.info.address.clone(),
    };
    let answer = tokio::time::timeout(DIAL_TIMEOUT, client.discover(request)).await.ok()?.ok()?.into_inner();
    (DiskId::from_bytes(&answer.disk_id) == Some(node.disk_id)).then_some(answer.node_id)
}
