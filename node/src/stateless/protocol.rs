//! What stateless nodes and members say to each other, at their public ports.
//!
//! 1. A stateless node passes a client's request on, with the header [`STATELESS`].
//! 2. The member decides it as usual. In place of the bytes of a blob, it may answer with an [`Offer`], which has a ticket.
//! 3. With that ticket, the node asks a peer or a member for each block that it lacks ([`BlocksTarget`]). A block is 1 MiB of the
//!    blob, however that is stored, and its checksum travels with it (`checksum`). A member may redirect the node to the bucket.
//!    A peer may refer it to another peer, if the request has the header [`ASKER`].
//!
//! If the blob of a valid ticket is gone, the answer is 410. After a 404, the node asks another server.

use super::tree::BlockName;
use flotilla_blobstore::checksums::BLOCK;
use flotilla_proto::oci::{Digest, RepositoryName};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{ops::Range, str::FromStr};

/// Marks each request of a stateless node to a member. Its value says what the node [`Wants`] in place of a blob. A
/// member that knows this protocol repeats the header in its response.
pub(crate) const STATELESS: HeaderName = HeaderName::from_static("flotilla-stateless");
/// Marks a response whose body is an offer. A media type could not: whoever pushes a manifest chooses that.
pub(crate) const OFFER: HeaderName = HeaderName::from_static("flotilla-offer");
/// In a redirect to the bucket: the offset of the block in the signed object, and its CRC-32C. Both are decimal numbers.
pub(crate) const OBJECT_OFFSET: HeaderName = HeaderName::from_static("flotilla-object-offset");
pub(crate) const CHECKSUM: HeaderName = HeaderName::from_static("flotilla-crc32c");
/// In a request to a peer: the address that the sender has for it.
pub(crate) const PEER: HeaderName = HeaderName::from_static("flotilla-peer");
/// In a request to the owner of a block: the sender's address. It says that the sender accepts a referral, and that later
/// askers may be referred to it.
pub(crate) const ASKER: HeaderName = HeaderName::from_static("flotilla-asker");
/// In a referral, which has status 307: the address of the peer to ask.
pub(crate) const REFERRAL: HeaderName = HeaderName::from_static("flotilla-referral");
/// In a probe of a member: what the node says about itself, as JSON.
pub(super) const REPORT: HeaderName = HeaderName::from_static("flotilla-report");
/// Start of the paths of blocks. They never have `http.prefix`, which stateless nodes do not know.
pub(crate) const BLOCKS_PATH: &str = "/v2/_flotilla/blocks/";

/// The answer that a stateless node would like for the content of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wants {
    Offer,
    /// A redirect to the bucket, if the member's settings allow one. Otherwise the bytes.
    Redirect,
    Bytes,
}

impl Wants {
    pub(crate) fn header_value(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Offer => "offer",
            Self::Redirect => "redirect",
            Self::Bytes => "bytes",
        })
    }

    /// `None` unless the request comes from a stateless node.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(STATELESS)?;
        let known = [Self::Offer, Self::Redirect].into_iter().find(|wants| wants.header_value() == value);
        // Every version can use the bytes.
        Some(known.unwrap_or(Self::Bytes))
    }
}

/// The target of a request with a ticket. Its path ends with `<name>/<digest>/<part>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlocksTarget {
    pub(crate) repository: RepositoryName,
    pub(crate) digest: Digest,
    pub(crate) part: Part,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// `offer`: a peer asks a member to confirm the ticket.
    Offer,
    /// `<id>.<offset>`, with the id of the offer.
    Block(BlockName),
}

impl BlocksTarget {
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (blob, last) = path.strip_prefix(BLOCKS_PATH)?.rsplit_once('/')?;
        let (repository, digest) = blob.rsplit_once('/')?;
        let part = match last.split_once('.') {
            Some((id, offset)) => Part::Block(BlockName { blob_id: id.to_owned(), offset: offset.parse().ok()? }),
            None if last == "offer" => Part::Offer,
            None => return None,
        };
        Some(Self { repository: repository.parse().ok()?, digest: digest.parse().ok()?, part })
    }

    pub(crate) fn path(&self) -> String {
        let last = match &self.part {
            Part::Offer => "offer",
            Part::Block(block) => &format!("{}.{}", block.blob_id, block.offset),
        };
        format!("{BLOCKS_PATH}{}/{}/{last}", self.repository, self.digest)
    }
}

/// All that a stateless node needs to send a blob.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) repository: RepositoryName,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    /// The name under which nodes keep and share the blocks. Only members compute it, with [`Sharing::id`].
    pub(crate) id: String,
    pub(crate) ticket: String,
    /// True if the pull-through cache is still fetching the blob. Then all sources may have to wait for a block.
    pub(crate) is_arriving: bool,
}

#[derive(Serialize, Deserialize)]
struct OfferJson {
    repository: String,
    digest: String,
    size: u64,
    id: String,
    ticket: String,
    is_arriving: bool,
}

impl Offer {
    pub(crate) fn to_json(&self) -> Vec<u8> {
        let offer = OfferJson {
            repository: self.repository.to_string(),
            digest: self.digest.to_string(),
            size: self.size,
            id: self.id.clone(),
            ticket: self.ticket.clone(),
            is_arriving: self.is_arriving,
        };
        serde_json::to_vec(&offer).unwrap_or_default()
    }

    pub(crate) fn from_json(json: &[u8]) -> Option<Self> {
        let OfferJson { repository, digest, size, id, ticket, is_arriving } = serde_json::from_slice(json).ok()?;
        Some(Self { repository: repository.parse().ok()?, digest: digest.parse().ok()?, size, id, ticket, is_arriving })
    }

    pub(super) fn target(&self, part: Part) -> BlocksTarget {
        BlocksTarget { repository: self.repository.clone(), digest: self.digest, part }
    }

    /// The offsets of a block in the blob; `None` if it is no block of this offer.
    pub(crate) fn range_of(&self, block: &BlockName) -> Option<Range<u64>> {
        let exists = block.blob_id == self.id && block.offset.is_multiple_of(BLOCK) && block.offset < self.size;
        exists.then(|| block.offset..self.size.min(block.offset.saturating_add(BLOCK)))
    }
}

/// The pulls for which the same copy of a blob may be used.
#[derive(Clone, Copy)]
pub(crate) enum Sharing<'a> {
    /// The registry has verified the blob.
    AllRepositories,
    /// For the pull-through cache, whose blocks are shared before their digest is verified. An upstream can send any bytes
    /// for a digest, so they must not reach the clients of another repository, or be mixed with those of another attempt to
    /// download the blob. This has the id of the attempt, which belongs to one repository.
    OneDownload(&'a [u8]),
}

impl Sharing<'_> {
    /// All versions should compute the same, or their nodes keep two copies.
    pub(crate) fn id(self, digest: Digest, size: u64) -> String {
        let scope = match self {
            Self::AllRepositories => String::new(),
            Self::OneDownload(attempt) => hex::encode(attempt),
        };
        hex::encode(&Sha256::digest(format!("{scope}@{digest}/{size}"))[..16])
    }
}

/// The value of a header that has an address or a number.
pub(crate) fn value_in<T: FromStr>(headers: &HeaderMap, name: &HeaderName) -> Option<T> {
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
