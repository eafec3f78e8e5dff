//! Model check of a simplified Raft, in which entries are only distinguished by their ids. It tries every order of steps in which
//! the disks of two of three nodes are restored from older copies. With the production code of `replica::old_disk`, no acknowledged
//! entry is lost and all nodes agree on the committed entries. A mutant hides one fact from these rules, and then this fails.

use crate::{
    replica::old_disk::{Known, first_vote},
    types::{LeaderId, LogId, Vote},
};
use stateright::{Checker as _, Model, Property};
use std::hash::{Hash, Hasher};

impl Hash for Known {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.last().map(|id| (id.leader_id.term, id.leader_id.node_id, id.index)).hash(hasher);
    }
}

type Id = (u8, usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    /// Term and leader.
    id: Id,
    value: u8,
}

/// Content of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Disk {
    /// The highest term it has voted in.
    term: u8,
    log: Vec<Entry>,
    /// Number of entries known to be committed.
    committed: usize,
}

impl Disk {
    /// Id of the last of the first `count` entries.
    fn id(&self, count: usize) -> Option<LogId> {
        let (term, node) = self.log[..count].last()?.id;
        Some(LogId { leader_id: LeaderId { term: term.into(), node_id: node as u64 }, index: count as u64 })
    }

    fn end(&self) -> Option<LogId> {
        self.id(self.log.len())
    }

    /// This model has one candidate for each term.
    fn vote(&self) -> Vote {
        Vote::new(self.term.into(), 0)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    disk: Disk,
    copy: Option<Disk>,
    /// Last entry that any node knew to be committed when this one started. A candidate that lacks it gets no vote.
    wanted: Known,
    leads: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    nodes: [Node; 3],
    acknowledged: Vec<u8>,
    written: u8,
    went_back: bool,
    /// An entry was acknowledged after the disks were restored.
    went_on: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Act {
    /// A node campaigns and gets the vote of another.
    Elect(usize, usize),
    Write(usize),
    Send(usize, usize),
    Copy(usize),
    /// Nodes 0 and 1 stop and start from their copies. Node 2 keeps running.
    GoBack,
}

/// A fact that the rules do not get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// A starting node does not adopt the highest vote of the others.
    KeepsItsVote,
    /// A candidate may lack entries that others knew to be committed.
    WantsNothing,
}

struct Rules(Option<Mutant>);

/// Three writes and four terms lead to 24 million states and the same result.
const WRITES_MAX: u8 = 2;
const TERM_MAX: u8 = 3;

impl Rules {
    fn may_elect(&self, candidate: &Node, voter: &Node) -> bool {
        let (end, term) = (candidate.disk.end(), candidate.disk.term + 1);
        let has_all = candidate.wanted.admits(end) && voter.wanted.admits(end);
        term <= TERM_MAX && term > voter.disk.term && end >= voter.disk.end() && has_all
    }

