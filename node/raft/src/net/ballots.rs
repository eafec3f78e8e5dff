//! Counts the votes of a campaign, also those that arrive too late for openraft.

use crate::{
    quorum,
    types::{LogId, Membership, Vote},
};
use parking_lot::Mutex;
use std::{collections::BTreeSet, time::Duration};

/// Longest wait for a vote, and for the end of another node's election.
pub(crate) const VOTE_WAIT_MAX: Duration = Duration::from_secs(30);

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
        let mut campaign = self.0.lock();
        campaign.take_if(|campaign| campaign.vote < vote);
        let voters = || BTreeSet::from([vote.leader_id.node_id]);
        let campaign = campaign.get_or_insert_with(|| Campaign { vote, last, voters: voters(), has_late: false });
        if campaign.vote == vote {
            campaign.voters.insert(voter);
            campaign.has_late |= is_late;
        }
    }

    /// End of the candidate's log, if the campaign for `vote` was won with late votes. Returns it only once.
    pub(crate) fn take_won(&self, vote: Vote, members: &Membership) -> Option<Option<LogId>> {
        let mut campaign = self.0.lock();
        let won = campaign.take_if(|campaign| {
            campaign.has_late
                && campaign.vote == vote
                && quorum::has_quorum(members, |id| campaign.voters.contains(&id))
        });
        won.map(|campaign| campaign.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{DiskId, NodeInfo};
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
