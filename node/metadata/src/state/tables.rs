//! Ordered key-value space of the state machine, with an in-memory implementation.

use std::collections::BTreeMap;

/// Error of the key-value space (disk error, damaged file). The node must stop.
#[derive(Debug, thiserror::Error)]
#[error("failed to read or change the metadata tables")]
pub struct TablesError(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// Key and value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Reads of an ordered key-value space.
pub trait Tables {
    /// The value under `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError>;

    /// At most `limit` pairs with `start <= key < end`, ascending.
    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError>;

    /// Calls `visit` for the keys with `start <= key < end`, ascending, until it returns false. Checksums may not be verified.
    fn keys(&self, start: &[u8], end: &[u8], visit: &mut dyn FnMut(&[u8]) -> bool) -> Result<(), TablesError> {
        let mut start = start.to_vec();
        while let Some((key, _)) = self.scan(&start, end, 1)?.pop().filter(|(key, _)| visit(key)) {
            start = super::keys::after(key);
        }
        Ok(())
    }

    /// Like [`Tables::keys`], for a search among repositories or tags. It may skip the keys whose names do not contain the text in
    /// any letter case.
    fn search_keys(
        &self,
        start: &[u8],
        end: &[u8],
        _text: &str,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), TablesError> {
        self.keys(start, end, visit)
    }
}

/// Writes to an ordered key-value space. Later reads of the same value see them.
pub trait TablesMut: Tables {
    /// Sets `key`.
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError>;

    /// Removes `key`, if it exists.
    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError>;
}

/// In-memory tables for tests, models and simulation.
pub type MemoryTables = BTreeMap<Vec<u8>, Vec<u8>>;

impl Tables for MemoryTables {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        if start >= end {
            return Ok(Vec::new());
        }
        let pairs = self.range::<[u8], _>((std::ops::Bound::Included(start), std::ops::Bound::Excluded(end)));
        Ok(pairs.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}

impl TablesMut for MemoryTables {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.insert(key.to_vec(), value.to_vec());
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.remove(key);
        Ok(())
    }
}
