//! Reads a state of format 1. It has the keys and values of today's, without their checksums and without a history.

use crate::{
    error::OtherFormat,
    storage::{
        state_machine::{CACHE_BYTES_MAX, files},
        tables::{Database, FORMAT, METADATA, Position, RAFT, WriteTables, io_error},
    },
    types::{log_id_from_wire, stored_membership_from_wire},
};
use flotilla_metadata::state::{
    TablesMut as _,
    keys::{Table, key},
};
use flotilla_proto::wire::{
    cluster as wire,
    metadata::{Cluster, Store},
};
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use redb::{ReadableDatabase as _, ReadableTable as _};
use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

/// An open state file; by default, the state before the first entry.
#[derive(Default)]
pub(super) struct State {
    redb: Option<redb::Database>,
    pub(super) position: Position,
    /// Record of the blob store.
    pub(super) store: Option<Store>,
}

impl State {
    /// Opens the state of `cluster_id` in `dir`, and verifies the checksums of its pages.
    pub(super) fn open(dir: &Path, cluster_id: &str) -> io::Result<Self> {
        let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason);
        let file = files::current(dir).and_then(File::open).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => invalid("the state file is missing"),
            _ => error,
        })?;
        let changes = Mutex::new(Changes { length: file.metadata()?.len(), writes: Vec::new() });
        let redb =
            redb::Builder::new().set_cache_size(CACHE_BYTES_MAX).create_with_backend(Untouched { file, changes });
        let mut redb = redb.map_err(io_error)?;
        redb.check_integrity().map_err(io_error)?;
        let raft = redb.begin_read().map_err(io_error)?.open_table(RAFT).map_err(io_error)?;
        let get = |key: &str| io::Result::Ok(raft.get(key).map_err(io_error)?.map(|value| value.value().to_vec()));
        match get("format")?.and_then(|format| format.try_into().ok()).map(u32::from_be_bytes) {
            Some(1) => {}
            Some(other) => return Err(OtherFormat::error(other, FORMAT)),
            None => return Err(invalid("the state file does not name its format")),
        }
        if get("cluster_id")?.as_deref() != Some(cluster_id.as_bytes()) {
            return Err(invalid("the state file belongs to another cluster"));
        }
        let mut position = Position::default();
        if let Some(bytes) = get("applied")? {
            position.applied = Some(log_id_from_wire(&wire::LogId::decode(bytes.as_slice())?));
        }
        if let Some(bytes) = get("membership")? {
            position.membership = stored_membership_from_wire(&wire::StoredMembership::decode(bytes.as_slice())?)?;
        }
        let metadata = redb.begin_read().map_err(io_error)?.open_table(METADATA).map_err(io_error)?;
        let cluster = metadata.get(key(Table::Cluster, &[]).as_slice()).map_err(io_error)?;
        let store =
            cluster.map(|cluster| Cluster::decode(cluster.value())).transpose()?.and_then(|cluster| cluster.store);
        Ok(Self { redb: Some(redb), position, store })
    }

    /// Writes the same state in the current format to the new directory `dir`. Its history begins here.
    pub(super) fn copy_to(&self, dir: &Path, cluster_id: &str) -> io::Result<Database> {
        let new = files::open(dir, cluster_id, CACHE_BYTES_MAX)?;
        let Some(old) = &self.redb else { return Ok(new) };
        let old = old.begin_read().map_err(io_error)?.open_table(METADATA).map_err(io_error)?;
        let txn = new.begin_write()?;
        let mut tables = WriteTables::new(&txn)?;
        for pair in old.range(..).map_err(io_error)? {
            let (key, value) = pair.map_err(io_error)?;
            tables.put(key.value(), value.value()).map_err(io::Error::other)?;
        }
        drop(tables);
        self.position.save(&txn, &Position::default())?;
        txn.commit().map_err(io_error)?;
        Ok(new)
    }
}

/// A file whose changes stay in memory. redb writes a few pages when it opens a file, and when it recovers one after a crash.
#[derive(Debug)]
struct Untouched {
    file: File,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    /// Offset and bytes of each write, oldest first.
    writes: Vec<(u64, Vec<u8>)>,
}

impl Untouched {
    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock()
    }
}

impl redb::StorageBackend for Untouched {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.changes().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let end = offset + out.len() as u64;
        let stored = self.file.metadata()?.len().clamp(offset, end) - offset;
        let (within, beyond) = out.split_at_mut(stored as usize);
        self.file.read_exact_at(within, offset)?;
        beyond.fill(0);
        for (at, bytes) in &self.changes().writes {
            let (from, to) = (offset.max(*at), end.min(at + bytes.len() as u64));
            if from < to {
                let written = &bytes[(from - at) as usize..(to - at) as usize];
                out[(from - offset) as usize..(to - offset) as usize].copy_from_slice(written);
            }
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), redb::BackendError> {
        self.changes().length = length;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        self.changes().writes.push((offset, data.to_vec()));
        Ok(())
    }
}
