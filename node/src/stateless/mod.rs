//! A stateless node: it has no metadata and no secret, passes each request on to a member, and sends the bytes of blobs
//! itself.
//!
//! `protocol` is what it and the members say to each other; read it first. `members` chooses a member for a request,
//! and `relay` passes a response on. `blob` reads through the `blobcache`, for which `fetch` gets the
//! missing blocks: from one of the `peers`, from the bucket, or from a member. `server` is one member or peer, and
//! `pool` has all that a setting names. `verify` checks the digests of whole blobs, and `fleet` tells the members
//! about the node. `removals` learns from them which blobs to drop.
//!
//! Four modules make the decisions, without I/O or a clock, so that the simulation in `benches` runs the same code: `tree` and `search`
//! say which source to ask, `avoidance` which one to leave out, and `congestion` paces the fetches.
//!
//! `server::stateless` starts the same HTTP server, admission and cache as a member has, with the handler
//! `http::stateless`. A member answers the `GET` of a blob with an offer: its size, and a ticket.
//! Peers and members have the same route for blocks; a peer asks a member to verify the ticket.

mod avoidance;
mod blob;
pub(crate) mod checksum;
mod congestion;
mod fetch;
mod fleet;
mod members;
mod metrics;
mod peers;
mod pool;
pub(crate) mod protocol;
mod relay;
mod removals;
mod search;
mod server;
mod tree;
mod verify;

pub(crate) use blob::RemoteBlob;
pub(crate) use fleet::FleetReports;
pub(crate) use members::{MemberRequest, RequestContent};
pub(crate) use relay::{Relayed, RelayedBody};
pub(crate) use removals::{REMOVALS_PARAMETER, removals_page};
pub(crate) use tree::BlockName;

use anyhow::Context as _;
use avoidance::Avoidance;
use congestion::Congestion;
use fleet::NodeReport;
use flotilla_base::{config, lifecycle::Lifecycle, telemetry::Throttle};
use flotilla_blobstore::blobcache::BlobCache;
use flotilla_client::{
    http::{Client, Settings},
    text,
};
use flotilla_proto::metadata::PREVIOUS_RELEASE;
use members::Members;
use metrics::{ByteSource, Metrics};
use parking_lot::Mutex;
use peers::Peers;
use prometheus_client::registry::Registry;
use server::Server;
use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};
use verify::Verifier;

