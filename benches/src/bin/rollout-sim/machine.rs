//! The state of one simulated machine: its stateless node, and the client that pulls through it.

use crate::{
    avoidance::Avoidance,
    congestion::{Congestion, READ_AHEAD_MAX},
    scenario::Scenario,
    search::Search,
    tree::Tree,
};
use rand::{Rng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    net::SocketAddr,
    ops::Range,
};
use tokio::time::Instant;

pub(super) struct Machine {
    pub(super) address: SocketAddr,
    /// Bytes a second.
    pub(super) rate: f64,
    pub(super) starts_at: Instant,
    pub(super) finished_at: Option<Instant>,
    pub(super) failure: Option<Failure>,

    /// For each block of the image: true if the node has it.
    pub(super) has: Vec<bool>,
    layers: Vec<Download>,
    pub(super) fetches: BTreeMap<usize, Fetch>,
    pub(super) trees: HashMap<usize, Tree>,
    pub(super) congestion: Congestion,
    /// The peers whose failure this node has noticed.
    pub(super) failed_peers: HashSet<usize>,
    pub(super) avoided_peers: HashMap<usize, Avoidance>,
}

#[derive(Clone, Copy)]
pub(super) struct Failure {
    pub(super) at: Instant,
    /// Otherwise its connections are reset and refused.
    pub(super) is_silent: bool,
}

/// The client's download of one layer.
struct Download {
    /// The blocks that the client still needs.
    rest: Range<usize>,
    /// The first one that the node has not looked for.
    unplanned: usize,
}

/// A block that the node is fetching.
pub(super) struct Fetch {
    pub(super) search: Search,
    pub(super) began: Instant,
    /// The peer that was asked last, and when. `None` if the origin was.
    pub(super) newest_peer: Option<(usize, Instant)>,
}

impl Machine {
    pub(super) fn new(address: SocketAddr, scenario: &Scenario, start: Instant, random: &mut StdRng) -> Self {
        let rate = scenario.machine_rates.choose(random).copied().unwrap_or_default();
        let failure = random.random_bool(scenario.failing_share).then(|| Failure {
            at: start + scenario.time_at(rate).mul_f64(random.random()),
            is_silent: random.random(),
        });
        let download = |layer: usize| {
            let first = layer * scenario.blocks_per_layer;
            Download { rest: first..first + scenario.blocks_per_layer, unplanned: first }
        };

        Self {
            address,
            rate,
            starts_at: start + scenario.start_spread.mul_f64(random.random()),
            finished_at: None,
            failure,
            has: vec![false; scenario.blocks()],
            layers: (0..scenario.layers).map(download).collect(),
            fetches: BTreeMap::new(),
            trees: HashMap::new(),
            congestion: Congestion::default(),
            failed_peers: HashSet::new(),
            avoided_peers: HashMap::new(),
        }
    }

    /// Its failure, if that has happened by now.
    pub(super) fn failed(&self, now: Instant) -> Option<Failure> {
        self.failure.filter(|failure| failure.at <= now)
    }

    pub(super) fn may_ask(&self, peer: usize, now: Instant) -> bool {
        let is_avoided = self.avoided_peers.get(&peer).is_some_and(|avoidance| avoidance.is_active(now));
        !is_avoided && !self.failed_peers.contains(&peer)
    }

    pub(super) fn has_or_fetches(&self, block: usize) -> bool {
        self.has[block] || self.fetches.contains_key(&block)
    }

    /// Gives the client the blocks that have arrived, as `blobcache::Reader` does. Returns those that the window admits next.
    pub(super) fn read(&mut self, now: Instant) -> Vec<usize> {
        let mut admitted = Vec::new();
        let mut layers = std::mem::take(&mut self.layers);
        for Download { rest, unplanned } in &mut layers {
            rest.start = rest.clone().find(|block| !self.has[*block]).unwrap_or(rest.end);

            while *unplanned < rest.end.min(rest.start + READ_AHEAD_MAX) {
                if !self.has_or_fetches(*unplanned) {
                    if !self.congestion.try_begin(*unplanned == rest.start, now) {
                        break;
                    }
                    admitted.push(*unplanned);
                }
                *unplanned += 1;
            }
        }

        layers.retain(|layer| !layer.rest.is_empty());
        self.layers = layers;
        if self.layers.is_empty() {
            self.finished_at = Some(now);
        }
        admitted
    }
}
