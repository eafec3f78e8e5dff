//! One simulated rollout. It sends the requests that `stateless::fetch` would send, and answers them as a peer or a member would.

use crate::{
    avoidance,
    congestion::{HEDGE_POLL, Sample},
    links::{self, Transfer},
    machine::{Failure, Fetch, Machine},
    scenario::{BLOCK, Scenario},
    search::{PEERS_MAX, Search, Source},
    tree::BlockName,
};
use anyhow::{Context as _, ensure};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use std::{
    collections::HashMap,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::time::Instant;

/// Time after which a node gives up on a silent peer: the pause before a probe, and the wait for its answer.
const SILENCE_NOTICED_AFTER: Duration = Duration::from_secs(4);
/// A rollout that takes longer than this is stuck.
const SIMULATED_TIME_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct Outcome {
    /// The time that the slowest link needs for the image.
    pub(super) slowest_alone: Duration,
    /// The times that the machines have needed, each from its own start. Machines that fail do not count.
    pub(super) median: Duration,
    pub(super) last: Duration,
    /// Number of times that the registry has sent the image.
    pub(super) copies: f64,
}

pub(super) struct Rollout<'a> {
    scenario: &'a Scenario,
    now: Instant,
    /// Hosts are numbered by their position here. The registry has the next number.
    machines: Vec<Machine>,
    numbers: HashMap<SocketAddr, usize>,
    blocks: Vec<Block>,
    requests: Vec<Request>,
    blocks_from_registry: usize,
}

struct Block {
    name: BlockName,
    /// All machines. Sorting them once saves each search a hash for each peer.
    by_rank: Vec<usize>,
}

/// A request for a block. The transfer names both hosts, also before any byte flows.
struct Request {
    block: usize,
    transfer: Transfer,
    sent_at: Instant,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    /// It is answered one round trip after it was sent.
    Sent {
        accepts_referral: bool,
    },
    /// The owner is fetching the block, and then decides who sends it.
    Deferred,
    /// The sender is fetching the block itself.
    Waiting,
    Flowing {
        since: Instant,
    },
}

impl<'a> Rollout<'a> {
    pub(super) fn new(scenario: &'a Scenario, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let now = Instant::now();
        let port = random.random();
        let address = |number: usize| SocketAddr::from((Ipv4Addr::from_bits(0x0a00_0001 + number as u32), port));
        let machines: Vec<Machine> =
            (0..scenario.machines).map(|number| Machine::new(address(number), scenario, now, &mut random)).collect();

        let block = |number: usize| {
            let layer = number / scenario.blocks_per_layer;
            let offset = (number % scenario.blocks_per_layer) as u64 * BLOCK as u64;
            let name = BlockName { blob_id: layer.to_string(), offset };
            let mut by_rank: Vec<usize> = (0..machines.len()).collect();
            by_rank.sort_by_cached_key(|machine| name.rank(address(*machine)));
            Block { name, by_rank }
        };
        Self {
            scenario,
            now,
            numbers: (0..machines.len()).map(|number| (address(number), number)).collect(),
            blocks: (0..scenario.blocks()).map(block).collect(),
            machines,
            requests: Vec::new(),
            blocks_from_registry: 0,
        }
    }

    pub(super) fn run(mut self) -> anyhow::Result<Outcome> {
        let step = self.scenario.step;
        let rates = self.machines.iter().map(|machine| machine.rate).chain([self.scenario.registry_rate]);
        let capacity: Vec<f64> = rates.map(|rate| rate * step.as_secs_f64()).collect();
        let deadline = self.now + SIMULATED_TIME_MAX;
        let mut next_hedge_poll = self.now;

        while self.machines.iter().any(|machine| machine.finished_at.is_none() && machine.failure.is_none()) {
            ensure!(self.now < deadline, "the rollout \"{}\" is stuck", self.scenario.name);
            self.serve_clients();
            if self.now >= next_hedge_poll {
                self.hedge_stragglers();
                next_hedge_poll += HEDGE_POLL;
            }

            let flowing = self.requests.iter_mut().filter(|request| matches!(request.phase, Phase::Flowing { .. }));
            links::carry(flowing.map(|request| &mut request.transfer).collect(), &capacity);
            self.now += step;

            let mut requests = std::mem::take(&mut self.requests);
            requests.retain_mut(|request| self.advance(request));
            requests.append(&mut self.requests);
            self.requests = requests;
        }
        self.outcome()
    }

