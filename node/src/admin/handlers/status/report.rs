//! Assembles the status of a node and its cluster from the last answers of the members.

use super::{
    advice,
    settings::{self, Settings},
};
use crate::{
    adopt,
    replication::sites::is_paused_for_lost_home,
    retention::{self, running::silent_sources},
};
use flotilla_base::{lifecycle::Readiness, problems::kinds};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::{
    admin::{LastDrill, Member, Problem, Severity, StateHash, Status},
    wire::{cluster::CompareResponse, metadata::GcMode},
};
use flotilla_raft::{self as raft, RaftStore};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// Source of the status of a node.
#[derive(Clone)]
pub(crate) struct Reporter {
    /// The node's part of the cluster.
    pub raft: Arc<RaftStore>,
    /// Its readiness.
    pub readiness: watch::Receiver<Readiness>,
    /// `health.diskfree`
    pub disk_free: u64,
}

impl Reporter {
    /// Status of this node, and of the cluster as this node knows it. `hash` adds a hash of the node's whole state.
    pub(crate) async fn status(&self, hash: bool) -> anyhow::Result<Status> {
        let readiness = self.readiness.borrow().clone();
        status(&self.raft, &readiness, self.disk_free, hash).await
    }

    /// The status for regular use. On a learner it leaves out the other learners, so that it causes no calls to them.
    pub(crate) async fn routine_status(&self) -> Status {
        let readiness = self.readiness.borrow().clone();
        let answers = self.raft.known_answers().await;
        let mut raft = self.raft.status();
        raft.nodes.retain(|node| node.voter || !self.raft.skips_member(node.id));
        assemble(&self.raft, raft, answers, &readiness, self.disk_free)
    }
}

pub(crate) async fn status(
    store: &RaftStore,
    readiness: &Readiness,
    disk_free: u64,
    hash: bool,
) -> anyhow::Result<Status> {
    let state_hash = match hash {
        true => {
            let (index, sha256) = store.state_hash().await?;
            Some(StateHash { index, sha256: hex::encode(sha256) })
        }
        false => None,
    };
    let answers = store.answers().await;
    Ok(Status { state_hash, ..assemble(store, store.status(), answers, readiness, disk_free) })
}

/// The status with the members in `raft`, without a hash.
fn assemble(
    store: &RaftStore,
    raft: raft::Status,
    mut answers: BTreeMap<u64, (Duration, CompareResponse)>,
    readiness: &Readiness,
    disk_free: u64,
) -> Status {
    let cluster = store.view().and_then(|view| view.cluster()).ok();
    let feature_level = cluster.as_ref().map_or(0, |cluster| cluster.feature_level.max(1));
    let cluster = cluster.unwrap_or_default();
    let committed = answers.values().filter_map(|(_, answer)| Some(answer.committed.as_ref()?.index));
    let committed = committed.fold(raft.committed_index, u64::max);
    let reports = answers.iter().filter(|(_, (since, _))| *since < RaftStore::SILENT);
    let mut reports: Vec<Problem> = reports.flat_map(|(id, (_, answer))| reported(*id, answer)).collect();
    if answers.is_empty() {
        // Raft has not started yet.
        reports = store.problems().list();
    }
    let settings = raft.nodes.iter().filter_map(|node| settings_of(store, node, answers.get(&node.id)?));
    let differences = settings::compare(&settings.collect::<Vec<_>>());
    forget_former_leaders(&mut answers);
    let drills = last_drills(&answers);

    let obstacle = store.obstacle_with_remedies();
    // In Raft, a leader keeps its role until it hears of a successor, although it cannot commit anything without a quorum.
    let has_lost_quorum = obstacle.is_some() && store.has_lost_quorum();
    if has_lost_quorum {
        for (_, answer) in answers.values_mut().filter(|(_, answer)| answer.role == "leader") {
            answer.role.clear();
        }
    }

    let members = raft.nodes.into_iter().map(|node| {
        let answer = answers.remove(&node.id);
        member(store.measured(node.id), node, answer, committed)
    });
    let mut status = Status {
        node_id: raft.node_id,
        name: raft.name,
        cluster_id: raft.cluster_id,
        disk_id: raft.disk_id.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        role: raft.role.to_owned(),
        leader: raft.leader.filter(|_| !has_lost_quorum),
        term: raft.term,
        last_log: raft.last_log_index,
        committed: raft.committed_index,
        applied_index: raft.applied_index,
        purged: raft.purged_index,
        members: members.collect(),
        readiness: describe(readiness),
        repositories: cluster.repositories,
        blobs: cluster.blobs,
        blob_bytes: cluster.blob_bytes,
        sessions: cluster.sessions,
        state_hash: None,
        problem: None,
        voters_wanted: cluster.voters,
        feature_level,
        notes: Vec::new(),
        problems: Vec::new(),
        drills,
        stateless: None,
    };
    let rules = store.view().and_then(|view| retention::Latest::default().of(&view)).unwrap_or_default();
    let retention = rules.obstacle(&cluster).map(str::to_owned);
    let adoption = store.view().and_then(|view| adopt::status(&view)).unwrap_or_default().filter(|it| !it.committed);
    let unadopted = adoption.as_ref().map(adopt::problems).unwrap_or_default();
    let uncommitted = adoption
        .filter(|adoption| adoption.owns_tree || rules.has_any_retention(&cluster))
        .map(|_| "no registry:2 data is deleted from the blob store until you run flotillactl adopt commit".to_owned());
    // After a recovery, a takeover or the end of a pairing, and after the breaker has tripped, an operator has to resume collection.
    let is_recovered = cluster.store.is_some_and(|store| !store.earlier.is_empty());
    let paused =
        cluster.gc.filter(|gc| (is_recovered || is_paused_for_lost_home(gc) || gc.breaker) && gc.mode() != GcMode::On);
    let paused = paused.map(|gc| format!("garbage collection is paused: {}", gc.reason));
    let suspects = (cluster.suspects > 0).then(|| {
        let count = cluster.suspects;
        format!(
            "{count} blobs are missing or damaged: `flotillactl broken` lists their images; push these again. \
             If it lists none, wait for garbage collection to remove the blobs, or run `flotillactl gc purge`"
        )
    });
    status.problems = advice::problems(&status, obstacle, reports, store.dead_after(), disk_free);
    status.problems.extend(differences.problems);
    status.problems.extend(kinds::BLOBS.each(suspects));
    status
        .problems
        .extend(kinds::RUNNING.each(store.view().and_then(|view| silent_sources(&view)).unwrap_or_default()));
    status.problems.extend(kinds::COLLECTION.each(paused));
    status.problems.extend(kinds::ADOPTION.each(unadopted));
    let mut texts = status.problems.iter().map(|problem| problem.text.clone());
    status.problem = texts.next();
    let unshown = (status.members.is_empty() && store.store_record().is_some()).then(|| {
        "this node has its metadata, but shows its ID, members and content only after it becomes a voter again"
            .to_owned()
    });
    let notes = texts.chain(unshown).chain(differences.notes).chain(retention).chain(uncommitted);
    status.notes = notes.chain(advice::notes(&status, cluster.wall)).collect();
    status
}

