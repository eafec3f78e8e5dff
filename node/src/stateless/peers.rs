//! The stateless nodes that share blocks with this one, and the trees of the blocks that this node owns.
//!
//! Finding out that a peer is silent takes seconds. So a node probes a sample of them, and stops sharing while most are silent, as
//! behind a firewall.

use super::{
    pool::{LOOKUP_INTERVAL, Pool},
    protocol::PEER,
    server::{Health, PROBE_INTERVAL, Server},
    tree::{BlockName, Tree},
};
use anyhow::Context as _;
use flotilla_base::{
    config::{self, Host, address},
    telemetry::Throttle,
};
use flotilla_client::http::Client;
use futures_util::{StreamExt as _, future::join_all, stream};
use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use rand::seq::IndexedRandom as _;
use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Number of failed peers that are probed at once.
const PROBES_MAX: usize = 64;
/// Number of peers in a sample, at most and at least. In a smaller group, passing over each silent peer is quick enough.
const SAMPLE_MAX: usize = 16;
const SAMPLE_MIN: usize = 3;
/// Time between two samples while some peer is silent.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of blocks for which an owner remembers who has asked, and for how long. Later, those nodes may have evicted the block.
const TREES_MAX: usize = 256;
const TREE_LIFE: Duration = Duration::from_secs(60);

pub(super) struct Peers {
    /// All but this node.
    pool: Arc<Pool>,
    own_address: SocketAddr,
    client: Client,
    /// True while most peers of the last sample were silent.
    is_isolated: AtomicBool,
    /// The blocks that this node owns and was recently asked for, each with the time of its first request.
    trees: Cache<BlockName, (Instant, Arc<Mutex<Tree>>)>,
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
        Ok(Self {
            pool: Pool::new(&hosts),
            own_address,
            client: client.clone(),
            is_isolated: AtomicBool::new(false),
            trees: Cache::new(TREES_MAX),
        })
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

    /// The peers that may be asked for a block now.
    pub(super) fn usable(&self) -> Vec<SocketAddr> {
        let peers = self.pool.servers();
        peers.iter().filter(|peer| peer.is_ready() && !self.is_isolated()).map(|peer| peer.address).collect()
    }

    pub(super) fn is_usable(&self, address: SocketAddr) -> bool {
        !self.is_isolated() && self.find(address).is_some_and(|peer| peer.is_ready())
    }

    /// As the owner of a block: true if this node should get it before it calls [`Self::refer`] for `asker`.
    pub(super) fn try_defer(&self, block: &BlockName, asker: SocketAddr) -> bool {
        self.tree_for(block, asker).is_some_and(|tree| tree.lock().try_defer(asker, block.rank(asker)))
    }

    /// As the owner of a block: the peer that `asker` should get it from. `None` if this node should send it.
    pub(super) fn refer(&self, block: &BlockName, asker: SocketAddr) -> Option<SocketAddr> {
        self.tree_for(block, asker)?.lock().place(asker, block.rank(asker))
    }

    /// The tree of a block; `None` if `asker` may not join it.
    fn tree_for(&self, block: &BlockName, asker: SocketAddr) -> Option<Arc<Mutex<Tree>>> {
        // The asker only claims its address, so others must never be sent to one that is not a peer's.
        self.find(asker)?;

        self.trees.remove_if(block, |(planted, _)| planted.elapsed() >= TREE_LIFE);
        let plant = || Ok::<_, Infallible>((Instant::now(), Arc::default()));
        let Ok((_, tree)) = self.trees.get_or_insert_with(block, plant);
        Some(tree)
    }

    pub(super) fn find(&self, address: SocketAddr) -> Option<Arc<Server>> {
        let peers = self.pool.servers();
        let position = peers.binary_search_by_key(&address, |peer| peer.address).ok()?;
        Some(peers[position].clone())
    }
}
