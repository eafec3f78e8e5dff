//! Model check of the comparison of histories, with the production [`History`] and [`judge`]. Every entry is a tick, and one of
//! them also records an object. Node 0 may apply this entry wrongly, so that its sweep would delete the object. The checker tries
//! every order in which three nodes apply entries, and in which node 0 compares, restarts and sweeps. Any answer may be lost.

use crate::{
    replica::compare::judge,
    storage::history::{History, MARKS_MAX},
    store::AGREEMENT_TICKS,
    types::{LeaderId, LogId},
};
use stateright::{Checker as _, HasDiscoveries, Model, Property};

/// The entry that records the object.
const RECORD: usize = 2;
/// Ticks until the sweep deletes an object that is not recorded. A node that lags behind can confirm a history for as long as the
/// marks reach back, and this agreement is then valid for some more ticks. The real delay is far longer.
const SWEEP_DELAY: usize = MARKS_MAX + AGREEMENT_TICKS as usize;
const LAST: usize = RECORD + SWEEP_DELAY;
/// All combinations of answers from the two other nodes; `false` is a lost answer.
const ANSWERS: [[bool; 2]; 4] = [[false, false], [true, false], [false, true], [true, true]];

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    committed: usize,
    applied: [usize; 3],
    /// Node 0 has not recorded the object. The following fields are about this node too.
    is_wrong: bool,
    is_down: bool,
    /// Ticks since the last agreement, as long as it is valid.
    agreement: Option<u32>,
    /// A majority had another history.
    was_outvoted: bool,
    has_swept: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Tick,
    Apply(usize),
    ApplyWrongly,
    Compare([bool; 2]),
    Restart([bool; 2]),
    Sweep,
}

/// A rule that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// The hash covers only the ids of entries, not their changes.
    HashesIds,
    /// A node stops if any other node differs.
    BelievesOne,
    /// A node that is not outvoted counts as agreed.
    AgreesAlone,
    /// A node keeps running although it was outvoted.
    GoesOn,
    /// A starting node does not remember that it was outvoted.
    Forgets,
    /// The sweep does not need an agreement.
    SweepsUnagreed,
    /// An agreement is valid for one more tick.
    AgreesLonger,
}

struct Rules {
    mutant: Option<Mutant>,
    /// The history after each number of entries, for a right and for a wrong node.
    histories: [Vec<History>; 2],
}

impl Rules {
    fn new(mutant: Option<Mutant>) -> Self {
        let histories = [false, true].map(|is_wrong| {
            let mut histories = vec![History::default()];
            for index in 1..=LAST {
                let mut history = histories[index - 1].clone();
                let records = index == RECORD && !is_wrong && mutant != Some(Mutant::HashesIds);
                let id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: index as u64 };
                history.add(id, [u8::from(records); 32]);
                history.mark(id.index);
                histories.push(history);
            }
            histories
        });
        Self { mutant, histories }
    }

    fn lacks(&self, rule: Mutant) -> bool {
        self.mutant == Some(rule)
    }

    fn verdict(&self, world: &World, node: usize, answers: [bool; 2]) -> Option<bool> {
        let history = |node: usize| &self.histories[usize::from(node == 0 && world.is_wrong)][world.applied[node]];
        let heard = (0..3).filter(|other| *other != node).zip(answers).filter(|(_, answers)| *answers);
        let opinions: Vec<_> = heard.map(|(other, _)| history(node).agrees_with(history(other))).collect();
        if self.lacks(Mutant::BelievesOne) && opinions.contains(&Some(false)) {
            return Some(false);
        }
        judge(3, true, opinions).or(self.lacks(Mutant::AgreesAlone).then_some(true))
    }
}

impl Model for Rules {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        // Any one node may lag behind. The other two apply each entry before the next tick.
        let current = world.applied.iter().filter(|applied| **applied == world.committed).count();
        if current >= 2 && world.committed < LAST {
            acts.push(Act::Tick);
        }
        let running = usize::from(world.is_down)..3;
        acts.extend(running.filter(|node| world.applied[*node] < world.committed).map(Act::Apply));
        acts.extend(ANSWERS.map(Act::Restart));
        if world.is_down {
            return;
        }
        acts.extend(ANSWERS.map(Act::Compare));
        if world.applied[0] + 1 == RECORD && world.committed >= RECORD {
            acts.push(Act::ApplyWrongly);
        }
        if world.applied[0] == LAST && (world.agreement.is_some() || self.lacks(Mutant::SweepsUnagreed)) {
            acts.push(Act::Sweep);
        }
    }

    fn next_state(&self, world: &World, act: Act) -> Option<World> {
        let mut next = world.clone();
        match act {
            Act::Tick => {
                next.committed += 1;
                let valid = AGREEMENT_TICKS + u32::from(self.lacks(Mutant::AgreesLonger));
                next.agreement = world.agreement.map(|age| age + 1).filter(|age| *age <= valid);
            }
            Act::Apply(node) => next.applied[node] += 1,
            Act::ApplyWrongly => (next.applied[0], next.is_wrong) = (RECORD, true),
            Act::Compare(answers) => match self.verdict(world, 0, answers) {
                Some(true) => next.agreement = Some(0),
                Some(false) => (next.was_outvoted, next.is_down) = (true, !self.lacks(Mutant::GoesOn)),
                None => {}
            },
            Act::Restart(answers) => {
                let is_outvoted = self.verdict(world, 0, answers) == Some(false);
                next.is_down = is_outvoted || world.was_outvoted && !self.lacks(Mutant::Forgets);
                next.was_outvoted |= is_outvoted;
                next.agreement = None;
            }
            Act::Sweep => next.has_swept = true,
        }
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the object stays", |_, world: &World| !(world.has_swept && world.is_wrong)),
            Property::always("an outvoted state is not used", |_, world: &World| world.is_down || !world.was_outvoted),
            Property::always("a right node goes on", |rules: &Self, world: &World| {
                let mut right = usize::from(world.is_wrong)..3;
                right.all(|node| ANSWERS.iter().all(|answers| rules.verdict(world, node, *answers) != Some(false)))
            }),
            Property::sometimes("a wrong node is outvoted", |_, world: &World| world.was_outvoted),
            Property::sometimes("a right node sweeps", |_, world: &World| world.has_swept),
        ]
    }
}

#[test]
fn a_node_with_another_history_deletes_nothing_and_stops_no_other_node() {
    let checker = Rules::new(None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_of_the_comparison_is_needed() {
    for (mutant, property) in [
        (Mutant::HashesIds, "the object stays"),
        (Mutant::BelievesOne, "a right node goes on"),
        (Mutant::AgreesAlone, "the object stays"),
        (Mutant::GoesOn, "an outvoted state is not used"),
        (Mutant::Forgets, "an outvoted state is not used"),
        (Mutant::SweepsUnagreed, "the object stays"),
        (Mutant::AgreesLonger, "the object stays"),
    ] {
        let checker = Rules::new(Some(mutant)).checker().finish_when(HasDiscoveries::AnyOf([property].into()));
        assert!(checker.spawn_bfs().join().discovery(property).is_some(), "{mutant:?} survives: {property}");
    }
}
