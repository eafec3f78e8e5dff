//! Gets one block that this node lacks: from a peer, else from the bucket, else from a member. `search` chooses the sources, and this
//! module sends the requests. A source whose bytes do not match their checksum only costs time.
//!
//! A request that makes progress only ends if another one has won: if a peer is much slower than usual, the next source is asked,
//! too, and the first answer counts. `congestion` decides when, and how many blocks are fetched at once.

use super::{
    Error, StatelessNode, avoidance, checksum,
    congestion::{HEDGE_POLL, READ_AHEAD_MAX, Sample},
    members::{AnswerBody, MemberAnswer, MemberRequest, in_current_trace},
    metrics::ByteSource,
    peers::Peers,
    protocol::{
        ASKER, CHECKSUM, OBJECT_OFFSET, Offer, Part, REFERRAL, STATELESS, Wants, range_header, ticket_header, value_in,
    },
    search::{Search, Source},
    server::{Server, content_length, unless_stalled},
    tree::BlockName,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_blobstore::{
    self as blobstore,
    blobcache::{Admitted, RemoteBlocks},
    checksums::BLOCK,
};
use flotilla_client::http::{Body, Reply};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use std::{
    future::pending,
    net::SocketAddr,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::{Instrument as _, debug};

/// Longest wait for the head of the bucket's response, and for each further piece.
const BUCKET_STALL_MAX: Duration = Duration::from_secs(10);

/// Fetches the blocks of one blob.
pub(super) struct BlockFetcher {
    pub(super) node: Arc<StatelessNode>,
    pub(super) offer: Arc<Offer>,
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
    fn read_ahead_max(&self) -> u64 {
        READ_AHEAD_MAX as u64
    }

    fn admit(&self, is_awaited: bool) -> Option<Admitted> {
        let may_begin = self.node.congestion.lock().try_begin(is_awaited, Instant::now());
        may_begin.then(|| Box::new(InFlight(self.node.clone())) as Admitted)
    }

    async fn fetch(&self, block: Range<u64>) -> Result<Vec<Bytes>, blobstore::Error> {
        let Self { node, offer } = self;
        let name = BlockName { blob_id: offer.id.clone(), offset: block.start };
        let request = BlockRequest {
            node,
            path: offer.target(Part::Block(name.clone())).path(),
            name,
            length: block.end - block.start,
            may_wait_for_upstream: AtomicBool::new(offer.is_arriving),
            headers: HeaderMap::from_iter(ticket_header(&offer.ticket).map(|value| (header::AUTHORIZATION, value))),
        };

        let span = flotilla_base::step!("fetch block", offset = block.start);
        request.run().instrument(span).await.map_err(|error| blobstore::Error::Unavailable {
            context: format!("fetching a block of {}: {error}", offer.digest),
            source: None,
        })
    }
}

/// The request for one block. Peers and members take the same one.
struct BlockRequest<'a> {
    node: &'a StatelessNode,
    name: BlockName,
    length: u64,
    /// True until a peer has begun to send a block of an arriving blob. Before that, no other source would be faster.
    may_wait_for_upstream: AtomicBool,
    path: String,
    headers: HeaderMap,
}

/// The bytes of a block.
struct Received {
    pieces: Vec<Bytes>,
    /// The moment at which the head of their response has arrived.
    began: Instant,
}

impl BlockRequest<'_> {
    async fn run(&self) -> Result<Vec<Bytes>, Error> {
        let began = Instant::now();
        let received = match &self.node.peers {
            Some(peers) if !self.node.verifier.distrusts_peers(&self.name.blob_id) => self.race_sources(peers).await?,
            Some(_) | None => self.ask_origin().await?,
        };
        self.node.verifier.record_new_block(&self.name.blob_id);

        // The time of a short block says little about the links.
        if self.length == BLOCK {
            let sample = Sample { latency: began.elapsed(), transfer: received.began.elapsed() };
            self.node.congestion.lock().measure(sample);
        }
        Ok(received.pieces)
    }

    /// Each round asks one more source, because a request has failed or the newest one straggles.
    async fn race_sources(&self, peers: &Peers) -> Result<Received, Error> {
        let mut search = Search::new(self.name.clone(), peers.own_address());
        let mut attempts = FuturesUnordered::new();
        let mut origin_error = Error::NoMember;

        loop {
            let newest = search.next_source(peers.usable().into_iter());
            attempts.extend(newest.map(|source| self.attempt(peers, source, search.accepts_referral())));

            let finished = tokio::select! {
                biased;
                finished = attempts.next() => finished,
                () = self.needs_hedge(peers, newest) => continue,
            };
            match finished {
                None => return Err(origin_error),
                Some((winner, Ok(received))) => {
                    for overtaken in search.overtaken_by(winner).filter_map(|address| peers.find(address)) {
                        self.record_failure(&overtaken, &Error::Overtaken);
                    }
                    return Ok(received);
                }
                Some((Source::Peer(owner), Err(Error::Referred(parent)))) => {
                    search.record_referral(owner, Some(parent).filter(|parent| peers.is_usable(*parent)));
                }
                Some((Source::Peer(peer), Err(_))) => search.stop_awaiting(peer),
                Some((Source::Origin, Err(error))) => origin_error = error,
            }
        }
    }

    /// Returns when the request to `source` should get a second one beside it. Only one to a peer ever does.
    async fn needs_hedge(&self, peers: &Peers, source: Option<Source>) {
        let Some(Source::Peer(peer)) = source else { return pending().await };
        let mut began = Instant::now();
        loop {
            sleep(HEDGE_POLL).await;
            if self.may_wait_for_upstream.load(Ordering::Relaxed) {
                began = Instant::now();
            }

            // It costs nothing of the budget if a new request would not go to this peer either.
            if !peers.is_usable(peer) || self.node.congestion.lock().try_hedge(began.elapsed()) {
                self.node.metrics.hedges.inc();
                return;
            }
        }
    }

    /// Asks a source, and returns it with the result.
    async fn attempt(
        &self,
        peers: &Peers,
        source: Source,
        accepts_referral: bool,
    ) -> (Source, Result<Received, Error>) {
        let Source::Peer(address) = source else { return (source, self.ask_origin().await) };
        // DNS may just have dropped it.
        let Some(peer) = peers.find(address) else { return (source, Err(Error::Silent)) };

        let asker = accepts_referral.then(|| peers.own_address());
        let result = self.count(ByteSource::Peer, self.ask_peer(&peer, asker).await);
        match &result {
            Ok(_) => peer.avoidance.lock().record_success(),
            Err(error) => self.record_failure(&peer, error),
        }
        (source, result)
    }

    /// Gets the block from outside the group: from the bucket, or else from a member.
    async fn ask_origin(&self) -> Result<Received, Error> {
        let avoids_bucket = self.node.bucket_avoidance.lock().is_active(Instant::now());
        let mut answer = self.ask_member(if avoids_bucket { Wants::Bytes } else { Wants::Redirect }).await;
        if let Some(in_bucket) = answer.as_ref().ok().and_then(InBucket::of) {
            match self.count(ByteSource::Bucket, self.ask_bucket(&in_bucket).await) {
                Ok(received) => {
                    self.node.bucket_avoidance.lock().record_success();
                    return Ok(received);
                }
                Err(error) => self.avoid_bucket(&error),
            }
            // A member can also read the second store, and marks a damaged blob.
            answer = self.ask_member(Wants::Bytes).await;
        }

        let received = answer.and_then(|answer| match answer.body {
            AnswerBody::Received(body) if answer.status == StatusCode::OK => self.verify_body(body, answer.began),
            AnswerBody::Received(_) | AnswerBody::Arriving { .. } => Err(Error::Status(answer.status)),
        });
        self.count(ByteSource::Member, received)
    }

    /// With this node's address as `asker`, the peer may refer it to another one.
    async fn ask_peer(&self, peer: &Server, asker: Option<SocketAddr>) -> Result<Received, Error> {
        let exchange = async {
            let mut headers = in_current_trace(self.headers.clone());
            let asker = asker.and_then(|asker| HeaderValue::from_str(&asker.to_string()).ok());
            headers.extend(asker.map(|value| (ASKER, value)));

            let mut reply = unless_stalled(peer.send(Method::GET, &self.path, headers, Body::empty())).await?;
            if let Some(parent) = value_in(&reply.headers, &REFERRAL) {
                return Err(Error::Referred(parent));
            }
            check_head(&reply, self.length + checksum::BYTES)?;

            self.may_wait_for_upstream.store(false, Ordering::Relaxed);
            let began = Instant::now();
            self.verify_body(peer.read_pieces(&mut reply, (BLOCK + checksum::BYTES) as usize).await?, began)
        };
        peer.unless_silent(Duration::ZERO, exchange).await
    }

    /// Probes find a peer that is dead or silent. One that is wrong or slow passes them, so it is avoided for a while.
    fn record_failure(&self, peer: &Server, error: &Error) {
        let (time, reason) = match error {
            Error::Stalled | Error::Overtaken => (avoidance::SHORT, error.to_string()),
            Error::WrongAnswer(_) => (avoidance::LONGEST, error.to_string()),
            Error::Status(StatusCode::MISDIRECTED_REQUEST) => {
                (avoidance::LONGEST, "the node at this address has another one in stateless.advertise".to_owned())
            }
            _ => return debug!(peer = %peer.address, "a peer has not sent a block: {error}"),
        };
        peer.avoidance.lock().begin(time, Instant::now());
        self.node.failure_warnings.warn(|| format!("passing over the peer {} for a while: {reason}", peer.address));
    }

    async fn ask_member(&self, wants: Wants) -> Result<MemberAnswer, Error> {
        let mut headers = self.headers.clone();
        headers.insert(STATELESS, wants.header_value());
        let request = MemberRequest::get(self.path.clone(), headers);
        self.node.members.send(&request, BLOCK + checksum::BYTES).await
    }

    async fn ask_bucket(&self, block: &InBucket) -> Result<Received, Error> {
        let range = range_header(&(block.offset..block.offset.saturating_add(self.length)));
        let request = Request::get(block.url.as_bytes()).header(header::RANGE, range).body(Body::empty());
        let request = request.map_err(|_| Error::WrongAnswer("the signed URL is invalid"))?;
        let mut reply =
            timeout(BUCKET_STALL_MAX, self.node.bucket.send(request)).await.map_err(|_| Error::Silent)??;
        check_head(&reply, self.length)?;

        let began = Instant::now();
        let mut pieces = Vec::new();
        while let Some(piece) = reply.chunk_within(BUCKET_STALL_MAX).await? {
            pieces.push(piece);
        }
        verify(Received { pieces, began }, block.checksum)
    }

    fn avoid_bucket(&self, error: &Error) {
        // A missing or damaged object says nothing about the others.
        if !matches!(error, Error::Status(StatusCode::NOT_FOUND) | Error::WrongAnswer(_)) {
            self.node.bucket_avoidance.lock().begin(avoidance::SHORT, Instant::now());
        }
        self.node.failure_warnings.warn(|| format!("cannot read the bucket, so members send the bytes: {error}"));
    }

    /// The block in the body that a peer or a member has sent.
    fn verify_body(&self, body: Vec<Bytes>, began: Instant) -> Result<Received, Error> {
        let (pieces, expected) = checksum::split(body, self.length).ok_or(WRONG_LENGTH)?;
        verify(Received { pieces, began }, expected)
    }

    /// Adds the result of an attempt to the metrics.
    fn count(&self, source: ByteSource, result: Result<Received, Error>) -> Result<Received, Error> {
        match &result {
            Ok(_) => self.node.metrics.count_fetched(source, self.length),
            Err(Error::Referred(_)) => {}
            Err(_) => self.node.metrics.count_failure(source),
        }
        result
    }
}

const WRONG_LENGTH: Error = Error::WrongAnswer("its length is not that of the block");

/// Fails unless a body of this length follows.
fn check_head(reply: &Reply, length: u64) -> Result<(), Error> {
    if !reply.status.is_success() {
        return Err(Error::Status(reply.status));
    }
    if content_length(reply) == Some(length) { Ok(()) } else { Err(WRONG_LENGTH) }
}

fn verify(received: Received, expected: u32) -> Result<Received, Error> {
    let is_right = checksum::of(&received.pieces) == expected;
    if is_right { Ok(received) } else { Err(Error::WrongAnswer("a block does not match its checksum")) }
}

/// A block in the bucket, to which a member has redirected this node.
struct InBucket {
    /// The signed URL of the object.
    url: HeaderValue,
    offset: u64,
    checksum: u32,
}

impl InBucket {
    fn of(answer: &MemberAnswer) -> Option<Self> {
        let url = answer.headers.get(header::LOCATION).filter(|_| answer.status == StatusCode::TEMPORARY_REDIRECT)?;
        let offset = value_in(&answer.headers, &OBJECT_OFFSET)?;
        Some(Self { url: url.clone(), offset, checksum: value_in(&answer.headers, &CHECKSUM)? })
    }
}
