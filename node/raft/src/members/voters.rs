//! Rules for the seats of voters: pure functions that choose the next change of the membership.
//!
//! A new disk takes the seat of the silent voter that had its address. Any other learner that has caught up takes a free seat, or
//! that of a voter that has been silent for `cluster.deadafter`, which then stays as a learner. At most one seat changes at a time,
//! and only if a majority of the voters answers, before and after the change. Wherever there is a choice, the voters are spread
//! over zones.
//!
//! With `cluster.voters: auto`, a voter that shuts down waits up to a minute to give up its seat.

use super::NodeChange;
use crate::{quorum, replica::compare::LATELY};
use flotilla_proto::metadata::VOTERS_MAX;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Number of voters below which a cluster with `cluster.voters: auto` does not shrink.
pub(crate) const ELASTIC_MIN: usize = 3;

/// State of the members, as this node knows it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The voters. During a change of the voters, those after it.
    pub voters: BTreeSet<u64>,
    /// True during a change of the voters.
    pub is_joint: bool,
    /// True if this node leads, the last membership is committed, and the state contains all that earlier leaders have committed.
    pub is_settled: bool,
    /// Addresses of all members.
    pub addresses: BTreeMap<u64, String>,
    /// Zones of the members that have told one.
    pub zones: BTreeMap<u64, String>,
    /// Id of this node.
    pub me: u64,
    /// Number of voters that the cluster should have.
    pub wanted: usize,
    /// Members that follow the log without delay.
    pub caught_up: BTreeSet<u64>,
    /// Members that do not answer now, and the time for which this has lasted.
    pub silent: BTreeMap<u64, Duration>,
    /// Members whose disk is full or does not respond, or that are about to stop.
    pub unfit: BTreeSet<u64>,
    /// Unfit members whose disk works: they are about to stop. Empty unless `is_elastic`.
    pub leaving: BTreeSet<u64>,
    /// Time after which a silent voter loses its seat; `None` if it keeps it.
    pub dead_after: Option<Duration>,
    /// Time after which a silent learner is removed; `None` if it stays.
    pub forget_after: Option<Duration>,
    /// True if the number of voters follows that of the nodes.
    pub is_elastic: bool,
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Replace the set of voters. Nodes that lose their seats become learners if `retain`; otherwise they are removed.
    Vote { voters: BTreeSet<u64>, retain: bool },
    /// Remove a learner.
    Remove(u64),
    /// Hand leadership over to this voter; `None` for the best one.
    HandOver(Option<u64>),
}

impl Facts {
    /// Learners that can become voters.
    fn ready(&self) -> Vec<u64> {
        let learners = self.addresses.keys().copied().filter(|id| !self.voters.contains(id));
        learners.filter(|id| self.caught_up.contains(id) && self.is_fit(*id)).collect()
    }

    /// The learner for the seat of `loses`, or for a free one: the first of those whose zone would have the fewest voters.
    fn best_learner(&self, loses: Option<u64>) -> Option<u64> {
        let staying = self.after(None, loses);
        self.ready().into_iter().min_by_key(|id| (self.count_in_zone_of(*id, &staying), !self.zones.contains_key(id)))
    }

    /// Number of `voters` in the zone of a member; 0 if it has none.
    fn count_in_zone_of(&self, member: u64, voters: &BTreeSet<u64>) -> usize {
        let Some(zone) = self.zones.get(&member) else { return 0 };
        voters.iter().filter(|id| self.zones.get(id) == Some(zone)).count()
    }

    /// A learner, and a voter whose zone has at least two voters more than that of the learner. Each such swap makes the zones more
    /// even, so swaps end. They wait until all voters work, and all zones are known.
    fn swap_for_zones(&self) -> Option<(u64, u64)> {
        if !self.voters.iter().all(|id| self.is_fit(*id) && self.zones.contains_key(id)) {
            return None;
        }
        let count = |id: &u64| self.count_in_zone_of(*id, &self.voters);
        let new = self.ready().into_iter().filter(|id| self.zones.contains_key(id)).min_by_key(count)?;
        let old = self.weakest()?;
        (count(&old) >= count(&new) + 2).then_some((new, old))
    }

    /// True if the member answers and its disk works. Only such nodes get a seat or the leadership.
    pub(crate) fn is_fit(&self, id: u64) -> bool {
        !self.silent.contains_key(&id) && !self.unfit.contains(&id)
    }

