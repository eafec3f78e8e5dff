//! Indexes that let a purge find what refers to a digest, without reading the whole trash or all condemned lists.
//!
//! They exist from feature level 8 on. After the upgrade to it, each tick adds some of the older records. Until that has ended,
//! [`TrashUses`] reads the trash of the repository instead.

use super::apply::Machine;
use super::keys::{Table, after, key, prefix_end};
use super::levels;
use super::purge::each;
use super::records::{decode, key_suffixes};
use super::tables::{MemoryTables, Tables, TablesError};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;

/// The indexed tables, in the order of their keys.
pub(super) const INDEXED: [Table; 3] = [Table::Trash, Table::TrashTag, Table::Condemned];
/// Number of index entries after which a command takes no further record.
pub(super) const ENTRIES_PER_COMMAND: usize = 10_000;
/// Length of the table's byte and the id of a repository.
const PREFIX_BYTES: usize = 17;

/// The way in which something in the trash refers to a digest. The numbers are stored.
#[derive(Clone, Copy)]
pub(crate) enum TrashUse {
    /// A deleted manifest lists it as a blob.
    Blob = 0,
    /// A deleted index lists it.
    Child = 1,
    /// It is the subject of a deleted manifest.
    Subject = 2,
    /// A deleted tag pointed to it.
    Tag = 3,
}

/// True if the indexes have all records.
pub(crate) fn is_complete(cluster: &wire::Cluster) -> bool {
    levels::TRASH_INDEX.applies(cluster) && cluster.unindexed_trash.is_empty()
}

/// The index entries for a record of an indexed table.
pub(super) fn entries_of(record: &[u8], value: Vec<u8>) -> Result<Vec<Vec<u8>>, TablesError> {
    if record.first() == Some(&(Table::Condemned as u8)) {
        let list: wire::CondemnedList = decode(record, value)?;
        return Ok(vec![key(Table::CondemnedOf, &[&list.digest, &record[1..]])]);
    }

    let (prefix, holder) = record.split_at_checked(PREFIX_BYTES).unwrap_or_default();
    let id = prefix.get(1..).unwrap_or_default();
    let entry = |digest: &Bytes, kind: TrashUse| key(Table::TrashUse, &[id, digest, &[kind as u8], holder]);
    if record.first() == Some(&(Table::TrashTag as u8)) {
        let tag: wire::TrashedTag = decode(record, value)?;
        return Ok(vec![entry(&tag.digest, TrashUse::Tag)]);
    }

    let manifest = decode::<wire::Trashed>(record, value)?.manifest.unwrap_or_default();
    let blobs = manifest.blobs.iter().map(|blob| entry(blob, TrashUse::Blob));
    let children = manifest.children.iter().map(|child| entry(child, TrashUse::Child));
    let subject = manifest.subject.iter().map(|subject| entry(subject, TrashUse::Subject));
    Ok(blobs.chain(children).chain(subject).collect())
}

/// Finds the deleted manifests and tags of one repository that refer to a digest.
pub(crate) struct TrashUses {
    id: Bytes,
    /// Takes the place of the stored index while that is incomplete. It does not follow later changes.
    in_memory: Option<MemoryTables>,
}

impl TrashUses {
    /// Uses the stored index alone, so it may miss what was deleted before the upgrade.
    pub(crate) fn indexed(id: &[u8]) -> Self {
        Self { id: Bytes::copy_from_slice(id), in_memory: None }
    }

    pub(crate) fn open(tables: &dyn Tables, cluster: &wire::Cluster, id: &[u8]) -> Result<Self, TablesError> {
        if is_complete(cluster) {
            return Ok(Self::indexed(id));
        }

        let mut index = MemoryTables::new();
        for table in [Table::Trash, Table::TrashTag] {
            each(tables, &key(table, &[id]), |rest, ()| {
                let record = key(table, &[id, rest]);
                let entries = entries_of(&record, tables.get(&record)?.unwrap_or_default())?;
                index.extend(entries.into_iter().map(|entry| (entry, Vec::new())));
                Ok(true)
            })?;
        }
        Ok(Self { in_memory: Some(index), ..Self::indexed(id) })
    }

    /// At most `limit` deleted manifests, or for [`TrashUse::Tag`] the names of deleted tags.
    pub(crate) fn of(
        &self,
        tables: &dyn Tables,
        digest: &[u8],
        kind: TrashUse,
        limit: usize,
    ) -> Result<Vec<Bytes>, TablesError> {
        let fields: [&[u8]; 3] = [&self.id, digest, &[kind as u8]];
        let Some(index) = &self.in_memory else { return key_suffixes(tables, Table::TrashUse, &fields, limit) };

        let table = if matches!(kind, TrashUse::Tag) { Table::TrashTag } else { Table::Trash };
        let mut found = Vec::new();
        for holder in key_suffixes(index, Table::TrashUse, &fields, usize::MAX)? {
            if found.len() < limit && tables.get(&key(table, &[&self.id, &holder]))?.is_some() {
                found.push(holder);
            }
        }
        Ok(found)
    }
}

impl Machine<'_> {
    pub(super) fn has_purge_plans(&self) -> bool {
        levels::TRASH_INDEX.applies(&self.cluster)
    }

    fn index_entries_of(&self, record: &[u8]) -> Result<Vec<Vec<u8>>, TablesError> {
        let value = if self.has_purge_plans() { self.tables.get(record)? } else { None };
        value.map_or(Ok(Vec::new()), |value| entries_of(record, value))
    }

    /// Call this after a record of an indexed table was written. Returns the number of its entries.
    pub(super) fn add_to_index(&mut self, record: &[u8]) -> Result<usize, TablesError> {
        let entries = self.index_entries_of(record)?;
        entries.iter().try_for_each(|entry| self.mark(entry))?;
        Ok(entries.len())
    }

    /// Call this before a record of an indexed table is deleted. Returns the number of its entries.
    pub(super) fn remove_from_index(&mut self, record: &[u8]) -> Result<usize, TablesError> {
        let entries = self.index_entries_of(record)?;
        entries.iter().try_for_each(|entry| self.delete(entry))?;
        Ok(entries.len())
    }

    /// Adds some of the records from before the upgrade.
    pub(super) fn index_older_trash(&mut self) -> Result<(), TablesError> {
        let mut written: usize = 0;
        for (number, table) in INDEXED.into_iter().enumerate() {
            while self.cluster.unindexed_trash.first() == Some(&(table as u8)) && written < ENTRIES_PER_COMMAND {
                let end = prefix_end(&key(table, &[]));
                let next = match self.tables.scan(&self.cluster.unindexed_trash, &end, 1)?.pop() {
                    Some((record, _)) => {
                        written += self.add_to_index(&record)?.max(1);
                        after(record)
                    }
                    None => INDEXED.get(number + 1).map(|table| key(*table, &[])).unwrap_or_default(),
                };
                self.cluster.unindexed_trash = next.into();
            }
        }
        Ok(())
    }
}
