//! What stateless nodes and members say to each other, at their public ports.
//!
//! 1. A stateless node passes a client's request on, with the header [`STATELESS`].
//! 2. The member decides it as usual. In place of the bytes of a blob, it may answer with a [`Layout`].
//! 3. With the ticket of the layout, the node asks a peer or a member for each block that it lacks ([`BlocksTarget`]). A member may
//!    redirect it to the bucket. A peer may refer it to another peer, if the request has the header [`ASKER`].
//!
//! A member of an earlier release ignores the header. Its answer to a client is passed on, and for blocks the node asks another
//! member. So the versions need not match.

use crate::checksums;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use flotilla_proto::{
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{net::SocketAddr, ops::Range, sync::Arc};

/// Marks each request of a stateless node to a member. Its value says what the node [`Wants`] in place of a blob. A
/// member that knows this protocol repeats the header in its response.
pub(crate) const STATELESS: HeaderName = HeaderName::from_static("flotilla-stateless");
/// Marks a response whose body is a layout. A media type could not: whoever pushes a manifest chooses that.
pub(crate) const LAYOUT: HeaderName = HeaderName::from_static("flotilla-layout");
/// In a request to a peer: the address that the sender has for it.
pub(crate) const PEER: HeaderName = HeaderName::from_static("flotilla-peer");
/// In a request to the owner of a block: the sender's address. It says that the sender accepts a referral, and passes the block on.
pub(crate) const ASKER: HeaderName = HeaderName::from_static("flotilla-asker");
/// In a referral, which has status 307: the address of the peer to ask.
pub(crate) const REFERRAL: HeaderName = HeaderName::from_static("flotilla-referral");
/// In a probe of a member: what the node says about itself, as JSON.
pub(super) const REPORT: HeaderName = HeaderName::from_static("flotilla-report");
/// Start of the paths of blocks. They never have `http.prefix`, which stateless nodes do not know.
pub(crate) const BLOCKS_PATH: &str = "/v2/_flotilla/blocks/";
/// Largest layout. That is enough for a blob of 1 TiB.
pub(crate) const LAYOUT_BYTES_MAX: usize = 8 << 20;

/// The answer that a stateless node would like for the content of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wants {
    Layout,
    /// A redirect to the bucket, if the member's settings allow one. Otherwise the bytes.
    Redirect,
    Bytes,
}

impl Wants {
    pub(crate) fn header_value(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Layout => "layout",
            Self::Redirect => "redirect",
            Self::Bytes => "bytes",
        })
    }

    /// `None` unless the request comes from a stateless node.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(STATELESS)?;
        let known = [Self::Layout, Self::Redirect].into_iter().find(|wants| wants.header_value() == value);
        // Every version can use the bytes.
        Some(known.unwrap_or(Self::Bytes))
    }
}

/// The target of a request with a ticket: `<name>/<digest>/layout` for the layout of a blob, and `<name>/<digest>/<id>` for one of
/// its objects. The latter needs a `Range` within that object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlocksTarget {
    pub(crate) repository: RepositoryName,
    pub(crate) digest: Digest,
    /// `None` for the layout.
    pub(crate) object_id: Option<String>,
}

impl BlocksTarget {
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (blob, last) = path.strip_prefix(BLOCKS_PATH)?.rsplit_once('/')?;
        let (repository, digest) = blob.rsplit_once('/')?;
        let object_id = (last != "layout").then(|| last.to_owned());
        Some(Self { repository: repository.parse().ok()?, digest: digest.parse().ok()?, object_id })
    }

    pub(crate) fn path(&self) -> String {
        let last = self.object_id.as_deref().unwrap_or("layout");
        format!("{BLOCKS_PATH}{}/{}/{last}", self.repository, self.digest)
    }
}

/// All that a stateless node needs to send a blob.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) repository: RepositoryName,
    pub(crate) digest: Digest,
    pub(crate) ticket: String,
    /// The objects of the blob in their order, with the checksums of their blocks. The field `key` of each has its [`object_id`].
    pub(crate) objects: Arc<[wire::Segment]>,
}

