//! Model check of `rules`. One node has lost its leader, and reads the store once a second. The checker tries every order of
//! elections and failures elsewhere, outages of the store and the network, pauses of the process, and takeovers of the store. A
//! mutant hides one fact from the rules.

mod two_stores;

use super::rules::{Facts, HEARTBEAT_INTERVAL, QUIET, Reading, VALID, Verdict, decide};
use flotilla_raft::Soundness;
use stateright::{Checker as _, HasDiscoveries, Model, Property};
use std::time::Duration;

/// Seconds after which a node has followed any change, as `docs/outages.md` states. Times stop counting there.
const BOUND: u8 = 10;
/// Longest election, in seconds.
const ELECTION: u8 = 3;
/// Number of changes in one run.
const CHANGES_MAX: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World {
    flaw: Flaw,
    /// Seconds for which a majority has served elsewhere; `BOUND` if it has never stopped.
    led_for: Option<u8>,
    /// Seconds until its next beacon.
    beacon_in: u8,
    has_new_beacon: bool,
    is_foreign: bool,
    reaches_store: bool,
    /// True if so many voters answer that each majority has one of them.
    reaches_peers: bool,
    changes: u8,
    /// Seconds since the last change.
    steady_for: u8,
    alone_for: u8,
    /// The last reading, and its age.
    reading: Option<(Reading, u8)>,
    /// Seconds since the node first saw the last beacon.
    seen_for: u8,
    has_caught_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    OtherHistory,
    /// The disk is not compared with the archive yet.
    Unchecked,
    Removed,
    GapInArchive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Second,
    /// The process is paused for a long time.
    Pause,
    CatchUp,
    ToggleMajority,
    /// The majority elects another leader right after a beacon.
    Elect,
    ToggleStore,
    TogglePeers,
    TakeStore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    IgnoresPeers,
    DoesNotWaitForBeacon,
    IgnoresChangedBeacon,
    KeepsOldReading,
    ServesInTheDark,
    IgnoresOwner,
    IgnoresRemoval,
    IgnoresGap,
    SkipsArchive,
    TrustsDisk,
    NeedsPeers,
    NeedsStore,
}

const CURRENT: &str = "no tag is served beside a majority";
const LEAVES: &str = "a node leaves beside a majority, and without peers and store";
const OWNER: &str = "only a member of the store's owner serves";
const ARCHIVE: &str = "nothing is older than the archive";
const HISTORY: &str = "no other history is served";
const SERVES: &str = "pulls go on without a leader";

struct Rules(Option<Mutant>);

fn seconds(count: u8) -> Duration {
    Duration::from_secs(count.into())
}

impl World {
    fn others_serve(&self) -> bool {
        self.reaches_peers && self.led_for.is_some()
    }

    fn is_steady(&self) -> bool {
        self.steady_for == BOUND
    }

    fn has_fresh_reading(&self) -> bool {
        self.reading.is_some_and(|(_, age)| seconds(age) < VALID)
    }

    fn pass_second(&mut self) {
        let age = self.reading.as_mut().map(|(_, age)| age);
        let times = [&mut self.steady_for, &mut self.alone_for, &mut self.seen_for];
        for time in times.into_iter().chain(age).chain(&mut self.led_for) {
            *time = BOUND.min(*time + 1);
        }
        // A leader does not miss a node that is no member.
        if self.led_for.is_some() && self.flaw != Flaw::Removed {
            self.beacon_in -= 1;
            if self.beacon_in == 0 {
                self.has_new_beacon = true;
                self.beacon_in = HEARTBEAT_INTERVAL.as_secs() as u8;
            }
        }
    }

    fn read(&mut self) {
        let is_new = std::mem::take(&mut self.has_new_beacon);
        if is_new || self.reading.is_none() {
            self.seen_for = 0;
        }
        let reading = Reading {
            age: Duration::ZERO,
            is_foreign: self.is_foreign,
            is_removed: self.flaw == Flaw::Removed,
            is_ahead: self.flaw == Flaw::GapInArchive,
            gets_heartbeats: true,
            has_changed: self.reading.is_some_and(|(before, _)| is_new || before.has_changed),
            unchanged_for: seconds(self.seen_for),
        };
        self.reading = Some((reading, 0));
    }
}

impl Rules {
    fn verdict(&self, world: &World) -> Verdict {
        let mut facts = Facts {
            disk: match world.flaw {
                Flaw::OtherHistory => Soundness::Doubted,
                Flaw::Unchecked => Soundness::Unchecked,
                _ => Soundness::Sound,
            },
            others_serve: world.others_serve(),
            alone_for: seconds(world.alone_for),
            majority_is_silent: !world.reaches_peers,
            primary: world.reading.map(|(reading, age)| Reading { age: seconds(age), ..reading }),
            secondary: None,
            has_caught_up: world.has_caught_up,
        };
        match (self.0, &mut facts.primary) {
            (Some(Mutant::IgnoresPeers), _) => facts.others_serve = false,
            (Some(Mutant::DoesNotWaitForBeacon), Some(reading)) => reading.unchanged_for += QUIET - HEARTBEAT_INTERVAL,
            (Some(Mutant::IgnoresChangedBeacon), Some(reading)) => reading.has_changed = false,
            (Some(Mutant::KeepsOldReading), Some(reading)) => reading.age = Duration::ZERO,
            (Some(Mutant::ServesInTheDark), None) => facts.majority_is_silent = false,
            (Some(Mutant::IgnoresOwner), Some(reading)) => reading.is_foreign = false,
            (Some(Mutant::IgnoresRemoval), Some(reading)) => reading.is_removed = false,
            (Some(Mutant::IgnoresGap), Some(reading)) => reading.is_ahead = false,
            (Some(Mutant::SkipsArchive), _) => facts.has_caught_up = true,
            (Some(Mutant::TrustsDisk), _) => facts.disk = Soundness::Sound,
            (Some(Mutant::NeedsPeers), reading) => *reading = None,
            (Some(Mutant::NeedsStore), _) => facts.majority_is_silent = true,
            _ => {}
        }
        decide(facts)
    }

