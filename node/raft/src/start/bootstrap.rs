//! Assigns a node its id. If a cluster is running, the node joins it. A new cluster is formed only if exactly the expected number
//! of disks is found and none of them belongs to a cluster. The node with the smallest disk id then proposes the list of first
//! voters, every other node promises on disk to be part of this list and no other, and the proposer initializes the cluster. A
//! disk makes only one promise, so two lists can never both become clusters.
//!
//! If the blob store has the metadata of an earlier cluster, the node with the smallest disk id restores it instead
//! (`offline::Origin`), and the others join it.

use super::{
    conversion,
    discovery::{JOIN_TIMEOUT, POLL_SLOW, ask, ask_to_join, is_empty},
    launch::start_replica,
};
use crate::{
    error::Error,
    host::Host,
    net::names,
    offline,
    replica::Replica,
    storage::identity::{Member, Promise},
    types::{DiskId, NodeInfo, node_info_from_wire, node_info_to_wire},
};
use flotilla_proto::wire::cluster::{self as wire, join_response::Result as Answer};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    errors::{InitializeError, RaftError},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// Pause between two rounds of requests to the peers.
const POLL: Duration = Duration::from_millis(50);
/// Number of rounds after which the pause is [`POLL_SLOW`].
const POLLS_QUICK: u32 = 200;

/// Number of consecutive rounds in which a planned cluster could not be formed, after which this node gives it up.
const HOPELESS_ROUNDS: u32 = 6;

/// Reason why a new node waits while no member has a leader.
const NO_MAJORITY: &str = "no quorum: the cluster has no leader that could admit this empty node: start its other voters; if \
                           their disks are lost, see docs/runbooks/lost-quorum.md";

/// Assigns this node its id and starts its replica. Returns when that is done or the node stops. A node with a damaged disk joins
/// as a new node, if there is a cluster to join.
pub(crate) async fn establish(host: Arc<Host>) -> Result<(), Error> {
    match host.stopping.run_until_cancelled(conversion::upgrade(&host)).await {
        Some(upgraded) => upgraded?,
        None => return Ok(()),
    }
    let damage = match host.identity.damage() {
        Some(damage) => damage,
        None => match begin_or_go_on(&host).await {
            Err(error @ Error::Damaged { .. }) => error,
            done => return done,
        },
    };
    if !host.cluster.as_ref().is_some_and(names::has_several) {
        return Err(damage);
    }
    tracing::error!(
        "{damage}: this node will move its data aside and join as a new node once the other nodes have a leader"
    );
    let damage = Arc::new(damage);
    host.damage.store(Some(damage.clone()));
    let (mut rounds, mut led_since) = (0_u32, None::<Instant>);
    loop {
        let asked = Instant::now();
        let answers = join_all(host.listed_peers().await.iter().map(|peer| ask(&host, peer))).await;
        let answers: Vec<_> = answers.into_iter().flatten().collect();
        led_since = has_leader(&answers).then(|| led_since.unwrap_or_else(Instant::now));
        // Nodes name their last leader for a while after the quorum was lost, and after a start. Without a quorum, this node could
        // not join, and its data would be needed for a repair.
        if led_since.is_some_and(|since| asked.saturating_duration_since(since) > host.options.leader_memory()) {
            break;
        }
        rounds = rounds.saturating_add(1);
        if rounds.is_multiple_of(20) {
            tracing::error!("{damage}: still waiting for the other nodes to have a leader; see docs/damage.md");
        }
        if host.stopping.run_until_cancelled(tokio::time::sleep(POLL_SLOW)).await.is_none() {
            return Ok(());
        }
    }
    {
        let _turn = host.turn.lock().await;
        start_over(&host).await?;
    }
    host.damage.store(None);
    tracing::warn!("moved the damaged data to the folder `damaged` of the data directory; joining as a new node");
    discover(&host).await
}

/// True if a node names a leader. If that leader has answered, it must agree: only it knows if it has a quorum.
fn has_leader(answers: &[wire::DiscoverResponse]) -> bool {
    let agrees = |leader| answers.iter().all(|answer| answer.node_id != leader || answer.leader == Some(leader));
    answers.iter().filter_map(|answer| answer.leader).any(agrees)
}

