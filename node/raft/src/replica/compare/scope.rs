//! Selects the members that a node asks in a round of comparisons.
//!
//! A voter asks all, because it may have to lead. A learner usually skips the other learners, so that its traffic does not grow
//! with their number. It asks them in two cases: while no voter serves, because they may then know of a leader or have newer
//! entries; and for a while after some code has needed their answers ([`Scope::include_all`]).

use super::{ANSWER_TIMEOUT, Heard};
use crate::types::StoredMembership;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

/// Time for which all members are asked after [`Scope::include_all`]. Of a series of callers, only the first has to wait.
const DEMAND_LIFE: Duration = Duration::from_secs(10);
/// Longest wait for a round with all members: the running round, the next one, and some slack.
const FULL_ROUND_MAX: Duration = ANSWER_TIMEOUT.saturating_mul(3);

#[derive(Default)]
pub(crate) struct Scope {
    /// The members that the last finished round has left out.
    skipped: watch::Sender<BTreeSet<u64>>,
    last_demand: Mutex<Option<Instant>>,
    /// Begins the next round at once.
    pub(super) round_wanted: Notify,
}

impl Scope {
    /// The members that the next round of the node `me` leaves out. `last_round` has the answers of the one before.
    pub(super) fn to_skip(
        &self,
        me: u64,
        membership: &StoredMembership,
        last_round: &BTreeMap<u64, Heard>,
    ) -> BTreeSet<u64> {
        let learners = || membership.membership().non_write_voter_ids();
        let is_learner = learners().any(|id| id == me);
        let a_voter_serves = membership.voter_ids().filter_map(|id| last_round.get(&id)).any(|it| it.answer.serves);
        let is_in_demand = self.last_demand.lock().is_some_and(|at| at.elapsed() < DEMAND_LIFE);

        if is_learner && a_voter_serves && !is_in_demand {
            learners().filter(|id| *id != me).collect()
        } else {
            BTreeSet::new()
        }
    }

    /// Call it when the answers of a round are recorded.
    pub(super) fn finish_round(&self, skipped: BTreeSet<u64>) {
        self.skipped.send_replace(skipped);
    }

    /// True if `node` has no recent answer only because it is not asked.
    pub(crate) fn skips(&self, node: u64) -> bool {
        self.skipped.borrow().contains(&node)
    }

    /// Waits until each member has recently been asked, but at most for [`FULL_ROUND_MAX`]. A voter does not wait.
    pub(crate) async fn include_all(&self) {
        *self.last_demand.lock() = Some(Instant::now());
        if self.skipped.borrow().is_empty() {
            return;
        }

        self.round_wanted.notify_one();
        // A node that stops runs no further round. The skipped members then seem silent.
        _ = timeout(FULL_ROUND_MAX, self.skipped.subscribe().wait_for(BTreeSet::is_empty)).await;
    }
}
