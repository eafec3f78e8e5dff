//! A member's answers to stateless nodes: the offer of a blob, and its blocks. `stateless::protocol` describes the exchange.

use super::{Context, blobs::Source, empty};
use crate::{
    auth::{Grant, Pull},
    http::{Client, HttpServer, admission, body::Body, error::Error, headers, range::Wanted, v2::endpoint::PathError},
    proxy,
    registry::{self, Blob},
    stateless::{
        BlockName, checksum,
        protocol::{self, BlocksTarget, CHECKSUM, OBJECT_OFFSET, OFFER, Offer, Part, STATELESS, Sharing, Wants},
    },
};
use flotilla_blobstore::{ByteStream, checksums};
use flotilla_proto::{
    oci::{Digest, ErrorCode},
    wire::metadata as wire,
};
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use std::{net::IpAddr, ops::Range};
use tracing::debug;

/// The answer with a ticket, for a pull that has been allowed. `None` if this node has to send the bytes.
pub(super) async fn offer(
    request: &Context<'_>,
    grant: &Grant<Pull>,
    digest: Digest,
    source: &Source,
    wanted: &Wanted,
) -> Option<Response<Body>> {
    if Wants::of(&request.head.headers)? != Wants::Offer || !is_worth_sharing(source, wanted) {
        return None;
    }

    let ticket = request.http_server.access().block_tickets()?.issue(grant, digest).await;
    let ticket = ticket.inspect_err(|error| debug!("cannot give a stateless node a ticket: {error}")).ok()?;
    Some(in_place_of_blob(&describe(grant, digest, source, request.cached().is_some(), ticket)))
}

/// An arriving blob is only offered if it will probably be stored, and only for a read that follows the download. A lazy pull gets
/// a range far ahead sooner from the upstream.
fn is_worth_sharing(source: &Source, wanted: &Wanted) -> bool {
    let Source::Upstream(arriving) = source else { return true };
    let follows_download = match wanted {
        Wanted::Whole => true,
        Wanted::Part(part) => !arriving.needs_shortcut(part),
        Wanted::Parts(_) | Wanted::Nothing => false,
    };
    follows_download && arriving.is_likely_to_stay()
}

/// `is_cached` is true if the repository belongs to an upstream.
fn describe(grant: &Grant<Pull>, digest: Digest, source: &Source, is_cached: bool, ticket: String) -> Offer {
    let repository = grant.repository().clone();
    let size = source.size();
    let id = match source {
        Source::Upstream(arriving) => Sharing::OneDownload(arriving.attempt().as_bytes()).id(digest, size),
        // The nodes keep using the blocks of the attempt that has stored the blob, and of no other.
        Source::Store(_, blob) if is_cached => Sharing::OneDownload(&blob.segment_list).id(digest, size),
        Source::Store(..) | Source::Remote(_) => Sharing::AllRepositories.id(digest, size),
    };

    let is_arriving = matches!(source, Source::Upstream(_));
    Offer { id, repository, digest, size, ticket, is_arriving }
}

fn in_place_of_blob(offer: &Offer) -> Response<Body> {
    let mut response = headers::json(offer.to_json());
    response.headers_mut().insert(OFFER, HeaderValue::from_static("1"));
    response.headers_mut().insert(header::CACHE_CONTROL, headers::CACHE_FOR_EVER);
    response
}

pub(super) fn is_in_place_of_blob(response: &Response<Body>) -> bool {
    response.headers().contains_key(OFFER)
}

/// Adds the last headers to any response to a stateless node, after the configured ones.
pub(in crate::http) fn finish_for_stateless_node(head: &Parts, response: &mut Response<Body>) {
    let Some(wants) = Wants::of(&head.headers) else { return };
    response.headers_mut().insert(STATELESS, wants.header_value());

    // A cache between the nodes must not take an offer for the blob. The values before this one are for the blob.
    if is_in_place_of_blob(response) {
        response.headers_mut().append(header::CACHE_CONTROL, headers::NO_STORE);
    }
}

/// Answers a request with a ticket. It is no pull of its own, so it has no event and no rate.
pub(in crate::http) async fn answer(
    http_server: &HttpServer,
    head: &Parts,
    target: &BlocksTarget,
) -> Result<Response<Body>, Error> {
    if head.method != Method::GET {
        return Err(Error::Method { allow: "GET" });
    }
    let ticket = protocol::ticket_of(&head.headers);
    let tickets = http_server.access().block_tickets().ok_or(PathError::NotFound)?;
    let grant = tickets.verify(ticket, &target.repository, target.digest).await?;
    admission::enter_by_address(head, Some(target.repository.as_str()));

    let block = match &target.part {
        Part::Offer => None,
        Part::Block(block) => Some(block),
    };
    let Some(source) = find_blob(http_server, &grant, target.digest).await? else { return Ok(gone()) };
    let is_cached = http_server.proxy().is_some_and(|proxy| proxy.image_cached_as(grant.repository()).is_some());

    // The same ticket again, or its holder could renew it for ever.
    let offer = describe(&grant, target.digest, &source, is_cached, ticket.to_owned());
    match block {
        Some(block) => send_block(http_server, head, &offer, source, block).await,
        None => Ok(in_place_of_blob(&offer)),
    }
}

