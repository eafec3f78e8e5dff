//! Starts the replica and its tasks, once the node has an id.

use super::{addresses, disk_check};
use crate::{
    error::{self, Error, Failure},
    host::{Host, Parts},
    members,
    net::{lines::Lines, peers::LocalNode},
    replica::{
        Replica, barrier::Barrier, compare, elections, feature_level, handover, opened::Opened, propose::Proposer,
        succession, upkeep,
    },
    storage::state_machine::compaction,
};
use std::sync::Arc;

/// Starts the replica with an id that is already on disk. Fails if this node had a log before (`log_seen`) and it is missing
/// now. The caller holds `turn`.
pub(super) async fn start_replica(
    host: &Arc<Host>,
    cluster_id: &str,
    node_id: u64,
    log_seen: bool,
) -> Result<Arc<Replica>, Error> {
    if let Some(parts) = host.parts.get() {
        return Ok(parts.replica.clone());
    }
    let me = LocalNode {
        cluster_id: cluster_id.to_owned(),
        cluster_name: host.cluster_name().to_owned(),
        node_id,
        info: host.info(),
        log_seen,
    };
    let (mut opened, machine) = Opened::open(&host.dir, me, &host.options).await?;
    opened.settings = host.settings.clone();
    let opened = Arc::new(opened);
    host.opened.store(Some(opened.clone()));
    host.spawn(addresses::seek(host.clone()));
    let lines = Lines::new(opened.me.clone(), host.peers.clone(), host.outside.clone());
    let (options, metrics) = (host.options.clone(), host.metrics.clone());
    let admitted = host.stopping.run_until_cancelled(disk_check::pass(host, &opened)).await;
    host.wait.store(None);
    let replica = match admitted.unwrap_or_else(|| Err(Error::Raft("the node is stopping".to_owned()))) {
        Ok(agreement) => {
            Replica::start(&opened, machine, agreement, lines, options, metrics, host.stopping.clone()).await
        }
        Err(error) => Err(error),
    };
    // Close the log and the state: this disk may start over, which moves them away.
    let replica = replica.inspect_err(|_| host.opened.store(None))?;
    host.spawn(upkeep::tick(replica.clone()));
    let compaction = compaction::run(replica.raft.clone(), replica.log.clone(), replica.state.clone());
    let stopping = host.stopping.clone();
    host.spawn(async move { _ = stopping.run_until_cancelled(compaction).await });
    host.spawn(upkeep::observe(replica.clone()));
    host.spawn(watch_for_failure(host.clone(), replica.clone(), opened));
    host.spawn(elections::watch(replica.clone()));
    host.spawn(succession::watch(replica.clone()));
    let leads = replica.clone();
    host.spawn(async move { handover::watch(&leads).await });
    let (requests, work) = members::open(replica.clone(), host.cluster.clone());
    host.spawn(work);
    let parts = Parts {
        proposer: Proposer::start(replica.clone(), &host.tasks, &host.runtime),
        barrier: Barrier::new(replica.clone(), host.tasks.clone(), host.outside.clone()),
        membership: requests,
        replica: replica.clone(),
    };
    tracing::info!(raft.node = node_id, raft.cluster = cluster_id, "raft started as node {node_id}");
    let _first_counts = host.parts.set(parts);
    host.spawn(reach_minimum_level(host.clone()));
    Ok(replica)
}

async fn reach_minimum_level(host: Arc<Host>) {
    let Parts { replica, barrier, proposer, .. } = host.parts.wait().await;
    host.stopping.run_until_cancelled(feature_level::reach_minimum(replica, barrier, proposer)).await;
}

async fn watch_for_failure(host: Arc<Host>, replica: Arc<Replica>, opened: Arc<Opened>) {
    let passing = |reason| Failure { reason, lasts: false };
    let failure = tokio::select! {
        failure = replica.failure() => failure.map(passing),
        damage = upkeep::damage(&replica) => Some(passing(damage)),
        difference = compare::watch(&replica, &opened) => difference,
        () = host.stopping.cancelled() => None,
    };

    // Without the log, acknowledged changes survive only in a last checkpoint. Nothing is applied after it.
    if replica.disk.has_lost_log()
        && let Err(error) = replica.state.shutdown().await
    {
        tracing::error!(%error, "cannot save the state, so the changes since the last checkpoint are lost on this node");
    }

    if let Some(failure) = failure {
        match replica.state.refusal() {
            // The refusal is more specific than openraft's error.
            Some(refusal) => host.fail(format!("{refusal}; see docs/damage.md"), true),
            None if failure == error::removal(replica.me.node_id) => host.fail_as_removed(replica.me.node_id),
            None => host.fail(failure.reason, failure.lasts),
        }
    }
}
