//! Status of a node, for operators and for the other nodes.

use super::{
    host::Host,
    replica::{
        compare::{LATELY, committed::Committed},
        opened::Opened,
    },
    types::{DiskId, NodeInfo, log_id_to_wire, vote_to_wire},
};
use flotilla_metadata::clock::{self, millis};
use flotilla_proto::{
    admin::{Problem, Severity},
    metadata::supported_level,
    wire::cluster as wire,
};
use openraft::{
    RaftLogReader as _, ServerState, async_runtime::watch::WatchReceiver as _, storage::RaftLogStorage as _,
};
use std::{io, sync::atomic::Ordering};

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
    /// All nodes, by id. After a barrier, they include every change that was acknowledged before it.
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

pub(super) fn of(host: &Host) -> Status {
    let NodeInfo { name, disk_id, .. } = host.info();
    let Some(parts) = host.parts() else { return Status { name, disk_id, role: "starting", ..Status::default() } };
    let replica = &parts.replica;
    let metrics = replica.raft.metrics().borrow_watched().clone();

    // openraft publishes its metrics only after it has passed entries on to the state, and a barrier waits for the state.
    let applied = replica.state.position().membership;
    let has_old_metrics = applied.log_id() > metrics.membership_config.log_id();
    let membership = if has_old_metrics { applied.membership() } else { metrics.membership_config.membership() };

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

/// Answers a comparison request of the node `asker`.
pub(crate) async fn answer(
    host: &Host,
    opened: &Opened,
    asker: u64,
    request: wire::CompareRequest,
) -> io::Result<wire::CompareResponse> {
    let (mut log, parts) = (opened.log.clone(), host.parts());
    let (vote, committed) = (log.read_vote().await?, Committed::of(opened).await?);
    let position = opened.state.position();
    let (disk_free, disk_size) = parts.map(|parts| parts.replica.disk.space()).unwrap_or_default();
    let role = parts.map(|parts| parts.replica.raft.server_metrics().borrow_watched().state);
    let works = parts.is_some_and(|parts| parts.replica.is_fit());
    let lacks_store = parts.is_some_and(|parts| parts.replica.lacks_store.load(Ordering::Relaxed));
    let is_leaving = host.leaving.is_cancelled() || lacks_store;
    let problems = host.list_problems();
    Ok(wire::CompareResponse {
        vote: vote.as_ref().map(vote_to_wire),
        committed: committed.last.as_ref().map(log_id_to_wire),
        history: Some(position.history.to_wire()),
        feature_level: supported_level(),
        cluster_level: opened.state.feature_level()?,
        // A node that has just started has not tried to reach others yet.
        reaches_you: parts
            .is_none_or(|parts| parts.replica.elapsed() < LATELY || parts.replica.agreement.reaches(asker)),
        is_fit: works && !is_leaving,
        is_leaving: works && is_leaving,
        serves: parts.is_some_and(|parts| parts.barrier.fresh_age().is_some_and(|age| age < LATELY)),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        applied: position.applied.map_or(0, |id| id.index),
        disk_free,
        disk_size,
        role: role.map(|role| format!("{role:?}").to_lowercase()).unwrap_or_default(),
        certificate_expiry: parts.and_then(|parts| parts.replica.peers.certificate_expiry()).unwrap_or_default(),
        is_spent: parts.is_some_and(|parts| parts.replica.is_disk_spent()),
        fingerprint: committed.fingerprint,
        has_same_entry: committed.has(request.fingerprint),
        last_log: log.get_log_state().await?.last_log_id.as_ref().map(log_id_to_wire),
        is_unchecked: !opened.is_checked.load(Ordering::Relaxed),
        problem: problems.first().map(|problem| problem.text.clone()).unwrap_or_default(),
        problems: problems.into_iter().map(problem_to_wire).collect(),
        settings: Some(settings(host, request.settings)),
        store: Some(host.store_state()),
        second_store: host.second_store.load(Ordering::Relaxed),
        zone: host.cluster.as_ref().map(|cluster| cluster.zone.clone()).unwrap_or_default(),
        has_clients: host.has_clients(),
        is_backlogged: opened.state.is_backlogged(),
        drills: host.drills.get().map(|drills| drills.to_vec()).unwrap_or_default(),
        is_held: host.is_held(),
        wall: clock::wall_ms(),
        sync_ms: millis(log.sync_time()),
    })
}

/// The settings of this node, for a caller with the fingerprint `theirs`.
fn settings(host: &Host, theirs: u64) -> wire::Settings {
    let ours = host.settings.read();
    let all = ours.keys.iter().map(|(key, value)| wire::Setting { key: key.clone(), fingerprint: *value });
    let keys = if theirs == ours.all { Vec::new() } else { all.collect() };
    wire::Settings { uptime_ms: millis(host.started.elapsed()), keys }
}

fn problem_to_wire(Problem { source, severity, text, next_step, remedies, .. }: Problem) -> wire::Problem {
    let name = |remedy| Some(serde_json::to_value(remedy).ok()?.as_str()?.to_owned());
    let remedies = remedies.into_iter().filter_map(name).collect();
    wire::Problem { source, is_critical: severity == Severity::Critical, text, next_step, remedies }
}