/// Moves the old data aside and creates a new disk id. The caller holds `turn`.
async fn start_over(host: &Arc<Host>) -> Result<(), Error> {
    let host = host.clone();
    let started = host.options.threads.block(move || host.identity.start_over()).await;
    let started = started.map_err(std::io::Error::other).and_then(|started| started);
    started.map_err(|error| Error::Io("the damaged data could not be moved to the folder `damaged`", error))
}

async fn begin_or_go_on(host: &Arc<Host>) -> Result<(), Error> {
    let identity = host.identity.get();
    if let Some(member) = identity.member {
        let _turn = host.turn.lock().await;
        let replica = start_replica(host, &member.cluster_id, member.node_id, member.log_seen).await?;
        if member.log_seen {
            return Ok(());
        }
        if host.cluster.is_none() {
            return resume_alone(host, &replica).await;
        }
        tracing::info!("this node has no log yet; waiting for the leader to send it");
        settle_later(host, replica);
        return Ok(());
    }
    if let Some(promise) = identity.promise {
        return resume(host, promise).await;
    }
    match &host.cluster {
        None => {
            if restore(host, BTreeSet::new()).await? {
                return Ok(());
            }
            let _turn = host.turn.lock().await;
            begin_alone(host).await
        }
        Some(_) => discover(host).await,
    }
}

/// Forms a cluster of this node alone.
async fn begin_alone(host: &Arc<Host>) -> Result<(), Error> {
    let member = Member { cluster_id: uuid::Uuid::new_v4().to_string(), node_id: 1, log_seen: false };
    write_identity(host, Some(member.clone()), None).await?;
    let replica = start_replica(host, &member.cluster_id, member.node_id, false).await?;
    resume_alone(host, &replica).await
}

async fn resume_alone(host: &Arc<Host>, replica: &Arc<Replica>) -> Result<(), Error> {
    initialize(replica, [(replica.me.node_id, host.info())].into()).await?;
    settle_later(host, replica.clone());
    Ok(())
}

/// Continues with a promise that is on disk: the first node of the list initializes the cluster, the others wait for it.
async fn resume(host: &Arc<Host>, promise: Promise) -> Result<(), Error> {
    let disk_id = host.identity.get().disk_id;
    let node_id = promise.node_of(disk_id).ok_or_else(|| Error::Raft("this disk is not in the promise".to_owned()))?;
    let replica = {
        let _turn = host.turn.lock().await;
        start_replica(host, &promise.cluster_id, node_id, false).await?
    };
    host.spawn(withdraw(host.clone(), replica.clone(), promise.clone()));
    let is_first = promise.nodes.iter().min_by_key(|(_, info)| info.disk_id).is_some_and(|(id, _)| *id == node_id);
    if is_first && !replica.raft.is_initialized().await.map_err(|fatal| Error::Raft(fatal.to_string()))? {
        gather_promises(host, &promise).await;
        if host.stopping.is_cancelled() {
            return Ok(());
        }
        initialize(&replica, promise.nodes.clone()).await?;
    }
    settle_later(host, replica);
    Ok(())
}

fn settle_later(host: &Arc<Host>, replica: Arc<Replica>) {
    host.spawn(settle(host.clone(), replica));
}

/// Waits until this node has the cluster's log. Then replaces the promise by a membership with `log_seen`, so that a log that is
/// missing later counts as lost.
async fn settle(host: Arc<Host>, replica: Arc<Replica>) {
    let mut server = replica.raft.server_metrics();
    while server.borrow_watched().committed_membership_config.membership().nodes().next().is_none() {
        tokio::select! {
            changed = server.changed() => if changed.is_err() { return },
            () = host.stopping.cancelled() => return,
        }
    }
    let _turn = host.turn.lock().await;
    let member = Member { cluster_id: replica.me.cluster_id.clone(), node_id: replica.me.node_id, log_seen: true };
    if let Err(error) = write_identity(&host, Some(member), None).await {
        tracing::warn!(%error, "cannot record in the identity files that this node has received the log");
    }
}

