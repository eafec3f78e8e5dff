//! Gives CRCs to segments that have older checksums or none, while their blob is read to verify its digest.

use super::Sums;
use bytes::Bytes;
use flotilla_metadata::{self as metadata, MetadataStore, query::Blob};
use flotilla_proto::wire::metadata as wire;
use std::collections::VecDeque;

/// Computes the CRCs that the segments of one blob lack.
pub struct Renewal {
    list: Bytes,
    /// Segments whose last byte has not been added yet, with their numbers. Empty if none needs CRCs.
    left: VecDeque<(u32, wire::Segment)>,
    sums: Sums,
    done: Vec<wire::SetChecksums>,
}

impl Renewal {
    /// `segments` are those of `blob`.
    pub fn new(blob: &Blob, segments: &[wire::Segment]) -> Self {
        let is_due = segments.iter().any(|segment| segment.crcs.is_empty());
        let left = if is_due { (0..).zip(segments.iter().cloned()).collect() } else { VecDeque::new() };
        Self { list: blob.segment_list.clone(), left, sums: Sums::default(), done: Vec::new() }
    }

    /// Adds the next bytes of the blob.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while let Some((number, segment)) = self.left.front() {
            let missing = usize::try_from(segment.length - self.sums.length).unwrap_or(usize::MAX);
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            self.sums.update(part);
            if part.len() < missing {
                return;
            }
            let wire::Segment { key, crcs, .. } = std::mem::take(&mut self.sums).segment(segment.key.clone());
            if segment.crcs.is_empty() {
                self.done.push(wire::SetChecksums { segment_list: self.list.clone(), number: *number, key, crcs });
            }
            self.left.pop_front();
            bytes = rest;
        }
    }

    /// Stores the CRCs. Call it only if the added bytes have the digest of the blob. Returns true if a segment was changed.
    pub async fn store(self, metadata: &dyn MetadataStore) -> Result<bool, metadata::Error> {
        let mut changed = 0;
        for command in self.done {
            changed += metadata.change(command).await?.count;
        }
        Ok(changed > 0)
    }
}