/// Removes the role from the last answer of a leader that has a successor. A node counts as silent only some time after it has died.
fn forget_former_leaders(answers: &mut BTreeMap<u64, (Duration, CompareResponse)>) {
    let term = |answer: &CompareResponse| answer.vote.map_or(0, |vote| vote.term);
    let leaders = answers.values_mut().map(|(_, answer)| answer).filter(|answer| answer.role == "leader");
    let mut leaders: Vec<&mut CompareResponse> = leaders.collect();
    leaders.sort_by_key(|answer| term(answer));
    for former in leaders.into_iter().rev().skip(1) {
        former.role.clear();
    }
}

/// The results that the leader has read from the stores.
fn last_drills(answers: &BTreeMap<u64, (Duration, CompareResponse)>) -> Vec<LastDrill> {
    let leaders = answers.values().map(|(_, answer)| answer).filter(|answer| answer.role == "leader");
    let mut drills = Vec::new();
    for reported in leaders.flat_map(|answer| &answer.drills) {
        let drill = LastDrill {
            is_second_store: reported.is_second_store,
            wall: reported.wall,
            has_passed: reported.has_passed,
        };
        drills.push(drill);
    }
    drills
}

/// The settings of a member, unless it is silent.
fn settings_of(
    store: &RaftStore,
    node: &raft::Node,
    (since, answer): &(Duration, CompareResponse),
) -> Option<Settings> {
    let settings = answer.settings.as_ref()?;
    (*since < RaftStore::SILENT).then(|| Settings {
        id: node.id,
        address: node.address.clone(),
        uptime: Duration::from_millis(settings.uptime_ms),
        keys: store.fingerprints(settings),
    })
}

/// The problems that `node` reports about itself.
fn reported(node: u64, answer: &CompareResponse) -> Vec<Problem> {
    let mut problems = Vec::new();
    for problem in &answer.problems {
        let severity = if problem.is_critical { Severity::Critical } else { Severity::Warning };
        let mut reported = Problem::new(&problem.source, severity, problem.text.clone(), &problem.next_step);
        let remedies = problem.remedies.iter().map(|name| serde_json::from_value(name.as_str().into()));
        reported.remedies = remedies.filter_map(Result::ok).collect();
        problems.push(reported);
    }
    problems.iter_mut().for_each(|problem| problem.nodes.push(node));
    problems
}

/// A member with its last answer, and the time since that arrived. `committed` is the highest index that is known to be committed.
fn member(
    measured: raft::Measured,
    node: raft::Node,
    answer: Option<(Duration, CompareResponse)>,
    committed: u64,
) -> Member {
    let silent = answer.as_ref().map(|(since, _)| *since);
    // The role and the lag of a silent node may have changed since.
    let answers = silent.is_some_and(|since| since < RaftStore::SILENT);
    let answer = answer.map(|(_, answer)| answer).unwrap_or_default();
    Member {
        id: node.id,
        name: node.name,
        address: node.address,
        disk_id: node.disk_id.to_string(),
        voter: node.voter,
        role: Some(answer.role).filter(|role| answers && !role.is_empty()),
        silent_ms: silent.map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX)),
        lag: answers.then(|| committed.saturating_sub(answer.applied)),
        feature_level: silent.map(|_| answer.feature_level),
        disk_free: (answer.disk_size > 0).then_some(answer.disk_free),
        disk_size: (answer.disk_size > 0).then_some(answer.disk_size),
        certificate_expiry: (answer.certificate_expiry > 0).then_some(answer.certificate_expiry),
        problem: Some(answer.problem).filter(|problem| answers && !problem.is_empty()),
        sync_ms: (answers && answer.wall > 0).then_some(answer.sync_ms),
        round_trip_ms: measured
            .round_trip
            .filter(|_| answers)
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        clock_ahead_ms: measured.clock_ahead_ms,
        zone: Some(answer.zone).filter(|zone| !zone.is_empty()),
        version: Some(answer.version).filter(|_| silent.is_some()),
    }
}

fn describe(readiness: &Readiness) -> String {
    match readiness {
        Readiness::Starting(why) => format!("starting: {why}"),
        Readiness::Ready => "ready".to_owned(),
        Readiness::Degraded => "degraded".to_owned(),
        Readiness::Unready(why) => format!("unready: {why}"),
    }
}
