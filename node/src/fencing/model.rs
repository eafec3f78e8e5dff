//! Model check of the rules for a store, with the production code of `rules` and `raft::replica::step`. Two sites have the same
//! store in their configuration. The checker tries every order of pushes, outages, stops, lost and old disks, old markers and
//! commands. A mutant hides one fact from the rules.

use super::rules::{Empty, Heard, Standing, may_replace, may_restore, standing, steps_back};
use crate::storage::{marker::Kind, monitor::Found};
use flotilla_raft::{
    replica::step::{Log, Role, Step, step},
    types::{LeaderId, LogId},
};
use stateright::{Checker as _, HasDiscoveries, Model, Property};

const PUSHES_MAX: u32 = 2;
const CLUSTERS_MAX: usize = 3;

/// A set of pushes.
type Pushes = u8;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    /// Production, and a second site that starts empty.
    sites: [Site; 2],
    /// True if both sites use the same addresses.
    are_twins: bool,
    clusters: Vec<Cluster>,
    marker: usize,
    /// Pushes that no accident may take: acknowledged ones that the archive has, or a disk that is still there.
    safe: Pushes,
    pushes: u32,
    /// The promise that was broken.
    broken: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Cluster {
    archive: Pushes,
    /// The site that has made it.
    site: usize,
    /// The cluster that it has replaced, and true if it continues the history of that one.
    replaced: Option<(usize, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Site {
    kind: Kind,
    is_read_only: bool,
    /// Its cluster and its pushes; `None` if it is empty.
    disk: Option<(usize, Pushes)>,
    is_serving: bool,
    reaches_store: bool,
    heard: Heard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Push,
    Archive,
    CutOff,
    Stop,
    Start,
    LoseDisk,
    /// The disk goes back to the beginning of production.
    OldDisk,
    OldMarker,
    /// An empty node calls the owner, and follows the rules.
    Claim,
    /// The owner's silence becomes longer than a restart.
    Wait,
    /// An operator runs `flotillactl store take` on an empty node.
    Choose,
    /// An operator sets `cluster.newstore`, or restores an early moment.
    Replace,
    /// A node finds the marker of another cluster.
    Notice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    ReadOnlyTakes,
    IgnoresAnswers,
    TrustsOldMarker,
    DoesNotWaitForRestart,
    SilenceIsDeath,
    ForgetsAnswers,
    AnyAddresses,
    CommandsDoNotAsk,
    StartsDisplaced,
    StartsOutdated,
    SkipsArchive,
    DurableStepsBack,
    StepsBackForAnybody,
}

const COMPLETE: &str = "the owner serves every push";
const ANSWERS: &str = "an owner that answers stays";
const DURABLE: &str = "a running owner with volumes stays";
const RESTART: &str = "an owner that has just answered stays";
const READ_ONLY: &str = "a read-only node takes nothing";
const ONLY_COPY: &str = "no node gives up the only copy";
const ONE_OWNER: &str = "only the owner starts";

struct Rules(Option<Mutant>);

impl World {
    /// The last cluster after this one.
    fn successor(&self, cluster: usize) -> Option<usize> {
        let next = self.clusters.iter().rposition(|it| it.replaced.is_some_and(|(old, _)| old == cluster))?;
        Some(self.successor(next).unwrap_or(next))
    }

    fn continues(&self, new: usize, old: usize) -> bool {
        self.clusters[new].replaced.is_some_and(|(it, continues)| continues && (it == old || self.continues(it, old)))
    }

    /// The site that runs the cluster in the marker.
    fn owner(&self) -> Option<Site> {
        self.sites.into_iter().find(|site| site.is_serving && site.disk.is_some_and(|(it, _)| it == self.marker))
    }

    fn answers(&self) -> bool {
        self.owner().is_some_and(|owner| owner.reaches_store)
    }

    fn take(&mut self, site: usize, continues: bool) {
        let archive = if continues { self.clusters[self.marker].archive } else { 0 };
        self.clusters.push(Cluster { archive, site, replaced: Some((self.marker, continues)) });
        self.marker = self.clusters.len() - 1;
        self.sites[site] =
            Site { disk: Some((self.marker, archive)), is_serving: true, heard: Heard::Never, ..self.sites[site] };
    }

    fn demand(&mut self, holds: bool, promise: &'static str) {
        self.broken = self.broken.or((!holds).then_some(promise));
    }
}

impl Rules {
    fn lacks(&self, rule: Mutant) -> bool {
        self.0 == Some(rule)
    }

    fn claim(&self, world: &mut World, me: usize) -> Option<()> {
        let (site, made_by) = (world.sites[me], world.clusters[world.marker].site);
        let is_twin = made_by != me && world.are_twins;
        // The limit of the rules: a twin that never hears an owner with volumes takes it for its own old nodes.
        if is_twin && site.heard == Heard::Never && !world.answers() && world.sites[made_by].disk.is_some() {
            return None;
        }
        let heard = match site.heard {
            _ if world.answers() && !self.lacks(Mutant::IgnoresAnswers) => Heard::Now,
            _ if self.lacks(Mutant::ForgetsAnswers) => Heard::Never,
            Heard::Lately if self.lacks(Mutant::DoesNotWaitForRestart) => Heard::Earlier,
            heard => heard,
        };
        let facts = Empty {
            is_read_only: site.is_read_only && !self.lacks(Mutant::ReadOnlyTakes),
            is_chosen: false,
            heard,
            is_outdated: world.successor(world.marker).is_some() && !self.lacks(Mutant::TrustsOldMarker),
            owner: if self.lacks(Mutant::SilenceIsDeath) { Kind::Ephemeral } else { world.sites[made_by].kind },
            replaces_voters: made_by == me || is_twin || self.lacks(Mutant::AnyAddresses),
        };
        if may_restore(facts).is_err() {
            world.sites[me].heard = if heard == Heard::Now { Heard::Lately } else { site.heard };
            return Some(());
        }
        world.demand(!site.is_read_only, READ_ONLY);
        world.demand(!world.answers(), ANSWERS);
        world.demand(world.owner().is_none_or(|owner| owner.kind == Kind::Ephemeral), DURABLE);
        world.demand(site.heard != Heard::Lately, RESTART);
        world.take(me, true);
        Some(())
    }

    fn start(&self, world: &mut World, me: usize, (cluster, disk): (usize, Pushes)) -> Option<()> {
        let found = match world.marker {
            marker if marker == cluster || self.lacks(Mutant::StartsDisplaced) => Found::Ours,
            marker if world.continues(cluster, marker) => Found::Earlier,
            _ => Found::Foreign,
        };
        let is_hidden = self.lacks(Mutant::StartsOutdated) || self.lacks(Mutant::StartsDisplaced);
        (standing(found, true, world.successor(cluster).is_some() && !is_hidden) == Standing::Owns).then_some(())?;
        world.demand(world.marker == cluster, ONE_OWNER);
        let archive = if self.lacks(Mutant::SkipsArchive) { 0 } else { world.clusters[cluster].archive };
        let id =
            |pushes: Pushes| LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: pushes.count_ones().into() };
        let voters = [Log { id: 1, last: Some(id(disk)), role: Role::Waiting }];
        let completes = archive & !disk != 0 && step(1, id(archive), &voters, true) == Step::Complete;
        world.sites[me].disk = Some((cluster, if completes { archive } else { disk }));
        world.sites[me].is_serving = true;
        Some(())
    }
}

impl Model for Rules {
    type State = World;
    type Action = (usize, Act);

    fn init_states(&self) -> Vec<World> {
        let mut worlds = Vec::new();
        for flags in 0..16 {
            let kind = |bit: u8| if flags & bit == 0 { Kind::Durable } else { Kind::Ephemeral };
            let empty = Site {
                kind: kind(1),
                is_read_only: flags & 2 != 0,
                disk: None,
                is_serving: false,
                reaches_store: true,
                heard: Heard::Never,
            };
            let production = Site { kind: kind(4), is_read_only: false, disk: Some((0, 0)), is_serving: true, ..empty };
            let clusters = vec![Cluster { archive: 0, site: 0, replaced: None }];
            worlds.push(World {
                sites: [production, empty],
                are_twins: flags & 8 != 0,
                clusters,
                marker: 0,
                safe: 0,
                pushes: 0,
                broken: None,
            });
        }
        worlds
    }

    fn actions(&self, world: &World, acts: &mut Vec<(usize, Act)>) {
        use Act::*;
        let all =
            [Push, Archive, CutOff, Stop, Start, LoseDisk, OldDisk, OldMarker, Claim, Wait, Choose, Replace, Notice];
        acts.extend((0..2).flat_map(|site| all.map(|act| (site, act))).filter(|_| world.broken.is_none()));
    }

    fn next_state(&self, before: &World, (me, act): (usize, Act)) -> Option<World> {
        let (mut world, site) = (before.clone(), before.sites[me]);
        let may_take = site.reaches_store && world.clusters.len() < CLUSTERS_MAX;
        let owns = site.is_serving && site.disk.is_some_and(|(cluster, _)| cluster == world.marker);
        match (act, site.disk) {
            (Act::Push, Some((cluster, disk))) if owns && world.pushes < PUSHES_MAX => {
                let push = 1 << world.pushes;
                if site.kind == Kind::Ephemeral {
                    site.reaches_store.then_some(())?;
                    world.clusters[cluster].archive |= push;
                }
                (world.sites[me].disk, world.safe, world.pushes) =
                    (Some((cluster, disk | push)), world.safe | push, world.pushes + 1);
            }
            (Act::Archive, Some((cluster, disk))) if owns && site.reaches_store => {
                world.clusters[cluster].archive |= disk
            }
            (Act::CutOff, _) => world.sites[me].reaches_store = !site.reaches_store,
            (Act::Stop, _) => world.sites[me].is_serving = false,
            (Act::Start, Some(disk)) if !site.is_serving && site.reaches_store => self.start(&mut world, me, disk)?,
            (Act::LoseDisk | Act::OldDisk, Some((cluster, disk)))
                if !site.is_serving && (me == 0 || act == Act::LoseDisk) =>
            {
                world.safe &= !disk | world.clusters[cluster].archive;
                world.sites[me].disk = (act == Act::OldDisk).then_some((0, 0));
            }
            (Act::OldMarker, _) if world.sites.iter().all(|site| !site.is_serving) => world.marker = 0,
            (Act::Claim, None) if may_take => self.claim(&mut world, me)?,
            (Act::Choose, None) if may_take && world.successor(world.marker).is_none() => {
                let heard = if world.answers() { Heard::Now } else { site.heard };
                let (is_read_only, owner) = (site.is_read_only, Kind::Durable);
                may_restore(Empty {
                    is_read_only,
                    is_chosen: true,
                    heard,
                    is_outdated: false,
                    owner,
                    replaces_voters: false,
                })
                .ok()?;
                world.demand(!world.answers(), ANSWERS);
                world.demand(!is_read_only, READ_ONLY);
                world.safe &= world.clusters[world.marker].archive;
                world.take(me, true);
            }
            (Act::Wait, None) if site.heard == Heard::Lately => world.sites[me].heard = Heard::Earlier,
            (Act::Replace, None) if may_take && !site.is_read_only && world.successor(world.marker).is_none() => {
                may_replace(world.answers() && !self.lacks(Mutant::CommandsDoNotAsk), false).then_some(())?;
                world.demand(!world.answers(), ANSWERS);
                world.take(me, false);
                world.safe = 0;
            }
            (Act::Notice, Some((cluster, disk))) if cluster != world.marker && site.reaches_store => {
                world.sites[me].is_serving = false;
                let kind = if self.lacks(Mutant::DurableStepsBack) { Kind::Ephemeral } else { site.kind };
                if steps_back(kind, world.continues(world.marker, cluster) || self.lacks(Mutant::StepsBackForAnybody)) {
                    world.demand(disk & !world.clusters[world.marker].archive == 0, ONLY_COPY);
                    world.sites[me] = Site { disk: None, heard: Heard::Lately, ..world.sites[me] };
                }
            }
            _ => return None,
        }
        let is_complete = world.owner().and_then(|owner| owner.disk).is_none_or(|(_, disk)| world.safe & !disk == 0);
        world.demand(is_complete, COMPLETE);
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(COMPLETE, |_, world: &World| world.broken != Some(COMPLETE)),
            Property::always(ANSWERS, |_, world: &World| world.broken != Some(ANSWERS)),
            Property::always(DURABLE, |_, world: &World| world.broken != Some(DURABLE)),
            Property::always(RESTART, |_, world: &World| world.broken != Some(RESTART)),
            Property::always(READ_ONLY, |_, world: &World| world.broken != Some(READ_ONLY)),
            Property::always(ONLY_COPY, |_, world: &World| world.broken != Some(ONLY_COPY)),
            Property::always(ONE_OWNER, |_, world: &World| world.broken != Some(ONE_OWNER)),
            Property::sometimes("a displaced node takes the store again", |_, world: &World| {
                world.safe == 3
                    && world.clusters.iter().map(|cluster| cluster.site).eq([0, 1, 0])
                    && world.continues(2, 0)
            }),
            Property::sometimes("nodes with volumes are made anew", |_, world: &World| {
                world.safe == 3 && world.sites[0].kind == Kind::Durable && world.continues(world.marker, 0)
            }),
        ]
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
fn no_accident_loses_a_push_or_displaces_an_owner() {
    let checker = Rules(None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_for_the_store_is_needed() {
    for (mutant, property) in [
        (Mutant::ReadOnlyTakes, READ_ONLY),
        (Mutant::IgnoresAnswers, ANSWERS),
        (Mutant::TrustsOldMarker, COMPLETE),
        (Mutant::DoesNotWaitForRestart, RESTART),
        (Mutant::SilenceIsDeath, COMPLETE),
        (Mutant::ForgetsAnswers, DURABLE),
        (Mutant::AnyAddresses, DURABLE),
        (Mutant::CommandsDoNotAsk, ANSWERS),
        (Mutant::StartsDisplaced, ONE_OWNER),
        (Mutant::StartsOutdated, COMPLETE),
        (Mutant::SkipsArchive, COMPLETE),
        (Mutant::DurableStepsBack, ONLY_COPY),
        (Mutant::StepsBackForAnybody, ONLY_COPY),
    ] {
        let checker = Rules(Some(mutant)).checker().finish_when(HasDiscoveries::AnyOf([property].into()));
        assert!(checker.spawn_bfs().join().discovery(property).is_some(), "{mutant:?} survives: {property}");
    }
}

#[test]
fn exactly_one_node_completes_its_log_and_only_if_no_possible_leader_has_the_entries() {
    let id = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
    for case in 0..9_u64.pow(3) {
        let logs = [0, 1, 2].map(|number: u32| {
            let digit = case / 9_u64.pow(number) % 9;
            let role = [Role::Waiting, Role::Voter, Role::Learner][digit as usize % 3];
            Log { id: number.into(), last: Some(id(digit / 3)), role }
        });
        let behind = || logs.iter().filter(|log| log.role == Role::Waiting && log.last < Some(id(2)));
        let count = |wanted, are_enough| behind().filter(|me| step(me.id, id(2), &logs, are_enough) == wanted).count();
        let has_end = |role| logs.iter().any(|log| log.role == role && log.last == Some(id(2)));
        let is_needed = behind().count() > 0 && !has_end(Role::Voter) && !has_end(Role::Waiting);
        assert_eq!(
            (count(Step::Complete, true), count(Step::Complete, false)),
            (usize::from(is_needed), 0),
            "{logs:?}"
        );
        assert_eq!(count(Step::Follow, false), if has_end(Role::Voter) { behind().count() } else { 0 }, "{logs:?}");
    }
}
