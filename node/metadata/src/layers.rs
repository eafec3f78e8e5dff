//! Changes in memory on top of a sorted key space that does not change. Layers can be stacked, and are cheap to clone: a clone
//! shares all records, and does not see later changes.
//!
//! Deletions are stored as ranges. Many tables are queues that are read and deleted from the front, so with a tombstone for each
//! key, every read of a queue's head would have to step over all earlier deletions.

use super::state::{
    keys::after,
    tables::{Pair, TablesError},
};
use rpds::RedBlackTreeMapSync;
use std::{
    ops::{
        Bound::{Excluded, Included, Unbounded},
        Range,
    },
    sync::Arc,
};

/// A range that contains every key. The first byte of a key names its table, and is never 0xff.
pub const ALL_KEYS: Range<&[u8]> = &[]..&[0xff];

/// Memory that a change takes in addition to its key and value, in bytes.
const RECORD_BYTES: usize = 128;

/// Takes the next key and value, and returns false to end the scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// A sorted key space.
pub trait Layer {
    /// The value under `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError>;

    /// Visits the records in `range` in ascending order. Returns false if `visit` has ended the scan.
    fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError>;

    /// The first `limit` records in `range`.
    fn scan(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<Pair>, TablesError> {
        let mut pairs: Vec<Pair> = Vec::new();
        if limit > 0 {
            self.visit(range, &mut |key, value| {
                pairs.push((key.to_vec(), value.to_vec()));
                pairs.len() < limit
            })?;
        }
        Ok(pairs)
    }
}

impl<L: Layer> Layer for Arc<L> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        L::get(self, key)
    }

    fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError> {
        L::visit(self, range, visit)
    }
}

/// The difference between a layer and the one below it. To apply it there, first remove the deleted ranges, and then insert the
/// written records: one of these may lie inside a deleted range, and then exists.
#[derive(Clone, Default)]
pub struct Changes {
    written: RedBlackTreeMapSync<Box<[u8]>, Box<[u8]>>,
    /// The start and end of each range in which the lower layer's records are deleted. Ranges neither overlap nor touch.
    deleted: RedBlackTreeMapSync<Box<[u8]>, Box<[u8]>>,
    bytes: usize,
}

impl Changes {
    /// An upper bound of the memory that the changes take. Each deleted record counts, even if it shares its range with others,
    /// so this also measures the work of applying them.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The written keys and values, in ascending order.
    pub fn written(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.written.iter().map(|(key, value)| (&**key, &**value))
    }

    /// The deleted ranges, in ascending order.
    pub fn deleted(&self) -> impl Iterator<Item = Range<&[u8]>> {
        self.deleted.iter().map(|(start, end)| &**start..&**end)
    }

    /// The last deleted range that starts at or before `key`.
    fn deleted_range_before(&self, key: &[u8]) -> Option<Range<&[u8]>> {
        let (start, end) = self.deleted.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        Some(start..end)
    }

    /// The end of the deleted range that contains `key`.
    fn deleted_until(&self, key: &[u8]) -> Option<&[u8]> {
        self.deleted_range_before(key).map(|range| range.end).filter(|end| key < *end)
    }

    /// The parts of a non-empty `range` that are not deleted, in ascending order.
    fn remaining_parts<'a>(&'a self, range: Range<&'a [u8]>) -> impl Iterator<Item = Range<&'a [u8]>> {
        let mut start = self.deleted_until(range.start).unwrap_or(range.start);
        let mut deleted = self.deleted.range::<[u8], _>((Excluded(range.start), Excluded(range.end)));

        std::iter::from_fn(move || {
            if start >= range.end {
                return None;
            }

            let next_deleted = deleted.next().map_or(range.end..range.end, |(start, end)| start..end);
            let part = start..next_deleted.start;
            start = next_deleted.end;
            Some(part)
        })
    }

    /// Adds a range that overlaps no other one, and merges it with those that it touches.
    fn delete_range(&mut self, start: &[u8], end: &[u8]) {
        self.bytes += RECORD_BYTES + start.len() + end.len();

        let preceding = self.deleted_range_before(start).filter(|range| range.end == start);
        let merged_start = Box::from(preceding.map_or(start, |range| range.start));

        let merged_end = match self.deleted.get(end).cloned() {
            Some(following_end) => {
                self.deleted.remove_mut(end);
                following_end
            }
            None => Box::from(end),
        };
        self.deleted.insert_mut(merged_start, merged_end);
    }
}

/// A lower layer with changes on top.
#[derive(Clone)]
pub struct Layered<L> {
    changes: Changes,
    lower: L,
}

impl<L: Layer> Layered<L> {
    /// A layer without changes.
    pub fn new(lower: L) -> Self {
        Self { changes: Changes::default(), lower }
    }

