//! The file of the state's database. Disk space beyond its end is reserved, so that work in progress can finish on a full disk.
//! redb doubles the length of the file when it needs more room, and may then write anywhere in it.

use super::disk::{RESERVE, ROOMY, allocate, allocated};
use rustix::fs::FallocateFlags;
use std::{
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt as _,
    sync::atomic::{AtomicU64, Ordering},
};

/// Bytes per write when a range is filled with zeros.
const ZEROS_PER_WRITE: usize = 1 << 20;

/// Does not lock the file, because the data directory is locked.
#[derive(Debug)]
pub(crate) struct StateFile {
    file: File,
    /// Length that redb has set last. The file can be longer.
    length: AtomicU64,
    /// Free space, in bytes, below which the file is not truncated.
    free_min: u64,
}

impl StateFile {
    pub(crate) fn new(file: File) -> Self {
        Self { file, length: AtomicU64::new(u64::MAX), free_min: ROOMY }
    }

    /// Reserves disk space for the next doubling and for `expected_bytes` of new pages, if the disk has plenty of it. Returns the
    /// bytes of new pages for which space is reserved; 0 if the file cannot double.
    pub(crate) fn reserve_growth(&self, expected_bytes: u64) -> io::Result<u64> {
        let length = self.file.metadata()?.len();
        self.reserve(2 * length + RESERVE, length + ROOMY)?;

        // The file only doubles when it is full, so it never has more than twice the size of its pages.
        if expected_bytes > length {
            self.reserve(2 * (length + expected_bytes) + RESERVE, ROOMY)?;
        }

        let half = allocated(&self.file)? / 2;
        Ok(half.checked_sub(length).map_or(0, |beyond_length| beyond_length.max(length)))
    }

    /// Allocates the first `length` bytes, unless fewer than `keep` bytes would stay free. An allocation that does not fit would
    /// take all free space before it fails.
    fn reserve(&self, length: u64, keep: u64) -> io::Result<()> {
        let missing = length.saturating_sub(allocated(&self.file)?);
        if missing > 0 && missing + keep <= self.free()? {
            allocate(&self.file, length);
        }
        Ok(())
    }

    /// Free space of the disk, in bytes.
    fn free(&self) -> io::Result<u64> {
        let stat = rustix::fs::fstatvfs(&self.file)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    /// Fills a range of the file with zeros, and keeps its disk space.
    fn zero(&self, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        if rustix::fs::fallocate(&self.file, FallocateFlags::ZERO_RANGE, range.start, range.end - range.start).is_ok() {
            return Ok(());
        }

        // Not every file system has that call.
        let zeros = vec![0; ZEROS_PER_WRITE];
        for offset in range.clone().step_by(ZEROS_PER_WRITE) {
            let size = usize::try_from(range.end - offset).map_or(ZEROS_PER_WRITE, |rest| rest.min(ZEROS_PER_WRITE));
            self.file.write_all_at(&zeros[..size], offset)?;
        }
        Ok(())
    }
}

impl redb::StorageBackend for StateFile {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.file.metadata()?.len().min(self.length.load(Ordering::Relaxed)))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    /// Truncating the file also releases the space reserved beyond its end, which a full disk may not give back. There the file
    /// keeps its length. At the next start, redb accepts this, as after a crash before the truncation.
    fn set_len(&self, length: u64) -> Result<(), redb::BackendError> {
        // redb expects zeros where the file grows, but a file that was not truncated still has its old bytes there.
        let file_length = self.file.metadata()?.len();
        self.zero(self.length.load(Ordering::Relaxed)..length.min(file_length))?;

        self.length.store(length, Ordering::Relaxed);
        if length <= file_length && self.free().is_ok_and(|free| free < self.free_min) {
            return Ok(());
        }
        self.file.set_len(length)?;
        if let Err(error) = self.reserve(length + RESERVE, 0) {
            tracing::debug!(%error, "cannot reserve disk space for the state");
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redb::{ReadableDatabase as _, ReadableTableMetadata as _, StorageBackend as _};

    const TABLE: redb::TableDefinition<'_, u32, &[u8]> = redb::TableDefinition::new("table");

    fn on_a_full_disk(file: &File) -> StateFile {
        StateFile { free_min: u64::MAX, ..StateFile::new(file.try_clone().unwrap()) }
    }

    #[test]
    fn on_a_full_disk_only_redb_sees_the_file_shrink() {
        let file = tempfile::tempfile().unwrap();
        let state = on_a_full_disk(&file);
        for (length, on_disk) in [(8000, 8000), (4000, 8000), (6000, 8000), (9000, 9000)] {
            state.set_len(length).unwrap();
            assert_eq!((state.len().unwrap(), file.metadata().unwrap().len()), (length, on_disk));
        }
    }

    #[test]
    fn a_file_that_was_not_truncated_grows_with_zeros() {
        // Only the first of these file systems can zero a range by itself.
        for file in [tempfile::tempfile().unwrap(), tempfile::tempfile_in("/dev/shm").unwrap()] {
            let state = on_a_full_disk(&file);
            state.set_len(8000).unwrap();
            state.write(0, &[7; 8000]).unwrap();
            state.set_len(4000).unwrap();

            for length in [6000, 9000] {
                state.set_len(length as u64).unwrap();
                let mut content = vec![1; length];
                state.read(0, &mut content).unwrap();
                assert!(content == [vec![7; 4000], vec![0; length - 4000]].concat(), "at {length} bytes");
            }
        }
    }

    #[test]
    fn a_file_that_was_not_truncated_can_grow_again_and_be_opened() {
        let file = tempfile::tempfile().unwrap();
        let open = || redb::Builder::new().create_with_backend(on_a_full_disk(&file)).unwrap();
        let database = open();
        // Freed pages leave the file some commits later.
        for count in [2000, 0, 0, 0, 0, 0, 0, 500] {
            let txn = database.begin_write().unwrap();
            txn.delete_table(TABLE).unwrap();
            let mut table = txn.open_table(TABLE).unwrap();
            for key in 0..count {
                table.insert(key, [7; 3000].as_slice()).unwrap();
            }
            drop(table);
            txn.commit().unwrap();
        }
        drop(database);
        let mut database = open();
        database.check_integrity().unwrap();
        assert_eq!(database.begin_read().unwrap().open_table(TABLE).unwrap().len().unwrap(), 500);
    }
}
