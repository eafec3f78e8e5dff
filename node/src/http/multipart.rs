//! Several ranges of a blob in one response (RFC 9110 §14.6, `multipart/byteranges`).

use bytes::Bytes;
use std::ops::Range;
use uuid::Uuid;

/// Framing of several ranges of a blob. It needs memory per range, not per byte.
pub(crate) struct Multipart {
    /// Value of `Content-Type`.
    pub content_type: String,
    /// Boundary and headers before the bytes of each range.
    pub heads: Vec<Bytes>,
    /// Closing boundary after the last range.
    pub tail: Bytes,
    /// Length of the whole body, including the ranges.
    pub length: u64,
}

impl Multipart {
    /// Frames `parts` of a blob of `size` bytes and `media_type`.
    pub(crate) fn new(parts: &[Range<u64>], size: u64, media_type: &str) -> Self {
        // Random, so that nobody can create content that contains it.
        let boundary = Uuid::new_v4().simple().to_string();
        let head = |part: &Range<u64>| {
            let (first, last) = (part.start, part.end - 1);
            let range = format!("Content-Range: bytes {first}-{last}/{size}");
            Bytes::from(format!("\r\n--{boundary}\r\nContent-Type: {media_type}\r\n{range}\r\n\r\n"))
        };
        let heads: Vec<Bytes> = parts.iter().map(head).collect();
        let tail = Bytes::from(format!("\r\n--{boundary}--\r\n"));
        let frame = heads.iter().map(Bytes::len).sum::<usize>() + tail.len();
        let length = frame as u64 + parts.iter().map(|part| part.end - part.start).sum::<u64>();
        Self { content_type: format!("multipart/byteranges; boundary={boundary}"), heads, tail, length }
    }
}
