//! The vote and the commit index of this node, for reads. openraft's metrics have them too, but only some time after other nodes
//! may have heard of them. Here, both are noted before.

use crate::types::{LogId, Vote};
use parking_lot::Mutex;

/// Vote and commit index of this node.
#[derive(Default)]
pub struct Standing(Mutex<Noted>);

#[derive(Clone, Copy, Default)]
struct Noted {
    vote: Option<Vote>,
    /// Never read from the disk, which may lack the last commits.
    committed: Option<LogId>,
}

impl Standing {
    /// Records a vote, before it is saved.
    pub(super) fn record_vote(&self, vote: Option<Vote>) {
        self.0.lock().vote = vote;
    }

    /// Records that an entry is committed, before this node applies it or tells another one.
    pub fn record_commit(&self, committed: Option<LogId>) {
        let mut noted = self.0.lock();
        noted.committed = noted.committed.max(committed);
    }

    /// This node has granted or accepted no later vote than this one.
    pub fn vote(&self) -> Option<Vote> {
        self.0.lock().vote
    }

    /// The last committed entry, if it is of the leader `me`, and this node knows no later one. Unless a later leader was elected,
    /// no node has applied more.
    pub fn committed_by(&self, me: u64) -> Option<LogId> {
        let Noted { vote, committed } = *self.0.lock();
        let leader = vote?.leader_id;
        committed.filter(|committed| committed.leader_id == leader && leader.node_id == me)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_of_the_present_term_counts() {
        let (standing, vote) = (Standing::default(), |term, node| Vote::new_committed(term, node));
        let entry = |term, node, index| Some(LogId::new(vote(term, node).leader_id, index));
        standing.record_vote(Some(vote(2, 1)));
        assert_eq!(standing.committed_by(1), None, "after a restart");
        standing.record_commit(entry(1, 1, 5));
        assert_eq!(standing.committed_by(1), None, "the earlier leader may have committed more");
        standing.record_commit(entry(2, 1, 8));
        standing.record_commit(entry(2, 1, 7));
        assert_eq!((standing.committed_by(1), standing.committed_by(2)), (entry(2, 1, 8), None));
        standing.record_vote(Some(Vote::new(3, 2)));
        assert_eq!(standing.committed_by(1), None, "it has voted for another node");
    }
}