    /// The other voter that is leaving, or else has been silent for the longest time. If all answer, one whose disk fails,
    /// or that with the highest id in the zone with the most voters.
    fn weakest(&self) -> Option<u64> {
        let others = self.voters.iter().copied().filter(|id| *id != self.me);
        others.max_by_key(|id| {
            let failure = (self.leaving.contains(id), self.silent.get(id).copied(), self.unfit.contains(id));
            (failure, self.count_in_zone_of(*id, &self.voters), *id)
        })
    }

    fn is_dead(&self, id: u64) -> bool {
        self.dead_after.is_some_and(|limit| self.silent.get(&id).is_some_and(|time| *time >= limit))
    }

    /// Largest odd number of voters that the members can fill. A silent voter counts until it is dead. A cluster of several voters
    /// never shrinks to one.
    pub(crate) fn fillable(&self) -> usize {
        let counts = |id: u64| match self.silent.contains_key(&id) {
            true => self.voters.contains(&id) && !self.is_dead(id),
            false => !self.unfit.contains(&id),
        };
        // A new disk and the one that it replaces have one address.
        let places: BTreeSet<&String> =
            self.addresses.iter().filter(|(id, _)| counts(**id)).map(|(_, at)| at).collect();
        let least = if self.voters.len() > 1 { ELASTIC_MIN } else { 1 };
        (places.len().saturating_sub(1) | 1).clamp(least, VOTERS_MAX as usize)
    }

    fn after(&self, gains: Option<u64>, loses: Option<u64>) -> BTreeSet<u64> {
        self.voters.iter().copied().filter(|id| Some(*id) != loses).chain(gains).collect()
    }

    /// Fails unless a majority of the voters answers, before and after the change. Also fails if the change would stop all writes.
    fn check(&self, after: &BTreeSet<u64>) -> Result<(), String> {
        for voters in [&self.voters, after] {
            let answering = voters.iter().copied().filter(|id| !self.silent.contains_key(id)).count();
            if !quorum::is_majority(answering, voters.len()) {
                return Err(format!(
                    "only {answering} of {} voters would answer: start the others first",
                    voters.len()
                ));
            }
        }
        // If most voters are unfit already, replacing them one by one is a way out. Removing one is not: it may be the one that
        // still accepts entries.
        let writes = |id: u64| self.is_fit(id) || self.leaving.contains(&id) && !self.silent.contains_key(&id);
        let fit = |voters: &BTreeSet<u64>| voters.iter().filter(|id| writes(**id)).count();
        if !quorum::is_majority(fit(after), after.len()) && fit(after) <= fit(&self.voters) {
            return Err("writes would depend on a voter whose disk is full or hangs: repair it first".to_owned());
        }
        Ok(())
    }
}

/// Next change that the membership needs. `None` if there is none, or if it must wait.
pub(crate) fn next_step(facts: &Facts) -> Option<Step> {
    let Facts { voters, addresses, silent, .. } = facts;
    if !facts.is_settled {
        return None;
    }
    if facts.is_joint {
        // The leader that began the change has failed. Nobody is removed: the request for that can be repeated.
        return Some(Step::Vote { voters: voters.clone(), retain: true });
    }
    if !voters.contains(&facts.me) {
        return Some(Step::HandOver(None));
    }
    let replaces = |new: u64, old: u64| {
        old < new
            && silent.contains_key(&old)
            && addresses.get(&old).is_some_and(|old| addresses.get(&new) == Some(old))
    };
    // First, so that a disk that comes back late cannot take the seat of its successor.
    let mut learners = addresses.keys().copied().filter(|id| !voters.contains(id));
    let is_forgotten = |id: &u64| facts.forget_after.zip(silent.get(id)).is_some_and(|(limit, time)| *time >= limit);
    if let Some(old) = learners.find(|old| is_forgotten(old) || addresses.keys().any(|new| replaces(*new, *old))) {
        return Some(Step::Remove(old));
    }
    let ready = facts.ready();
    let successor = |old: u64| ready.iter().copied().find(|new| replaces(*new, old));
    let lost = voters.iter().find_map(|old| successor(*old).map(|new| (new, *old)));
    let (gains, loses) = match (lost, voters.len().cmp(&facts.wanted)) {
        (Some((new, old)), _) => (Some(new), Some(old)),
        (None, Ordering::Less) => (Some(facts.best_learner(None)?), None),
        (None, Ordering::Equal) => match facts.weakest().filter(|id| facts.is_dead(*id)) {
            Some(dead) => (Some(facts.best_learner(Some(dead))?), Some(dead)),
            None => facts.swap_for_zones().map(|(new, old)| (Some(new), Some(old)))?,
        },
        (None, Ordering::Greater) => (None, Some(facts.weakest()?)),
    };
    let after = facts.after(gains, loses);
    facts.check(&after).ok()?;
    Some(Step::Vote { voters: after, retain: lost.is_none() })
}

