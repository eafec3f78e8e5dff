//! Status of a node, for operators.

use super::{
    compare,
    host::Host,
    replica::Replica,
    store::RaftStore,
    types::{DiskId, Membership, NodeInfo},
};
use crate::clock;
use flotilla_proto::wire::cluster as wire;
use openraft::{ServerState, async_runtime::watch::WatchReceiver as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A node's own view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Its id; `None` before it has one.
    pub node_id: Option<u64>,
    /// Its name.
    pub name: String,
    /// Id of its data directory.
    pub disk_id: DiskId,
    /// Id of its cluster. `None` before it belongs to one.
    pub cluster_id: Option<String>,
    /// `starting`, `leader`, `follower`, `candidate`, `learner` or `stopped`.
    pub role: &'static str,
    /// Last known leader.
    pub leader: Option<u64>,
    /// Cluster address of that leader.
    pub leader_address: Option<String>,
    /// Current term.
    pub term: u64,
    /// Index of the last entry in its log.
    pub last_log_index: u64,
    /// Index of the last entry it has applied.
    pub applied_index: u64,
    /// Index of the last entry it knows to be committed.
    pub committed_index: u64,
    /// Index of the last entry purged from its log.
    pub purged_index: u64,
    /// All nodes, by id.
    pub nodes: Vec<Node>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its cluster address.
    pub address: String,
    /// Id of its data directory.
    pub disk_id: DiskId,
    /// True if it is a voter.
    pub voter: bool,
}

impl RaftStore {
    /// Time without an answer after which a member counts as silent.
    pub const SILENT: Duration = Duration::from_secs(2);

    /// Reason why this node cannot read or write, and what to do about it. `None` if it follows a leader.
    pub fn obstacle(&self) -> Option<String> {
        if let Some(damage) = self.damage() {
            return Some(format!("{damage}; no other node has a leader: see docs/damage.md"));
        }
        if let Some(parts) = self.host.parts()
            && let Some(leader) = parts.replica.live_leader()
        {
            let text = || format!("this node is catching up with the leader, node {leader}: wait for it");
            return is_catching_up(&parts.replica, leader).then(text);
        }
        if self.host.peers.certificate_expiry().is_some_and(|expiry| expiry <= clock::wall_ms() / 1_000) {
            return Some("the certificate of this node has expired, and other nodes refuse it: renew it".to_owned());
        }
        let reason = self.wait_without_leader();
        // Without the details: they change with each attempt, and each new reason is logged.
        Some(match self.host.peers.has_tls_failures() {
            true => {
                format!("TLS handshakes on the cluster port fail: see the log, and check the certificates; {reason}")
            }
            false => reason,
        })
    }

    /// Reason why a node without a leader waits.
    fn wait_without_leader(&self) -> String {
        let Some(parts) = self.host.parts() else {
            return match (self.host.refusal.get(), self.host.silent_peers.get()) {
                (Some(reason), _) => format!("the cluster refused this node: {reason}"),
                (None, Some(peers)) => format!("waiting for {peers}, listed in cluster.peers"),
                (None, None) => "waiting to become a member of a cluster".to_owned(),
            };
        };
        let replica = &parts.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let answers = |id: u64| {
            id == replica.me.node_id || replica.agreement.last(id).is_some_and(|(since, _)| since < Self::SILENT)
        };
        no_leader(membership.membership(), answers)
    }

    /// Last answer of each member to a comparison, and the time since it arrived. Contains this node, too. Members that have not
    /// answered since this node started are missing.
    pub async fn answers(&self) -> BTreeMap<u64, (Duration, wire::CompareResponse)> {
        let (Some(parts), Some(opened)) = (self.host.parts(), self.host.opened.get()) else { return BTreeMap::new() };
        let (me, agreement) = (parts.replica.me.node_id, &parts.replica.agreement);
        let others = self.status().nodes.into_iter().filter_map(|node| Some((node.id, agreement.last(node.id)?)));
        let mut answers: BTreeMap<_, _> = others.collect();
        if let Ok(answer) = compare::answer(&opened, Some(parts), me).await {
            answers.insert(me, (Duration::ZERO, answer));
        }
        answers
    }