/// The blob of a ticket; `None` if the repository no longer has it.
async fn find_blob(http_server: &HttpServer, grant: &Grant<Pull>, digest: Digest) -> Result<Option<Source>, Error> {
    let stored = |blob: Blob| Source::Store(http_server.registry().clone(), blob);

    if let Some(proxy) = http_server.proxy()
        && let Some(image) = proxy.image_cached_as(grant.repository())
    {
        let found = proxy.blob_for_ticket(grant, &image, digest).await;
        let source = found.map_err(|error| Error::Upstream(error, ErrorCode::BlobUnknown))?.map(|blob| match blob {
            proxy::Blob::Stored(blob) => stored(blob.value),
            proxy::Blob::Arriving(arriving) => Source::Upstream(arriving),
        });
        return Ok(source);
    }

    match http_server.registry().blob(grant, digest).await {
        Ok(blob) => Ok(Some(stored(blob.value))),
        Err(registry::Error::BlobUnknown(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn send_block(
    http_server: &HttpServer,
    head: &Parts,
    offer: &Offer,
    source: Source,
    block: &BlockName,
) -> Result<Response<Body>, Error> {
    let Some(range) = offer.range_of(block) else { return Ok(gone()) };

    if let Source::Store(registry, blob) = &source {
        if let Some(stored) = StoredBlock::find(blob, &range) {
            if let Some(mut redirect) = redirect(http_server, head, stored.object).await? {
                redirect.headers_mut().insert(OBJECT_OFFSET, HeaderValue::from(stored.offset));
                redirect.headers_mut().insert(CHECKSUM, HeaderValue::from(stored.crc));
                return Ok(redirect);
            }
        } else if Wants::of(&head.headers) == Some(Wants::Redirect) {
            registry.merge_for(blob, address_of_node(head));
        }
    }

    let stream = match source {
        // Not `Source::read`: a block that is only read ahead must not cause a second request to the upstream.
        Source::Upstream(arriving) => arriving.read(range.clone()),
        Source::Store(..) | Source::Remote(_) => source.read(range.clone()).await?,
    };
    Ok(block_response(stream, &range))
}

/// A block of a blob that is also a block of one of its objects, so that its checksum is known.
struct StoredBlock<'a> {
    object: &'a wire::Segment,
    /// Its offset in the object.
    offset: u64,
    crc: u32,
}

impl<'a> StoredBlock<'a> {
    /// `None` for most blocks of a blob that was pushed in chunks, until these are merged.
    fn find(blob: &'a Blob, range: &Range<u64>) -> Option<Self> {
        let (start, object) = objects(blob).find(|(start, object)| range.start < start + object.length)?;
        let in_object = range.start - start..range.end - start;
        Some(Self { object, offset: in_object.start, crc: checksums::crc_of(object, &in_object)? })
    }
}

/// The objects of a blob, each with its offset in the blob.
fn objects(blob: &Blob) -> impl Iterator<Item = (u64, &wire::Segment)> {
    blob.segments.iter().scan(0, |end, object| {
        let start = *end;
        *end += object.length;
        Some((start, object))
    })
}

/// The redirect to an object, if the stateless node asks for one and the settings allow it.
async fn redirect(
    http_server: &HttpServer,
    head: &Parts,
    object: &wire::Segment,
) -> Result<Option<Response<Body>>, Error> {
    if Wants::of(&head.headers) != Some(Wants::Redirect) {
        return Ok(None);
    }

    Ok(http_server.registry().object_url(object, address_of_node(head)).await?.map(|url| {
        let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
        response.headers_mut().insert(header::LOCATION, headers::value(url));
        response
    }))
}

/// A stateless node reads a signed URL itself, so its address counts even if it is a trusted proxy.
fn address_of_node(head: &Parts) -> Option<IpAddr> {
    head.extensions.get::<Client>().map(|client| client.0)
}

/// The response of a member or a peer with the bytes `range` of a blob, and their checksum.
pub(in crate::http) fn block_response(stream: ByteStream, range: &Range<u64>) -> Response<Body> {
    let length = range.end - range.start + checksum::BYTES;
    let mut response = Response::new(Body::Stream { stream: checksum::append(stream), left: length });
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    response.headers_mut().insert(header::CONTENT_TYPE, headers::OCTET_STREAM);
    response.headers_mut().insert(header::CACHE_CONTROL, headers::NO_STORE);
    response
}

/// The response of a member or a peer if a ticket is valid, but its blob or this block of it does not exist.
pub(in crate::http) fn gone() -> Response<Body> {
    let mut response = empty(StatusCode::GONE);
    response.headers_mut().insert(header::CACHE_CONTROL, headers::NO_STORE);
    response
}