#[derive(Serialize, Deserialize)]
struct LayoutJson {
    repository: String,
    digest: String,
    ticket: String,
    objects: Vec<ObjectJson>,
}

#[derive(Serialize, Deserialize)]
struct ObjectJson {
    id: String,
    length: u64,
    /// The checksums of all blocks, in Base64.
    crc32c: String,
}

impl Layout {
    /// `None` if a block has no CRC-32C yet: a stateless node could not check what its peers send.
    pub(crate) fn of(
        repository: &RepositoryName,
        digest: Digest,
        segments: &[wire::Segment],
        ticket: String,
    ) -> Option<Self> {
        let with_id = |segment: &wire::Segment| object(object_id(&segment.key), segment.length, segment.crcs.clone());
        let objects = segments.iter().map(with_id).collect::<Option<_>>()?;
        Some(Self { repository: repository.clone(), digest, ticket, objects })
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        let objects = self.objects.iter().map(|object| ObjectJson {
            id: object.key.clone(),
            length: object.length,
            crc32c: BASE64_STANDARD.encode(&object.crcs),
        });
        let layout = LayoutJson {
            repository: self.repository.to_string(),
            digest: self.digest.to_string(),
            ticket: self.ticket.clone(),
            objects: objects.collect(),
        };
        serde_json::to_vec(&layout).unwrap_or_default()
    }

    pub(crate) fn from_json(json: &[u8]) -> Option<Self> {
        let layout: LayoutJson = serde_json::from_slice(json).ok()?;
        let decode = |it: ObjectJson| object(it.id, it.length, BASE64_STANDARD.decode(it.crc32c).ok()?.into());
        Some(Self {
            repository: layout.repository.parse().ok()?,
            digest: layout.digest.parse().ok()?,
            ticket: layout.ticket,
            objects: layout.objects.into_iter().map(decode).collect::<Option<_>>()?,
        })
    }

    pub(crate) fn size(&self) -> u64 {
        self.objects.iter().map(|object| object.length).sum()
    }
}

/// `None` unless each block has a checksum.
fn object(id: String, length: u64, crcs: bytes::Bytes) -> Option<wire::Segment> {
    Some(wire::Segment { key: id, length, crcs, ..wire::Segment::default() }).filter(checksums::has_sums)
}

/// The name of an object for stateless nodes. Like its key it is never reused, but it shows nothing about the store.
pub(crate) fn object_id(key: &str) -> String {
    hex::encode(&Sha256::digest(key)[..16])
}

/// The first segment for which `is_wanted` holds, and the offsets that it has in the blob.
pub(crate) fn find_segment(
    segments: &[wire::Segment],
    is_wanted: impl Fn(&wire::Segment) -> bool,
) -> Option<(&wire::Segment, Range<u64>)> {
    let mut start = 0;
    for segment in segments {
        if is_wanted(segment) {
            return Some((segment, start..start + segment.length));
        }
        start += segment.length;
    }
    None
}

/// The value of [`ASKER`] or [`REFERRAL`].
pub(crate) fn address_in(headers: &HeaderMap, name: &HeaderName) -> Option<SocketAddr> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// The value of `Range` for offsets that are not empty.
pub(super) fn range_header(range: &Range<u64>) -> HeaderValue {
    let text = format!("bytes={}-{}", range.start, range.end - 1);
    HeaderValue::from_str(&text).expect("digits are valid in a header")
}

/// The value of `Authorization` for a ticket; `None` if it is no valid text.
pub(super) fn ticket_header(ticket: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&format!("Bearer {ticket}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// The ticket of a request; empty if it has none.
pub(crate) fn ticket_of(headers: &HeaderMap) -> &str {
    let authorization = headers.get(http::header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    authorization.and_then(|text| text.strip_prefix("Bearer ")).unwrap_or_default()
}
