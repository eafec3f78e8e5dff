//! Gets one block that this node lacks: from a peer, else from the bucket, else from a member. A source that sends wrong bytes only
//! costs time, because each block is compared with the member's checksum.

use super::{
    Error, StatelessNode,
    members::{AnswerBody, MemberAnswer, MemberRequest, in_current_trace},
    metrics::ByteSource,
    protocol::{BlocksTarget, Layout, STATELESS, Wants, range_header, ticket_header},
    server::{AVOIDANCE_MAX, Server, content_length, read_pieces},
};
use crate::{
    blobcache::RemoteBlocks,
    blobstore,
    checksums::{BLOCK, Check},
    telemetry::spans,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_client::http::{Body, Reply};
use flotilla_proto::wire::metadata as wire;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use std::{net::SocketAddr, ops::Range, sync::Arc, time::Duration};
use tokio::time::timeout;
use tracing::{Instrument as _, debug};

/// Number of peers that are asked for one block.
const PEERS_MAX: usize = 3;
/// Longest wait for a block from a peer that answers its probes. The peer may have to fetch the block first.
const PEER_BLOCK_MAX: Duration = Duration::from_secs(20);
/// Time for which a peer is avoided after it was late for the first time. It is short, because the peer may have waited for another.
const LATE_PEER_AVOIDANCE: Duration = Duration::from_secs(10);
/// Longest wait for a block from members. Behind a load balancer, one may be gone although the probes are answered.
const MEMBER_BLOCK_MAX: Duration = Duration::from_secs(60);
/// Longest wait for the head of the bucket's response, and for each further piece.
const BUCKET_STALL_MAX: Duration = Duration::from_secs(10);
/// Time for which the bytes come from members after the bucket has failed for the first time.
const BUCKET_AVOIDANCE: Duration = Duration::from_secs(10);

/// Fetches the blocks of one blob.
pub(super) struct BlockFetcher {
    pub(super) node: Arc<StatelessNode>,
    pub(super) layout: Arc<Layout>,
}

#[async_trait]
impl RemoteBlocks for BlockFetcher {
    async fn fetch(&self, segment: &wire::Segment, block: Range<u64>) -> Result<Vec<Bytes>, blobstore::Error> {
        let Layout { repository, digest, ticket, .. } = &*self.layout;
        let target =
            BlocksTarget { repository: repository.clone(), digest: *digest, object_id: Some(segment.key.clone()) };
        let mut headers = HeaderMap::from_iter([(header::RANGE, range_header(&block))]);
        headers.extend(ticket_header(ticket).map(|value| (header::AUTHORIZATION, value)));

        let span = spans::step!("fetch block", offset = block.start);
        let request = BlockRequest { node: &self.node, object: segment, block, path: target.path(), headers };
        request.run().instrument(span).await.map_err(|error| blobstore::Error::Unavailable {
            context: format!("fetching a block of {digest}: {error}"),
            source: None,
        })
    }
}

/// The request for one block. Peers and members take the same one.
struct BlockRequest<'a> {
    node: &'a StatelessNode,
    object: &'a wire::Segment,
    /// Its offsets in the object.
    block: Range<u64>,
    path: String,
    headers: HeaderMap,
}

impl BlockRequest<'_> {
    async fn run(&self) -> Result<Vec<Bytes>, Error> {
        if let Some(pieces) = self.ask_peers().await {
            return Ok(pieces);
        }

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

    /// `None` if this node has to fetch the block from outside.
    async fn ask_peers(&self) -> Option<Vec<Bytes>> {
        let peers = self.node.peers.as_ref()?;
        let mut tried: Vec<SocketAddr> = Vec::new();
        while tried.len() < PEERS_MAX {
            let peer = peers.parent(&self.object.key, self.block.start, &tried)?;
            match self.count(ByteSource::Peer, self.ask_peer(&peer).await) {
                Ok(pieces) => {
                    peer.avoidance.note_success();
                    return Some(pieces);
                }
                Err(error) => self.note_failure(&peer, &error),
            }
            tried.push(peer.address);
        }
        None
    }

    async fn ask_peer(&self, peer: &Server) -> Result<Vec<Bytes>, Error> {
        let exchange = async {
            let headers = in_current_trace(self.headers.clone());
            let mut reply = peer.send(Method::GET, &self.path, headers, Body::empty()).await?;
            self.check_head(&reply)?;
            self.verify(read_pieces(&mut reply, BLOCK as usize).await?)
        };
        let in_time = timeout(PEER_BLOCK_MAX, peer.unless_silent(Duration::ZERO, exchange)).await;
        in_time.unwrap_or(Err(Error::Late))
    }

    /// Probes find a peer that is dead or silent. One that is wrong or slow passes them, so it is avoided for a while.
    fn note_failure(&self, peer: &Server, error: &Error) {
        let (time, reason) = match error {
            Error::Late => (LATE_PEER_AVOIDANCE, error.to_string()),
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
        timeout(MEMBER_BLOCK_MAX, self.node.members.send(&request, BLOCK)).await.unwrap_or(Err(Error::Late))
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
            Err(_) => self.node.metrics.count_failure(source),
        }
        result
    }
}

/// The signed URL in the answer of a member.
fn redirect(answer: &MemberAnswer) -> Option<&HeaderValue> {
    answer.headers.get(header::LOCATION).filter(|_| answer.status == StatusCode::TEMPORARY_REDIRECT)
}
