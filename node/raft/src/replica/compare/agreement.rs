//! Knowledge of a node about the other members, from their answers to comparisons.

use super::{Heard, LATELY, judge, scope::Scope};
use crate::{
    measures::Measures,
    net::peers::LocalNode,
    replica::{
        old_disk::Known,
        step::{Log, Role},
    },
    storage::history::History,
    types::{LogId, StoredMembership, log_id_from_wire},
};
use flotilla_proto::wire::cluster as wire;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// Time after which a node that no other node reaches counts as cut off. After a pause of its process, the other nodes need a
/// moment to reach it again.
const CUT_OFF: Duration = Duration::from_secs(1);

/// Latest answers of the other members.
#[derive(Default)]
pub struct Agreement {
    committed: Mutex<Known>,
    /// Last entry of the archive, if this node lacked it at its start.
    archived: Mutex<Option<LogId>>,
    pub(super) at: Mutex<Option<Instant>>,
    /// Last answer of each member, and the time when it arrived.
    heard: Mutex<BTreeMap<u64, (Instant, wire::CompareResponse)>>,
    /// Start of the time in which other nodes run but none of them reaches this node.
    unreached: Mutex<Option<Instant>>,
    /// Time of the last response from the address of another member, including refused connections.
    pub(super) contact: Mutex<Option<Instant>>,
    /// Time and reason of the last refusal of a member to answer this node.
    pub(super) refused: Mutex<Option<(Instant, String)>>,
    /// Members whose last answer had another history. True for those against which a majority has decided.
    differing: Mutex<BTreeMap<u64, bool>>,
    /// Their delays and clocks.
    pub measures: Measures,
    /// Selects those that are asked.
    pub(crate) scope: Scope,
}

impl Agreement {
    /// Last entry that any node knows to be committed.
    pub fn committed(&self) -> Known {
        *self.committed.lock()
    }

    /// Records the last entry of the archive.
    pub(crate) fn record_archived(&self, end: LogId) {
        *self.archived.lock() = Some(end);
        self.committed.lock().note([end]);
    }

    /// True if neither a log that ends at the index `last`, nor that of a voter that answers, has the last entry of the archive.
    pub(crate) fn lacks_archived(&self, last: u64) -> bool {
        let Some(end) = self.archived.lock().filter(|end| last < end.index) else { return false };
        !self.lately().iter().any(|(id, answer)| Log::of(*id, answer).has(Role::Voter, end))
    }

    /// Records the committed entries of the nodes that have this node's history.
    pub(crate) fn record_committed(&self, heard: &BTreeMap<u64, Heard>) {
        let same = heard.iter().filter(|(id, _)| !self.differs(**id));
        let committed = same.filter_map(|(_, heard)| heard.answer.committed.as_ref()).map(log_id_from_wire);
        self.committed.lock().note(committed);
    }

    /// Time since a majority last had the same history. `None` if there was no agreement since the start.
    pub fn age(&self) -> Option<Duration> {
        self.at.lock().map(|at| at.elapsed())
    }

    /// Compares this node's `history` with the answers, and records who differs. Returns the verdict of [`judge`].
    pub(crate) fn weigh(
        &self,
        me: &LocalNode,
        membership: &StoredMembership,
        history: &History,
        heard: &BTreeMap<u64, Heard>,
    ) -> Option<bool> {
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let verdict = |opinion: &dyn Fn(&Heard) -> Option<bool>| {
            let opinions = heard.iter().filter(|(id, _)| voters.contains(id)).map(|(_, heard)| opinion(heard));
            judge(voters.len(), voters.contains(&me.node_id), opinions)
        };
        let marks = |heard: &Heard| history.agrees_with(&heard.history);
        let same = |heard: &Heard| [marks(heard), heard.has_same_log].into_iter().flatten().min();
        let has_majority = verdict(&same) == Some(true);
        let mut differing = self.differing.lock();
        differing.retain(|id, _| membership.membership().get_node(id).is_some());
        for (id, heard) in heard {
            match same(heard) {
                // A learner has no voice.
                Some(false) => _ = differing.entry(*id).or_insert(!voters.contains(id)),
                Some(true) => _ = differing.remove(id),
                None => {}
            }
        }
        differing.values_mut().for_each(|is_outvoted| *is_outvoted |= has_majority);
        // Equal logs do not show that they were applied in the same way. A node that the archive may still contradict outvotes nobody.
        verdict(&|heard| match same(heard) {
            Some(false) => (!heard.answer.is_unchecked).then_some(false),
            _ => marks(heard),
        })
    }

