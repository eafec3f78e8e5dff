//! The metadata and Raft's own records in one redb file. Each value ends with the CRC-32 of its key and value, so that corruption
//! of the disk is detected when the value is read.

use super::{history::History, snapshot::SnapshotMeta, state_file::StateFile};
use crate::{
    error::OtherFormat,
    types::{
        LogId, StoredMembership, log_id_from_wire, log_id_to_wire, stored_membership_from_wire,
        stored_membership_to_wire,
    },
};
use flotilla_metadata::{
    layers::{Changes, Layer, Visit},
    state::tables::{Pair, Tables, TablesError, TablesMut},
};
use flotilla_proto::wire::cluster as wire;
use prost::Message as _;
use redb::{
    ReadOnlyTable, ReadTransaction, ReadableDatabase as _, ReadableTable, ReadableTableMetadata as _, Table,
    TableDefinition, WriteTransaction,
};
use std::{
    fs::File,
    io,
    ops::Range,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

/// Version of the file's layout. Files of other versions are refused.
pub(crate) const FORMAT: u32 = 2;

/// Size of the checksum at the end of each value, in bytes.
const CHECK_BYTES: usize = 4;

pub(crate) const METADATA: TableDefinition<'_, &'static [u8], &'static [u8]> = TableDefinition::new("metadata");
pub(crate) const RAFT: TableDefinition<'_, &'static str, &'static [u8]> = TableDefinition::new("raft");

const APPLIED: &str = "applied";
const CLUSTER_ID: &str = "cluster_id";
pub(crate) const FORMAT_KEY: &str = "format";
const MEMBERSHIP: &str = "membership";

/// An open state file, shared by its readers. After `doom`, it is deleted when the last reader is dropped.
pub struct Database {
    redb: redb::Database,
    pub path: PathBuf,
    doomed: AtomicBool,
    /// First damage found by a read.
    damage: OnceLock<String>,
    has_rejected_reads: AtomicBool,
    /// Change of the total size of all records through checkpoints, since the file was opened or created.
    pub(super) growth_bytes: AtomicI64,
    /// Size of the file when it was opened; 0 if it was created.
    pub(super) opened_bytes: u64,
}

/// Appends the checksum to a value.
pub fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    [value, &check(key, value)].concat()
}

fn check(key: &[u8], value: &[u8]) -> [u8; CHECK_BYTES] {
    let mut crc = crc32fast::Hasher::new();
    crc.update(key);
    crc.update(value);
    crc.finalize().to_be_bytes()
}

/// Verifies and removes the checksum of a stored value.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> io::Result<&'a [u8]> {
    match sealed.split_last_chunk() {
        Some((value, sum)) if *sum == check(key, value) => Ok(value),
        Some(_) | None => {
            Err(invalid(format!("the record {:?} of the state is damaged", key.escape_ascii().to_string())))
        }
    }
}

