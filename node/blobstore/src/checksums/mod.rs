//! Block checksums of stored objects. They are computed while an object is written, stored with its segment, and compared while
//! it is read. The digest is not enough: it can be checked only after the last byte of a blob, and not for a part of it.
//!
//! The algorithm is CRC-32C. In a block of this size, it finds every change of up to three bits, and misses about one in 2³¹ of
//! the others.

mod fletcher;
mod renewal;
#[cfg(test)]
mod tests;

pub use renewal::Renewal;

use bytes::Bytes;
use fletcher::Fletcher;
use flotilla_proto::wire::metadata as wire;
use std::ops::Range;

/// Size of a block in bytes; the last block of an object may be shorter.
pub const BLOCK: u64 = 1 << 20;
/// Size of a checksum in bytes.
const SUM: usize = 4;

/// Checksum of the bytes of one block so far, in the algorithm that the object was stored with.
enum Sum {
    Crc(u32),
    Fletcher(Box<Fletcher>),
}

impl Sum {
    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(crc) => *crc = crc32c::crc32c_append(*crc, bytes),
            Self::Fletcher(sum) => sum.update(bytes),
        }
    }

    /// Returns the checksum, and begins the next block.
    fn take(&mut self) -> [u8; SUM] {
        match self {
            Self::Crc(crc) => std::mem::take(crc).to_be_bytes(),
            Self::Fletcher(sum) => std::mem::take(&mut **sum).finish(),
        }
    }
}

/// Computes the checksum of each block of an object.
#[derive(Default)]
pub struct Sums {
    done: Vec<u8>,
    /// That of the current block so far.
    crc: u32,
    length: u64,
}

impl Sums {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        for part in parts(self.length, bytes) {
            self.crc = crc32c::crc32c_append(self.crc, part);
            self.length += part.len() as u64;
            if self.length.is_multiple_of(BLOCK) {
                self.done.extend(std::mem::take(&mut self.crc).to_be_bytes());
            }
        }
    }

    /// Record of the object `key`, which has the added bytes.
    pub fn segment(mut self, key: String) -> wire::Segment {
        if !self.length.is_multiple_of(BLOCK) {
            self.done.extend(std::mem::take(&mut self.crc).to_be_bytes());
        }
        wire::Segment { key, length: self.length, crcs: self.done.into(), ..wire::Segment::default() }
    }
}

/// Splits bytes that begin at offset `at` of an object at its block boundaries.
pub fn parts(mut at: u64, mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let left = usize::try_from(BLOCK - at % BLOCK).unwrap_or(usize::MAX);
        let (part, rest) = bytes.split_at(left.min(bytes.len()));
        (at, bytes) = (at + part.len() as u64, rest);
        (!part.is_empty()).then_some(part)
    })
}

/// True if each block of the object has a checksum.
pub(crate) fn has_sums(segment: &wire::Segment) -> bool {
    let sums = if segment.crcs.is_empty() { &segment.blocks } else { &segment.crcs };
    sums.len() as u64 == segment.length.div_ceil(BLOCK) * SUM as u64
}

/// The CRC-32C of the bytes `range` of an object. `None` unless they are exactly one block, which has such a checksum.
pub fn crc_of(segment: &wire::Segment, range: &Range<u64>) -> Option<u32> {
    let is_block = range.start.is_multiple_of(BLOCK) && range.end == segment.length.min(range.start + BLOCK);
    let (sums, _) = segment.crcs.as_chunks::<SUM>();
    let sum = sums.get(usize::try_from(range.start / BLOCK).ok()?)?;
    (is_block && has_sums(segment)).then(|| u32::from_be_bytes(*sum))
}

/// Verifies the checksums of an object while it is read, starting at a block boundary.
pub struct Check {
    /// Empty if the object has no checksums; then every read passes.
    sums: Bytes,
    length: u64,
    at: u64,
    block: Sum,
}

impl Check {
    /// A check for the range `wanted` of the object of `segment`. Also returns the range that must be read to verify it.
    pub fn new(segment: &wire::Segment, wanted: Range<u64>) -> (Self, Range<u64>) {
        let length = segment.length;
        let (sums, block) = match segment.crcs.is_empty() {
            true => (&segment.blocks, Sum::Fletcher(Box::default())),
            false => (&segment.crcs, Sum::Crc(0)),
        };
        let sums = if has_sums(segment) { sums.clone() } else { Bytes::new() };
        let read = match sums.is_empty() {
            true => wanted,
            false => wanted.start - wanted.start % BLOCK..wanted.end.next_multiple_of(BLOCK).min(length),
        };
        (Self { sums, length, at: read.start, block }, read)
    }

    /// Verifies the next bytes. The error is the range of the first damaged block.
    pub fn update(&mut self, bytes: &[u8]) -> Result<(), Range<u64>> {
        if self.sums.is_empty() {
            return Ok(());
        }
        for part in parts(self.at, bytes) {
            self.block.update(part);
            self.at += part.len() as u64;
            if self.at.is_multiple_of(BLOCK) || self.at == self.length {
                let begin = (self.at - 1) / BLOCK * BLOCK;
                let sum = usize::try_from(begin / BLOCK).unwrap_or(usize::MAX).saturating_mul(SUM);
                let actual = self.block.take();
                if self.sums.get(sum..sum + SUM) != Some(actual.as_slice()) {
                    return Err(begin..self.at);
                }
            }
        }
        Ok(())
    }
}
