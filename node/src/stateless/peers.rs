//! The stateless nodes that share blocks, and which of them to ask for a block.
//!
//! For each block, rendezvous hashing puts the live nodes in an order. The first is the block's owner, and only it fetches the block
//! from outside. The others form a tree below it, in that order, and each asks its parent. So no node sends a block more than
//! [`FAN_OUT`] times, and since each block has another tree, all nodes send about as much as they receive.
//!
//! Nodes need not agree on who is alive. A node asks only one that is before itself, so the requests for a block never form a
//! circle.
//!
//! Finding out that a peer is silent takes seconds. So a node probes a sample of them, and stops sharing while most are silent, as
//! behind a firewall.

use super::{
    pool::{LOOKUP_INTERVAL, Pool},
    protocol::PEER,
    server::{Health, PROBE_INTERVAL, Server},
};
use crate::{
    config::{self, Host, address},
    telemetry::Throttle,
};
use anyhow::Context as _;
use flotilla_client::http::Client;
use futures_util::{StreamExt as _, future::join_all, stream};
use http::{HeaderMap, HeaderValue};
use rand::seq::IndexedRandom as _;
use sha2::{Digest as _, Sha256};
use std::{
    convert::Infallible,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;
use tracing::{info, warn};

/// Number of nodes that ask the same parent for a block. With more, the trees are lower, and the load is less even.
const FAN_OUT: usize = 4;
/// Number of failed peers that are probed at once.
const PROBES_MAX: usize = 64;
/// Number of peers in a sample, at most and at least. In a smaller group, passing over each silent peer is quick enough.
const SAMPLE_MAX: usize = 16;
const SAMPLE_MIN: usize = 3;
/// Time between two samples while some peer is silent.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Peers {
    /// All but this node.
    pool: Arc<Pool>,
    own_address: SocketAddr,
    client: Client,
    /// True while most peers of the last sample were silent.
    is_isolated: AtomicBool,
}

impl Peers {
    pub(super) async fn open(
        config: &config::Stateless,
        scheme: &'static str,
        client: &Client,
    ) -> anyhow::Result<Self> {
        let advertise = &config.advertise;
        let addresses = address::to_bind(advertise).await.with_context(|| format!("cannot resolve {advertise}"))?;
        let own_address = *addresses.first().with_context(|| format!("{advertise} has no address"))?;

        let host = |authority: &String| Host { scheme, authority: authority.clone(), path: String::new() };
        let hosts: Vec<Host> = config.peers.iter().map(host).collect();
        Ok(Self { pool: Pool::new(&hosts), own_address, client: client.clone(), is_isolated: AtomicBool::new(false) })
    }

    pub(super) fn pool(&self) -> Arc<Pool> {
        self.pool.clone()
    }

    pub(super) fn own_address(&self) -> SocketAddr {
        self.own_address
    }

    /// Follows the addresses of the peers, and notices when failed ones return.
    pub(super) async fn watch(&self) -> Infallible {
        tokio::select! {
            never = self.follow_addresses() => never,
            never = self.probe_failed() => never,
            never = self.detect_isolation() => never,
        }
    }

    async fn follow_addresses(&self) -> Infallible {
        let create = |address: SocketAddr, base_url| {
            // With IPv4 and IPv6, a name has two addresses for each node.
            let is_other_node = address != self.own_address && address.is_ipv4() == self.own_address.is_ipv4();
            let headers = HeaderMap::from_iter([(PEER, HeaderValue::from_str(&address.to_string()).ok()?)]);
            // A peer counts as ready until a request fails. So idle peers exchange nothing after their first sample.
            is_other_node.then(|| Server::new(address, base_url, &self.client, headers, Health::Ready))
        };
        let warnings = Throttle::default();

        loop {
            if let Some(failure) = self.pool.look_up(create).await.first() {
                warnings.warn(|| format!("cannot look up stateless.peers: {failure}"));
            }
            sleep(LOOKUP_INTERVAL).await;
        }
    }

    async fn probe_failed(&self) -> Infallible {
        loop {
            sleep(PROBE_INTERVAL).await;
            let peers = self.pool.servers();
            let failed: Vec<_> = peers.iter().filter(|peer| peer.health() != Health::Ready).cloned().collect();
            stream::iter(failed).for_each_concurrent(PROBES_MAX, async |peer| drop(peer.probe().await)).await;
        }
    }

