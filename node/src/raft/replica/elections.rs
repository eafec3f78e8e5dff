//! Decides when this node may campaign, and counts votes that arrive late. The timeouts of openraft are fixed, and made for fast
//! disks and networks. Here they grow with the measured delays (`measures`).

use super::Replica;
use crate::raft::{
    measures::SLOW,
    types::{LogId, Membership, Vote},
};
use openraft::{
    RaftLogReader as _, async_runtime::watch::WatchReceiver as _, raft::VoteRequest, storage::RaftLogStorage as _,
};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Longest wait for a vote, and for the end of another node's election.
pub const PATIENCE_MAX: Duration = Duration::from_secs(30);
/// Number of synced writes and round trips from the start of an election until its winner is heard, with some to spare.
const STEPS: u32 = 6;

/// Votes that this node has received in its last campaign.
#[derive(Default)]
pub struct Ballots(Mutex<Option<Campaign>>);

struct Campaign {
    vote: Vote,
    /// End of the log that the voters have accepted.
    last: Option<LogId>,
    voters: BTreeSet<u64>,
    /// True if openraft has missed one of the votes.
    has_late: bool,
}

impl Ballots {
    /// Records that `voter` has granted `vote` to a log that ends with `last`.
    pub fn note(&self, vote: Vote, last: Option<LogId>, voter: u64, is_late: bool) {
        let mut campaign = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        campaign.take_if(|campaign| campaign.vote < vote);
        let voters = || BTreeSet::from([vote.leader_id.node_id]);
        let campaign = campaign.get_or_insert_with(|| Campaign { vote, last, voters: voters(), has_late: false });
        if campaign.vote == vote {
            campaign.voters.insert(voter);
            campaign.has_late |= is_late;
        }
    }

    /// End of the candidate's log, if the campaign for `vote` was won with late votes. Returns it only once.
    fn take_won(&self, vote: Vote, members: &Membership) -> Option<Option<LogId>> {
        let mut campaign = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let won = campaign.take_if(|campaign| {
            let is_majority = |voters: &BTreeSet<u64>| voters.intersection(&campaign.voters).count() * 2 > voters.len();
            campaign.has_late && campaign.vote == vote && members.get_joint_config().iter().all(is_majority)
        });
        won.map(|campaign| campaign.last)
    }
}

/// Runs until the node stops.
pub async fn watch(replica: Arc<Replica>) {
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
            let is_behind = log.get_log_state().await.is_ok_and(|log| log.last_log_id < known);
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
    delay.saturating_mul(STEPS).min(PATIENCE_MAX) + delay.min(PATIENCE_MAX) * 3 * turn
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{DiskId, NodeInfo};
    use std::collections::BTreeMap;

    #[test]
    fn only_a_majority_of_one_campaign_with_a_late_vote_wins() {
        let info = NodeInfo { name: String::new(), address: String::new(), disk_id: DiskId::default() };
        let nodes: BTreeMap<u64, NodeInfo> = (1..=6).map(|id| (id, info.clone())).collect();
        let members = Membership::new(vec![(1..=5).collect()], nodes).unwrap();
        let (ballots, vote) = (Ballots::default(), |term| Vote::new(term, 1));
        for (term, voter, is_late, what) in [
            (7, 2, true, "two of five"),
            (8, 3, false, "the first vote was for another term"),
            (7, 4, true, "a late vote of the last campaign"),
            (8, 6, true, "a learner"),
        ] {
            ballots.note(vote(term), None, voter, is_late);
            assert!([7, 8].iter().all(|term| ballots.take_won(vote(*term), &members).is_none()), "{what}");
        }
        ballots.note(vote(8), None, 5, true);
        assert_eq!(ballots.take_won(vote(9), &members), None, "the node has voted again");
        assert_eq!(ballots.take_won(vote(8), &members), Some(None));
    }
}