    fn outcome(&self) -> anyhow::Result<Outcome> {
        let survivors = || self.machines.iter().filter(|machine| machine.failure.is_none());
        let mut times: Vec<Duration> =
            survivors().filter_map(|machine| Some(machine.finished_at? - machine.starts_at)).collect();
        times.sort_unstable();

        Ok(Outcome {
            last: *times.last().context("all machines have failed")?,
            median: times[times.len() / 2],
            slowest_alone: survivors().map(|machine| self.scenario.time_at(machine.rate)).max().unwrap_or_default(),
            copies: self.blocks_from_registry as f64 / self.blocks.len() as f64,
        })
    }

    fn serve_clients(&mut self) {
        for number in 0..self.machines.len() {
            let machine = &mut self.machines[number];
            let is_pulling = machine.starts_at <= self.now && machine.finished_at.is_none();
            if is_pulling && machine.failed(self.now).is_none() {
                for block in machine.read(self.now) {
                    self.begin_fetch(number, block);
                }
            }
        }
    }

    /// The machine's window must have admitted the block.
    fn begin_fetch(&mut self, number: usize, block: usize) {
        let machine = &mut self.machines[number];
        let search = Search::new(self.blocks[block].name.clone(), machine.address);
        machine.fetches.insert(block, Fetch { search, began: self.now, newest_peer: None });
        self.ask_next_source(number, block);
    }

    fn ask_next_source(&mut self, asker: usize, block: usize) {
        let usable = self.blocks[block].by_rank.iter().filter(|peer| self.machines[asker].may_ask(**peer, self.now));
        // A search never gets further down the order than this.
        let usable: Vec<SocketAddr> = usable.take(PEERS_MAX + 1).map(|peer| self.machines[*peer].address).collect();

        let registry = self.machines.len();
        let Some(fetch) = self.machines[asker].fetches.get_mut(&block) else { return };
        let Some(source) = fetch.search.next_source(usable.into_iter()) else { return };
        let peer = match source {
            Source::Peer(address) => Some(self.numbers[&address]),
            Source::Origin => None,
        };

        fetch.newest_peer = peer.map(|peer| (peer, self.now));
        self.requests.push(Request {
            block,
            transfer: Transfer { sender: peer.unwrap_or(registry), receiver: asker, left: BLOCK },
            sent_at: self.now,
            phase: Phase::Sent { accepts_referral: fetch.search.accepts_referral() },
        });
    }

    fn hedge_stragglers(&mut self) {
        for number in 0..self.machines.len() {
            let fetches = self.machines[number].fetches.iter();
            let awaited: Vec<_> = fetches.filter_map(|(block, fetch)| Some((*block, fetch.newest_peer?))).collect();
            for (block, (peer, asked_at)) in awaited {
                let machine = &mut self.machines[number];
                let needs_hedge = !machine.may_ask(peer, self.now) || machine.congestion.try_hedge(self.now - asked_at);
                if needs_hedge && machine.failed(self.now).is_none() {
                    self.ask_next_source(number, block);
                }
            }
        }
    }

