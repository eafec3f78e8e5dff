//! A member's answers to stateless nodes: the layout of a blob, and its blocks. `stateless::protocol` describes the exchange.

use super::{blobs, empty};
use crate::{
    auth::{Grant, Pull},
    blobstore::ByteStream,
    http::{
        Client, Front, admission,
        body::Body,
        error::Error,
        headers,
        range::{self, Wanted},
        v2::endpoint::PathError,
    },
    registry::{self, Blob},
    stateless::protocol::{self, BlocksTarget, LAYOUT, LAYOUT_BYTES_MAX, Layout, STATELESS, Wants},
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request::Parts};
use std::ops::Range;
use tracing::debug;

/// The layout with a ticket, for a pull that has been allowed. `None` if this node has to send the bytes.
pub(super) async fn offer_layout(front: &Front, grant: &Grant<Pull>, blob: &Blob) -> Option<Response<Body>> {
    let ticket = front.access().block_tickets()?.issue(grant, blob.digest).await;
    let ticket = ticket.inspect_err(|error| debug!("cannot give a stateless node a ticket: {error}")).ok()?;
    layout_response(&Layout::of(grant.repository(), blob.digest, &blob.segments, ticket)?)
}

fn layout_response(layout: &Layout) -> Option<Response<Body>> {
    let json = Some(layout.to_json()).filter(|json| json.len() <= LAYOUT_BYTES_MAX)?;
    let mut response = headers::json(json);
    response.headers_mut().insert(LAYOUT, HeaderValue::from_static("1"));
    response.headers_mut().insert(header::CACHE_CONTROL, headers::CACHE_FOR_EVER);
    Some(response)
}

/// Adds the last headers to any response to a stateless node, after the configured ones.
pub(in crate::http) fn finish_for_stateless_node(head: &Parts, response: &mut Response<Body>) {
    let Some(wants) = Wants::of(&head.headers) else { return };
    response.headers_mut().insert(STATELESS, wants.header_value());

    // A cache between the nodes must not take a layout for the blob. The values before this one are for the blob.
    if is_layout(response) {
        response.headers_mut().append(header::CACHE_CONTROL, headers::NO_STORE);
    }
}

pub(super) fn is_layout(response: &Response<Body>) -> bool {
    response.headers().contains_key(LAYOUT)
}

/// Answers a request with a ticket. It is no pull of its own, so it has no event and no rate.
pub(in crate::http) async fn answer(
    front: &Front,
    head: &Parts,
    target: &BlocksTarget,
) -> Result<Response<Body>, Error> {
    if head.method != Method::GET {
        return Err(Error::Method { allow: "GET" });
    }
    let ticket = protocol::ticket_of(&head.headers);
    let tickets = front.access().block_tickets().ok_or(PathError::NotFound)?;
    let grant = tickets.verify(ticket, &target.repository, target.digest).await?;
    admission::enter_by_address(head, Some(target.repository.as_str()));

    let registry = front.registry();
    let blob = registry.blob(&grant, target.digest).await?.value;
    let unknown = || registry::Error::BlobUnknown(target.digest);
    let Some(object_id) = &target.object_id else {
        // The same ticket again, or its holder could renew it for ever.
        let layout = Layout::of(&target.repository, blob.digest, &blob.segments, ticket.to_owned());
        return Ok(layout.as_ref().and_then(layout_response).ok_or_else(unknown)?);
    };

    let found = protocol::find_segment(&blob.segments, |segment| protocol::object_id(&segment.key) == *object_id);
    let (segment, in_blob) = found.ok_or_else(unknown)?;
    let wanted = ObjectRange::of(&head.headers, in_blob)?;

    // The stateless node reads the URL itself, so its address counts even if it is a trusted proxy.
    let client = head.extensions.get::<Client>().map(|client| client.0);
    if Wants::of(&head.headers) == Some(Wants::Redirect)
        && let Some(url) = registry.object_url(segment, client).await?
    {
        let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
        response.headers_mut().insert(header::LOCATION, headers::value(url));
        return Ok(response);
    }
    Ok(wanted.respond(registry.read_blob(blob, wanted.in_blob()).await?))
}

/// The bytes of one object that a request with a ticket asks for.
pub(in crate::http) struct ObjectRange {
    /// The offsets of the object in its blob.
    object: Range<u64>,
    /// The wanted offsets in the object.
    part: Range<u64>,
}

impl ObjectRange {
    pub(in crate::http) fn of(fields: &HeaderMap, object: Range<u64>) -> Result<Self, Error> {
        let size = object.end - object.start;
        match range::wanted(fields.get(header::RANGE).and_then(|range| range.to_str().ok()), size) {
            Wanted::Part(part) => Ok(Self { object, part }),
            Wanted::Whole | Wanted::Parts(_) | Wanted::Nothing => Err(Error::RangeNotSatisfiable { size }),
        }
    }

    pub(in crate::http) fn in_blob(&self) -> Range<u64> {
        self.object.start + self.part.start..self.object.start + self.part.end
    }

    pub(in crate::http) fn respond(&self, stream: ByteStream) -> Response<Body> {
        let mut response = blobs::partial_content(&self.part, self.object.end - self.object.start);
        response.headers_mut().insert(header::CACHE_CONTROL, headers::NO_STORE);
        *response.body_mut() = Body::Stream { stream, left: self.part.end - self.part.start };
        response
    }
}