    fn serves(&self, world: &World) -> bool {
        self.verdict(world) == Verdict::Serve
    }
}

impl Model for Rules {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        let flaws = [Flaw::None, Flaw::OtherHistory, Flaw::Unchecked, Flaw::Removed, Flaw::GapInArchive];
        let world = |flaw, flags: u8| World {
            flaw,
            led_for: (flags & 1 != 0).then_some(BOUND),
            beacon_in: ELECTION,
            has_new_beacon: false,
            is_foreign: false,
            reaches_store: flags & 2 != 0,
            reaches_peers: flags & 4 != 0,
            changes: 0,
            steady_for: 0,
            alone_for: 0,
            reading: None,
            seen_for: 0,
            has_caught_up: false,
        };
        flaws.into_iter().flat_map(|flaw| (0..8).map(move |flags| world(flaw, flags))).collect()
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        acts.extend([Act::Second, Act::CatchUp]);
        if world.changes < CHANGES_MAX {
            acts.extend([
                Act::Pause,
                Act::ToggleMajority,
                Act::Elect,
                Act::ToggleStore,
                Act::TogglePeers,
                Act::TakeStore,
            ]);
        }
    }

    fn next_state(&self, before: &World, act: Act) -> Option<World> {
        let mut world = *before;
        match act {
            Act::Second => {
                world.pass_second();
                if world.reaches_store {
                    world.read();
                }
            }
            Act::Pause => (0..BOUND).for_each(|_| world.pass_second()),
            Act::CatchUp => world.has_caught_up = true,
            Act::ToggleMajority => {
                world.led_for = world.led_for.xor(Some(0));
                world.beacon_in = 1;
            }
            Act::Elect if world.is_steady() && seconds(world.beacon_in) == HEARTBEAT_INTERVAL => {
                world.beacon_in += ELECTION
            }
            Act::Elect => return None,
            Act::ToggleStore => world.reaches_store ^= true,
            Act::TogglePeers => world.reaches_peers ^= true,
            Act::TakeStore => world.is_foreign = true,
        }
        if !matches!(act, Act::Second | Act::CatchUp) {
            world.changes += 1;
            world.steady_for = 0;
        }
        if world.others_serve() {
            world.alone_for = 0;
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(CURRENT, |rules: &Self, world: &World| {
                !(world.led_for == Some(BOUND) && rules.serves(world))
            }),
            Property::always(LEAVES, |rules: &Self, world: &World| {
                let must_leave = world.led_for.is_some() || !world.reaches_store && !world.reaches_peers;
                !(must_leave && world.is_steady()) || matches!(rules.verdict(world), Verdict::StepAside(_))
            }),
            Property::always(OWNER, |rules: &Self, world: &World| {
                let is_out = world.is_foreign || world.flaw == Flaw::Removed;
                !(is_out && world.reaches_store && world.is_steady() && rules.serves(world))
            }),
            Property::always(ARCHIVE, |rules: &Self, world: &World| {
                let is_behind = !world.has_caught_up || world.flaw == Flaw::GapInArchive && world.reading.is_some();
                !(is_behind && rules.serves(world))
            }),
            Property::always(HISTORY, |rules: &Self, world: &World| {
                let can_check = world.flaw == Flaw::Unchecked && world.has_fresh_reading();
                !((world.flaw == Flaw::OtherHistory || can_check) && rules.serves(world))
            }),
            Property::always(SERVES, |rules: &Self, world: &World| {
                let is_well = world.flaw == Flaw::None && !world.is_foreign && world.has_caught_up;
                let can_know = world.reaches_store || world.reaches_peers;
                !(is_well && can_know && world.led_for.is_none() && world.is_steady()) || rules.serves(world)
            }),
        ]
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
fn a_node_serves_without_a_leader_exactly_if_none_serves_elsewhere() {
    let checker = Rules(None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
fn each_rule_for_outages_is_needed() {
    for (mutant, property) in [
        (Mutant::IgnoresPeers, LEAVES),
        (Mutant::DoesNotWaitForBeacon, CURRENT),
        (Mutant::IgnoresChangedBeacon, LEAVES),
        (Mutant::KeepsOldReading, CURRENT),
        (Mutant::ServesInTheDark, CURRENT),
        (Mutant::IgnoresOwner, OWNER),
        (Mutant::IgnoresRemoval, OWNER),
        (Mutant::IgnoresGap, ARCHIVE),
        (Mutant::SkipsArchive, ARCHIVE),
        (Mutant::TrustsDisk, HISTORY),
        (Mutant::NeedsPeers, SERVES),
        (Mutant::NeedsStore, SERVES),
    ] {
        let checker = Rules(Some(mutant)).checker().finish_when(HasDiscoveries::AnyOf([property].into()));
        assert!(checker.spawn_bfs().join().discovery(property).is_some(), "{mutant:?} survives: {property}");
    }
}
