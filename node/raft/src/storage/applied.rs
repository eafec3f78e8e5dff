//! One consistent state, as of an entry of the log. It has three layers, of which the first that knows a key decides:
//!
//! 1. the active overlay, to which new entries are applied;
//! 2. the frozen overlay, which a checkpoint is writing to the file; it is empty between checkpoints;
//! 3. the file at its last checkpoint.
//!
//! A clone shares all three. The writer changes a clone and then publishes it, so the state of a reader never changes. Values have their checksums in every layer.

use super::{
    name_cache::{NameCache, Search, Version, list_prefix},
    snapshot::{SnapshotView, hash_pairs},
    tables::{Position, ReadTables, seal, tables_error, unseal},
};
use flotilla_metadata::{
    layers::{Changes, Layer as _, Layered},
    state::tables::{Pair, Tables, TablesError, TablesMut},
};
use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

/// Number of keys after which a scan lets requests run that wait for its core. The kernel would do so only after milliseconds.
const KEYS_PER_TURN: usize = 128;
/// Time after which a scan no longer does this, so that it also ends on a busy machine.
const YIELDING_MAX: Duration = Duration::from_millis(200);

/// The file with the frozen overlay.
type Frozen = Layered<Arc<ReadTables>>;

#[derive(Clone)]
pub(super) struct AppliedState {
    records: Layered<Arc<Frozen>>,
    /// The lowest layer of `records`, with its position.
    checkpoint: Arc<SnapshotView>,
    pub(super) position: Position,
    names: Arc<NameCache>,
    names_version: Version,
}

impl AppliedState {
    /// The state of a checkpoint, with empty overlays.
    pub(super) fn new(checkpoint: SnapshotView) -> Self {
        Self {
            records: Layered::new(Arc::new(Frozen::new(checkpoint.tables.clone()))),
            position: checkpoint.position.clone(),
            checkpoint: Arc::new(checkpoint),
            names: Arc::new(NameCache::new()),
            names_version: Version::default(),
        }
    }

    pub(super) fn checkpoint(&self) -> &SnapshotView {
        &self.checkpoint
    }

    pub(super) fn active_overlay(&self) -> &Changes {
        self.records.changes()
    }

    /// Memory of both overlays, in bytes.
    pub(super) fn overlay_bytes(&self) -> usize {
        self.active_overlay().bytes() + self.records.lower().changes().bytes()
    }

    /// The same state, with the active overlay as the frozen one. The last checkpoint must have finished.
    pub(super) fn freeze(&self) -> Self {
        assert_eq!(self.records.lower().changes().bytes(), 0, "an overlay is frozen already");

        let frozen = self.records.with_lower(self.checkpoint.tables.clone());
        Self { records: Layered::new(Arc::new(frozen)), ..self.clone() }
    }

    /// The same state on a `checkpoint` that contains the frozen overlay.
    pub(super) fn rebase(&self, checkpoint: SnapshotView) -> Self {
        let records = self.records.with_lower(Arc::new(Frozen::new(checkpoint.tables.clone())));
        Self { records, checkpoint: Arc::new(checkpoint), ..self.clone() }
    }

    /// The hash that [`SnapshotView::hash`] returns after the next checkpoint.
    pub(super) fn hash(&self) -> io::Result<[u8; 32]> {
        hash_pairs(&self.records)
    }

    fn record_failure<T>(&self, read: Result<T, TablesError>) -> Result<T, TablesError> {
        self.checkpoint.database().record_failure(read)
    }

    /// Verifies and removes the checksum of a value.
    fn unseal(&self, key: &[u8], value: &mut Vec<u8>) -> Result<(), TablesError> {
        let length = self.record_failure(unseal(key, value).map_err(tables_error))?.len();
        value.truncate(length);
        Ok(())
    }
}

impl Tables for AppliedState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        let Some(mut value) = self.record_failure(self.records.get(key))? else { return Ok(None) };
        self.unseal(key, &mut value)?;
        Ok(Some(value))
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        let mut pairs = self.record_failure(self.records.scan(start..end, limit))?;
        for (key, value) in &mut pairs {
            self.unseal(key, value)?;
        }
        Ok(pairs)
    }

    fn keys(&self, start: &[u8], end: &[u8], visit: &mut dyn FnMut(&[u8]) -> bool) -> Result<(), TablesError> {
        let began = Instant::now();
        let mut visited: usize = 0;
        let scanned = self.records.visit(start..end, &mut |key, _| {
            visited += 1;
            if visited.is_multiple_of(KEYS_PER_TURN) && began.elapsed() < YIELDING_MAX {
                std::thread::yield_now();
            }
            visit(key)
        });
        self.record_failure(scanned).map(drop)
    }

    fn search_keys(
        &self,
        start: &[u8],
        end: &[u8],
        text: &str,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), TablesError> {
        Search { cache: &self.names, view: self, version: self.names_version, text }.run(start, end, visit)
    }
}

impl TablesMut for AppliedState {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        let is_new_name = list_prefix(key).is_some() && self.record_failure(self.records.get(key))?.is_none();
        if is_new_name {
            self.names_version = self.names.record(key);
        }

        self.records.put(key, seal(key, value));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        if list_prefix(key).is_some() {
            self.names_version = self.names.record(key);
        }
        let deleted = self.records.delete(key);
        self.record_failure(deleted)
    }
}
