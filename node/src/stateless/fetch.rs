//! Gets one block that this node lacks: from a peer, else from the bucket, else from a member. A source that sends wrong bytes only
//! costs time, because each block is compared with the member's checksum.
//!
//! No request is given up while it makes progress. If a peer is much slower than usual, the next source is asked, too, and the first
//! answer counts. `congestion` decides when, and how many blocks are fetched at once.

use super::{
    Error, StatelessNode,
    members::{AnswerBody, MemberAnswer, MemberRequest, in_current_trace},
    metrics::ByteSource,
    protocol::{ASKER, BlocksTarget, Layout, REFERRAL, STATELESS, Wants, address_in, range_header, ticket_header},
    server::{AVOIDANCE_MAX, Server, content_length, unless_stalled},
    tree::BlockName,
};
use crate::{
    blobcache::{Admitted, RemoteBlocks},
    blobstore,
    checksums::{BLOCK, Check},
    telemetry::spans,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_client::http::{Body, Reply};
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use std::{future::pending, net::SocketAddr, ops::Range, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tracing::{Instrument as _, debug};

/// Number of peers that are asked for one block.
const PEERS_MAX: usize = 3;
/// Time for which a peer is avoided after it was slow for the first time. It is short, because the peer may have waited for another.
const SLOW_PEER_AVOIDANCE: Duration = Duration::from_secs(10);
/// Time between two checks whether a request to a peer needs a hedge.
const HEDGE_POLL: Duration = Duration::from_millis(100);
/// Longest wait for the head of the bucket's response, and for each further piece.
const BUCKET_STALL_MAX: Duration = Duration::from_secs(10);
/// Time for which the bytes come from members after the bucket has failed for the first time.
const BUCKET_AVOIDANCE: Duration = Duration::from_secs(10);

/// Fetches the blocks of one blob.
pub(super) struct BlockFetcher {
    pub(super) node: Arc<StatelessNode>,
    pub(super) layout: Arc<Layout>,
}

/// Takes up a place in the node's window until it is dropped.
struct InFlight(Arc<StatelessNode>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.congestion.lock().end(Instant::now());
    }
}

#[async_trait]
impl RemoteBlocks for BlockFetcher {
    fn admit(&self, is_awaited: bool) -> Option<Admitted> {
        let may_begin = self.node.congestion.lock().try_begin(is_awaited, Instant::now());
        may_begin.then(|| Box::new(InFlight(self.node.clone())) as Admitted)
    }

    async fn fetch(&self, segment: &wire::Segment, block: Range<u64>) -> Result<Vec<Bytes>, blobstore::Error> {
        let Layout { repository, digest, ticket, .. } = &*self.layout;
        let target =
            BlocksTarget { repository: repository.clone(), digest: *digest, object_id: Some(segment.key.clone()) };
        let mut headers = HeaderMap::from_iter([(header::RANGE, range_header(&block))]);
        headers.extend(ticket_header(ticket).map(|value| (header::AUTHORIZATION, value)));

        let span = spans::step!("fetch block", offset = block.start);
        let request =
            BlockRequest { node: &self.node, digest: *digest, object: segment, block, path: target.path(), headers };
        request.run().instrument(span).await.map_err(|error| blobstore::Error::Unavailable {
            context: format!("fetching a block of {digest}: {error}"),
            source: None,
        })
    }
}

/// The peers that have been asked for one block.
#[derive(Default)]
struct Search {
    tried: Vec<SocketAddr>,
    /// The peer to ask next.
    referral: Option<SocketAddr>,
    was_referred: bool,
}

impl Search {
    /// If the parent fails, the owner is asked again, and then has to send the block itself. A further referral counts as a failure.
    fn follow_referral(&mut self, owner: SocketAddr, parent: SocketAddr) {
        if !self.was_referred {
            self.tried.retain(|peer| *peer != owner);
            self.referral = Some(parent);
            self.was_referred = true;
        }
    }
}

/// The request for one block. Peers and members take the same one.
struct BlockRequest<'a> {
    node: &'a StatelessNode,
    digest: Digest,
    object: &'a wire::Segment,
    /// Its offsets in the object.
    block: Range<u64>,
    path: String,
    headers: HeaderMap,
}

