//! A member's answers to stateless nodes of 0.3.0. In place of an offer they ask for a layout, which lists the objects of a stored
//! blob with the checksums of their blocks. With its ticket, they then ask for ranges of these objects.

use super::{blobs, blocks};
use crate::{
    auth::{Grant, Pull},
    checksums,
    http::{
        Front,
        body::Body,
        error::Error,
        headers,
        range::{self, Wanted},
    },
    registry::{self, Blob},
    stateless::protocol::BlocksTarget,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use flotilla_proto::wire::metadata as wire;
use http::{HeaderName, Response, header, request::Parts};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Marks a response whose body is a layout.
pub(super) const LAYOUT: HeaderName = HeaderName::from_static("flotilla-layout");
/// Largest layout that these nodes accept. That is enough for a blob of 1 TiB.
const LAYOUT_BYTES_MAX: usize = 8 << 20;

/// The layout of a blob. `None` if it is too large, or if a block has no CRC-32C: the node could not check what its peers send.
pub(super) fn layout(grant: &Grant<Pull>, blob: &Blob, ticket: &str) -> Option<Response<Body>> {
    let object = |segment: &wire::Segment| {
        let has_crcs = checksums::has_sums(segment) && (segment.length == 0 || !segment.crcs.is_empty());
        let crcs = BASE64_STANDARD.encode(&segment.crcs);
        has_crcs.then(|| json!({"id": object_id(segment), "length": segment.length, "crc32c": crcs}))
    };
    let layout = json!({
        "repository": grant.repository().as_str(),
        "digest": blob.digest.to_string(),
        "ticket": ticket,
        "objects": blob.segments.iter().map(object).collect::<Option<Vec<Value>>>()?,
    });

    let json = layout.to_string().into_bytes();
    (json.len() <= LAYOUT_BYTES_MAX).then(|| blocks::in_place_of_blob(LAYOUT, json))
}

/// Answers a request whose `ticket` has been verified. `part` is `layout`, or the id of an object.
pub(super) async fn answer(
    front: &Front,
    head: &Parts,
    grant: &Grant<Pull>,
    target: &BlocksTarget,
    part: &str,
    ticket: &str,
) -> Result<Response<Body>, Error> {
    let registry = front.registry();
    let blob = registry.blob(grant, target.digest).await?.value;
    let unknown = || registry::Error::BlobUnknown(target.digest);
    if part == "layout" {
        return Ok(layout(grant, &blob, ticket).ok_or_else(unknown)?);
    }

    let (start, segment) =
        blocks::objects(&blob).find(|(_, segment)| object_id(segment) == part).ok_or_else(unknown)?;
    let size = segment.length;
    let range = head.headers.get(header::RANGE).and_then(|range| range.to_str().ok());
    let Wanted::Part(range) = range::wanted(range, size) else { return Err(Error::RangeNotSatisfiable { size }) };
    if let Some(redirect) = blocks::redirect(front, head, segment).await? {
        return Ok(redirect);
    }

    let mut response = blobs::partial_content(&range, size);
    response.headers_mut().insert(header::CACHE_CONTROL, headers::NO_STORE);
    let stream = registry.read_blob(blob, start + range.start..start + range.end).await?;
    *response.body_mut() = Body::Stream { stream, left: range.end - range.start };
    Ok(response)
}

/// Like the key of an object, its id is never reused. But it shows nothing about the store.
fn object_id(segment: &wire::Segment) -> String {
    hex::encode(&Sha256::digest(&segment.key)[..16])
}