/// Asks all peers until this node joins a cluster, forms one, or has promised to be part of one.
async fn discover(host: &Arc<Host>) -> Result<(), Error> {
    let Some(cluster) = host.cluster.clone() else { return Ok(()) };
    {
        // This may change the disk id. Another node may have started this one's replica already.
        let (_turn, identity) = (host.turn.lock().await, host.identity.get());
        if host.sources.origin.is_some() && identity.promise.is_none() && identity.member.is_none() {
            offline::clear(&host.dir, &host.identity)?;
        }
    }
    let me = host.info();
    let mut rounds = 0_u32;
    loop {
        if host.stopping.is_cancelled() {
            return Ok(());
        }
        let mut others = host.listed_peers().await;
        others.retain(|peer| *peer != me.address);
        let answers = join_all(others.iter().map(|peer| ask(host, peer))).await;
        let silent = others.iter().zip(&answers).filter(|(_, answer)| answer.is_none());
        let silent: Vec<&str> = silent.map(|(peer, _)| peer.as_str()).collect();
        host.silent_peers.store((!silent.is_empty()).then(|| Arc::new(silent.join(", "))));
        if host.identity.get().promise.is_some() {
            // `promise` has started the replica, or is about to.
            return Ok(());
        }
        let seen: Vec<_> =
            answers.iter().flatten().filter(|answer| answer.disk_id != me.disk_id.0.as_slice()).collect();
        let waits = seen.iter().find(|answer| !answer.obstacle.is_empty());
        let waits = waits.map(|answer| Arc::new(format!("the node at {} waits: {}", answer.address, answer.obstacle)));
        let running = seen.iter().any(|answer| answer.initialized);
        let is_leaderless = running && seen.iter().all(|answer| answer.leader.is_none());
        host.peer_obstacle.store(waits.or_else(|| is_leaderless.then(|| Arc::new(NO_MAJORITY.to_owned()))));
        if running {
            if join(host, &others, &me).await? {
                return Ok(());
            }
        } else if answers.iter().all(Option::is_some) {
            let mut disks: BTreeMap<DiskId, NodeInfo> = [(me.disk_id, me.clone())].into();
            let fresh = seen.iter().all(|answer| answer.cluster_id.is_none() && answer.promise.is_none());
            disks.extend(seen.iter().filter_map(|answer| {
                let (disk_id, address) = (DiskId::from_bytes(&answer.disk_id)?, answer.address.clone());
                Some((disk_id, NodeInfo { name: address.clone(), address, disk_id }))
            }));
            let count = disks.len();
            let expected = count == cluster.bootstrap_expect;
            let smallest = disks.keys().next() == Some(&me.disk_id);
            if fresh && expected && smallest {
                // Without peers, the address says nothing about the machine.
                let group = disks.values().map(|info| info.address.clone()).filter(|_| !cluster.peers.is_empty());
                if restore(host, group.collect()).await? || begin(host, disks).await? {
                    return Ok(());
                }
            }
            if !expected && rounds % 100 == 20 {
                tracing::warn!(
                    seen = count,
                    expected = cluster.bootstrap_expect,
                    "cannot form a cluster: the number of nodes is not cluster.bootstrapexpect; check cluster.peers"
                );
            }
        }
        rounds = rounds.saturating_add(1);
        let pause = if rounds < POLLS_QUICK { POLL } else { POLL_SLOW };
        if host.stopping.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return Ok(());
        }
    }
}

/// Restores the metadata of an earlier cluster, and starts as the only member of its successor. Returns `false` if there is
/// nothing to restore. `group` has the addresses of the empty nodes that form the cluster.
async fn restore(host: &Arc<Host>, group: BTreeSet<String>) -> Result<bool, Error> {
    let Some(origin) = &host.sources.origin else { return Ok(false) };
    offline::clear(&host.dir, &host.identity)?;
    host.is_restoring.store(true, Ordering::Relaxed);
    let restored = host.stopping.run_until_cancelled(origin.restore(&host.dir, host.info(), group)).await;
    let Some(restored) = restored.transpose()?.flatten() else {
        host.is_restoring.store(false, Ordering::Relaxed);
        return Ok(host.stopping.is_cancelled());
    };
    let _turn = host.turn.lock().await;
    let identity = host.identity.get();
    if identity.promise.is_none() && identity.member.is_none() {
        let member = restored.install(&host.dir, &host.identity).await?;
        start_replica(host, &member.cluster_id, member.node_id, member.log_seen).await?;
    }
    Ok(true)
}