impl BlockRequest<'_> {
    async fn run(&self) -> Result<Vec<Bytes>, Error> {
        let began = Instant::now();
        let pieces = self.race_sources().await?;

        // The time of a short block says little about the links.
        if self.length() == BLOCK {
            self.node.congestion.lock().measure(began.elapsed());
        }
        Ok(pieces)
    }

    /// Each round asks one more source, because a request has failed or the newest one straggles. The last source is the origin.
    async fn race_sources(&self) -> Result<Vec<Bytes>, Error> {
        let mut search = Search::default();
        let mut attempts = FuturesUnordered::new();
        // The peers whose requests still run, the oldest first.
        let mut awaited: Vec<Arc<Server>> = Vec::new();
        let mut has_asked_origin = false;
        let mut origin_error = Error::NoMember;

        loop {
            let mut newest_peer = None;
            if !has_asked_origin {
                newest_peer = self.next_peer(&mut search);
                has_asked_origin = newest_peer.is_none();
                awaited.extend(newest_peer.clone());
                attempts.push(self.attempt(newest_peer.clone(), !search.was_referred));
            }

            let finished = tokio::select! {
                biased;
                finished = attempts.next() => finished,
                () = self.needs_hedge(newest_peer.as_deref()) => continue,
            };
            let Some((source, result)) = finished else { return Err(origin_error) };
            let is_source = |peer: &Arc<Server>| source.as_ref().is_some_and(|source| Arc::ptr_eq(source, peer));
            match (result, &source) {
                (Ok(pieces), _) => {
                    // These had a head start, and have still lost.
                    for overtaken in awaited.iter().take_while(|peer| !is_source(peer)) {
                        self.note_failure(overtaken, &Error::Overtaken);
                    }
                    return Ok(pieces);
                }
                (Err(Error::Referred(parent)), Some(owner)) => search.follow_referral(owner.address, parent),
                (Err(_), Some(_)) => {}
                (Err(error), None) => origin_error = error,
            }
            awaited.retain(|peer| !is_source(peer));
        }
    }

    /// `None` if this node has to fetch the block from the origin.
    fn next_peer(&self, search: &mut Search) -> Option<Arc<Server>> {
        let peers = self.node.peers.as_ref()?;
        if search.tried.len() >= PEERS_MAX || peers.is_isolated() || self.node.verifier.distrusts_peers(&self.digest) {
            return None;
        }

        let block = BlockName { object_id: self.object.key.clone(), offset: self.block.start };
        let referred = search.referral.take().and_then(|parent| peers.referred(&block, parent));
        let peer = referred.or_else(|| peers.owner(&block, &search.tried))?;
        search.tried.push(peer.address);
        Some(peer)
    }

    /// Returns when the request to `peer` should get a second one beside it.
    async fn needs_hedge(&self, peer: Option<&Server>) {
        let Some((peer, peers)) = peer.zip(self.node.peers.as_ref()) else { return pending().await };
        let began = Instant::now();
        loop {
            sleep(HEDGE_POLL).await;
            // It costs nothing of the budget if a new request would not go to this peer either.
            let is_passed_over = !peer.is_ready() || peers.is_isolated();
            if is_passed_over || self.node.congestion.lock().try_hedge(began.elapsed()) {
                self.node.metrics.hedges.inc();
                return;
            }
        }
    }

    /// Asks a peer, or without one the origin. Returns that source with the result.
    async fn attempt(
        &self,
        peer: Option<Arc<Server>>,
        accepts_referral: bool,
    ) -> (Option<Arc<Server>>, Result<Vec<Bytes>, Error>) {
        let Some(peer) = peer else { return (None, self.ask_origin().await) };

        let result = self.count(ByteSource::Peer, self.ask_peer(&peer, accepts_referral).await);
        match &result {
            Ok(_) => {
                peer.avoidance.note_success();
                self.node.verifier.note_block_from_peer(&self.digest);
            }
            Err(error) => self.note_failure(&peer, error),
        }
        (Some(peer), result)
    }

    /// Gets the block from outside the group: from the bucket, or else from a member.
    async fn ask_origin(&self) -> Result<Vec<Bytes>, Error> {
        let wants = if self.node.bucket_avoidance.is_active() { Wants::Bytes } else { Wants::Redirect };
        let mut answer = self.ask_member(wants).await;
        if let Some(url) = answer.as_ref().ok().and_then(redirect) {
            match self.count(ByteSource::Bucket, self.ask_bucket(url).await) {
                Ok(pieces) => {
                    self.node.bucket_avoidance.note_success();
                    return Ok(pieces);
                }
                Err(error) => self.avoid_bucket(&error),
            }
            // A member can also read the second store, and marks a damaged blob.
            answer = self.ask_member(Wants::Bytes).await;
        }

        let pieces = answer.and_then(|answer| match answer.body {
            AnswerBody::Received(pieces) if answer.status == StatusCode::PARTIAL_CONTENT => self.verify(pieces),
            AnswerBody::Received(_) | AnswerBody::Arriving { .. } => Err(Error::Status(answer.status)),
        });
        self.count(ByteSource::Member, pieces)
    }

    async fn ask_peer(&self, peer: &Server, accepts_referral: bool) -> Result<Vec<Bytes>, Error> {
        let exchange = async {
            let mut headers = in_current_trace(self.headers.clone());
            let asker =
                self.node.peers.as_ref().filter(|_| accepts_referral).map(|peers| peers.own_address().to_string());
            headers.extend(asker.and_then(|asker| HeaderValue::from_str(&asker).ok()).map(|value| (ASKER, value)));

            let mut reply = unless_stalled(peer.send(Method::GET, &self.path, headers, Body::empty())).await?;
            if let Some(parent) = address_in(&reply.headers, &REFERRAL) {
                return Err(Error::Referred(parent));
            }
            self.check_head(&reply)?;
            self.verify(peer.read_pieces(&mut reply, BLOCK as usize).await?)
        };
        peer.unless_silent(Duration::ZERO, exchange).await
    }

    /// Probes find a peer that is dead or silent. One that is wrong or slow passes them, so it is avoided for a while.
    fn note_failure(&self, peer: &Server, error: &Error) {
        let (time, reason) = match error {
            Error::Stalled | Error::Overtaken => (SLOW_PEER_AVOIDANCE, error.to_string()),
            Error::WrongAnswer(_) => (AVOIDANCE_MAX, error.to_string()),
            Error::Status(StatusCode::MISDIRECTED_REQUEST) => {
                (AVOIDANCE_MAX, "the node at this address has another one in stateless.advertise".to_owned())
            }
            _ => return debug!(peer = %peer.address, "a peer has not sent a block: {error}"),
        };
        peer.avoidance.begin(time);
        self.node.failure_warnings.warn(|| format!("passing over the peer {} for a while: {reason}", peer.address));
    }

    async fn ask_member(&self, wants: Wants) -> Result<MemberAnswer, Error> {
        let mut headers = self.headers.clone();
        headers.insert(STATELESS, wants.header_value());
        let request = MemberRequest::get(self.path.clone(), headers);
        self.node.members.send(&request, BLOCK).await
    }

    async fn ask_bucket(&self, url: &HeaderValue) -> Result<Vec<Bytes>, Error> {
        let request = Request::get(url.as_bytes()).header(header::RANGE, range_header(&self.block)).body(Body::empty());
        let request = request.map_err(|_| Error::WrongAnswer("the signed URL is invalid"))?;
        let mut reply =
            timeout(BUCKET_STALL_MAX, self.node.bucket.send(request)).await.map_err(|_| Error::Silent)??;
        self.check_head(&reply)?;

        let mut pieces = Vec::new();
        while let Some(piece) = reply.chunk_within(BUCKET_STALL_MAX).await? {
            pieces.push(piece);
        }
        self.verify(pieces)
    }

    fn avoid_bucket(&self, error: &Error) {
        // A missing or damaged object says nothing about the others.
        if !matches!(error, Error::Status(StatusCode::NOT_FOUND) | Error::WrongAnswer(_)) {
            self.node.bucket_avoidance.begin(BUCKET_AVOIDANCE);
        }
        self.node.failure_warnings.warn(|| format!("cannot read the bucket, so members send the bytes: {error}"));
    }

    /// Fails unless a body of the block's length follows.
    fn check_head(&self, reply: &Reply) -> Result<(), Error> {
        if !reply.status.is_success() {
            return Err(Error::Status(reply.status));
        }
        if content_length(reply) != Some(self.length()) {
            return Err(Error::WrongAnswer("it has not the length of the block"));
        }
        Ok(())
    }

    fn verify(&self, pieces: Vec<Bytes>) -> Result<Vec<Bytes>, Error> {
        let (mut check, _) = Check::new(self.object, self.block.clone());
        let length: usize = pieces.iter().map(Bytes::len).sum();
        let is_right = length as u64 == self.length() && pieces.iter().all(|piece| check.update(piece).is_ok());
        if is_right { Ok(pieces) } else { Err(Error::WrongAnswer("a block does not match its checksum")) }
    }

    fn length(&self) -> u64 {
        self.block.end - self.block.start
    }

    /// Adds the result of an attempt to the metrics.
    fn count(&self, source: ByteSource, result: Result<Vec<Bytes>, Error>) -> Result<Vec<Bytes>, Error> {
        match &result {
            Ok(_) => self.node.metrics.count_fetched(source, self.length()),
            Err(Error::Referred(_)) => {}
            Err(_) => self.node.metrics.count_failure(source),
        }
        result
    }
}

/// The signed URL in the answer of a member.
fn redirect(answer: &MemberAnswer) -> Option<&HeaderValue> {
    answer.headers.get(header::LOCATION).filter(|_| answer.status == StatusCode::TEMPORARY_REDIRECT)
}