    /// `cluster.deadafter`. `None` if it is off, or if this node has no section `cluster`.
    pub fn dead_after(&self) -> Option<Duration> {
        self.host.cluster.as_ref()?.dead_after
    }
}

/// True if this node is far behind its leader, and has the disk space to follow it.
fn is_catching_up(replica: &Replica, leader: u64) -> bool {
    // A new node does not know the leader as a member before it has a snapshot or enough of the log.
    let is_new = replica.leader().is_none();
    let applied = replica.agreement.last(leader).map_or(0, |(_, answer)| answer.applied);
    let lag = applied.saturating_sub(replica.state.applied_index());
    (is_new || lag > replica.options.lag_max) && !replica.disk.is_full()
}

/// Reason why there is no leader. `answers` returns true for nodes that answer.
fn no_leader(membership: &Membership, answers: impl Fn(u64) -> bool) -> String {
    if membership.nodes().next().is_none() {
        return "waiting for the log of the cluster".to_owned();
    }
    let is_majority = |voters: &BTreeSet<u64>| voters.iter().filter(|id| answers(**id)).count() * 2 > voters.len();
    if membership.get_joint_config().iter().all(is_majority) {
        return "an election is in progress".to_owned();
    }
    let silent = membership.voter_ids().filter(|id| !answers(*id));
    let address = |id| membership.get_node(&id).map_or("", |info| info.address.as_str());
    let silent: Vec<String> = silent.map(|id| format!("node {id} ({})", address(id))).collect();
    let advice = match silent.len() {
        1 => "does not answer: start it; if its disk is lost",
        _ => "do not answer: start them; if their disks are lost",
    };
    format!("no majority: {} {advice}, see flotilla recover", silent.join(" and "))
}

pub(super) fn of(host: &Host) -> Status {
    let NodeInfo { name, disk_id, .. } = host.info();
    let Some(parts) = host.parts() else { return Status { name, disk_id, role: "starting", ..Status::default() } };
    let replica = &parts.replica;
    let metrics = replica.raft.metrics().borrow_watched().clone();
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let nodes = membership.nodes().map(|(id, info)| Node {
        id: *id,
        name: info.name.clone(),
        address: info.address.clone(),
        disk_id: info.disk_id,
        voter: voters.contains(id),
    });
    let leader = metrics.current_leader.and_then(|id| membership.get_node(&id));
    Status {
        node_id: Some(replica.me.node_id),
        name,
        disk_id,
        cluster_id: Some(replica.me.cluster_id.clone()),
        role: match metrics.state {
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner => "learner",
            ServerState::Shutdown => "stopped",
        },
        leader: metrics.current_leader,
        leader_address: leader.map(|info| info.address.clone()),
        term: metrics.current_term,
        last_log_index: metrics.last_log_index.unwrap_or(0),
        applied_index: replica.state.applied_index(),
        committed_index: metrics.local_committed.map_or(0, |id| id.index),
        purged_index: metrics.purged.map_or(0, |id| id.index),
        nodes: nodes.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_leader_says_what_is_missing() {
        let info = |id: u64| NodeInfo { name: String::new(), address: format!("n{id}:1"), disk_id: DiskId::default() };
        let nodes: BTreeMap<u64, NodeInfo> = (1..=4).map(|id| (id, info(id))).collect();
        let joint = Membership::new(vec![[1, 2, 3].into(), [1, 2, 4].into()], nodes).unwrap();
        assert_eq!(no_leader(&joint, |id| id < 3), "an election is in progress");
        let text = "no majority: node 2 (n2:1) and node 4 (n4:1) do not answer: start them; if their disks are lost, \
                    see flotilla recover";
        assert_eq!(no_leader(&joint, |id| id == 1 || id == 3), text);
        let two = Membership::new(vec![[1, 2].into()], BTreeMap::from([(1, info(1)), (2, info(2))])).unwrap();
        let text = "no majority: node 2 (n2:1) does not answer: start it; if its disk is lost, see flotilla recover";
        assert_eq!(no_leader(&two, |id| id == 1), text);
        assert_eq!(no_leader(&Membership::default(), |_| true), "waiting for the log of the cluster");
    }
}
