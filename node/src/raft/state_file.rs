//! The file of the state's database. Disk space beyond its end is reserved, so that work in progress can finish on a full disk.
//! redb doubles the length of the file when it needs more room, and may then write anywhere in it.

use super::disk::{RESERVE, ROOMY, allocate, allocated};
use std::{fs::File, io, os::unix::fs::FileExt as _};

/// Does not lock the file, because the data directory is locked.
#[derive(Debug)]
pub(super) struct StateFile(pub(super) File);

impl StateFile {
    /// Reserves disk space for the next doubling, if the disk has plenty of it. Returns true if this space is reserved.
    pub(super) fn reserve_growth(&self) -> io::Result<bool> {
        let length = self.0.metadata()?.len();
        self.reserve(2 * length + RESERVE, length + ROOMY)?;
        Ok(allocated(&self.0)? >= 2 * length)
    }

    /// Allocates the first `length` bytes, unless fewer than `keep` bytes would stay free. An allocation that does not fit would
    /// take all free space before it fails.
    fn reserve(&self, length: u64, keep: u64) -> io::Result<()> {
        let missing = length.saturating_sub(allocated(&self.0)?);
        if missing > 0 && missing + keep <= self.free()? {
            allocate(&self.0, length);
        }
        Ok(())
    }

    /// Free space of the disk, in bytes.
    fn free(&self) -> io::Result<u64> {
        let stat = rustix::fs::fstatvfs(&self.0)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }
}

impl redb::StorageBackend for StateFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    /// Truncating the file also releases the space reserved beyond its end, which a full disk may not give back. There the file
    /// keeps its length. redb accepts this, as after a crash before the truncation.
    fn set_len(&self, length: u64) -> io::Result<()> {
        if length <= self.len()? && self.free().is_ok_and(|free| free < ROOMY) {
            return Ok(());
        }
        self.0.set_len(length)?;
        if let Err(error) = self.reserve(length + RESERVE, 0) {
            tracing::debug!(%error, "cannot reserve disk space for the state");
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }
}
