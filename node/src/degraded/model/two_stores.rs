//! The same check with two stores. The node reaches no peer, so only the stores can tell it about a leader.

use super::{ARCHIVE, BOUND, CURRENT, LEAVES, OWNER, SERVES, seconds};
use crate::degraded::rules::{Facts, HEARTBEAT_INTERVAL, Reading, Verdict, decide};
use flotilla_raft::Soundness;
use stateright::{Checker as _, HasDiscoveries, Model, Property};

const PRIMARY: usize = 0;
const SECONDARY: usize = 1;
const CHANGES_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World {
    flaw: Flaw,
    /// Seconds for which a majority has served elsewhere.
    led_for: Option<u8>,
    heartbeat_in: u8,
    stores: [Store; 2],
    changes: u8,
    steady_for: u8,
    alone_for: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Store {
    is_reachable: bool,
    has_new_heartbeat: bool,
    quiet_for: u8,
    reading: Option<Reading>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    /// The leader cannot write to this store. The node always reaches the other one: without that, the rules promise nothing.
    LeaderLacks(usize),
    /// The cluster has not recorded the secondary, which so gets no heartbeats.
    UnrecordedSecondary,
    GapInSecondary,
    /// The node has started without comparing its disk with the primary.
    Unchecked,
    Removed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Second,
    ToggleMajority,
    ToggleStore(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    NeedsPrimary,
    OneQuietStoreIsEnough(usize),
    TrustsUnrecordedSecondary,
    IgnoresGapInSecondary,
    GapInSecondaryAlwaysCounts,
    AlwaysWaitsForDiskCheck,
    IgnoresRemovalInSecondary,
}

struct Rules(Option<Mutant>);

impl World {
    fn is_steady(&self) -> bool {
        self.steady_for == BOUND
    }

    fn reaches(&self, store: usize) -> bool {
        self.stores[store].is_reachable
    }

    fn pass_second(&mut self) {
        for time in [&mut self.steady_for, &mut self.alone_for].into_iter().chain(&mut self.led_for) {
            *time = BOUND.min(*time + 1);
        }

        let misses_node = self.led_for.is_some() && self.flaw != Flaw::Removed;
        self.heartbeat_in -= u8::from(misses_node);
        let is_heartbeat_due = self.heartbeat_in == 0;
        if is_heartbeat_due {
            self.heartbeat_in = HEARTBEAT_INTERVAL.as_secs() as u8;
        }

        for (number, store) in self.stores.iter_mut().enumerate() {
            let gets_heartbeats = number == PRIMARY || self.flaw != Flaw::UnrecordedSecondary;
            store.has_new_heartbeat |= is_heartbeat_due && gets_heartbeats && self.flaw != Flaw::LeaderLacks(number);
            store.pass_second(Reading {
                gets_heartbeats,
                is_ahead: number == SECONDARY && self.flaw == Flaw::GapInSecondary,
                is_removed: self.flaw == Flaw::Removed,
                ..Reading::default()
            });
        }
    }
}

impl Store {
    fn pass_second(&mut self, content: Reading) {
        if let Some(reading) = &mut self.reading {
            reading.age = seconds(BOUND).min(reading.age + seconds(1));
            self.quiet_for = BOUND.min(self.quiet_for + 1);
        }
        if !self.is_reachable {
            return;
        }

        let is_new = std::mem::take(&mut self.has_new_heartbeat);
        if is_new {
            self.quiet_for = 0;
        }
        let has_changed = self.reading.is_some_and(|before| is_new || before.has_changed);
        self.reading = Some(Reading { has_changed, unchanged_for: seconds(self.quiet_for), ..content });
    }
}

impl Rules {
    fn verdict(&self, world: &World) -> Verdict {
        let mut readings = world.stores.map(|store| store.reading);
        match (self.0, &mut readings) {
            (Some(Mutant::NeedsPrimary), [_, secondary]) => *secondary = None,
            (Some(Mutant::OneQuietStoreIsEnough(store)), readings) if world.reaches(store) => {
                readings[1 - store] = None
            }
            (Some(Mutant::TrustsUnrecordedSecondary), [_, Some(secondary)]) => secondary.gets_heartbeats = true,
            (Some(Mutant::IgnoresGapInSecondary), [_, Some(secondary)]) => secondary.is_ahead = false,
            (Some(Mutant::GapInSecondaryAlwaysCounts), [Some(primary), Some(secondary)]) => {
                primary.is_ahead = secondary.is_ahead
            }
            (Some(Mutant::AlwaysWaitsForDiskCheck), [primary, secondary]) => *primary = primary.or(*secondary),
            (Some(Mutant::IgnoresRemovalInSecondary), [_, Some(secondary)]) => secondary.is_removed = false,
            _ => {}
        }

        decide(Facts {
            disk: if world.flaw == Flaw::Unchecked { Soundness::Unchecked } else { Soundness::Sound },
            others_serve: false,
            alone_for: seconds(world.alone_for),
            majority_is_silent: true,
            primary: readings[PRIMARY],
            secondary: readings[SECONDARY],
            has_caught_up: true,
        })
    }

    fn serves(&self, world: &World) -> bool {
        self.verdict(world) == Verdict::Serve
    }
}

impl Model for Rules {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        use Flaw::{GapInSecondary, LeaderLacks, Removed, Unchecked, UnrecordedSecondary};
        let flaws = [
            Flaw::None,
            LeaderLacks(PRIMARY),
            LeaderLacks(SECONDARY),
            UnrecordedSecondary,
            GapInSecondary,
            Unchecked,
            Removed,
        ];
        let world = |flaw, flags: u8| World {
            flaw,
            led_for: (flags & 1 != 0).then_some(BOUND),
            heartbeat_in: 1,
            stores: [2, 4].map(|flag| Store { is_reachable: flags & flag != 0, ..Store::default() }),
            changes: 0,
            steady_for: 0,
            alone_for: 0,
        };
        let worlds = flaws.into_iter().flat_map(|flaw| (0..8).map(move |flags| world(flaw, flags)));
        worlds.filter(|world| self.within_boundary(world)).collect()
    }

    fn within_boundary(&self, world: &World) -> bool {
        !matches!(world.flaw, Flaw::LeaderLacks(store) if !world.reaches(1 - store))
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        acts.push(Act::Second);
        if world.changes < CHANGES_MAX {
            acts.extend([Act::ToggleMajority, Act::ToggleStore(PRIMARY), Act::ToggleStore(SECONDARY)]);
        }
    }

    fn next_state(&self, before: &World, act: Act) -> Option<World> {
        let mut world = *before;
        match act {
            Act::Second => world.pass_second(),
            Act::ToggleMajority => world.led_for = world.led_for.xor(Some(0)),
            Act::ToggleStore(store) => world.stores[store].is_reachable ^= true,
        }
        if act != Act::Second {
            world.changes += 1;
            world.steady_for = 0;
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(CURRENT, |rules: &Self, world: &World| {
                !(world.led_for == Some(BOUND) && rules.serves(world))
            }),
            Property::always(LEAVES, |rules: &Self, world: &World| {
                let must_leave = world.led_for.is_some() || !world.reaches(PRIMARY) && !world.reaches(SECONDARY);
                !(must_leave && world.is_steady()) || matches!(rules.verdict(world), Verdict::StepAside(_))
            }),
            Property::always(OWNER, |rules: &Self, world: &World| {
                !(world.flaw == Flaw::Removed && rules.serves(world))
            }),
            Property::always(ARCHIVE, |rules: &Self, world: &World| {
                let is_behind = world.flaw == Flaw::GapInSecondary && !world.reaches(PRIMARY) && world.is_steady();
                !(is_behind && rules.serves(world))
            }),
            Property::always(SERVES, |rules: &Self, world: &World| {
                let has_enough = match world.flaw {
                    Flaw::None | Flaw::LeaderLacks(_) => world.reaches(PRIMARY) || world.reaches(SECONDARY),
                    Flaw::UnrecordedSecondary | Flaw::GapInSecondary => world.reaches(PRIMARY),
                    Flaw::Unchecked => world.reaches(SECONDARY) && !world.reaches(PRIMARY),
                    Flaw::Removed => false,
                };
                !(has_enough && world.led_for.is_none() && world.is_steady()) || rules.serves(world)
            }),
        ]
    }
}

#[test]
fn either_store_tells_if_a_leader_serves_elsewhere() {
    let checker = Rules(None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_for_two_stores_is_needed() {
    for (mutant, property) in [
        (Mutant::NeedsPrimary, SERVES),
        (Mutant::OneQuietStoreIsEnough(PRIMARY), CURRENT),
        (Mutant::OneQuietStoreIsEnough(SECONDARY), CURRENT),
        (Mutant::TrustsUnrecordedSecondary, CURRENT),
        (Mutant::IgnoresGapInSecondary, ARCHIVE),
        (Mutant::GapInSecondaryAlwaysCounts, SERVES),
        (Mutant::AlwaysWaitsForDiskCheck, SERVES),
        (Mutant::IgnoresRemovalInSecondary, OWNER),
    ] {
        let checker = Rules(Some(mutant)).checker().finish_when(HasDiscoveries::AnyOf([property].into()));
        assert!(checker.spawn_bfs().join().discovery(property).is_some(), "{mutant:?} survives: {property}");
    }
}
