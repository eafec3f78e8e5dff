use super::{Error, FORMAT, FRAME_BYTES_LIMIT, Snapshot, SnapshotData, SnapshotView, take_part};
use crate::{
    storage::{
        dir::if_exists,
        history::History,
        state_machine::{Options, files},
        tables::{Database, Position, WriteTables, io_error},
    },
    types::{Malformed, Vote, log_id_from_wire, stored_membership_from_wire},
};
use flotilla_metadata::layers::Changes;
use flotilla_proto::oci::{Algorithm, Hasher};
use flotilla_proto::wire::cluster::{SnapshotFooter, SnapshotFrame, SnapshotHeader, snapshot_chunk::Part};
use std::{io, sync::Arc};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

/// A snapshot that is being received. Every call writes to disk and may block. Dropping it deletes the file.
pub struct Staging {
    // Must be dropped before the database, which it uses internally.
    txn: redb::WriteTransaction,
    staged: Staged,
    last_key: Vec<u8>,
    sum: Hasher,
    pairs: u64,
}

impl Staging {
    /// Checks the header and creates the file in the directory of `options`. Fails if another snapshot has the `turn`.
    pub(crate) fn begin(options: &Options, turn: &Arc<Mutex<()>>, header: &SnapshotHeader) -> Result<Self, Error> {
        if header.format != FORMAT {
            return Err(Error::Format(header.format));
        }
        if header.cluster_id != options.cluster_id {
            return Err(Error::Cluster(header.cluster_id.clone()));
        }
        let membership = header.membership.as_ref().map(stored_membership_from_wire).transpose()?.unwrap_or_default();
        let applied = header.last_log_id.as_ref().map(log_id_from_wire);
        let history = History::from_wire(header.history.as_ref().ok_or(Malformed("snapshot without a history"))?)?;
        Self::create(options, turn, Position { applied, membership, history })
    }

    fn create(options: &Options, turn: &Arc<Mutex<()>>, position: Position) -> Result<Self, Error> {
        let turn = turn.clone().try_lock_owned().map_err(|_| Error::Busy)?;
        let path = options.dir.join(files::file_name(position.applied)).with_extension("tmp");
        if_exists(std::fs::remove_file(&path))?;
        let database = Database::create(&path, &options.cluster_id, options.cache_bytes_max)?;
        database.doom();
        let txn = database.begin_write()?;
        let staged = Staged { database, position, switch: files::Switch::new(&options.dir), _turn: turn };
        Ok(Self { txn, staged, last_key: Vec::new(), sum: Hasher::new(Algorithm::Sha256), pairs: 0 })
    }

    /// Checks and stores the next frame.
    pub fn frame(&mut self, frame: &SnapshotFrame) -> Result<(), Error> {
        if crc32fast::hash(&frame.payload) != frame.crc32 {
            return Err(Error::Damaged("checksum of a frame"));
        }
        let raw_length = usize::try_from(frame.raw_length).unwrap_or(usize::MAX);
        if raw_length > FRAME_BYTES_LIMIT {
            return Err(Error::Damaged("size of a frame"));
        }
        let raw = lz4_flex::block::decompress(&frame.payload, raw_length);
        let raw = raw.ok().filter(|raw| raw.len() == raw_length).ok_or(Error::Damaged("compression of a frame"))?;
        self.sum.update(&raw);
        let mut tables = WriteTables::new(&self.txn)?;
        let (mut rest, mut pairs) = (raw.as_slice(), 0);
        while !rest.is_empty() {
            let key = take_part(&mut rest).ok_or(Error::Damaged("length inside a frame"))?;
            let value = take_part(&mut rest).ok_or(Error::Damaged("length inside a frame"))?;
            if self.pairs + pairs > 0 && key <= self.last_key.as_slice() {
                return Err(Error::Damaged("order of keys"));
            }
            self.last_key.clear();
            self.last_key.extend_from_slice(key);
            tables.put_sealed(key, value).map_err(|_| Error::Damaged("checksum of a record"))?;
            pairs += 1;
        }
        if pairs != frame.pairs {
            return Err(Error::Damaged("number of pairs in a frame"));
        }
        self.pairs += pairs;
        Ok(())
    }

    /// Checks the whole snapshot and makes it durable. Pass the result to `Raft::install_full_snapshot`.
    pub fn finish(self, footer: &SnapshotFooter) -> Result<Snapshot, Error> {
        let staged = Box::new(self.complete(footer)?);
        Ok(Snapshot { meta: staged.position.meta(), snapshot: SnapshotData::Staged(staged) })
    }

    /// Checks the whole snapshot and makes it durable.
    pub(crate) fn complete(self, footer: &SnapshotFooter) -> Result<Staged, Error> {
        if self.pairs != footer.pairs {
            return Err(Error::Damaged("number of pairs"));
        }
        if self.sum.finish().raw() != footer.sha256.as_ref() {
            return Err(Error::Damaged("sha256"));
        }
        self.staged.position.save(&self.txn, &Position::default())?;
        self.txn.commit().map_err(io_error)?;
        self.staged.prepare()?;
        Ok(self.staged)
    }
}

/// A received state that is not installed yet. Dropping it deletes the file.
pub struct Staged {
    database: Database,
    pub(crate) position: Position,
    // Must be dropped before the turn, because the next switch uses the same file.
    switch: files::Switch,
    _turn: OwnedMutexGuard<()>,
}

impl Staged {
    /// Durably applies the `overlays` that lead from its position to `position`.
    pub(crate) fn catch_up(&mut self, overlays: &[Changes], position: &Position) -> io::Result<()> {
        let txn = self.database.begin_write()?;
        let mut tables = WriteTables::new(&txn)?;
        for overlay in overlays {
            tables.apply(overlay)?;
        }
        drop(tables);
        position.save(&txn, &self.position)?;
        txn.commit().map_err(io_error)?;
        self.position = position.clone();
        self.prepare()
    }

    fn prepare(&self) -> io::Result<()> {
        self.switch.prepare(&self.database.path, self.position.applied)
    }

    /// Makes it the current state file of its directory. This needs no disk space.
    pub(crate) fn install(mut self) -> io::Result<Database> {
        let path = self.switch.finish(&self.database.path, self.position.applied)?;
        self.database.keep_at(path);
        Ok(self.database)
    }
}

impl SnapshotView {
    /// Copies the view into a staged file, with the same steps as for a snapshot from a peer.
    pub(crate) fn copy(&self, options: &Options, turn: &Arc<Mutex<()>>) -> io::Result<Staged> {
        self.copy_until(options, turn, &CancellationToken::new())
    }

    /// The same, but fails once `stop` is cancelled.
    pub(crate) fn copy_until(
        &self,
        options: &Options,
        turn: &Arc<Mutex<()>>,
        stop: &CancellationToken,
    ) -> io::Result<Staged> {
        let mut staging = Staging::create(options, turn, self.position.clone())?;
        // The vote is part of the header, which is not used here.
        for chunk in self.chunks(&Vote::new(0, 0))? {
            match chunk?.part {
                _ if stop.is_cancelled() => return Err(io::ErrorKind::Interrupted.into()),
                Some(Part::Frame(frame)) => staging.frame(&frame)?,
                Some(Part::Footer(footer)) => return Ok(staging.complete(&footer)?),
                Some(Part::Header(_)) | None => {}
            }
        }
        Err(Error::Damaged("no footer").into())
    }
}
