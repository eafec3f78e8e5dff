//! A view of the state with further log entries applied in memory. The state itself does not change.

use super::{
    View,
    state::{
        self,
        tables::{Pair, Tables, TablesError, TablesMut},
    },
};
use flotilla_proto::wire::metadata as wire;
use std::{collections::BTreeMap, ops::Bound};

/// Memory that a changed record takes besides its key and value, in bytes.
const RECORD_BYTES: usize = 100;

/// Changes on top of a view.
#[derive(Clone)]
pub struct Overlay {
    base: View,
    /// `None` for a deleted record.
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    bytes: usize,
    /// Tables whose changes are dropped.
    frozen: Vec<u8>,
}

impl Overlay {
    pub fn new(base: View) -> Self {
        Self { base, changes: BTreeMap::new(), bytes: 0, frozen: Vec::new() }
    }

    /// Applies the entry with this index, but leaves the tables `frozen` as they are. After an error, the overlay is unusable.
    pub fn apply(&mut self, index: u64, batch: &wire::Batch, frozen: &[state::keys::Table]) -> Result<(), TablesError> {
        self.frozen = frozen.iter().map(|table| *table as u8).collect();
        state::apply(self, index, batch).map(drop)
    }

    /// Memory of the changes in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn set(&mut self, key: &[u8], value: Option<Vec<u8>>) -> Result<(), TablesError> {
        if key.first().is_some_and(|table| self.frozen.contains(table)) {
            return Ok(());
        }
        let size = |value: &Option<Vec<u8>>| RECORD_BYTES + key.len() + value.as_ref().map_or(0, Vec::len);
        self.bytes -= self.changes.remove(key).as_ref().map_or(0, size);
        // A record that has come and gone leaves nothing that scans would have to pass.
        if value.is_some() || self.base.tables().get(key)?.is_some() {
            self.bytes += size(&value);
            self.changes.insert(key.to_vec(), value);
        }
        Ok(())
    }
}

impl Tables for Overlay {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => self.base.tables().get(key),
        }
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        let mut found = Vec::new();
        let mut start = start.to_vec();
        while found.len() < limit && start.as_slice() < end {
            let mut page = self.base.tables().scan(&start, end, limit)?;
            let page_end = match page.last() {
                Some((last, _)) if page.len() == limit => state::keys::after(last.clone()),
                _ => end.to_vec(),
            };
            page.retain(|(key, _)| !self.changes.contains_key(key));
            let changes = self.changes.range::<[u8], _>((Bound::Included(&*start), Bound::Excluded(&*page_end)));
            page.extend(changes.filter_map(|(key, value)| value.clone().map(|value| (key.clone(), value))).take(limit));
            page.sort();
            found.extend(page);
            start = page_end;
        }
        found.truncate(limit);
        Ok(found)
    }
}

impl TablesMut for Overlay {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.set(key, Some(value.to_vec()))
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.set(key, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::MemoryTables;
    use proptest::{collection, option, prelude::*};
    use std::sync::Arc;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        collection::vec(0..3_u8, 0..4)
    }

    proptest! {
        #[test]
        fn an_overlay_reads_like_changed_tables(
            base in collection::btree_map(bytes(), bytes(), 0..30),
            changes in collection::vec((bytes(), option::of(bytes())), 0..40),
            start in bytes(), end in bytes(), limit in 0..8_usize,
        ) {
            let mut expected: MemoryTables = base.clone();
            let mut overlay = Overlay::new(View::new(Arc::new(base)));
            for (key, value) in changes {
                for tables in [&mut expected as &mut dyn TablesMut, &mut overlay] {
                    match &value {
                        Some(value) => tables.put(&key, value).unwrap(),
                        None => tables.delete(&key).unwrap(),
                    }
                }
                prop_assert_eq!(overlay.get(&key).unwrap(), value);
                prop_assert_eq!(overlay.scan(&start, &end, limit).unwrap(), expected.scan(&start, &end, limit).unwrap());
            }
        }
    }
}
