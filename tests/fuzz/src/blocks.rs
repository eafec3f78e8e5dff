//! The protocol of stateless nodes: the paths of blocks, offers, and the checksum that follows a block.

use crate::{
    checksums::BLOCK,
    grammar::{is_digest, is_name},
    node_checksum as checksum,
    node_protocol::{BlocksTarget, Offer, Part},
    tree::BlockName,
};
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use regex::Regex;
use serde_json::Value;
use std::sync::LazyLock;

/// The groups are the repository, the digest, the id and the offset.
static PATH: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^/v2/_flotilla/blocks/(.*)/([^/]*)/([^/.]*)(?:\.(\+?[0-9]+))?$").expect("a constant")
});

/// The input is a line with a path, followed by an offer. It is also read as a body: see [`check_body`].
pub fn check(data: &[u8]) {
    if let [piece_size, length, body @ ..] = data {
        check_body(body, usize::from(*piece_size) + 1, usize::from(*length));
    }

    let Ok(text) = std::str::from_utf8(data) else { return };
    let (path, json) = text.split_once('\n').unwrap_or((text, ""));
    let target = BlocksTarget::parse(path);
    assert_eq!(target, expected_target(path), "{path:?}");
    if let Some(target) = &target {
        assert_eq!(BlocksTarget::parse(&target.path()).as_ref(), Some(target), "{path:?}");
    }

    let Some(offer) = Offer::from_json(json.as_bytes()) else { return };
    check_offer(&offer, json);
    if let Some(BlocksTarget { part: Part::Block(block), .. }) = target {
        check_range(&offer, &block);
    }
}

fn expected_target(path: &str) -> Option<BlocksTarget> {
    let groups = PATH.captures(path).filter(|groups| is_name(&groups[1]) && is_digest(&groups[2]))?;
    let part = match (&groups[3], groups.get(4)) {
        (id, Some(offset)) => Part::Block(BlockName { blob_id: id.to_owned(), offset: offset.as_str().parse().ok()? }),
        ("offer", None) => Part::Offer,
        (_, None) => return None,
    };
    let repository = groups[1].parse().expect("a valid name");
    Some(BlocksTarget { repository, digest: groups[2].parse().expect("a valid digest"), part })
}

/// A printed offer has the values of the original, and is parsed as the same offer.
fn check_offer(offer: &Offer, json: &str) {
    let printed = offer.to_json();
    assert_eq!(Offer::from_json(&printed).map(|again| again.to_json()).as_ref(), Some(&printed), "{json}");

    if let Ok(Value::Object(original)) = serde_json::from_str(json) {
        let fields: serde_json::Map<String, Value> = serde_json::from_slice(&printed).expect("an object");
        assert!(fields.iter().all(|(name, value)| original.get(name) == Some(value)), "{fields:?} for {json}");
    }
}

/// A block is aligned, not empty, and inside the blob. Only the last one may be short.
fn check_range(offer: &Offer, block: &BlockName) {
    let start = block.offset / BLOCK * BLOCK;
    let length = offer.size.saturating_sub(start).min(BLOCK);
    let exists = block.blob_id == offer.id && block.offset == start && length > 0;
    assert_eq!(offer.range_of(block), exists.then(|| start..start + length), "{block:?} of {offer:?}");
}

/// Treats `body` first as a received body for a block of `length` bytes, and then as a block to send. The size of the pieces in
/// which it travels has no effect.
fn check_body(body: &[u8], piece_size: usize, length: usize) {
    let pieces = Vec::from_iter(body.chunks(piece_size).map(Bytes::copy_from_slice));

    let received = checksum::split(pieces.clone(), length as u64);
    assert_eq!(received.is_some(), body.len() as u64 == length as u64 + checksum::BYTES);
    if let Some((block, crc)) = received {
        assert_eq!([&block.concat()[..], &crc.to_be_bytes()].concat(), body);
    }

    let crc = bitwise_crc32c(body);
    assert_eq!(checksum::of(&pieces), crc);
    let sending = checksum::append(stream::iter(pieces).map(Ok).boxed()).try_collect();
    let sent = sending.now_or_never().expect("all pieces are ready").expect("no piece fails");
    let received = checksum::split(sent, body.len() as u64).map(|(block, crc)| (block.concat(), crc));
    assert_eq!(received, Some((body.to_vec(), crc)));
}

fn bitwise_crc32c(bytes: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}