/// Next step of a change that an operator requested; `None` if it is complete. Fails with the reason if it is not possible. The
/// membership must be settled and not joint.
pub(crate) fn step_for(facts: &Facts, change: NodeChange) -> Result<Option<Step>, String> {
    let Facts { voters, addresses, silent, me, .. } = facts;
    if !voters.contains(me) {
        return Ok(Some(Step::HandOver(None)));
    }
    let ready = facts.ready();
    let (gains, loses, retain) = match change {
        NodeChange::Transfer(Some(to)) if to == *me => return Ok(None),
        NodeChange::Transfer(to) => {
            let fits = |id: u64| id != *me && facts.is_fit(id) && to.is_none_or(|to| to == id);
            return match to {
                _ if voters.iter().any(|id| fits(*id)) => Ok(Some(Step::HandOver(to))),
                Some(to) => Err(format!("node {to} is not a voter that answers and has a working disk")),
                None => Err("no other voter answers and has a working disk".to_owned()),
            };
        }
        NodeChange::Remove(node) | NodeChange::Replace { node, .. } if !addresses.contains_key(&node) => {
            return Ok(None);
        }
        NodeChange::Remove(node) | NodeChange::Replace { node, .. } if !voters.contains(&node) => {
            return Ok(Some(Step::Remove(node)));
        }
        NodeChange::Remove(node) => {
            (facts.best_learner(Some(node)).filter(|_| voters.len() <= facts.wanted), Some(node), false)
        }
        NodeChange::Replace { node, by } => {
            let new = by.or_else(|| facts.best_learner(Some(node))).filter(|id| ready.contains(id));
            let reason = || match by {
                Some(by) => no_learner(by),
                None => {
                    "no other node has caught up: start a new node with an empty data directory, then try again".into()
                }
            };
            (Some(new.ok_or_else(reason)?), Some(node), false)
        }
        NodeChange::Resign(node) if !voters.contains(&node) => return Ok(None),
        NodeChange::Resign(node) if facts.is_elastic && voters.len() > ELASTIC_MIN => (None, Some(node), true),
        NodeChange::Resign(node) => {
            (Some(facts.best_learner(Some(node)).ok_or("no learner has caught up")?), Some(node), true)
        }
        NodeChange::Promote(node) if voters.contains(&node) => return Ok(None),
        NodeChange::Promote(node) if !ready.contains(&node) => return Err(no_learner(node)),
        NodeChange::Promote(node) if voters.len() < facts.wanted => (Some(node), None, true),
        NodeChange::Promote(node) => {
            let free = facts.weakest().filter(|id| silent.contains_key(id)).ok_or_else(|| {
                let all = voters.len();
                format!(
                    "all {all} voters answer: name the one to replace (flotillactl node replace OLD {node}), or raise the \
                     number (flotillactl cluster voters)"
                )
            })?;
            (Some(node), Some(free), true)
        }
    };
    let after = facts.after(gains, loses);
    if after.is_empty() {
        return Err(format!("node {me} is the only voter"));
    }
    facts.check(&after)?;
    if loses == Some(*me) && voters.len() > 1 {
        return Ok(Some(Step::HandOver(None)));
    }
    Ok(Some(Step::Vote { voters: after, retain }))
}

