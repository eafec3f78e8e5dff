//! A blob that a member has allowed this node to send, to a client or to a peer.

use super::{
    Error, RelayedBody, StatelessNode,
    fetch::BlockFetcher,
    members::{AnswerBody, MemberRequest},
    protocol::{BlocksTarget, LAYOUT, Layout, STATELESS, Wants, ticket_header},
};
use crate::{
    blobcache,
    blobstore::{self, ByteStream},
};
use bytes::Bytes;
use flotilla_proto::oci::Hasher;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, header};
use quick_cache::{Weighter, sync::Cache};
use std::{ops::Range, sync::Arc, time::Duration};
use tokio::time::Instant;
use tracing::{debug, warn};

/// Time for which a ticket is accepted from peers after a member has confirmed it.
const CONFIRMATION_LIFE: Duration = Duration::from_secs(30);
/// The same if a peer asks for an object that the layout lacks. The blob may have moved to other objects.
const DOUBTED_CONFIRMATION_LIFE: Duration = Duration::from_secs(1);
/// Memory for confirmed tickets with their layouts.
const CONFIRMATIONS_BYTES: u64 = 32 << 20;
/// Memory of such a ticket besides its objects, and of an object besides its checksums.
const TICKET_BYTES: u64 = 2 << 10;
const OBJECT_BYTES: u64 = 160;

/// The tickets that a member has lately given out or confirmed. This node has no key to verify one itself.
pub(super) struct ConfirmedTickets(Cache<String, Confirmation, LayoutBytes>);

#[derive(Clone)]
struct Confirmation {
    layout: Arc<Layout>,
    at: Instant,
}

impl Confirmation {
    fn is_outdated_for(&self, target: &BlocksTarget) -> bool {
        let has_object = self.layout.objects.iter().any(|object| target.object_id.as_ref() == Some(&object.key));
        self.at.elapsed() >= if has_object { CONFIRMATION_LIFE } else { DOUBTED_CONFIRMATION_LIFE }
    }
}

#[derive(Clone)]
struct LayoutBytes;

impl Weighter<String, Confirmation> for LayoutBytes {
    fn weight(&self, _ticket: &String, confirmation: &Confirmation) -> u64 {
        let objects = confirmation.layout.objects.iter();
        TICKET_BYTES + objects.map(|object| OBJECT_BYTES + object.crcs.len() as u64).sum::<u64>()
    }
}

impl Default for ConfirmedTickets {
    fn default() -> Self {
        let usual_count = (CONFIRMATIONS_BYTES / TICKET_BYTES) as usize;
        Self(Cache::with_weighter(usual_count, CONFIRMATIONS_BYTES, LayoutBytes))
    }
}

#[derive(Clone)]
pub(crate) struct RemoteBlob {
    node: Arc<StatelessNode>,
    layout: Arc<Layout>,
    /// With it, a member sends what the cache cannot supply. `None` for a peer, which has other sources.
    client_request: Option<Arc<MemberRequest>>,
}

impl StatelessNode {
    pub(super) fn blob_for_client(self: &Arc<Self>, layout: Layout, request: MemberRequest) -> RemoteBlob {
        let layout = Arc::new(layout);
        if self.peers.is_some() {
            // In a rollout, the peers are about to come with the same ticket.
            let confirmation = Confirmation { layout: layout.clone(), at: Instant::now() };
            self.confirmed_tickets.0.insert(layout.ticket.clone(), confirmation);
        }
        RemoteBlob { node: self.clone(), layout, client_request: Some(Arc::new(request)) }
    }

    /// The blob of `target`, if a member confirms that the ticket is for it.
    pub(crate) async fn blob_for_peer(
        self: &Arc<Self>,
        target: &BlocksTarget,
        ticket: &str,
    ) -> Result<RemoteBlob, Error> {
        let confirmed = &self.confirmed_tickets.0;
        confirmed.remove_if(ticket, |confirmation| confirmation.is_outdated_for(target));
        let Confirmation { layout, .. } = confirmed.get_or_insert_async(ticket, self.confirm(target, ticket)).await?;

        // The ticket may have been confirmed for another blob.
        if layout.repository != target.repository || layout.digest != target.digest {
            return Err(Error::Status(http::StatusCode::UNAUTHORIZED));
        }
        Ok(RemoteBlob { node: self.clone(), layout, client_request: None })
    }

    async fn confirm(&self, target: &BlocksTarget, ticket: &str) -> Result<Confirmation, Error> {
        let mut headers = HeaderMap::from_iter([(STATELESS, Wants::Layout.header_value())]);
        headers.extend(ticket_header(ticket).map(|value| (header::AUTHORIZATION, value)));
        let path = BlocksTarget { object_id: None, ..target.clone() }.path();

        let at = Instant::now();
        let answer = self.members.send(&MemberRequest::get(path, headers), 0).await?;
        match answer.body {
            AnswerBody::Received(pieces) if answer.headers.contains_key(LAYOUT) => {
                let layout = Layout::from_json(&pieces.concat()).ok_or(Error::WrongAnswer("it is no layout"))?;
                Ok(Confirmation { layout: Arc::new(layout), at })
            }
            AnswerBody::Received(_) | AnswerBody::Arriving { .. } => Err(Error::Status(answer.status)),
        }
    }
}