    /// True if `node` is known to have another history.
    pub fn differs(&self, node: u64) -> bool {
        self.differing.lock().contains_key(&node)
    }

    /// Reason to serve nothing: a voter has another history, and no majority has decided yet.
    pub(crate) fn dispute(&self) -> Option<String> {
        let node = self.differing.lock().iter().find_map(|(id, is_outvoted)| (!is_outvoted).then_some(*id))?;
        Some(format!(
            "node {node} has a different history than this node, and no quorum has decided which one is right: start the other \
             voters; if their disks are lost, see flotilla recover"
        ))
    }

    /// Records the answers of a round.
    pub(crate) fn note(&self, heard: &BTreeMap<u64, Heard>) {
        let now = Instant::now();
        self.heard.lock().extend(heard.iter().map(|(id, heard)| (*id, (now, heard.answer.clone()))));
        let lately = self.lately();
        let mut unreached = self.unreached.lock();
        match !lately.is_empty() && lately.values().all(|answer| !answer.reaches_you) {
            true => _ = unreached.get_or_insert(now),
            false => *unreached = None,
        }
    }

    /// Ends a round that has left out these members. Their old answers go: the age of an answer is taken for a time of silence.
    pub(super) fn record_skipped(&self, skipped: BTreeSet<u64>) {
        self.heard.lock().retain(|id, (at, _)| !skipped.contains(id) || at.elapsed() < LATELY);
        self.scope.finish_round(skipped);
    }

    /// Recent answers of the other members.
    fn lately(&self) -> BTreeMap<u64, wire::CompareResponse> {
        let heard = self.heard.lock();
        let lately = heard.iter().filter(|(_, (at, _))| at.elapsed() < LATELY);
        lately.map(|(id, (_, answer))| (*id, answer.clone())).collect()
    }

    /// Last answer of `node`, and the time since it arrived. `None` if it has not answered since this node began to ask it.
    pub fn last(&self, node: u64) -> Option<(Duration, wire::CompareResponse)> {
        self.heard.lock().get(&node).map(|(at, answer)| (at.elapsed(), answer.clone()))
    }

    /// Reason given by a member that refuses this node, unless a member with a leader has accepted it recently. This node then
    /// counts as removed from the cluster. Nodes without a leader do not count, because they may have been removed, too.
    pub(crate) fn expelled(&self) -> Option<String> {
        let (at, reason) = self.refused.lock().clone()?;
        (at.elapsed() < LATELY && !self.others_serve()).then_some(reason)
    }

    /// True if the address of no other member has responded recently, not even with a refused connection.
    pub fn is_silent(&self) -> bool {
        self.contact.lock().is_none_or(|at| at.elapsed() >= LATELY)
    }

    /// True if `node` has answered recently.
    pub fn reaches(&self, node: u64) -> bool {
        self.heard.lock().get(&node).is_some_and(|(at, _)| at.elapsed() < LATELY)
    }

    /// True if other nodes are running but none of them reaches this node.
    pub fn is_cut_off(&self) -> bool {
        self.unreached.lock().is_some_and(|since| since.elapsed() >= CUT_OFF)
    }

    /// True if a leader has recently confirmed a read of another node.
    pub fn others_serve(&self) -> bool {
        self.lately().values().any(|answer| answer.serves)
    }

    /// True if another node has recently said that it has clients.
    pub(crate) fn others_have_clients(&self) -> bool {
        self.heard.lock().values().any(|(at, answer)| answer.has_clients && at.elapsed() < LATELY)
    }

    /// True if another node has recently said that its checkpoints fall behind.
    pub(crate) fn others_are_backlogged(&self) -> bool {
        self.heard.lock().values().any(|(at, answer)| answer.is_backlogged && at.elapsed() < LATELY)
    }

    /// True if any other node is known to be able to lead.
    pub(crate) fn any_could_lead(&self) -> bool {
        self.lately().values().any(|answer| answer.is_fit)
    }

    /// Members that have recently answered and have room for entries. `None` if none of the answers tells of a spent disk.
    pub(crate) fn with_room(&self) -> Option<BTreeSet<u64>> {
        let heard = self.heard.lock();
        let lately = || heard.iter().filter(|(_, (at, _))| at.elapsed() < LATELY);
        let with_room = || lately().filter(|(_, (_, answer))| !answer.is_spent).map(|(id, _)| *id).collect();
        lately().any(|(_, (_, answer))| answer.is_spent).then(with_room)
    }

    /// True if `node` is known to be able to lead.
    pub(crate) fn could_lead(&self, node: u64) -> bool {
        self.lately().get(&node).is_some_and(|answer| answer.is_fit)
    }
}