    fn go_back(&self, world: &mut World) {
        for node in &mut world.nodes[..2] {
            *node = Node { disk: node.copy.clone().unwrap_or_default(), ..Node::default() };
        }
        let disks = world.nodes.clone().map(|node| node.disk);
        let heard = |hidden: Mutant| disks.iter().filter(move |_| self.0 != Some(hidden));
        for node in &mut world.nodes[..2] {
            let vote = first_vote(Some(node.disk.vote()), heard(Mutant::KeepsItsVote).map(Disk::vote));
            node.disk.term = vote.unwrap().leader_id.term.try_into().unwrap();
            node.wanted.note(heard(Mutant::WantsNothing).filter_map(|disk| disk.id(disk.committed)));
        }
        world.went_back = true;
    }
}

/// Replicates entries like openraft, which considers entries with the same id to be equal.
fn send(world: &mut World, from: usize, to: usize) {
    let leader = world.nodes[from].disk.clone();
    let follower = &mut world.nodes[to];
    follower.leads = false;
    let disk = &mut follower.disk;
    disk.term = leader.term;
    for (at, entry) in leader.log.iter().enumerate() {
        if disk.log.get(at).is_some_and(|known| known.id != entry.id) {
            disk.log.truncate(at);
        }
        if disk.log.len() == at {
            disk.log.push(*entry);
        }
    }
    disk.committed = disk.committed.max(leader.committed);
    // Two of three nodes have the entries now.
    if leader.log.last().is_some_and(|last| last.id.0 == leader.term) && leader.committed < leader.log.len() {
        let new = leader.log[leader.committed..].iter().map(|entry| entry.value);
        world.acknowledged.extend(new);
        world.nodes[from].disk.committed = leader.log.len();
        world.went_on = world.went_back;
    }
}

impl Model for Rules {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        let nodes = &world.nodes;
        for from in 0..3 {
            for to in (0..3).filter(|to| *to != from) {
                if self.may_elect(&nodes[from], &nodes[to]) {
                    acts.push(Act::Elect(from, to));
                }
                if nodes[from].leads && nodes[from].disk.term >= nodes[to].disk.term {
                    acts.push(Act::Send(from, to));
                }
            }
            if nodes[from].leads && world.written < WRITES_MAX {
                acts.push(Act::Write(from));
            }
            if from < 2 && nodes[from].copy.is_none() && !world.went_back {
                acts.push(Act::Copy(from));
            }
        }
        // Entries that node 2 does not know to be committed may be lost with the two other disks.
        let known = &nodes[2].disk.log[..nodes[2].disk.committed];
        let has_all = world.acknowledged.iter().all(|value| known.iter().any(|entry| entry.value == *value));
        if has_all && !world.went_back {
            acts.push(Act::GoBack);
        }
    }

    fn next_state(&self, world: &World, act: Act) -> Option<World> {
        let mut next = world.clone();
        match act {
            Act::Elect(candidate, voter) => {
                let term = world.nodes[candidate].disk.term + 1;
                for node in [candidate, voter] {
                    next.nodes[node].disk.term = term;
                    next.nodes[node].leads = node == candidate;
                }
            }
            Act::Write(leader) => {
                next.written += 1;
                let disk = &mut next.nodes[leader].disk;
                disk.log.push(Entry { id: (disk.term, leader), value: next.written });
            }
            Act::Send(from, to) => send(&mut next, from, to),
            Act::Copy(node) => next.nodes[node].copy = Some(world.nodes[node].disk.clone()),
            Act::GoBack => self.go_back(&mut next),
        }
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one truth", |_, world: &World| {
                let values = |node: &Node| -> Vec<u8> {
                    node.disk.log[..node.disk.committed].iter().map(|entry| entry.value).collect()
                };
                let [a, b, c] = [0, 1, 2].map(|node| values(&world.nodes[node]));
                let agree = |a: &[u8], b: &[u8]| a.iter().zip(b).all(|(a, b)| a == b);
                agree(&a, &b) && agree(&b, &c) && agree(&a, &c)
            }),
            Property::always("nothing is lost", |_, world: &World| {
                let newest = world.nodes.iter().map(|node| node.disk.term).max();
                let leaders = world.nodes.iter().filter(|node| node.leads && Some(node.disk.term) == newest);
                let has = |node: &Node, value: &u8| node.disk.log.iter().any(|entry| entry.value == *value);
                leaders.into_iter().all(|leader| world.acknowledged.iter().all(|value| has(leader, value)))
            }),
            Property::sometimes("the cluster goes on", |_, world: &World| world.went_on),
        ]
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
fn disks_that_go_back_in_time_lose_nothing_and_make_no_second_truth() {
    let checker = Rules(None).checker().threads(2).spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn without_one_of_the_rules_something_is_lost() {
    for mutant in [Mutant::KeepsItsVote, Mutant::WantsNothing] {
        let checker = Rules(Some(mutant)).checker().threads(2).spawn_bfs().join();
        let found = checker.discoveries();
        assert!(found.contains_key("one truth") || found.contains_key("nothing is lost"), "{mutant:?} survives");
    }
}
