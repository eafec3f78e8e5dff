//! A simulation: clients work while nodes and links fail. Then all faults end. The cluster must recover and have lost nothing.

use crate::{
    node::{Node, Order, Report},
    process,
    world::World,
};
use flotilla_raft::NodeChange;
use std::{panic, path::PathBuf, sync::Arc, time::Duration};
use turmoil::{Builder, Sim};

/// Simulated time of a step. In a step, the nodes run one after the other.
const STEP: Duration = Duration::from_millis(4);
const LATENCY_MAX: Duration = Duration::from_millis(30);
/// Duration of the faults.
const FAULTS: Duration = Duration::from_secs(15);
/// Longest time in which the cluster must recover afterwards.
const RECOVERY_MAX: Duration = Duration::from_secs(30);
/// Longest time until the reports show a change of the members.
const CHANGE_MAX: Duration = Duration::from_secs(4);

/// The end of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repair {
    /// A node starts again.
    Start(usize),
    /// No link loses or delays messages any more.
    Links,
}

struct Cluster {
    sim: Sim<'static>,
    world: Arc<World>,
    nodes: Vec<Arc<Node>>,
    /// Names of the nodes that form the cluster.
    first: Vec<String>,
    dir: PathBuf,
    /// Repairs with their times.
    repairs: Vec<(Duration, Repair)>,
    /// True if a disk was lost. Losing a second one can lose data.
    has_lost_disk: bool,
    /// Time until which a requested change of the members may be missing from the reports.
    changing_until: Duration,
}

/// Runs a simulation and ends the process. All random numbers depend on the seed of the process.
pub fn simulate() {
    panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(1);
    }));
    if process::number("FLOTILLA_SIM_SEED").is_some() {
        tracing_subscriber::fmt().without_time().with_ansi(false).init();
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path().to_owned());
    while cluster.sim.elapsed() < FAULTS {
        cluster.run_for(random_ms(200, 1200));
        cluster.cause_fault();
    }
    cluster.recover();
    for node in &cluster.nodes {
        node.order(Order::Examine);
    }
    cluster.wait_until_all(|report| report.is_examined);
    cluster.world.history().check();
    println!("hash of the run: {:016x}", cluster.world.hash());
    // Nothing is left to check in the orderly end of the nodes.
    std::process::exit(0);
}

fn random_ms(min: u64, max: u64) -> Duration {
    Duration::from_millis(rand::random_range(min..max))
}

impl Cluster {
    fn new(dir: PathBuf) -> Self {
        let sim = Builder::new()
            .rng_seed(rand::random())
            .tick_duration(STEP)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(LATENCY_MAX)
            .tcp_capacity(4096)
            .build();
        let count = if rand::random_bool(0.8) { 3 } else { 5 };
        let first: Vec<String> = (0..count).map(|number| format!("node-{number}")).collect();
        let (world, nodes, repairs) = (Arc::new(World::new(process::bug())), Vec::new(), Vec::new());
        let mut cluster =
            Self { sim, world, nodes, first, dir, repairs, has_lost_disk: false, changing_until: Duration::ZERO };
        for _ in 0..count {
            cluster.add_node();
        }
        cluster
    }

    fn add_node(&mut self) {
        let name = format!("node-{}", self.nodes.len());
        let node = Arc::new(Node::new(&name, self.dir.join(&name), &self.first, self.world.bug));
        self.nodes.push(node.clone());
        let world = self.world.clone();
        self.sim.host(name.as_str(), move || node.clone().run(world.clone()));
        self.world.note(&format!("{name} is new"));
    }

