//! Model check of `rules`. The checker tries every order of switches, a recovery, outages of the stores, and looks of a node that
//! may have missed all of these. `fencing::model` then covers who owns the store that the node has chosen. A mutant hides one
//! fact from the rules.

use super::rules::promotion;
use crate::storage::marker::{Marker, Role};
use flotilla_metadata::View;
use flotilla_proto::wire::metadata as wire;
use stateright::{Checker as _, HasDiscoveries, Model, Property};

const GENERATION_MAX: u64 = 3;
/// The node's cluster, the one that is recovered from it, and one of another registry.
const OURS: &str = "ours";
const RECOVERED: &str = "recovered";
const STRANGER: &str = "stranger";

const FINDS: &str = "a node that can read the primary uses it";
const COPY: &str = "the cluster's copy is never its primary";
const OWN: &str = "no store of another registry is chosen";
const FORWARD: &str = "a node never returns to a store that it knows to be replaced";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    stores: [Store; 2],
    /// The store that takes the pushes.
    primary: usize,
    /// The one that the node takes for it.
    chosen: usize,
    /// The generation in the node's metadata.
    recorded: u64,
    /// The one that it last found in the chosen store, since its start.
    seen: u64,
    broken: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Store {
    owner: &'static str,
    generation: u64,
    is_copy: bool,
    is_readable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Switch,
    /// The leader marks the other store as its copy.
    Claim,
    Recover,
    /// The generation reaches the node through the log.
    Record,
    ToggleStore(usize),
    /// The node, or a command, begins with the order of the configuration.
    Restart,
    Look,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    HasNoRecord,
    IgnoresSuccessor,
    IgnoresCopies,
    TrustsAnyRegistry,
    ForgetsGeneration,
    ForgetsLastLook,
}

struct Rules(Option<Mutant>);

impl Rules {
    fn lacks(&self, rule: Mutant) -> bool {
        self.0 == Some(rule)
    }

    fn read(&self, store: Store) -> Option<Marker> {
        let is_original = store.generation == 0 && !store.is_copy;
        let registry = match store.owner {
            _ if is_original => String::new(),
            RECOVERED if self.lacks(Mutant::IgnoresSuccessor) => String::new(),
            STRANGER if !self.lacks(Mutant::TrustsAnyRegistry) => View::site_id_of(STRANGER),
            _ => View::site_id_of(OURS),
        };
        let copy = (store.is_copy && !self.lacks(Mutant::IgnoresCopies)).then_some(1);
        let role = Role { generation: store.generation, registry, copy, unchecked: None };
        store.is_readable.then(|| Marker { role, ..record_of(store.owner, 0).into() })
    }

    fn look(&self, world: &mut World) {
        let generation = if self.lacks(Mutant::ForgetsGeneration) { 0 } else { world.recorded };
        let record = Some(record_of(OURS, generation)).filter(|_| !self.lacks(Mutant::HasNoRecord));
        let primary = self.read(world.stores[world.chosen]);
        let secondary = self.read(world.stores[1 - world.chosen]);
        let seen = if self.lacks(Mutant::ForgetsLastLook) { 0 } else { world.seen };
        let swaps = promotion(secondary.as_ref(), primary.as_ref(), record.as_ref(), seen).is_some();
        world.chosen ^= usize::from(swaps);

        let chosen = world.stores[world.chosen];
        // A marker of the recovered cluster closes the node's fence, in whichever store it is.
        let is_fenced = chosen.is_readable && chosen.owner == RECOVERED;
        let promises = [
            (OWN, chosen.owner != STRANGER),
            (COPY, !(chosen.is_readable && chosen.is_copy && chosen.owner == OURS)),
            (FINDS, world.chosen == world.primary || !world.stores[world.primary].is_readable || is_fenced),
            (FORWARD, !swaps || chosen.generation >= world.recorded.max(world.seen)),
        ];
        world.broken = promises.into_iter().find(|(_, holds)| !holds).map(|(promise, _)| promise);

        if chosen.is_readable {
            world.seen = chosen.generation;
        }
    }
}

fn record_of(cluster: &str, generation: u64) -> wire::Store {
    wire::Store { cluster_id: cluster.to_owned(), generation, ..wire::Store::default() }
}

impl Model for Rules {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        let original = Store { owner: OURS, generation: 0, is_copy: false, is_readable: true };
        let others = [Store { is_copy: true, ..original }, Store { owner: STRANGER, generation: 1, ..original }];
        others
            .map(|other| World { stores: [original, other], primary: 0, chosen: 0, recorded: 0, seen: 0, broken: None })
            .into()
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        use Act::*;
        if world.broken.is_none() {
            acts.extend([Switch, Claim, Recover, Record, ToggleStore(0), ToggleStore(1), Restart, Look]);
        }
    }

    fn next_state(&self, before: &World, act: Act) -> Option<World> {
        let mut world = before.clone();
        let primary = world.stores[world.primary];
        let other = &mut world.stores[1 - world.primary];
        match act {
            Act::Switch if other.is_copy && primary.generation < GENERATION_MAX => {
                *other = Store { generation: primary.generation + 1, is_readable: other.is_readable, ..primary };
                world.primary ^= 1;
            }
            Act::Claim if other.owner != STRANGER => {
                *other = Store { is_copy: true, is_readable: other.is_readable, ..primary }
            }
            Act::Recover => world.stores[world.primary].owner = RECOVERED,
            Act::Record if primary.owner == OURS => world.recorded = primary.generation,
            Act::ToggleStore(store) => world.stores[store].is_readable ^= true,
            Act::Restart => {
                world.chosen = 0;
                world.seen = 0;
            }
            Act::Look => self.look(&mut world),
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(FINDS, |_, world: &World| world.broken != Some(FINDS)),
            Property::always(COPY, |_, world: &World| world.broken != Some(COPY)),
            Property::always(OWN, |_, world: &World| world.broken != Some(OWN)),
            Property::always(FORWARD, |_, world: &World| world.broken != Some(FORWARD)),
            Property::sometimes("an old node meets its successor", |_, world: &World| {
                world.stores.map(|store| store.owner) == [OURS, RECOVERED] && world.chosen == 1
            }),
        ]
    }
}

#[test]
fn nodes_and_commands_find_the_primary() {
    let checker = Rules(None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_for_the_roles_is_needed() {
    for (mutant, property) in [
        (Mutant::HasNoRecord, FINDS),
        (Mutant::IgnoresSuccessor, FINDS),
        (Mutant::IgnoresCopies, COPY),
        (Mutant::TrustsAnyRegistry, OWN),
        (Mutant::ForgetsGeneration, FORWARD),
        (Mutant::ForgetsLastLook, FORWARD),
    ] {
        let checker = Rules(Some(mutant)).checker().finish_when(HasDiscoveries::AnyOf([property].into()));
        assert!(checker.spawn_bfs().join().discovery(property).is_some(), "{mutant:?} survives: {property}");
    }
}