/// Counts for how long members have been silent. `heard` has the time since the last answer of each member, and zero for this
/// node. `passed` is the time since the last count. At most `passed_max` of it counts, because a node that was paused could not
/// hear the others. Nothing counts while this node hears no majority of the voters, because it may be the one that is cut off.
pub(crate) fn count_silence(
    before: &BTreeMap<u64, Duration>,
    voters: &BTreeSet<u64>,
    passed: Duration,
    passed_max: Duration,
    heard: &BTreeMap<u64, Option<Duration>>,
) -> BTreeMap<u64, Duration> {
    let is_silent = |id: &u64| heard.get(id).copied().flatten().is_none_or(|ago| ago >= LATELY);
    let hears_majority = quorum::has_majority(voters, |id| !is_silent(&id));
    let passed = if hears_majority { passed.min(passed_max) } else { Duration::ZERO };
    let count = |(id, ago): (&u64, &Option<Duration>)| {
        let counted = before.get(id).copied().unwrap_or_default() + passed;
        (*id, ago.map_or(counted, |ago| counted.min(ago)))
    };
    heard.iter().filter(|(id, _)| is_silent(id)).map(count).collect()
}

fn no_learner(node: u64) -> String {
    format!("node {node} is not a learner that has caught up, answers and has a working disk")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Voters 1, 2 and 3, and learners that have caught up. Node 1 leads.
    fn facts(learners: &[u64], silent: &[(u64, Duration)]) -> Facts {
        let ids: BTreeSet<u64> = [1, 2, 3].iter().chain(learners).copied().collect();
        Facts {
            voters: [1, 2, 3].into(),
            is_joint: false,
            is_settled: true,
            addresses: ids.iter().map(|id| (*id, format!("node-{id}:5001"))).collect(),
            me: 1,
            wanted: 3,
            caught_up: ids,
            silent: silent.iter().copied().collect(),
            unfit: BTreeSet::new(),
            dead_after: Some(10 * MINUTE),
            ..Facts::default()
        }
    }

    #[test]
    fn the_number_of_voters_can_follow_the_nodes() {
        let five = |silent: &[(u64, Duration)]| Facts {
            voters: (1..=5).collect(),
            is_elastic: true,
            ..facts(&[4, 5], silent)
        };
        assert_eq!([&[][..], &[4], &[4, 5], &[4, 5, 6, 7, 8, 9]].map(|ids| facts(ids, &[]).fillable()), [3, 3, 5, 7]);
        assert_eq!(facts(&[4, 5], &[(5, SECOND)]).fillable(), 3, "a silent learner fills no seat");
        assert_eq!([&[(5, SECOND)], &[(5, 10 * MINUTE)]].map(|silent| five(silent).fillable()), [5, 3]);
        assert_eq!(facts(&[], &[(3, 10 * MINUTE)]).fillable(), 3);
        let alone = |ids: &[u64]| {
            let addresses = ids.iter().map(|id| (*id, id.to_string())).collect();
            Facts { voters: [1].into(), addresses, ..Facts::default() }.fillable()
        };
        assert_eq!([&[1][..], &[1, 2], &[1, 2, 3]].map(alone), [1, 1, 3]);
        assert_eq!(step_for(&five(&[]), NodeChange::Resign(5)), Ok(vote([1, 2, 3, 4], true)));
        assert!(step_for(&Facts { is_elastic: true, ..facts(&[], &[]) }, NodeChange::Resign(3)).is_err());
    }

    #[test]
    fn two_voters_can_leave_while_a_third_is_down() {
        let mut facts = Facts { voters: (1..=5).collect(), is_elastic: true, ..facts(&[4, 5], &[(2, SECOND)]) };
        (facts.unfit, facts.leaving) = ([4, 5].into(), [4, 5].into());
        assert_eq!((facts.fillable(), next_step(&facts)), (3, vote([1, 2, 3, 4], true)));
        facts.voters.remove(&5);
        assert_eq!(step_for(&facts, NodeChange::Resign(4)), Ok(vote([1, 2, 3], true)));
    }

    #[test]
    fn only_learners_are_forgotten() {
        let step = |silent: &[(u64, Duration)]| next_step(&Facts { forget_after: Some(MINUTE), ..facts(&[4], silent) });
        assert_eq!(
            [&[(4, SECOND)], &[(4, MINUTE)], &[(3, MINUTE)]].map(|silent| step(silent)),
            [None, Some(Step::Remove(4)), None]
        );
        assert_eq!(next_step(&facts(&[4], &[(4, 1_000 * MINUTE)])), None);
    }

    fn vote<const N: usize>(voters: [u64; N], retain: bool) -> Option<Step> {
        Some(Step::Vote { voters: voters.into(), retain })
    }

    #[test]
    fn the_seat_of_a_dead_voter_goes_to_a_learner() {
        let dead = [(3, 10 * MINUTE)];
        assert_eq!(next_step(&facts(&[], &dead)), None, "no learner");
        assert_eq!(next_step(&facts(&[4], &[])), None, "all answer");
        assert_eq!(next_step(&facts(&[4], &[(3, 9 * MINUTE)])), None, "not dead yet");
        assert_eq!(next_step(&facts(&[4], &dead)), vote([1, 2, 4], true));
        assert_eq!(next_step(&facts(&[4], &[(2, 10 * MINUTE), (3, 11 * MINUTE)])), None, "no quorum");
        assert_eq!(next_step(&facts(&[4, 5], &[(3, 10 * MINUTE), (4, SECOND)])), vote([1, 2, 5], true));
        assert_eq!(next_step(&Facts { dead_after: None, ..facts(&[4], &dead) }), None);
        assert_eq!(next_step(&Facts { caught_up: [1, 2].into(), ..facts(&[4], &dead) }), None);
        assert_eq!(next_step(&Facts { unfit: [4].into(), ..facts(&[4, 5], &dead) }), vote([1, 2, 5], true));
        assert_eq!(next_step(&Facts { is_settled: false, ..facts(&[4], &dead) }), None);
    }

    #[test]
    fn a_new_disk_takes_the_seat_of_the_silent_voter_at_its_address() {
        let mut facts = facts(&[4, 5], &[]);
        facts.addresses.insert(5, facts.addresses[&3].clone());
        assert_eq!(next_step(&facts), None, "node 3 has moved and answers");
        facts.silent.insert(3, SECOND);
        assert_eq!(next_step(&facts), vote([1, 2, 5], false));
        // The old disk returns as a learner after its successor has become a voter.
        facts.voters = [1, 2, 5].into();
        assert_eq!(next_step(&facts), Some(Step::Remove(3)));
    }

    #[test]
    fn the_number_of_voters_follows_the_wanted_one() {
        assert_eq!(next_step(&Facts { wanted: 5, ..facts(&[4, 5], &[]) }), vote([1, 2, 3, 4], true));
        assert_eq!(next_step(&Facts { wanted: 1, ..facts(&[], &[]) }), vote([1, 2], true));
        assert_eq!(next_step(&Facts { wanted: 1, ..facts(&[], &[(2, SECOND)]) }), vote([1, 3], true));
        assert_eq!(next_step(&Facts { wanted: 1, unfit: [2].into(), ..facts(&[], &[]) }), vote([1, 3], true));
        assert_eq!(next_step(&Facts { wanted: 1, me: 3, ..facts(&[], &[]) }), vote([1, 3], true));
    }

    /// Gives node N the zone that the Nth letter names; a space for none.
    fn in_zones(letters: &str, facts: Facts) -> Facts {
        let zones = (1..).zip(letters.chars()).filter(|(_, zone)| *zone != ' ');
        Facts { zones: zones.map(|(id, zone)| (id, zone.to_string())).collect(), ..facts }
    }

    #[test]
    fn voters_spread_over_zones() {
        let spare = || facts(&[4, 5], &[]);
        for (zones, facts, expected) in [
            ("aabbc", spare(), vote([1, 3, 5], true)),
            ("aabab", spare(), None),
            ("abcde", spare(), None),
            ("aab  ", spare(), None),
            ("aa bc", spare(), None),
            ("aabbc", facts(&[4, 5], &[(3, SECOND)]), None),
            ("aabbc", Facts { unfit: [5].into(), ..spare() }, None),
            ("abcac", facts(&[4, 5], &[(3, 10 * MINUTE)]), vote([1, 2, 5], true)),
            ("abc c", facts(&[4, 5], &[(3, 10 * MINUTE)]), vote([1, 2, 5], true)),
            ("abcad", Facts { wanted: 5, ..spare() }, vote([1, 2, 3, 5], true)),
            ("aabcd", Facts { voters: (1..=4).collect(), ..spare() }, vote([1, 3, 4], true)),
        ] {
            assert_eq!(next_step(&in_zones(zones, facts)), expected, "{zones}");
        }
        let facts = in_zones("abcac", spare());
        assert_eq!(step_for(&facts, NodeChange::Resign(3)), Ok(vote([1, 2, 5], true)));
        assert_eq!(step_for(&facts, NodeChange::Remove(3)), Ok(vote([1, 2, 5], false)));
    }

    #[test]
    fn an_interrupted_change_is_finished_and_removes_nobody() {
        let joint = Facts { is_joint: true, ..facts(&[4], &[(2, MINUTE), (3, MINUTE)]) };
        assert_eq!(next_step(&joint), vote([1, 2, 3], true));
        assert_eq!(next_step(&Facts { me: 4, ..facts(&[4], &[]) }), Some(Step::HandOver(None)));
    }

    #[test]
    fn requests_of_operators_are_checked() {
        use NodeChange::{Promote, Remove, Replace, Resign, Transfer};
        let replace = |node, by| Replace { node, by };
        let (all, spare) = (facts(&[], &[]), facts(&[4, 5], &[]));
        for (facts, change, expected) in [
            (&all, Remove(9), None),
            (&all, Remove(3), vote([1, 2], false)),
            (&all, Remove(1), Some(Step::HandOver(None))),
            (&spare, Remove(3), vote([1, 2, 4], false)),
            (&spare, Remove(4), Some(Step::Remove(4))),
            (&spare, replace(3, Some(5)), vote([1, 2, 5], false)),
            (&spare, replace(3, None), vote([1, 2, 4], false)),
            (&Facts { unfit: [1, 2, 3].into(), ..spare.clone() }, replace(3, None), vote([1, 2, 4], false)),
            (&spare, Promote(2), None),
            (&Facts { unfit: [3, 4].into(), ..spare.clone() }, Resign(3), vote([1, 2, 5], true)),
            (&spare, Resign(1), Some(Step::HandOver(None))),
            (&spare, Resign(4), None),
            (&facts(&[4], &[(3, SECOND)]), Promote(4), vote([1, 2, 4], true)),
            (&Facts { wanted: 5, ..spare.clone() }, Promote(5), vote([1, 2, 3, 5], true)),
            (&all, Transfer(Some(1)), None),
            (&all, Transfer(Some(2)), Some(Step::HandOver(Some(2)))),
            (&all, Transfer(None), Some(Step::HandOver(None))),
            (&Facts { voters: [1].into(), ..spare.clone() }, replace(1, Some(4)), vote([4], false)),
        ] {
            assert_eq!(step_for(facts, change), Ok(expected), "{change:?} {facts:?}");
        }
        for (facts, change, reason) in [
            (&all, replace(3, None), "no other node has caught up"),
            (&spare, replace(3, Some(2)), "node 2 is not a learner"),
            (&spare, Promote(4), "all 3 voters answer"),
            (&Facts { unfit: [2].into(), ..all.clone() }, Remove(3), "whose disk is full"),
            (&Facts { unfit: [2, 3].into(), ..all.clone() }, Remove(2), "whose disk is full"),
            (&all, Resign(3), "no learner has caught up"),
            (&all, Promote(9), "node 9 is not a learner"),
            (&facts(&[], &[(3, SECOND)]), Remove(2), "only 1 of 2 voters would answer"),
            (&facts(&[], &[(3, SECOND)]), Transfer(Some(3)), "node 3 is not a voter that answers"),
            (&Facts { unfit: [2, 3].into(), ..all.clone() }, Transfer(None), "no other voter answers"),
            (&Facts { voters: [1].into(), ..facts(&[], &[(2, SECOND), (3, SECOND)]) }, Remove(1), "is the only voter"),
        ] {
            let refusal = step_for(facts, change).expect_err("refused");
            assert!(refusal.contains(reason), "{change:?}: {refusal}");
        }
    }

    #[test]
    fn a_pause_of_an_hour_counts_one_second() {
        let hour = 60 * MINUTE;
        let count = |before: &BTreeMap<u64, Duration>, passed, ago| {
            let now = Some(Duration::ZERO);
            count_silence(before, &[1, 2, 3].into(), passed, SECOND, &[(1, now), (2, ago), (3, now)].into())
        };
        let silent = count(&BTreeMap::new(), hour, Some(hour));
        assert_eq!(silent, BTreeMap::from([(2, SECOND)]));
        assert_eq!(count(&silent, SECOND / 2, None), BTreeMap::from([(2, SECOND * 3 / 2)]));
        assert_eq!(count(&silent, SECOND / 2, Some(SECOND)), BTreeMap::new(), "it has answered");
        let answered = count(&BTreeMap::from([(2, hour)]), SECOND, Some(2 * SECOND));
        assert_eq!(answered, BTreeMap::from([(2, 2 * SECOND)]), "it has answered in the meantime");
    }

    #[test]
    fn a_node_that_hears_no_majority_counts_nothing() {
        let before = BTreeMap::from([(3, MINUTE)]);
        let count = |second: Duration| {
            let heard = [(1, Some(Duration::ZERO)), (2, Some(second)), (3, Some(MINUTE * 20))];
            count_silence(&before, &[1, 2, 3].into(), SECOND, SECOND, &heard.into())
        };
        assert_eq!(count(SECOND), BTreeMap::from([(3, MINUTE + SECOND)]));
        assert_eq!(count(MINUTE), BTreeMap::from([(2, Duration::ZERO), (3, MINUTE)]));
    }

    /// Random members 1 to 9. The first voter is the leader.
    fn any_facts() -> impl Strategy<Value = Facts> {
        let member = (0..4_u8, prop::option::of(0..20_u64), any::<bool>(), 0..12_u8);
        (prop::collection::vec(member, 9), 1..8_usize).prop_map(|(members, wanted)| {
            let mut facts = Facts { is_settled: true, wanted, dead_after: Some(10 * MINUTE), ..Facts::default() };
            for (id, (kind, silent, has_log, address)) in (1..).zip(members) {
                if kind == 0 {
                    continue;
                }
                facts.addresses.insert(id, address.to_string());
                if kind > 1 {
                    facts.voters.insert(id);
                }
                if has_log {
                    facts.caught_up.insert(id);
                }
                if let Some(minutes) = silent {
                    facts.silent.insert(id, MINUTE * minutes as u32);
                }
            }
            facts.me = facts.voters.first().copied().unwrap_or(0);
            facts.silent.remove(&facts.me);
            facts
        })
    }

    fn answers(facts: &Facts, voters: &BTreeSet<u64>) -> bool {
        voters.iter().filter(|id| !facts.silent.contains_key(*id)).count() * 2 > voters.len()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn swaps_end_when_no_zone_with_a_learner_has_two_voters_less_than_another(zones in "[a-d]{9}", wanted in 3..8_usize) {
            let mut facts = in_zones(&zones, Facts { wanted, ..facts(&[4, 5, 6, 7, 8, 9], &[]) });
            for _ in 0..9 {
                if let Some(Step::Vote { voters, .. }) = next_step(&facts) {
                    facts.voters = voters;
                }
            }
            prop_assert_eq!((next_step(&facts), facts.voters.len()), (None, wanted));
            let count = |id: &u64| facts.count_in_zone_of(*id, &facts.voters);
            prop_assert!(facts.voters.iter().map(count).max() <= facts.ready().iter().map(|id| count(id) + 1).min());
        }

        #[test]
        fn a_majority_answers_before_and_after_each_change(
            facts in any_facts(),
            zones in "[a-c ]{9}",
            node in 1..10_u64,
            by in 1..10_u64,
        ) {
            let facts = in_zones(&zones, facts);
            let changes = [
                NodeChange::Remove(node),
                NodeChange::Replace { node, by: None },
                NodeChange::Replace { node, by: Some(by) },
                NodeChange::Promote(node),
                NodeChange::Resign(node),
            ];
            let requested = changes.iter().filter_map(|change| step_for(&facts, *change).ok().flatten());
            for (number, step) in next_step(&facts).into_iter().map(|step| (0, step)).chain((1..).zip(requested)) {
                let Step::Vote { voters, .. } = step else { continue };
                prop_assert!(answers(&facts, &facts.voters) && answers(&facts, &voters), "{:?}", voters);
                let (new, old) = (voters.difference(&facts.voters).count(), facts.voters.difference(&voters).count());
                prop_assert!(new <= 1 && old <= 1, "more than one seat changes");
                prop_assert!(voters.contains(&facts.me) || number > 0 && facts.voters.len() == 1, "the leader keeps its seat");
            }
        }
    }
}
