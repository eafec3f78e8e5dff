//! The index from a digest to the repositories that have it as a blob, a manifest or a deleted manifest. It exists from
//! feature level 5 on. After the upgrade to it, each tick adds some of the older records.

use super::apply::Machine;
use super::keys::{Table, key, prefix_end};
use super::levels;
use super::pushes::INDEXED_PER_TICK;
use super::tables::TablesError;
use bytes::Bytes;

/// The indexed tables, in the order of their keys. Each key has a repository and a digest.
pub(super) const LOCATED: [Table; 3] = [Table::Link, Table::Manifest, Table::Trash];
/// Length of the table's byte and the id of a repository.
const PLACE_BYTES: usize = 17;

/// The entry for the key of a record: its digest first, and then its table and repository.
pub(super) fn location(record: &[u8]) -> Vec<u8> {
    let (place, digest) = record.split_at_checked(PLACE_BYTES).unwrap_or_default();
    key(Table::Location, &[digest, place])
}

impl Machine<'_> {
    pub(super) fn has_locations(&self) -> bool {
        levels::DIGEST_INDEX.applies(&self.cluster)
    }

    pub(super) fn locate(&mut self, table: Table, repository: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        if self.has_locations() { self.mark(&location(&key(table, &[repository, digest]))) } else { Ok(()) }
    }

    /// Deletes a record of an indexed table.
    pub(super) fn delete_located(&mut self, record: &[u8]) -> Result<(), TablesError> {
        self.delete(record)?;
        if self.has_locations() { self.delete(&location(record)) } else { Ok(()) }
    }

    /// Adds some of the records from before the upgrade.
    pub(super) fn locate_older_records(&mut self) -> Result<(), TablesError> {
        for (number, table) in LOCATED.into_iter().enumerate() {
            if self.cluster.unlocated.first() != Some(&(table as u8)) {
                continue;
            }
            let end = prefix_end(&key(table, &[]));
            let mut records = self.tables.scan(&self.cluster.unlocated, &end, INDEXED_PER_TICK + 1)?.into_iter();
            for (record, _) in records.by_ref().take(INDEXED_PER_TICK) {
                self.mark(&location(&record))?;
            }
            let following = LOCATED.get(number + 1).map(|table| key(*table, &[])).unwrap_or_default();
            self.cluster.unlocated = Bytes::from(records.next().map_or(following, |(record, _)| record));
        }
        Ok(())
    }
}