    async fn detect_isolation(&self) -> Infallible {
        let mut has_sampled = false;
        loop {
            sleep(PROBE_INTERVAL).await;
            let peers = self.pool.servers();
            let has_silent_peer = peers.iter().any(|peer| matches!(peer.health(), Health::Silent(_)));
            let is_due = !has_sampled && peers.len() >= SAMPLE_MIN || has_silent_peer || self.is_isolated();
            if !is_due {
                continue;
            }

            // A peer that refuses the connection may only be starting, so the answers change no peer's health.
            let sample: Vec<&Arc<Server>> = peers.choose_multiple(&mut rand::rng(), SAMPLE_MAX).collect();
            let answers = join_all(sample.iter().map(|peer| peer.ask_health())).await;
            let silent = answers.iter().filter(|health| matches!(health, Health::Silent(_))).count();
            let is_isolated = sample.len() >= SAMPLE_MIN && silent * 2 > sample.len();
            match (self.is_isolated.swap(is_isolated, Ordering::Relaxed), is_isolated) {
                (false, true) => warn!(
                    "{silent} of {} probed peers do not answer, so this node asks no peer for blocks: check that no firewall \
                     blocks the port in stateless.peers",
                    sample.len()
                ),
                (true, false) => info!("most peers answer again, so this node shares blocks again"),
                _ => {}
            }
            has_sampled = true;
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    pub(super) fn is_isolated(&self) -> bool {
        self.is_isolated.load(Ordering::Relaxed)
    }

    /// The peer to ask for the block at `offset` of an object, without those that were `tried`. `None` if this node is its owner.
    pub(super) fn parent(&self, object_id: &str, offset: u64, tried: &[SocketAddr]) -> Option<Arc<Server>> {
        let peers = self.pool.servers();
        let live: Vec<&Arc<Server>> =
            peers.iter().filter(|peer| peer.is_ready() && !tried.contains(&peer.address)).collect();

        let addresses = live.iter().map(|peer| peer.address);
        let parent = parent_among(addresses, self.own_address, object_id, offset)?;
        live.into_iter().find(|peer| peer.address == parent).cloned()
    }
}

fn parent_among(
    others: impl Iterator<Item = SocketAddr>,
    own_address: SocketAddr,
    object_id: &str,
    offset: u64,
) -> Option<SocketAddr> {
    let own_score = score(own_address, object_id, offset);
    let scored = others.map(|address| (score(address, object_id, offset), address));
    let mut before: Vec<_> = scored.filter(|(score, _)| *score < own_score).collect();
    before.sort_unstable();

    // The tree is stored like a heap: the owner has the rank 0, and its children have the ranks 1 to `FAN_OUT`.
    let own_rank = before.len();
    let parent_rank = own_rank.checked_sub(1)? / FAN_OUT;
    Some(before[parent_rank].1)
}

/// The place of a node in the order of a block. All versions must compute the same.
fn score(node: SocketAddr, object_id: &str, offset: u64) -> [u8; 32] {
    let ip = match node.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let hash = Sha256::new().chain_update(ip.octets()).chain_update(node.port().to_be_bytes());
    hash.chain_update(offset.to_be_bytes()).chain_update(object_id).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    fn nodes(count: u16) -> Vec<SocketAddr> {
        (0..count).map(|number| SocketAddr::from(([10, 0, 0, 1], 5000 + number))).collect()
    }

    fn parent_of(node: SocketAddr, alive: &[SocketAddr], block: u64) -> Option<SocketAddr> {
        parent_among(alive.iter().copied().filter(|other| *other != node), node, "object", block << 20)
    }

    #[test]
    fn each_block_has_one_owner_and_the_load_is_even() {
        let nodes = nodes(24);
        let mut sent = HashMap::<SocketAddr, u64>::new();
        for block in 0..200 {
            let parents: Vec<_> = nodes.iter().filter_map(|node| parent_of(*node, &nodes, block)).collect();
            assert_eq!(parents.len(), nodes.len() - 1);
            for parent in &parents {
                assert!(parents.iter().filter(|other| *other == parent).count() <= FAN_OUT);
                *sent.entry(*parent).or_default() += 1;
            }
        }
        assert!(sent.values().all(|blocks| *blocks < 300), "{sent:?}");
    }

    #[test]
    fn nodes_that_disagree_on_who_is_alive_never_wait_in_a_circle() {
        let nodes = nodes(12);
        let view_of = |node: SocketAddr| -> Vec<SocketAddr> {
            nodes.iter().copied().filter(|other| !(other.port() + node.port()).is_multiple_of(3)).collect()
        };
        for block in 0..50 {
            for first in &nodes {
                let path = std::iter::successors(Some(*first), |node| parent_of(*node, &view_of(*node), block));
                assert!(path.take(nodes.len() + 1).count() <= nodes.len());
            }
        }
    }
}
