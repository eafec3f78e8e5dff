//! A blob that a member has allowed this node to send, to a client or to a peer.

use super::{
    Error, RelayedBody, StatelessNode,
    fetch::BlockFetcher,
    members::{AnswerBody, MemberRequest},
    protocol::{BlocksTarget, OFFER, Offer, Part, STATELESS, Wants, ticket_header},
    verify::RunningCheck,
};
use bytes::Bytes;
use flotilla_blobstore::{self as blobstore, ByteStream, blobcache};
use flotilla_proto::oci::Hasher;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, header};
use quick_cache::sync::Cache;
use std::{ops::Range, pin::Pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use tracing::debug;

/// Time for which a ticket is accepted from peers after a member has confirmed it.
const CONFIRMATION_LIFE: Duration = Duration::from_secs(30);
/// Number of confirmed tickets that a node remembers.
const CONFIRMATIONS_MAX: usize = 8_192;
/// Longest wait for the first bytes before the head of a response is sent. Clients give up on a head that takes too long.
const HEAD_DELAY_MAX: Duration = Duration::from_secs(3);

/// The tickets that a member has lately given out or confirmed. This node has no key to verify one itself.
pub(super) struct ConfirmedTickets(Cache<String, Confirmation>);

#[derive(Clone)]
struct Confirmation {
    offer: Arc<Offer>,
    at: Instant,
}

impl Default for ConfirmedTickets {
    fn default() -> Self {
        Self(Cache::new(CONFIRMATIONS_MAX))
    }
}

#[derive(Clone)]
pub(crate) struct RemoteBlob {
    node: Arc<StatelessNode>,
    offer: Arc<Offer>,
    /// With it, a member sends what the cache cannot supply. `None` for a peer, which has other sources.
    client_request: Option<Arc<MemberRequest>>,
}

impl StatelessNode {
    pub(super) fn blob_for_client(self: &Arc<Self>, offer: Offer, request: MemberRequest) -> RemoteBlob {
        let offer = Arc::new(offer);
        if self.peers.is_some() {
            // In a rollout, the peers are about to come with the same ticket.
            let confirmation = Confirmation { offer: offer.clone(), at: Instant::now() };
            self.confirmed_tickets.0.insert(offer.ticket.clone(), confirmation);
        }
        RemoteBlob { node: self.clone(), offer, client_request: Some(Arc::new(request)) }
    }

    /// The blob of `target`, if a member confirms that the ticket is for it.
    pub(crate) async fn blob_for_peer(
        self: &Arc<Self>,
        target: &BlocksTarget,
        ticket: &str,
    ) -> Result<RemoteBlob, Error> {
        let confirmed = &self.confirmed_tickets.0;
        confirmed.remove_if(ticket, |confirmation| confirmation.at.elapsed() >= CONFIRMATION_LIFE);
        let Confirmation { offer, .. } = confirmed.get_or_insert_async(ticket, self.confirm(target, ticket)).await?;

        // The ticket may have been confirmed for another blob.
        if offer.repository != target.repository || offer.digest != target.digest {
            return Err(Error::Status(http::StatusCode::UNAUTHORIZED));
        }
        Ok(RemoteBlob { node: self.clone(), offer, client_request: None })
    }

    async fn confirm(&self, target: &BlocksTarget, ticket: &str) -> Result<Confirmation, Error> {
        let mut headers = HeaderMap::from_iter([(STATELESS, Wants::Offer.header_value())]);
        headers.extend(ticket_header(ticket).map(|value| (header::AUTHORIZATION, value)));
        let path = BlocksTarget { part: Part::Offer, ..target.clone() }.path();

        let at = Instant::now();
        let answer = self.members.send(&MemberRequest::get(path, headers), 0).await?;
        match answer.body {
            AnswerBody::Received(pieces) if answer.headers.contains_key(OFFER) => {
                let offer = Offer::from_json(&pieces.concat()).ok_or(Error::WrongAnswer("it is no offer"))?;
                Ok(Confirmation { offer: Arc::new(offer), at })
            }
            AnswerBody::Received(_) | AnswerBody::Arriving { .. } => Err(Error::Status(answer.status)),
        }
    }
}

impl RemoteBlob {
    pub(crate) fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Reads the bytes `range`, which must not be empty. This waits for the first ones, so that a failure can still become the
    /// status of the response; for a client, only for a moment.
    pub(crate) async fn read(&self, range: Range<u64>) -> Result<ByteStream, blobstore::Error> {
        let is_whole_pull = self.client_request.is_some() && range == (0..self.offer.size);
        let hasher = (is_whole_pull && !self.has_verified_copy()).then(|| Hasher::new(self.offer.digest.algorithm()));
        let check = if hasher.is_some() { self.node.begin_check(&self.offer.id) } else { None };
        let source = Source::Cache(Box::new(self.cache_reader(range.clone())));
        let reader = BlobReader {
            hasher,
            check,
            blob: self.clone(),
            rest: range,
            source,
            cache_failed_at: None,
            renewed_at: None,
            has_changed_copy: false,
        };

        let next = async |mut reader: BlobReader| match reader.rest.is_empty() {
            true => Ok(None),
            false => reader.next_piece().await.map(|piece| Some((piece, reader))),
        };
        let mut pieces = stream::try_unfold(reader, next).boxed().peekable();
        // The head tells a peer that its block is on the way.
        let patience = if self.client_request.is_some() { HEAD_DELAY_MAX } else { Duration::MAX };
        match timeout(patience, Pin::new(&mut pieces).next_if(Result::is_err)).await {
            Ok(Some(Err(error))) => Err(error),
            _ => Ok(pieces.boxed()),
        }
    }

    /// Waits for the block at the offsets `range`. While the result lives, a read does not fetch it again, even if the disk is full.
    pub(crate) async fn hold_block(&self, range: Range<u64>) -> Result<blobcache::Reader, blobstore::Error> {
        let mut reader = self.cache_reader(range);
        reader.wait().await?;
        Ok(reader)
    }

    fn has_verified_copy(&self) -> bool {
        let Offer { id, size, .. } = &*self.offer;
        self.node.verifier.is_verified(id) && self.node.blob_cache.has_remote(id, *size)
    }

    fn cache_reader(&self, range: Range<u64>) -> blobcache::Reader {
        let fetcher = Arc::new(BlockFetcher { node: self.node.clone(), offer: self.offer.clone() });
        blobcache::Reader::of_remote(self.node.blob_cache.clone(), fetcher, &self.offer.id, self.offer.size, range)
    }
}

struct BlobReader {
    blob: RemoteBlob,
    /// The offsets that are still to be returned.
    rest: Range<u64>,
    source: Source,
    cache_failed_at: Option<u64>,
    /// The offset at which a new ticket was last asked for.
    renewed_at: Option<u64>,
    /// True if the bytes so far come from copies with different ids.
    has_changed_copy: bool,
    /// Set if this download verifies the blob.
    hasher: Option<Hasher>,
    /// Set if other readers leave the verification to this one.
    check: Option<RunningCheck>,
}

impl Drop for BlobReader {
    /// This read may have fetched the last missing block, or have ended before its hash was complete.
    fn drop(&mut self) {
        drop(self.check.take());
        self.blob.node.check_if_complete(&self.blob.offer);
    }
}

enum Source {
    Cache(Box<blobcache::Reader>),
    /// The cache has failed twice at one offset. So a member sends the rest.
    Member(ByteStream),
}

impl BlobReader {
    async fn next_piece(&mut self) -> Result<Bytes, blobstore::Error> {
        loop {
            let piece = match &mut self.source {
                Source::Member(stream) => stream.next().await.ok_or_else(unavailable)??,
                Source::Cache(cache) => match cache.next().await {
                    Ok(Some(piece)) => piece,
                    // It has no room for the block, has found a damaged copy, or has failed to read the block ahead.
                    Ok(None) => {
                        self.source = self.source_after_cache_failure()?;
                        continue;
                    }
                    Err(error) => {
                        debug!("no server has sent a block: {error}");
                        self.source = Box::pin(self.source_after_failed_fetch()).await.ok_or(error)?;
                        continue;
                    }
                },
            };
            self.rest.start += piece.len() as u64;
            self.verify(&piece)?;
            self.blob.node.metrics.count_sent(self.blob.client_request.is_some(), piece.len() as u64);
            return Ok(piece);
        }
    }

    /// Fails in place of the last piece if the blob has another digest, so that the client gets no complete response.
    fn verify(&mut self, piece: &[u8]) -> Result<(), blobstore::Error> {
        self.hasher.iter_mut().for_each(|hasher| hasher.update(piece));
        let Some(hasher) = self.hasher.take_if(|_| self.rest.is_empty()) else { return Ok(()) };

        let RemoteBlob { node, offer, .. } = &self.blob;
        if hasher.finish() == offer.digest {
            // The bytes of a member say nothing about the blocks in the cache.
            if matches!(self.source, Source::Cache(_)) && !self.has_changed_copy {
                node.verifier.record_match(&offer.id);
            }
            return Ok(());
        }

        node.drop_wrong_copy(offer);
        let context = format!("the copy of blob {} does not match its digest", offer.digest);
        Err(blobstore::Error::Unavailable { context, source: None })
    }

    /// The cache gets a second try at each offset, because it has dropped a damaged copy by then.
    fn source_after_cache_failure(&mut self) -> Result<Source, blobstore::Error> {
        let is_second_failure = self.cache_failed_at.replace(self.rest.start) == Some(self.rest.start);
        if is_second_failure {
            return self.rest_from_member().ok_or_else(unavailable);
        }
        Ok(Source::Cache(Box::new(self.blob.cache_reader(self.rest.clone()))))
    }

    /// The ticket may have ended, or another attempt may be downloading the blob from its upstream. With a new offer, the peers
    /// go on sharing the blob; otherwise each node of a rollout would get all the rest from the members.
    async fn source_after_failed_fetch(&mut self) -> Option<Source> {
        let is_second_failure = self.renewed_at.replace(self.rest.start) == Some(self.rest.start);
        if is_second_failure {
            return self.rest_from_member();
        }

        let request = MemberRequest::clone(self.blob.client_request.as_ref()?);
        // The request for the rest would fail in the same way.
        let answer = self.blob.node.relay(request).await.ok().filter(|answer| answer.status.is_success())?;
        match answer.body {
            RelayedBody::Blob(renewed) if renewed.offer.size == self.blob.offer.size => {
                self.has_changed_copy |= renewed.offer.id != self.blob.offer.id;
                self.blob = renewed;
                Some(Source::Cache(Box::new(self.blob.cache_reader(self.rest.clone()))))
            }
            RelayedBody::Blob(_) | RelayedBody::Whole(_) | RelayedBody::Stream { .. } => self.rest_from_member(),
        }
    }

    fn rest_from_member(&self) -> Option<Source> {
        let request = MemberRequest::clone(self.blob.client_request.as_ref()?);
        let etag = HeaderValue::from_str(&format!("\"{}\"", self.blob.offer.digest)).ok()?;
        Some(Source::Member(self.blob.node.download(request, &etag, self.rest.clone())))
    }
}

fn unavailable() -> blobstore::Error {
    blobstore::Error::Unavailable { context: "this node cannot get a block".to_owned(), source: None }
}
