//! Hands leadership to another node: when this node stops, when its disk hangs or is full, when it lacks the blob store, and
//! when no other node can reach it although its heartbeats arrive.

use super::{Replica, compare::INTERVAL};
use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver as _};
use std::{sync::atomic::Ordering, time::Duration};

/// Time for which the old leader waits for a new one.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two attempts to hand over leadership.
const PAUSE: Duration = Duration::from_secs(1);

/// If this node is the leader, hands over to the `wanted` voter with the most complete log and waits up to 2 s until that node
/// leads. Returns `true` if this node is not, or no longer, the leader.
pub(crate) async fn hand_over(replica: &Replica, wanted: impl Fn(u64) -> bool) -> bool {
    let metrics = replica.raft.metrics().borrow_watched().clone();
    if metrics.state != ServerState::Leader {
        return true;
    }
    let me = replica.me.node_id;
    let voters: Vec<_> = metrics.membership_config.voter_ids().filter(|id| *id != me && wanted(*id)).collect();
    let matching = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id).cloned().flatten());
    // Without writes, the replication progress does not show which voters are alive.
    let answers = |id: &u64| {
        let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(id).cloned().flatten());
        heard.is_some_and(|heard| heard.elapsed() < replica.options.election_max)
    };
    let Some(best) = voters.into_iter().max_by_key(|id| (answers(id), matching(id))) else { return false };
    if replica.raft.trigger().transfer_leader(best).await.is_err() {
        return true;
    }
    tracing::info!(raft.node = best, "handing over leadership to node {best}");
    let mut server = replica.raft.server_metrics();
    let handed_over = async {
        while server.borrow_watched().current_leader == Some(me) || server.borrow_watched().current_leader.is_none() {
            if server.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, handed_over).await.is_ok()
}

/// Reason why this node should not lead, if there is one.
fn ails(replica: &Replica) -> Option<&'static str> {
    match () {
        () if replica.disk.is_full() => Some("its disk is full"),
        () if !replica.is_fit() => Some("its disk does not respond"),
        () if replica.agreement.is_cut_off() => Some("no other node can reach it"),
        () if replica.lacks_store.load(Ordering::Relaxed) => Some("it lacks the blob store that other nodes have"),
        () => None,
    }
}

/// Hands over leadership whenever this node leads but should not. Runs until the node stops.
pub(crate) async fn watch(replica: &Replica) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(INTERVAL / 2) => {}
            () = replica.stopping.cancelled() => return,
        }
        let Some(reason) = ails(replica).filter(|_| replica.is_leader()) else { continue };
        let voters: Vec<u64> = replica.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
        if voters.iter().any(|id| *id != replica.me.node_id && replica.agreement.could_lead(*id)) {
            tracing::warn!("this node should not lead: {reason}");
            hand_over(replica, |id| replica.agreement.could_lead(id)).await;
            tokio::time::sleep(PAUSE).await;
        }
    }
}
