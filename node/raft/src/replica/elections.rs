//! Decides when this node may campaign, and counts votes that arrive late. The timeouts of openraft are fixed, and made for fast
//! disks and networks. Here they grow with the measured delays (`measures`).

use super::Replica;
use crate::{measures::SLOW, net::ballots::VOTE_WAIT_MAX, types::Vote};
use openraft::{
    RaftLogReader as _, async_runtime::watch::WatchReceiver as _, raft::VoteRequest, storage::RaftLogStorage as _,
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Number of synced writes and round trips from the start of an election until its winner is heard, with some to spare.
const STEPS: u32 = 6;

/// Runs until the node stops.
pub(crate) async fn watch(replica: Arc<Replica>) {
    // The node must not wait until these entries are applied, which needs a leader: after a power failure, only a node that
    // cannot win may know of the last commit.
    let (known, mut log) = (replica.agreement.committed(), replica.log.clone());
    let watch = async {
        let (mut vote, mut voted) = (None, Instant::now());
        loop {
            // The log has a new vote before it is synced, and so before openraft looks at its timer again.
            let latest = log.read_vote().await.unwrap_or_default();
            if std::mem::replace(&mut vote, latest) != latest {
                voted = Instant::now();
            }
            let is_behind = log.get_log_state().await.is_ok_and(|log| !known.admits(log.last_log_id));
            // A removed node would ask for votes forever, and fill the logs of all nodes.
            let is_member = replica.agreement.expelled().is_none();
            let has_waited = voted.elapsed().min(replica.leaderless()) >= patience(&replica);
            replica.raft.runtime_config().elect(!is_behind && is_member && has_waited);
            claim(&replica).await;
            sleep(replica.options.heartbeat / 2).await;
        }
    };
    replica.stopping.run_until_cancelled(watch).await;
}

/// Makes this node the leader if a majority has voted for it, but too late for openraft.
async fn claim(replica: &Replica) {
    let server = replica.raft.server_metrics();
    let (vote, members) = {
        let server = server.borrow_watched();
        (server.vote, server.membership_config.clone())
    };
    if let Some(last) = replica.ballots.take_won(vote, members.membership()) {
        // openraft refuses this if the node has given a later vote since.
        _ = replica.raft.vote(VoteRequest::new(Vote { committed: true, ..vote }, last)).await;
    }
}

/// Time without a leader and without a new vote after which this node may campaign. Zero unless it, or a node that it needs for a
/// majority, is slow.
fn patience(replica: &Replica) -> Duration {
    let (me, agreement) = (replica.me.node_id, &replica.agreement);
    let voters: Vec<u64> = replica.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
    let delay_of = |id: &u64| {
        let (_, answer) = agreement.last(*id).filter(|_| agreement.reaches(*id))?;
        Some(Duration::from_millis(answer.sync_ms).saturating_add(agreement.measures.round_trip(*id)?))
    };
    let mut others: Vec<Duration> = voters.iter().filter_map(delay_of).collect();
    others.sort_unstable();
    let delay = others.into_iter().take(voters.len() / 2).fold(replica.log.sync_time(), Duration::max);
    if delay < SLOW {
        return Duration::ZERO;
    }
    // Voters take turns, so that they do not split the votes.
    let turn = voters.iter().filter(|id| **id < me).count() as u32;
    delay.saturating_mul(STEPS).min(VOTE_WAIT_MAX) + delay.min(VOTE_WAIT_MAX) * 3 * turn
}