impl RemoteBlob {
    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Reads the bytes `range`, which must not be empty. The first ones are there when this returns, so that a failure can still
    /// become the status of the response.
    pub(crate) async fn read(&self, range: Range<u64>) -> Result<ByteStream, blobstore::Error> {
        let source = Source::Cache(Box::new(self.cache_reader(range.clone())));
        let is_whole_pull = self.client_request.is_some() && range == (0..self.layout.size());
        let hasher = if is_whole_pull { self.node.verifier.begin(&self.layout.digest) } else { None };
        let mut reader =
            BlobReader { hasher, blob: self.clone(), rest: range, source, cache_failed_at: None, renewed_at: None };
        let first = reader.next_piece().await?;

        let others = stream::try_unfold(reader, async |mut reader| match reader.rest.is_empty() {
            true => Ok(None),
            false => reader.next_piece().await.map(|piece| Some((piece, reader))),
        });
        Ok(stream::iter([Ok(first)]).chain(others).boxed())
    }

    /// The same blob for the same client, as a member describes it now.
    async fn with_new_layout(&self) -> Option<Self> {
        let request = self.client_request.as_ref()?;

        // The ticket comes first, because it usually lasts longer than the client's token.
        let Layout { repository, digest, ticket, .. } = &*self.layout;
        let target = BlocksTarget { repository: repository.clone(), digest: *digest, object_id: None };
        if let Ok(Confirmation { layout, .. }) = self.node.confirm(&target, ticket).await {
            return Some(Self { layout, ..self.clone() });
        }

        match self.node.relay(MemberRequest::clone(request)).await.ok()?.body {
            RelayedBody::Blob(renewed) => Some(renewed),
            RelayedBody::Whole(_) | RelayedBody::Stream { .. } => None,
        }
    }

    fn cache_reader(&self, range: Range<u64>) -> blobcache::Reader {
        let fetcher = Arc::new(BlockFetcher { node: self.node.clone(), layout: self.layout.clone() });
        blobcache::Reader::of_remote(self.node.hot.clone(), fetcher, self.layout.objects.clone(), range)
    }
}

struct BlobReader {
    blob: RemoteBlob,
    /// The offsets that are still to be returned.
    rest: Range<u64>,
    source: Source,
    cache_failed_at: Option<u64>,
    /// The offset at which the layout was last asked for again.
    renewed_at: Option<u64>,
    /// Set if this download verifies the blob.
    hasher: Option<Hasher>,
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
                    // It has no room for the block, or has found a damaged copy.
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

    /// Fails in place of the last piece if the blob has another digest, so that no client gets a complete wrong response.
    fn verify(&mut self, piece: &[u8]) -> Result<(), blobstore::Error> {
        self.hasher.iter_mut().for_each(|hasher| hasher.update(piece));
        let Some(hasher) = self.hasher.take_if(|_| self.rest.is_empty()) else { return Ok(()) };

        let RemoteBlob { node, layout, .. } = &self.blob;
        if node.verifier.finish(layout.digest, hasher) {
            return Ok(());
        }
        node.hot.evict(&layout.objects);
        node.metrics.digest_mismatches.inc();
        let context = format!("the copy of blob {} does not match its digest", layout.digest);
        warn!("{context}: it is dropped, and the next pull fetches it without peers");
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

    /// The ticket may have ended, or the blob may have moved to other objects. With a new layout the peers go on sharing it;
    /// otherwise each node of a rollout would get all the rest from the members.
    async fn source_after_failed_fetch(&mut self) -> Option<Source> {
        let is_second_failure = self.renewed_at.replace(self.rest.start) == Some(self.rest.start);
        if !is_second_failure && let Some(renewed) = self.blob.with_new_layout().await {
            self.blob = renewed;
            return Some(Source::Cache(Box::new(self.blob.cache_reader(self.rest.clone()))));
        }
        self.rest_from_member()
    }

    fn rest_from_member(&self) -> Option<Source> {
        let request = MemberRequest::clone(self.blob.client_request.as_ref()?);
        let etag = HeaderValue::from_str(&format!("\"{}\"", self.blob.layout.digest)).ok()?;
        Some(Source::Member(self.blob.node.download(request, &etag, self.rest.clone())))
    }
}

fn unavailable() -> blobstore::Error {
    blobstore::Error::Unavailable { context: "this node cannot get a block".to_owned(), source: None }
}