/// Proposes a cluster of `disks` and forms it. Returns `false` if this disk has joined or promised to join another cluster in the
/// meantime.
async fn begin(host: &Arc<Host>, disks: BTreeMap<DiskId, NodeInfo>) -> Result<bool, Error> {
    // So the host `node2` becomes node 2. By its length, `node10` comes after it.
    let mut nodes: Vec<_> = disks.into_values().collect();
    nodes.sort_by_cached_key(|info| (info.address.len(), info.address.clone()));
    let promise = Promise { cluster_id: uuid::Uuid::new_v4().to_string(), nodes: (1..).zip(nodes).collect() };
    {
        let _turn = host.turn.lock().await;
        let identity = host.identity.get();
        if identity.promise.is_some() || identity.member.is_some() {
            return Ok(false);
        }
        write_identity(host, None, Some(promise.clone())).await?;
    }
    tracing::info!(raft.cluster = promise.cluster_id, "forming a cluster of {} nodes", promise.nodes.len());
    resume(host, promise).await?;
    Ok(true)
}

/// Waits until every other node of the list has promised or this node stops.
async fn gather_promises(host: &Arc<Host>, promise: &Promise) {
    let me = host.identity.get().disk_id;
    let request = wire::PromiseRequest {
        cluster_id: promise.cluster_id.clone(),
        nodes: promise.nodes.iter().map(|(id, info)| node_info_to_wire(*id, info)).collect(),
        cluster_name: host.cluster_name().to_owned(),
    };
    let request = &request;
    let asked = promise.nodes.values().filter(|info| info.disk_id != me).map(|info| async move {
        let mut attempts = 0_u32;
        while !host.stopping.is_cancelled() {
            match ask_promise(host, &info.address, request.clone()).await {
                Ok(()) => return,
                Err(reason) if attempts % 20 == 19 => {
                    tracing::warn!(reason, "{} has not agreed to be part of the new cluster yet", info.address);
                }
                Err(_) => {}
            }
            attempts = attempts.saturating_add(1);
            tokio::time::sleep(POLL).await;
        }
    });
    asked.collect::<FuturesUnordered<_>>().collect::<()>().await;
}

async fn ask_promise(host: &Host, address: &str, request: wire::PromiseRequest) -> Result<(), String> {
    let mut client = host.peers.join(address).map_err(|status| status.message().to_owned())?;
    let answer = tokio::time::timeout(JOIN_TIMEOUT, client.promise(request)).await.map_err(|_| "no answer")?;
    let answer = answer.map_err(|status| status.message().to_owned())?.into_inner();
    if answer.promised { Ok(()) } else { Err(answer.reason) }
}

/// Writes the promise to be part of this list to disk and starts the replica with the id that the list gives this disk.
pub(crate) async fn promise(host: &Arc<Host>, request: wire::PromiseRequest) -> Result<(), String> {
    let expected = host.cluster.as_ref().map(|cluster| cluster.bootstrap_expect);
    if request.cluster_name != host.cluster_name() {
        return Err(format!("cluster.name is {:?} here", host.cluster_name()));
    }
    if expected != Some(request.nodes.len()) {
        return Err(format!("cluster.bootstrapexpect is {} here", expected.unwrap_or(0)));
    }
    let nodes = request.nodes.iter().map(node_info_from_wire).collect::<Result<BTreeMap<_, _>, _>>();
    let nodes = nodes.map_err(|error| error.to_string())?;
    let promise = Promise { cluster_id: request.cluster_id, nodes };
    let _turn = host.turn.lock().await;
    let identity = host.identity.get();
    let node_id = promise.node_of(identity.disk_id).ok_or("this disk is not in the list of first voters")?;
    match (&identity.member, &identity.promise) {
        (Some(member), _) if member.cluster_id == promise.cluster_id => return Ok(()),
        (Some(member), _) => return Err(format!("this disk belongs to cluster {}", member.cluster_id)),
        (None, Some(made)) if *made == promise => {}
        (None, Some(made)) => return Err(format!("this disk has promised to be part of cluster {}", made.cluster_id)),
        (None, None) => {
            write_identity(host, None, Some(promise.clone())).await.map_err(|error| error.to_string())?;
        }
    }
    let replica = start_replica(host, &promise.cluster_id, node_id, false).await.map_err(|error| error.to_string())?;
    host.spawn(withdraw(host.clone(), replica.clone(), promise));
    settle_later(host, replica);
    Ok(())
}