/// Longest wait for a connection to a member or a peer. There are usually others.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Reason why no answer has come from another server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("no address in stateless.members answers")]
    NoMember,
    #[error("stateless.members leads to a stateless node: it must name only members")]
    Loop,
    #[error("the server has stopped answering")]
    Silent,
    #[error("the transfer has stalled")]
    Stalled,
    #[error("a request that began later was answered first")]
    Overtaken,
    #[error("the owner of the block refers to {0}")]
    Referred(SocketAddr),
    #[error(
        "the server is no member of version {PREVIOUS_RELEASE} or later: correct stateless.members, or upgrade the members first"
    )]
    NotAMember,
    #[error("the server has answered with status {0}")]
    Status(http::StatusCode),
    #[error("the answer is wrong: {0}")]
    WrongAnswer(&'static str),
    #[error(transparent)]
    Http(#[from] flotilla_client::Error),
}

/// The parts of a stateless node that do not depend on its HTTP server.
pub(crate) struct StatelessNode {
    members: Members,
    peers: Option<Peers>,
    blob_cache: Arc<BlobCache>,
    /// Reads signed URLs.
    bucket: Client,
    /// Set after the bucket has failed, for example because a firewall lets only members through.
    bucket_avoidance: Mutex<Avoidance>,
    confirmed_tickets: blob::ConfirmedTickets,
    congestion: Mutex<Congestion>,
    verifier: Verifier,
    /// Lets one request for removed blobs run at a time.
    removals_turn: tokio::sync::Mutex<()>,
    metrics: Metrics,
    failure_warnings: Throttle,
    lifecycle: Lifecycle,
}

impl StatelessNode {
    /// `peer_scheme` is that of this node's own public port, because all peers have the same settings.
    pub(crate) async fn open(
        config: &config::Stateless,
        peer_scheme: &'static str,
        blob_cache: Arc<BlobCache>,
        lifecycle: &Lifecycle,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let client = client_of(config).context("stateless.ca")?;
        let members = Members::new(&config.members, &client);
        let peers = match config.peers.is_empty() {
            true => None,
            false => Some(Peers::open(config, peer_scheme, &client).await.context("stateless.advertise")?),
        };
        let metrics = Metrics::register(registry, members.pool(), peers.as_ref().map(Peers::pool));

        Ok(Arc::new(Self {
            members,
            peers,
            blob_cache,
            bucket: Client::new(Settings { connect_timeout: CONNECT_MAX, ..Settings::default() })?,
            bucket_avoidance: Mutex::default(),
            confirmed_tickets: blob::ConfirmedTickets::default(),
            congestion: Mutex::default(),
            verifier: Verifier::default(),
            removals_turn: tokio::sync::Mutex::default(),
            metrics,
            failure_warnings: Throttle::default(),
            lifecycle: lifecycle.clone(),
        }))
    }

    /// Follows the addresses and the health of members and peers. `report` learns if any member is ready, or else why none is.
    pub(crate) async fn watch(&self, report: impl Fn(Result<(), String>)) -> Infallible {
        let watch_peers = async {
            match &self.peers {
                Some(peers) => peers.watch().await,
                None => std::future::pending().await,
            }
        };
        let id = rand::random();
        // The first page may empty the cache, so it comes before clients fill it.
        let before_ready = |member: Arc<Server>| async move { _ = self.drop_removed(&member).await };
        tokio::select! {
            never = self.members.watch(report, || self.describe(id), before_ready) => never,
            never = self.follow_removals() => never,
            never = watch_peers => never,
        }
    }

    fn describe(&self, id: u64) -> NodeReport {
        let peers = self.peers.as_ref().map(|peers| peers.pool().servers()).unwrap_or_default();
        let origins = [ByteSource::Bucket, ByteSource::Member, ByteSource::Relay];
        NodeReport {
            id,
            address: self.peers.as_ref().map(Peers::own_address),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            bytes_from_peers: self.metrics.fetched(ByteSource::Peer),
            bytes_from_origin: origins.into_iter().map(|source| self.metrics.fetched(source)).sum(),
            peers: peers.len() as u64,
            failed_peers: peers.iter().filter(|peer| !peer.is_ready()).count() as u64,
            is_isolated: self.peers.as_ref().is_some_and(Peers::is_isolated),
            digest_mismatches: self.metrics.digest_mismatches.get(),
            removals: self.blob_cache.removal_cursor().map_or(0, |cursor| cursor.number),
        }
    }

    /// True if this node should get a block before it calls [`Self::refer`] for `asker`.
    pub(crate) fn try_defer(&self, block: &BlockName, asker: SocketAddr) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.try_defer(block, asker))
    }

    /// The peer from which `asker` should get a block; `None` if this node should send it.
    pub(crate) fn refer(&self, block: &BlockName, asker: SocketAddr) -> Option<SocketAddr> {
        self.peers.as_ref()?.refer(block, asker)
    }

    /// True if this node has the address that a peer believes it to have.
    pub(crate) fn is_peer_at(&self, address: &str) -> bool {
        self.peers.as_ref().is_some_and(|peers| address.parse() == Ok(peers.own_address()))
    }
}

/// The client for members and peers.
pub(crate) fn client_of(config: &config::Stateless) -> anyhow::Result<Client> {
    let read = |path| text::read_bytes(path, text::FILE_BYTES_MAX).map(|bytes| text::pem(&bytes));
    let authorities = config.ca.as_deref().map(read).transpose()?;
    Ok(Client::new(Settings { authorities, connect_timeout: CONNECT_MAX, ..Settings::default() })?)
}