impl Database {
    /// Durably creates the file `path` for `cluster_id`. It must not exist yet.
    pub fn create(path: &Path, cluster_id: &str, cache_bytes_max: usize) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
        let database = Self::at(
            path,
            redb::Builder::new().set_cache_size(cache_bytes_max).create_with_backend(StateFile::new(file)),
        )?;
        let txn = database.begin_write()?;
        txn.open_table(METADATA).map_err(io_error)?;
        let mut raft = txn.open_table(RAFT).map_err(io_error)?;
        raft.insert(FORMAT_KEY, FORMAT.to_be_bytes().as_slice()).map_err(io_error)?;
        put_sealed(&mut raft, CLUSTER_ID, cluster_id.as_bytes())?;
        drop(raft);
        txn.commit().map_err(io_error)?;
        Ok(database)
    }

    /// Opens `path` and verifies the checksums of all its pages. Refuses a file of another cluster or with a different layout.
    pub fn open(path: &Path, cluster_id: &str, cache_bytes_max: usize) -> io::Result<Self> {
        let file = StateFile::new(File::options().read(true).write(true).open(path)?);
        let builder = redb::Builder::new().set_cache_size(cache_bytes_max).create_with_backend(file);
        let mut database = Self::at(path, builder)?;
        database.opened_bytes = path.metadata()?.len();
        let clean = database.redb.check_integrity().map_err(io_error)?;
        if !clean {
            tracing::info!(path = %path.display(), "the state file was not closed cleanly: using its last checkpoint");
        }
        let raft = database.begin_read()?.open_table(RAFT).map_err(io_error)?;
        let format = raft.get(FORMAT_KEY).map_err(io_error)?.and_then(|format| format.value().try_into().ok());
        match format.map(u32::from_be_bytes) {
            Some(FORMAT) => {}
            Some(other) => return Err(OtherFormat::error(other, FORMAT)),
            None => return Err(invalid("the state file does not name its format")),
        }
        if get_sealed(&raft, CLUSTER_ID)?.as_deref() != Some(cluster_id.as_bytes()) {
            return Err(invalid("the state file belongs to another cluster"));
        }
        Ok(database)
    }

    pub(super) fn at(path: &Path, redb: Result<redb::Database, redb::DatabaseError>) -> io::Result<Self> {
        let (redb, path) = (redb.map_err(io_error)?, path.to_owned());
        Ok(Self {
            redb,
            path,
            doomed: AtomicBool::new(false),
            damage: OnceLock::new(),
            has_rejected_reads: AtomicBool::new(false),
            growth_bytes: AtomicI64::new(0),
            opened_bytes: 0,
        })
    }

    /// First damage found while reading the file, if any.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// True if a read has failed only because redb rejects all access after a failed write.
    pub(super) fn has_rejected_reads(&self) -> bool {
        self.has_rejected_reads.load(Ordering::Relaxed)
    }

    /// Records why a read has failed. The node stops because of it.
    pub(super) fn record_failure<T>(&self, read: Result<T, TablesError>) -> Result<T, TablesError> {
        read.inspect_err(|error| match error.0.downcast_ref() {
            Some(redb::StorageError::PreviousIo) => self.has_rejected_reads.store(true, Ordering::Relaxed),
            _ => _ = self.damage.set(error.0.to_string()),
        })
    }

    /// Keeps the file, which was renamed to `path`, also if it was doomed before.
    pub(crate) fn keep_at(&mut self, path: PathBuf) {
        (self.path, self.doomed) = (path, AtomicBool::new(false));
    }

    /// Lets the file be deleted when the last reader is dropped.
    pub(crate) fn doom(&self) {
        self.doomed.store(true, Ordering::Relaxed);
    }

    /// Begins a write transaction, whose commit is durable.
    pub(crate) fn begin_write(&self) -> io::Result<WriteTransaction> {
        let mut txn = self.redb.begin_write().map_err(io_error)?;
        txn.set_quick_repair(true);
        Ok(txn)
    }

    /// Begins a read transaction on one consistent state.
    pub fn begin_read(&self) -> io::Result<ReadTransaction> {
        self.redb.begin_read().map_err(io_error)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if self.doomed.load(Ordering::Relaxed)
            && let Err(error) = std::fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            // The next start deletes it.
            tracing::warn!(path = %self.path.display(), %error, "cannot delete the replaced state file before the next start");
        }
    }
}

/// Hands the state over to another cluster.
pub(crate) fn set_cluster_id(txn: &WriteTransaction, cluster_id: &str) -> io::Result<()> {
    put_sealed(&mut txn.open_table(RAFT).map_err(io_error)?, CLUSTER_ID, cluster_id.as_bytes())
}

/// Position of a state in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The last applied membership.
    pub membership: StoredMembership,
    /// Hash over everything that was applied.
    pub history: History,
}

impl Position {
    /// Writes the position. Skips the membership if it is the same as in `before`.
    pub fn save(&self, txn: &WriteTransaction, before: &Self) -> io::Result<()> {
        let mut raft = txn.open_table(RAFT).map_err(io_error)?;
        if self.membership != before.membership {
            let membership = stored_membership_to_wire(&self.membership).encode_to_vec();
            put_sealed(&mut raft, MEMBERSHIP, &membership)?;
        }
        if let Some(applied) = &self.applied {
            let history = Some(self.history.to_wire());
            let applied = wire::Applied { log_id: Some(log_id_to_wire(applied)), history };
            put_sealed(&mut raft, APPLIED, &applied.encode_to_vec())?;
        }
        Ok(())
    }

    /// Metadata of a snapshot of the state at this position.
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    /// Reads the position in a transaction.
    pub fn load(txn: &ReadTransaction) -> io::Result<Self> {
        let raft = txn.open_table(RAFT).map_err(io_error)?;
        let mut position = Self::default();
        if let Some(bytes) = get_sealed(&raft, APPLIED)? {
            let applied = wire::Applied::decode(bytes.as_slice())?;
            position.applied = applied.log_id.as_ref().map(log_id_from_wire);
            position.history = History::from_wire(&applied.history.unwrap_or_default())?;
        }
        if let Some(bytes) = get_sealed(&raft, MEMBERSHIP)? {
            let membership = wire::StoredMembership::decode(bytes.as_slice())?;
            position.membership = stored_membership_from_wire(&membership)?;
        }
        Ok(position)
    }
}

fn put_sealed(raft: &mut Table<'_, &'static str, &'static [u8]>, key: &str, value: &[u8]) -> io::Result<()> {
    raft.insert(key, seal(key.as_bytes(), value).as_slice()).map(drop).map_err(io_error)
}

