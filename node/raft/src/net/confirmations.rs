//! Proof for a read that this node still leads: a majority has answered appends or heartbeats that were sent after the read began.
//!
//! openraft checks this too, but `network::late` gives it late answers to earlier heartbeats, which it takes for new ones. Here,
//! each answer counts only for its own request.

use crate::{quorum, types::Membership};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};
use tokio::sync::watch;

/// Position of a request, or of the beginning of a read, among the reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Round(u64);

/// Answers that this node has received as a leader.
#[derive(Default)]
pub struct Confirmations {
    round: AtomicU64,
    answered: watch::Sender<Answered>,
}

/// For the newest term: the newest round in which each node has accepted a request.
#[derive(Default)]
struct Answered {
    term: u64,
    rounds: BTreeMap<u64, Round>,
}

impl Confirmations {
    /// Begins a read. Only requests that are sent from now on have this round, or a later one.
    pub fn begin(&self) -> Round {
        Round(self.round.fetch_add(1, Ordering::SeqCst) + 1)
    }

    /// Round of a request that is about to be sent.
    pub fn round(&self) -> Round {
        Round(self.round.load(Ordering::SeqCst))
    }

    /// Records that `node` has accepted this node as the leader of `term`, in its answer to a request of `round`.
    pub fn note(&self, node: u64, term: u64, round: Round) {
        self.answered.send_if_modified(|answered| {
            if term > answered.term {
                *answered = Answered { term, rounds: BTreeMap::new() };
            }
            let is_new = term == answered.term && answered.rounds.get(&node) < Some(&round);
            if is_new {
                answered.rounds.insert(node, round);
            }
            is_new
        });
    }

    /// The newest round in which `node` has accepted this node as the leader.
    pub fn last(&self, node: u64) -> Option<Round> {
        self.answered.borrow().rounds.get(&node).copied()
    }

    /// Waits until a majority of `members` has accepted `me` as the leader of `term` since `round`. That may never happen.
    pub async fn wait(&self, me: u64, term: u64, round: Round, members: &Membership) {
        let is_confirmed = |answered: &Answered| {
            quorum::has_quorum(members, |id| {
                id == me || answered.term == term && answered.rounds.get(&id) >= Some(&round)
            })
        };
        // The sender lives as long as `self`.
        let _ = self.answered.subscribe().wait_for(is_confirmed).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{DiskId, NodeInfo};
    use futures_util::FutureExt as _;

    #[test]
    fn only_later_requests_of_the_same_term_confirm_a_read() {
        let info = NodeInfo { name: String::new(), address: String::new(), disk_id: DiskId::default() };
        let nodes: BTreeMap<u64, NodeInfo> = (1..=5).map(|id| (id, info.clone())).collect();
        let members = Membership::new(vec![[1, 2, 3].into(), [1, 3, 4].into()], nodes).unwrap();
        let confirmations = Confirmations::default();
        let (before, read, after) = (confirmations.round(), confirmations.begin(), confirmations.round());
        let is_confirmed = |term| confirmations.wait(1, term, read, &members).now_or_never().is_some();
        for (node, term, round, what) in [
            (3, 7, before, "a request from before the read"),
            (3, 6, after, "an earlier term"),
            (5, 7, after, "a learner"),
            (2, 7, after, "only the old voters"),
        ] {
            confirmations.note(node, term, round);
            assert!(!is_confirmed(7), "{what}");
        }
        confirmations.note(4, 7, after);
        confirmations.note(4, 7, before);
        assert!(is_confirmed(7));
        confirmations.note(3, 9, after);
        assert!(is_confirmed(9) && !is_confirmed(7), "another node may have led in term 8");
    }
}
