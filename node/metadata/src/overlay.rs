//! A view of the state with further log entries applied in memory. The state itself does not change.

use super::{
    Command, View,
    layers::{Layer, Layered, Visit},
    state::{
        self,
        tables::{Pair, Tables, TablesError, TablesMut},
    },
};
use flotilla_proto::wire::metadata as wire;
use std::{ops::Range, sync::Arc};

/// Largest number of records that are read from the view at a time.
const PAGE_MAX: usize = 64;

/// Changes on top of a view.
#[derive(Clone)]
pub struct Overlay {
    records: Layered<View>,
    /// Tables whose changes are dropped.
    frozen: Vec<u8>,
    writes: u64,
}

impl Overlay {
    /// Starts without changes. Later ones stay in memory and never modify `base`.
    pub fn new(base: View) -> Self {
        Self { records: Layered::new(base), frozen: Vec::new(), writes: 0 }
    }

    /// Applies the entry with this index, but leaves the tables `frozen` as they are. After an error, the overlay is unusable.
    pub fn apply(&mut self, index: u64, batch: &wire::Batch, frozen: &[state::keys::Table]) -> Result<(), TablesError> {
        self.frozen = frozen.iter().map(|table| *table as u8).collect();
        state::apply(self, index, batch).map(drop)
    }

    /// Memory of the changes in bytes.
    pub fn bytes(&self) -> usize {
        self.records.changes().bytes()
    }

    /// Number of puts and deletes so far.
    pub(crate) fn writes(&self) -> u64 {
        self.writes
    }

    fn is_frozen(&self, key: &[u8]) -> bool {
        key.first().is_some_and(|table| self.frozen.contains(table))
    }
}

impl View {
    /// The state as these steps would leave it; `None` if they would be refused.
    pub fn after(&self, steps: &[wire::ChangeStep]) -> Result<Option<Self>, TablesError> {
        let mut overlay = Overlay::new(self.clone());
        let command = Command::ChangeTogether(wire::ChangeTogether { steps: steps.to_vec() });
        let is_applied = state::apply_offline(&mut overlay, 0, command)? > 0;
        Ok(is_applied.then(|| Self::new(Arc::new(overlay))))
    }
}

impl Layer for View {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.tables().get(key)
    }

    fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError> {
        (self.tables() as &dyn Tables).visit(range, visit)
    }
}

impl Layer for &dyn Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        Tables::get(*self, key)
    }

    fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError> {
        // Most scans end after a record or two, so the pages start small.
        let mut limit: usize = 2;
        let mut start = range.start.to_vec();
        loop {
            let page = Tables::scan(*self, &start, range.end, limit)?;
            if !page.iter().all(|(key, value)| visit(key, value)) {
                return Ok(false);
            }

            let Some((last, _)) = page.last().filter(|_| page.len() == limit) else { return Ok(true) };
            start = state::keys::after(last.clone());
            limit = PAGE_MAX.min(2 * limit);
        }
    }
}

impl Tables for Overlay {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.records.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.records.scan(start..end, limit)
    }
}

impl TablesMut for Overlay {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.writes += 1;
        if !self.is_frozen(key) {
            self.records.put(key, value.to_vec());
        }
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.writes += 1;
        if self.is_frozen(key) { Ok(()) } else { self.records.delete(key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::MemoryTables;
    use proptest::{collection, option, prelude::*};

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