    /// Takes a request to its next phase, if that is due. False once it has ended.
    fn advance(&mut self, request: &mut Request) -> bool {
        let Transfer { sender, receiver, left } = request.transfer;
        let asker = &self.machines[receiver];
        if asker.has[request.block] || asker.failed(self.now).is_some() {
            return false;
        }

        // `None` for the registry.
        let peer = self.machines.get(sender);
        if let Some(failure) = peer.and_then(|peer| peer.failed(self.now)) {
            return self.wait_for_failed_peer(request, failure);
        }

        let sender_has_block = peer.is_some_and(|peer| peer.has[request.block]);
        match request.phase {
            Phase::Sent { .. } if self.now < request.sent_at + self.scenario.round_trip => {}
            Phase::Sent { .. } if peer.is_none() => {
                self.blocks_from_registry += 1;
                request.phase = Phase::Flowing { since: self.now };
            }
            Phase::Sent { accepts_referral: true } if !sender_has_block && self.try_defer(request) => {
                request.phase = Phase::Deferred;
                self.fetch_for_peer(sender, request.block);
            }
            Phase::Sent { accepts_referral } => return self.answer_as_peer(request, accepts_referral),
            Phase::Deferred if sender_has_block => return self.answer_as_peer(request, true),
            Phase::Waiting if sender_has_block => request.phase = Phase::Flowing { since: self.now },
            Phase::Flowing { since } if left <= 0.0 => {
                self.finish_fetch(request, self.now - since);
                return false;
            }
            Phase::Deferred | Phase::Waiting | Phase::Flowing { .. } => {}
        }
        true
    }

    /// True if the owner lets the request wait until it has the block.
    fn try_defer(&mut self, request: &Request) -> bool {
        let Transfer { sender, receiver, .. } = request.transfer;
        let asker = self.machines[receiver].address;
        let rank = self.blocks[request.block].name.rank(asker);
        self.machines[sender].trees.entry(request.block).or_default().try_defer(asker, rank)
    }

    /// False if the answer is a referral, which ends the request.
    fn answer_as_peer(&mut self, request: &mut Request, accepts_referral: bool) -> bool {
        let Transfer { sender, receiver, .. } = request.transfer;
        let block = request.block;
        let asker_address = self.machines[receiver].address;
        let peer = &mut self.machines[sender];

        let rank = self.blocks[block].name.rank(asker_address);
        if accepts_referral && let Some(parent) = peer.trees.entry(block).or_default().place(asker_address, rank) {
            let owner = peer.address;
            let asker = &mut self.machines[receiver];
            let parent = asker.may_ask(self.numbers[&parent], self.now).then_some(parent);
            asker.fetches.entry(block).and_modify(|fetch| fetch.search.record_referral(owner, parent));
            self.ask_next_source(receiver, block);
            return false;
        }

        request.phase = if peer.has[block] { Phase::Flowing { since: self.now } } else { Phase::Waiting };
        self.fetch_for_peer(sender, block);
        true
    }

    /// Begins to fetch a block that a peer waits for, unless the machine has it or is fetching it.
    fn fetch_for_peer(&mut self, number: usize, block: usize) {
        let machine = &mut self.machines[number];
        if !machine.has_or_fetches(block) {
            machine.congestion.try_begin(true, self.now);
            self.begin_fetch(number, block);
        }
    }

    /// False once the asker has noticed the failure.
    fn wait_for_failed_peer(&mut self, request: &mut Request, failure: Failure) -> bool {
        request.phase = Phase::Waiting;
        if failure.is_silent && self.now < failure.at.max(request.sent_at) + SILENCE_NOTICED_AFTER {
            return true;
        }

        let Transfer { sender, receiver, .. } = request.transfer;
        let address = self.machines[sender].address;
        let asker = &mut self.machines[receiver];
        asker.failed_peers.insert(sender);
        asker.fetches.entry(request.block).and_modify(|fetch| fetch.search.stop_awaiting(address));
        self.ask_next_source(receiver, request.block);
        false
    }

    fn finish_fetch(&mut self, request: &Request, transfer: Duration) {
        let Transfer { sender, receiver, .. } = request.transfer;
        let winner = self.machines.get(sender).map_or(Source::Origin, |peer| Source::Peer(peer.address));
        let machine = &mut self.machines[receiver];
        let Some(fetch) = machine.fetches.remove(&request.block) else { return };

        machine.has[request.block] = true;
        machine.congestion.measure(Sample { latency: self.now - fetch.began, transfer });
        machine.congestion.end(self.now);

        machine.avoided_peers.entry(sender).and_modify(avoidance::Avoidance::record_success);
        for overtaken in fetch.search.overtaken_by(winner) {
            machine.avoided_peers.entry(self.numbers[&overtaken]).or_default().begin(avoidance::SHORT, self.now);
        }
    }
}