    fn is_running(&mut self, number: usize) -> bool {
        self.sim.is_host_running(self.nodes[number].name.as_str())
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    fn step(&mut self) {
        if let Err(error) = self.sim.step() {
            panic!("a node cannot start: {error}");
        }
        let now = self.sim.elapsed();
        self.world.advance(now);
        for number in 0..self.nodes.len() {
            let is_down = self.repairs.iter().any(|(_, repair)| *repair == Repair::Start(number));
            if !is_down && !self.is_running(number) {
                if self.nodes[number].was_removed() {
                    self.nodes[number].disk.wipe();
                }
                self.repairs.push((now + random_ms(50, 1000), Repair::Start(number)));
            }
        }
        while let Some(due) = self.repairs.iter().position(|(at, _)| *at <= now) {
            let (_, repair) = self.repairs.remove(due);
            self.repair(repair);
        }
    }

    fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Start(number) => {
                self.world.note(&format!("{} starts again", self.nodes[number].name));
                self.sim.bounce(self.nodes[number].name.as_str());
            }
            Repair::Links => {
                self.world.note("all links work again");
                self.sim.set_fail_rate(0.0);
                for (number, node) in self.nodes.iter().enumerate() {
                    for other in &self.nodes[..number] {
                        self.sim.release(node.name.as_str(), other.name.as_str());
                    }
                }
            }
        }
    }

    fn cause_fault(&mut self) {
        let number = rand::random_range(0..self.nodes.len());
        if rand::random_ratio(1, 3) {
            self.nodes[rand::random_range(0..self.nodes.len())].order(Order::Upgrade);
        }
        match rand::random_range(0..100) {
            0..30 => self.cut_power(number),
            30..35 => (0..self.nodes.len()).for_each(|number| self.cut_power(number)),
            35..45 => self.nodes[number].order(Order::Stop),
            45..70 => self.disturb_links(number),
            70..80 => self.nodes[number].order(Order::Change(NodeChange::Transfer(None))),
            80..90 => self.change_members(number),
            90..95 => self.lose_disk(number),
            _ if self.nodes.len() == self.first.len() && self.is_whole() => self.add_node(),
            _ => {}
        }
    }

    fn cut_power(&mut self, number: usize) {
        if !self.is_running(number) {
            return;
        }
        let node = self.nodes[number].clone();
        self.world.note(&format!("{} loses power", node.name));
        node.disk.cut_power(|| self.sim.crash(node.name.as_str()));
        self.repairs.push((self.sim.elapsed() + random_ms(50, 4000), Repair::Start(number)));
    }

    /// Disturbs the links between a node and some of the others.
    fn disturb_links(&mut self, number: usize) {
        let node = self.nodes[number].name.as_str();
        let kind = rand::random_range(0..5);
        self.world.note(&format!("links of {node} are disturbed: {kind}"));
        for other in self.nodes.iter().map(|node| node.name.as_str()).filter(|other| *other != node) {
            match kind {
                // The network repeats lost packets, so a short interruption only delays them.
                0 | 1 => self.sim.hold(node, other),
                // Connections break.
                2 => self.sim.partition(node, other),
                3 => self.sim.partition_oneway(node, other),
                _ if rand::random() => self.sim.partition_oneway(other, node),
                _ => {}
            }
        }
        if kind == 4 {
            self.sim.set_fail_rate(0.001);
        }
        self.repairs.push((self.sim.elapsed() + random_ms(200, 4000), Repair::Links));
    }

    /// Asks a node to remove or replace a random member.
    fn change_members(&mut self, number: usize) {
        let members = self.nodes[number].report().unwrap_or_default().members;
        let Some(node) = members.into_keys().nth(rand::random_range(0..self.nodes.len())) else { return };
        let change = if rand::random() { NodeChange::Remove(node) } else { NodeChange::Replace { node, by: None } };
        self.nodes[number].order(Order::Change(change));
        self.changing_until = self.sim.elapsed() + CHANGE_MAX;
    }

    /// Empties the disk of a node, at most once, and only while all others have theirs and take part.
    fn lose_disk(&mut self, number: usize) {
        // Without a leader, a change to fewer voters may be stuck halfway. It needs this disk, although all seats look taken.
        let all_serve = self.nodes.iter().all(|node| node.report().is_some_and(|report| report.serves));
        if self.has_lost_disk || !self.is_whole() || !all_serve || self.sim.elapsed() < self.changing_until {
            return;
        }
        self.has_lost_disk = true;
        let node = self.nodes[number].clone();
        self.world.note(&format!("{} loses its disk", node.name));
        self.sim.crash(node.name.as_str());
        node.disk.wipe();
        self.repairs.push((self.sim.elapsed() + random_ms(50, 4000), Repair::Start(number)));
    }

    /// True if there is no fault, and all nodes know that all seats are taken.
    fn is_whole(&self) -> bool {
        let voters = |node: &Arc<Node>| node.report().map(|report| report.members.values().filter(|it| **it).count());
        self.repairs.is_empty() && self.nodes.iter().all(|node| voters(node) == Some(self.first.len()))
    }

    /// Ends all faults and waits until all nodes have the same state.
    fn recover(&mut self) {
        self.world.note("all faults are over");
        self.world.heal();
        self.repairs.push((Duration::ZERO, Repair::Links));
        for (at, _) in &mut self.repairs {
            *at = Duration::ZERO;
        }
        self.wait_until_all(|report| report.state.is_some());
    }

    /// Waits until all nodes run and give the same report, and it fits.
    fn wait_until_all(&mut self, fits: impl Fn(&Report) -> bool) {
        let end = self.sim.elapsed() + RECOVERY_MAX;
        loop {
            let reports: Vec<Option<Report>> = self.nodes.iter().map(|node| node.report()).collect();
            let is_same = self.repairs.is_empty() && reports.iter().all(|report| *report == reports[0]);
            if is_same && reports[0].as_ref().is_some_and(&fits) {
                return;
            }
            assert!(self.sim.elapsed() < end, "the cluster does not recover: {reports:#?}");
            self.step();
        }
    }
}
