//! Elects a new leader early if the process of the old one has ended. openraft alone waits for the leader's lease and an election
//! timeout, because silence does not tell a dead leader from a slow one. A refused connection does.
//!
//! Each follower finds this out for itself, and the election begins with a pre-vote. So a leader that a majority still hears stays.
//! No read relies on the lease (`barrier`), so its early end is safe.

use super::Replica;
use crate::types::Vote;
use openraft::{
    ServerState, async_runtime::watch::WatchReceiver as _, raft::TransferLeaderRequest, storage::RaftLogStorage as _,
};
use std::{io, sync::Arc};
use tokio::time::{sleep, timeout};

/// Number of missed heartbeats after which a follower tries the leader's port.
const MISSED: u32 = 2;

/// Campaigns whenever the leader's process has ended. Runs until the node stops.
pub(crate) async fn watch(replica: Arc<Replica>) {
    let watch = async {
        loop {
            sleep(replica.options.heartbeat / 2).await;
            if let Some(vote) = silent_leader(&replica)
                && leader_refuses(&replica).await
            {
                campaign(&replica, vote).await;
            }
        }
    };
    replica.stopping.run_until_cancelled(watch).await;
}

/// Vote of the leader, if this node follows it and has just begun to miss it. Later, openraft campaigns by itself.
fn silent_leader(replica: &Replica) -> Option<Vote> {
    let silence = replica.options.heartbeat * MISSED..replica.options.election_max;
    let is_silent = silence.contains(&replica.leaderless());
    let server = replica.raft.server_metrics();
    let server = server.borrow_watched();
    (is_silent && server.state == ServerState::Follower && server.vote.committed).then_some(server.vote)
}

/// True if nothing listens on the leader's cluster port.
async fn leader_refuses(replica: &Replica) -> bool {
    let Some((id, node)) = replica.leader() else { return false };
    let address = replica.peers.locate(id, &node.address);
    let connected = timeout(replica.options.heartbeat, replica.peers.connect(&address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Ends the lease of the leader with `vote`, and campaigns. Voters take turns in the order of their ids, so that they do not split
/// the votes.
async fn campaign(replica: &Replica, vote: Vote) {
    let (leader, me) = (vote.leader_id.node_id, replica.me.node_id);
    // A transfer to any other node than this one only ends the lease. This fails only if Raft has stopped, like the call below.
    _ = replica.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
    let members = replica.raft.server_metrics().borrow_watched().membership_config.clone();
    // The first one waits too, until the others have ended the lease.
    for _ in members.voter_ids().filter(|id| *id != leader && *id <= me) {
        sleep(replica.options.heartbeat).await;
    }
    let log = replica.log.clone().get_log_state().await;
    let is_complete = log.is_ok_and(|log| replica.agreement.committed().admits(log.last_log_id));
    if is_complete && silent_leader(replica) == Some(vote) {
        _ = replica.raft.trigger().elect(true).await;
    }
}
