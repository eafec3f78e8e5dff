//! A hash over everything that was applied, in order. Nodes that applied the same entries have the same hash. After each tick,
//! the current hash is stored as a mark, and nodes compare their marks (`compare`).

use crate::types::{LogId, Malformed};
use bytes::Bytes;
use flotilla_metadata::state::tables::{Pair, Tables, TablesError, TablesMut};
use flotilla_proto::wire::cluster as wire;
use sha2::{Digest as _, Sha256};

/// Number of marks that are kept. A node that lags behind by more ticks can only be compared later.
pub(crate) const MARKS_MAX: usize = 8;

/// SHA-256 over all changes of the state, chained entry by entry.
pub(crate) type Hash = [u8; 32];

/// The hash of the history up to an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    hash: Hash,
    /// Latest marks, in ascending order.
    marks: Vec<Mark>,
}

/// The hash after a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    /// Index of the tick's entry.
    index: u64,
    hash: Hash,
}

impl History {
    /// Adds an entry and the hash of its changes.
    pub fn add(&mut self, entry: LogId, changes: Hash) {
        let mut sum = Sha256::new();
        sum.update(self.hash);
        for number in [entry.leader_id.term, entry.leader_id.node_id, entry.index] {
            sum.update(number.to_be_bytes());
        }
        sum.update(changes);
        self.hash = sum.finalize().into();
    }

    /// Stores the current hash as the mark of entry `index`.
    pub fn mark(&mut self, index: u64) {
        if self.marks.len() == MARKS_MAX {
            self.marks.remove(0);
        }
        self.marks.push(Mark { index, hash: self.hash });
    }

    /// True if both histories are the same up to the last tick that both have a mark for. `None` if there is no such tick.
    pub(crate) fn agrees_with(&self, other: &Self) -> Option<bool> {
        let common = |mark: &&Mark| other.marks.iter().any(|theirs| theirs.index == mark.index);
        self.marks.iter().rev().find(common).map(|mark| other.marks.contains(mark))
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::History {
        let mark = |mark: &Mark| wire::Mark { index: mark.index, hash: Bytes::copy_from_slice(&mark.hash) };
        wire::History { hash: Bytes::copy_from_slice(&self.hash), marks: self.marks.iter().map(mark).collect() }
    }

    /// Converts from the protobuf message.
    pub(crate) fn from_wire(history: &wire::History) -> Result<Self, Malformed> {
        let hash = |bytes: &Bytes| Hash::try_from(bytes.as_ref()).map_err(|_| Malformed("hash of the history"));
        let marks = history.marks.iter().map(|mark| Ok(Mark { index: mark.index, hash: hash(&mark.hash)? }));
        Ok(Self { hash: hash(&history.hash)?, marks: marks.collect::<Result<_, Malformed>>()? })
    }
}

/// Tables that hash all changes made through them, in their order.
pub(super) struct HashedChanges<'a> {
    tables: &'a mut dyn TablesMut,
    hash: Sha256,
}

impl<'a> HashedChanges<'a> {
    pub(super) fn new(tables: &'a mut dyn TablesMut) -> Self {
        Self { tables, hash: Sha256::new() }
    }

    /// The hash over all changes, and over `also`.
    pub(super) fn finish(self, also: &[u8]) -> Hash {
        self.hash.chain_update(also).finalize().into()
    }

    /// `kind` tells a removal from an empty value, and the lengths separate key and value.
    fn add(&mut self, kind: u8, key: &[u8], value: &[u8]) {
        self.hash.update([kind]);
        for part in [key, value] {
            self.hash.update((part.len() as u64).to_be_bytes());
            self.hash.update(part);
        }
    }
}

impl Tables for HashedChanges<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.tables.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.tables.scan(start, end, limit)
    }
}

impl TablesMut for HashedChanges<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.add(b'+', key, value);
        self.tables.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.add(b'-', key, &[]);
        self.tables.delete(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;

    fn applied(changes: &[u8]) -> History {
        let mut history = History::default();
        for (index, change) in (1..).zip(changes) {
            history.add(LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index }, [*change; 32]);
            history.mark(index);
        }
        history
    }

    #[test]
    fn histories_are_compared_at_the_last_tick_that_both_know() {
        let history = applied(&[1, 2, 3]);
        assert_eq!(history.agrees_with(&applied(&[1, 2, 3, 4, 5])), Some(true), "one is behind");
        assert_eq!(history.agrees_with(&applied(&[1, 9, 3])), Some(false), "an entry in the middle differs");
        assert_eq!(history.agrees_with(&applied(&[1, 9, 3, 4, 5])), Some(false));
        assert_eq!(history.agrees_with(&applied(&[1; 20])), None, "their marks have moved on");
        assert_eq!(History::from_wire(&history.to_wire()).unwrap(), history);
    }
}