    /// The changes of this layer.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// The layer below.
    pub fn lower(&self) -> &L {
        &self.lower
    }

    /// The same changes on another lower layer, which must have the same records.
    pub fn with_lower<M: Layer>(&self, lower: M) -> Layered<M> {
        Layered { changes: self.changes.clone(), lower }
    }

    /// Sets `key`.
    pub fn put(&mut self, key: &[u8], value: Vec<u8>) {
        let changes = &mut self.changes;
        changes.bytes -= changes.written.get(key).map_or(0, |old| written_bytes(key, old));
        changes.bytes += written_bytes(key, &value);
        changes.written.insert_mut(key.into(), value.into());
    }

    /// Removes `key`, if it exists.
    pub fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        if let Some(old) = self.changes.written.get(key) {
            self.changes.bytes -= written_bytes(key, old);
            self.changes.written.remove_mut(key);
        }
        if self.changes.deleted_until(key).is_some() {
            return Ok(());
        }

        // The range ends at the following key of the lower layer, so that the ranges of neighbouring records touch.
        let mut exists_below = false;
        let mut next_key: Option<Vec<u8>> = None;
        self.lower.visit(key..ALL_KEYS.end, &mut |found, _| {
            if found == key {
                exists_below = true;
            } else if exists_below {
                next_key = Some(found.to_vec());
            }
            found == key
        })?;

        if exists_below {
            self.changes.delete_range(key, &next_key.unwrap_or_else(|| after(key.to_vec())));
        }
        Ok(())
    }
}

fn written_bytes(key: &[u8], value: &[u8]) -> usize {
    RECORD_BYTES + key.len() + value.len()
}

impl<L: Layer> Layer for Layered<L> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        match self.changes.written.get(key) {
            Some(value) => Ok(Some(value.to_vec())),
            None if self.changes.deleted_until(key).is_some() => Ok(None),
            None => self.lower.get(key),
        }
    }

    fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError> {
        if range.is_empty() {
            return Ok(true);
        }

        let written = self.changes.written.range::<[u8], _>((Included(range.start), Excluded(range.end)));
        let mut written = written.map(|(key, value)| (&**key, &**value)).peekable();

        let mut merge = |lower_key: &[u8], lower_value: &[u8]| {
            while let Some((key, value)) = written.next_if(|(key, _)| *key < lower_key) {
                if !visit(key, value) {
                    return false;
                }
            }

            let newer = written.next_if(|(key, _)| *key == lower_key);
            visit(lower_key, newer.map_or(lower_value, |(_, value)| value))
        };
        for part in self.changes.remaining_parts(range.clone()) {
            if !self.lower.visit(part, &mut merge)? {
                return Ok(false);
            }
        }
        Ok(written.all(|(key, value)| visit(key, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::MemoryTables;
    use std::cell::Cell;

    /// Counts the records that it is asked for.
    struct Counting {
        records: MemoryTables,
        visited: Cell<usize>,
    }

    impl Layer for Counting {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
            Ok(self.records.get(key).cloned())
        }

        fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError> {
            let mut records = self.records.range(range.start.to_vec()..range.end.to_vec());
            Ok(records.all(|(key, value)| {
                self.visited.set(self.visited.get() + 1);
                visit(key, value)
            }))
        }
    }

    fn queue(length: u32) -> Layered<Counting> {
        let records = (0..length).map(|number| (number.to_be_bytes().to_vec(), Vec::new())).collect();
        Layered::new(Counting { records, visited: Cell::new(0) })
    }

    #[test]
    fn the_head_of_a_queue_is_found_without_visiting_deleted_records() {
        let mut queue = queue(10_000);
        // Several nodes delete from one queue, so the order is not strict.
        for number in (0..9_000_u32).step_by(2).chain((1..9_000).step_by(2)) {
            queue.delete(&number.to_be_bytes()).unwrap();
        }
        assert_eq!(queue.changes().deleted().count(), 1);

        queue.lower().visited.set(0);
        let mut head = Vec::new();
        let take_head = &mut |key: &[u8], _: &[u8]| {
            head = key.to_vec();
            false
        };
        queue.visit(ALL_KEYS, take_head).unwrap();
        assert_eq!(head, 9_000_u32.to_be_bytes());
        assert_eq!(queue.lower().visited.get(), 1);
    }

    #[test]
    fn a_record_that_was_added_and_deleted_leaves_nothing() {
        let mut queue = queue(3);
        queue.put(b"new", vec![0; 1_000]);
        queue.put(b"new", vec![0; 2_000]);
        assert!((2_000..3_000).contains(&queue.changes().bytes()));

        queue.delete(b"new").unwrap();
        assert_eq!(queue.changes().bytes(), 0);
        assert_eq!(queue.changes().deleted().count(), 0);
    }
}