fn get_sealed(raft: &impl ReadableTable<&'static str, &'static [u8]>, key: &str) -> io::Result<Option<Vec<u8>>> {
    let sealed = raft.get(key).map_err(io_error)?;
    sealed.map(|sealed| unseal(key.as_bytes(), sealed.value()).map(<[u8]>::to_vec)).transpose()
}

/// Read access to one commit of the file. As a [`Layer`], it has the values as stored, with their checksums.
pub struct ReadTables {
    table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    // Dropped after the table, because this closes the file and may delete it.
    pub(super) database: Arc<Database>,
}

impl ReadTables {
    /// Opens the tables in `txn`, a read transaction of `database`.
    pub fn new(database: Arc<Database>, txn: &ReadTransaction) -> io::Result<Self> {
        Ok(Self { table: txn.open_table(METADATA).map_err(io_error)?, database })
    }

    pub(crate) fn live_bytes(&self) -> io::Result<u64> {
        let stats = self.table.stats().map_err(io_error)?;
        Ok(stats.stored_bytes() + stats.metadata_bytes())
    }

    /// All pairs in ascending order, as stored: the values still have their checksums.
    pub fn iter(&self) -> io::Result<redb::OwnedRange<&'static [u8], &'static [u8]>> {
        self.table.range_owned(..).map_err(io_error)
    }
}

impl Layer for ReadTables {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        Ok(self.table.get(key).map_err(tables_error)?.map(|sealed| sealed.value().to_vec()))
    }

    fn visit(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<bool, TablesError> {
        if range.is_empty() {
            return Ok(true);
        }

        for pair in self.table.range(range).map_err(tables_error)? {
            let (key, sealed) = pair.map_err(tables_error)?;
            if !visit(key.value(), sealed.value()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Tables for ReadTables {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.database.record_failure(get(&self.table, key))
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.database.record_failure(scan(&self.table, start, end, limit))
    }
}

/// Write access to the file.
pub struct WriteTables<'txn> {
    table: Table<'txn, &'static [u8], &'static [u8]>,
}

impl<'txn> WriteTables<'txn> {
    pub fn new(txn: &'txn WriteTransaction) -> io::Result<Self> {
        Ok(Self { table: txn.open_table(METADATA).map_err(io_error)? })
    }

    /// Writes a pair as stored by another node. Fails if its checksum does not match.
    pub(crate) fn put_sealed(&mut self, key: &[u8], sealed: &[u8]) -> io::Result<()> {
        unseal(key, sealed)?;
        self.table.insert(key, sealed).map(drop).map_err(io_error)
    }

    /// Applies an overlay, whose values have their checksums. Returns the change of the total size of all records, in bytes.
    pub(super) fn apply(&mut self, overlay: &Changes) -> io::Result<i64> {
        let mut removed_bytes: usize = 0;
        for range in overlay.deleted() {
            let remove = |key: &[u8], sealed: &[u8]| {
                removed_bytes += key.len() + sealed.len();
                false
            };
            self.table.retain_in(range, remove).map_err(io_error)?;
        }

        let mut added_bytes: usize = 0;
        for (key, sealed) in overlay.written() {
            let old = self.table.insert(key, sealed).map_err(io_error)?;
            removed_bytes += old.map_or(0, |old| key.len() + old.value().len());
            added_bytes += key.len() + sealed.len();
        }
        Ok(added_bytes as i64 - removed_bytes as i64)
    }
}

impl Tables for WriteTables<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        get(&self.table, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        scan(&self.table, start, end, limit)
    }
}

impl TablesMut for WriteTables<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.table.insert(key, seal(key, value).as_slice()).map(drop).map_err(tables_error)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.table.remove(key).map(drop).map_err(tables_error)
    }
}

fn get(table: &impl ReadableTable<&'static [u8], &'static [u8]>, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
    let Some(sealed) = table.get(key).map_err(tables_error)? else { return Ok(None) };
    Ok(Some(unseal(key, sealed.value()).map_err(tables_error)?.to_vec()))
}

fn scan(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    start: &[u8],
    end: &[u8],
    limit: usize,
) -> Result<Vec<Pair>, TablesError> {
    let mut pairs = Vec::new();
    if start >= end {
        return Ok(pairs);
    }
    for pair in table.range(start..end).map_err(tables_error)?.take(limit) {
        let (key, value) = pair.map_err(tables_error)?;
        let value = unseal(key.value(), value.value()).map_err(tables_error)?;
        pairs.push((key.value().to_vec(), value.to_vec()));
    }
    Ok(pairs)
}

pub(super) fn tables_error(error: impl std::error::Error + Send + Sync + 'static) -> TablesError {
    TablesError(Box::new(error))
}

/// Converts any redb error to an I/O error, as openraft expects it.
pub(crate) fn io_error(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        error => io::Error::other(error),
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