/// Withdraws this node from a planned cluster that can never be formed because a disk of the list is gone: all peers answer, none
/// has the cluster's log, and a disk of the list is not among them. This is safe: if the cluster had acknowledged anything, one
/// of the peers would have its log, unless a majority of its disks is lost.
async fn withdraw(host: Arc<Host>, replica: Arc<Replica>, promise: Promise) {
    let mut hopeless = 0_u32;
    while hopeless < HOPELESS_ROUNDS {
        if host.stopping.run_until_cancelled(tokio::time::sleep(POLL_SLOW)).await.is_none() || !is_empty(&replica) {
            return;
        }
        let answers = join_all(host.listed_peers().await.iter().map(|peer| ask(&host, peer))).await;
        let Some(answers) = answers.into_iter().collect::<Option<Vec<_>>>() else {
            hopeless = 0;
            continue;
        };
        let is_there = |disk: &DiskId| answers.iter().any(|answer| answer.disk_id == disk.0.as_slice());
        // A name for all peers may lack the address of a node that is down.
        let disks: BTreeSet<&[u8]> = answers.iter().map(|answer| &*answer.disk_id).collect();
        let is_whole =
            disks.len() >= promise.nodes.len() || host.cluster.as_ref().is_some_and(|cluster| cluster.peers.len() > 1);
        let is_hopeless = is_whole
            && answers.iter().all(|answer| !answer.initialized)
            && promise.nodes.values().any(|info| !is_there(&info.disk_id));
        hopeless = if is_hopeless { hopeless + 1 } else { 0 };
    }
    let _turn = host.turn.lock().await;
    // The cluster may have been formed since the last check.
    if !is_empty(&replica) {
        return;
    }
    match start_over(&host).await {
        Ok(()) => host.fail("a disk of the planned cluster is gone: this node starts over".to_owned(), false),
        Err(error) => tracing::warn!(%error, "cannot withdraw from a planned cluster whose disk is gone"),
    }
}

/// Asks the running cluster to add this node. Returns `false` if the caller should try again.
async fn join(host: &Arc<Host>, others: &[String], me: &NodeInfo) -> Result<bool, Error> {
    let mut addresses: Vec<String> = others.to_vec();
    let mut asked = 0;
    // A node that is not the leader answers with the address of the leader.
    while let Some(address) = addresses.get(asked).cloned() {
        asked += 1;
        match ask_to_join(host, &address, me).await {
            Some(Answer::Joined(joined)) => {
                let _turn = host.turn.lock().await;
                let identity = host.identity.get();
                if identity.promise.is_some() || identity.member.is_some() {
                    return Ok(true);
                }
                let member = Member { cluster_id: joined.cluster_id, node_id: joined.node_id, log_seen: false };
                write_identity(host, Some(member.clone()), None).await?;
                settle_later(host, start_replica(host, &member.cluster_id, member.node_id, false).await?);
                return Ok(true);
            }
            Some(Answer::NotLeader(wire::NotLeader { address, .. }))
                if !address.is_empty() && !addresses.contains(&address) =>
            {
                addresses.push(address);
            }
            Some(Answer::Refused(reason)) if host.refusal.get().is_none_or(|last| *last != reason) => {
                tracing::warn!(reason, "the cluster rejected this node");
                host.refusal.store(Some(Arc::new(reason)));
            }
            Some(Answer::Refused(_) | Answer::NotLeader(_)) | None => {}
        }
    }
    Ok(false)
}

async fn initialize(replica: &Replica, nodes: BTreeMap<u64, NodeInfo>) -> Result<(), Error> {
    match replica.raft.initialize(nodes).await {
        // `NotAllowed`: this node initialized the cluster before a restart.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(Error::Raft(error.to_string())),
    }
}

/// Writes and syncs the identity. The caller holds `turn`.
async fn write_identity(host: &Arc<Host>, member: Option<Member>, promise: Option<Promise>) -> Result<(), Error> {
    let host = host.clone();
    let written = host.options.threads.block(move || host.identity.set(member, promise)).await;
    let written = written.map_err(std::io::Error::other).and_then(|written| written);
    written.map_err(|error| Error::Io("the identity could not be written", error))
}
