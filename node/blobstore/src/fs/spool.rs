//! Files for blobs that are still arriving. Many readers can follow the writer of a file, each at its own pace. If the disk has no room
//! for the whole blob, new bytes replace the oldest ones, and slow readers have to continue elsewhere.

use super::{blocking, failed, headroom};
use crate::{
    Error,
    budget::unlinked,
    buffers::{Buffer, Pool},
};
use bytes::Bytes;
use std::{
    fs::File,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Unit of disk space in bytes.
const PAGE: u64 = 1 << 20;
/// Size in pages that a file for a large blob gets in any case, if necessary after a wait.
const FILE_MIN: u32 = 16;

/// Disk space for arriving blobs. Clones share it.
#[derive(Clone)]
pub struct Spools {
    folder: Arc<Path>,
    /// Has a permit for each of `pages` that no file has reserved.
    space: Arc<Semaphore>,
    pages: usize,
    pieces: Pool,
}

/// File of one arriving blob, for its readers.
pub struct Spool {
    folder: Arc<Path>,
    file: Arc<File>,
    /// Size in bytes.
    capacity: u64,
    held: watch::Sender<Held>,
    /// The bytes from this offset on must not be replaced yet.
    kept: watch::Sender<u64>,
    pieces: Pool,
    _space: OwnedSemaphorePermit,
}

/// The part of a blob that its file has.
#[derive(Clone, Copy, Default)]
struct Held {
    start: u64,
    /// Offset up to which readers may read.
    released: u64,
    /// True after the writer was dropped.
    is_closed: bool,
}

/// Writer of a spool. Readers that wait for more bytes give up when it is dropped.
pub struct Writer {
    spool: Arc<Spool>,
    end: u64,
}

/// Prevents that the bytes after its reader's position are replaced. The writer waits for this reader.
pub struct Keeper(Arc<Spool>);

impl Spools {
    /// Uses files in `folder`, which must exist. They take at most a quarter of its free space.
    pub fn new(folder: PathBuf) -> Self {
        let free = rustix::fs::statvfs(&folder).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let pages = usize::try_from(free / 4 / PAGE).unwrap_or(0).max(FILE_MIN as usize);
        Self { folder: folder.into(), space: Arc::new(Semaphore::new(pages)), pages, pieces: Pool::of_pieces() }
    }

    /// Creates a file for a blob of `size` bytes. It is smaller than the blob if there is not enough space.
    pub async fn open(&self, size: u64) -> Result<Writer, Error> {
        // The disk may have filled up since the start.
        let folder = self.folder.clone();
        let spare_pages = blocking(move || Ok(headroom::spare_bytes(&folder) / PAGE)).await?;
        let unreserved = self.space.available_permits();
        let left = (spare_pages / 4).saturating_sub((self.pages - unreserved) as u64).min(unreserved as u64);

        // A few large blobs must leave space for others.
        let share = (left / 2).clamp(FILE_MIN.into(), u32::MAX.into());
        let pages = size.div_ceil(PAGE).clamp(1, share) as u32;
        let space = self.space.clone().acquire_many_owned(pages).await.expect("the semaphore is never closed");
        let folder = self.folder.clone();
        let file = blocking(move || unlinked(&folder).map_err(|error| failed(&folder, error))).await?;
        let spool = Spool {
            folder: self.folder.clone(),
            file: Arc::new(file),
            capacity: u64::from(pages) * PAGE,
            held: watch::Sender::default(),
            kept: watch::Sender::new(u64::MAX),
            pieces: self.pieces.clone(),
            _space: space,
        };
        Ok(Writer { spool: Arc::new(spool), end: 0 })
    }
}

impl Writer {
    /// The file, for readers.
    pub fn spool(&self) -> &Arc<Spool> {
        &self.spool
    }

    /// Number of written bytes.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Appends bytes. Readers do not see them yet.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        let spool = &self.spool;
        while !bytes.is_empty() {
            let place = self.end % spool.capacity;
            let room = usize::try_from(spool.capacity - place).unwrap_or(usize::MAX);
            let piece = bytes.split_to(bytes.len().min(room));
            let end = self.end + piece.len() as u64;
            spool.replace(end.saturating_sub(spool.capacity)).await;
            let (file, folder) = (spool.file.clone(), spool.folder.clone());
            blocking(move || file.write_all_at(&piece, place).map_err(|error| failed(&folder, error))).await?;
            self.end = end;
        }
        Ok(())
    }

    /// Keeps the whole content for one reader. `None` if the first bytes were already replaced.
    pub fn keep(&mut self) -> Option<Keeper> {
        let is_whole = self.spool.held.borrow().start == 0;
        is_whole.then(|| {
            self.spool.kept.send_replace(0);
            Keeper(self.spool.clone())
        })
    }

    /// Lets readers read up to `end`.
    pub fn release(&self, end: u64) {
        self.spool.held.send_modify(|held| held.released = end);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.spool.held.send_modify(|held| held.is_closed = true);
    }
}

impl Spool {
    /// Reads some bytes from `at` on, but none after `end`. Waits until the writer has released some. `None` if they were replaced, or
    /// if the writer has ended before.
    pub async fn read(&self, at: u64, end: u64) -> Result<Option<Bytes>, Error> {
        let mut held = self.held.subscribe();
        let arrived = held.wait_for(|held| held.start > at || held.released > at || held.is_closed).await;
        let Held { start, released, .. } = arrived.map_or_else(|_| Held::default(), |held| *held);
        if start > at || released <= at {
            return Ok(None);
        }
        let place = at % self.capacity;
        let mut piece = self.pieces.piece((released.min(end) - at).min(self.capacity - place));
        let bytes = match piece.read_cached(&self.file, place) {
            Ok(()) => piece.into_bytes(),
            Err(_) => {
                let (file, folder) = (self.file.clone(), self.folder.clone());
                let read = move || piece.read(&file, place).map_err(|error| failed(&folder, error));
                blocking(read).await.map(Buffer::into_bytes)?
            }
        };
        // The writer announces what it replaces before it does so.
        Ok(Some(bytes).filter(|_| self.held.borrow().start <= at))
    }

    /// The offsets that can be read now. Earlier ones were replaced, and later ones have not arrived.
    pub fn readable(&self) -> Range<u64> {
        let held = self.held.borrow();
        held.start..held.released
    }

    /// True if no byte of a blob of this size is ever replaced.
    pub fn can_hold(&self, size: u64) -> bool {
        size <= self.capacity
    }

    /// Waits until the bytes before `start` may be replaced.
    async fn replace(&self, start: u64) {
        if self.held.borrow().start < start {
            let mut kept = self.kept.subscribe();
            // This fails only without a sender, and `self` has it.
            drop(kept.wait_for(|kept| *kept >= start).await);
            self.held.send_modify(|held| held.start = start);
        }
    }
}

impl Keeper {
    /// The reader does not need the bytes before `at` any more.
    pub fn advance(&self, at: u64) {
        self.0.kept.send_replace(at);
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.0.kept.send_replace(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(size: usize) -> Bytes {
        (0..size).map(|at| (at / 7 % 251) as u8).collect()
    }

    fn spools(folder: &tempfile::TempDir, pages: usize) -> Spools {
        Spools { space: Arc::new(Semaphore::new(pages)), pages, ..Spools::new(folder.path().to_owned()) }
    }

    /// Reads from `at` until the file has no more.
    async fn read(spool: Arc<Spool>, mut at: u64, end: u64, keeper: Option<Keeper>) -> Vec<u8> {
        let mut all = Vec::new();
        while at < end
            && let Some(bytes) = spool.read(at, end).await.unwrap()
        {
            all.extend_from_slice(&bytes);
            at += bytes.len() as u64;
            if let Some(keeper) = &keeper {
                keeper.advance(at);
            }
        }
        all
    }

    #[tokio::test]
    async fn readers_get_the_bytes_while_they_arrive() {
        let folder = tempfile::tempdir().unwrap();
        let bytes = content(3_000_000);
        let size = bytes.len() as u64;
        let mut writer = spools(&folder, 64).open(size).await.unwrap();
        let [first, second] = [0, 1_234_567].map(|at| read(writer.spool().clone(), at, size, None));
        let write = async {
            for piece in bytes.chunks(70_001) {
                writer.write(Bytes::copy_from_slice(piece)).await.unwrap();
                writer.release(writer.end());
                tokio::task::yield_now().await;
            }
        };
        let (first, second, ()) = tokio::join!(first, second, write);
        assert!(first == bytes && second == bytes[1_234_567..]);
        drop(writer);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn bytes_that_are_not_released_stay_hidden_and_readers_end_with_the_writer() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = spools(&folder, 64).open(10).await.unwrap();
        writer.write(Bytes::from_static(b"0123456789")).await.unwrap();
        writer.release(9);
        let reader = read(writer.spool().clone(), 0, 10, None);
        drop(writer);
        assert_eq!(reader.await, b"012345678");
    }

    #[tokio::test]
    async fn a_small_file_serves_its_keeper_completely_and_others_as_far_as_it_can() {
        let folder = tempfile::tempdir().unwrap();
        let spools = spools(&folder, FILE_MIN as usize);
        let bytes = content(40 << 20);
        let size = bytes.len() as u64;
        let mut writer = spools.open(size).await.unwrap();
        let spool = writer.spool().clone();
        assert_eq!(spool.capacity, u64::from(FILE_MIN) * PAGE);
        let keeper = writer.keep();
        assert!(keeper.is_some());
        let kept = read(spool.clone(), 0, size, keeper);
        let write = async {
            for piece in bytes.chunks(1_000_003) {
                writer.write(Bytes::copy_from_slice(piece)).await.unwrap();
                writer.release(writer.end());
            }
        };
        let (kept, ()) = tokio::join!(kept, write);
        assert!(kept == bytes);
        assert_eq!(spool.read(0, size).await.unwrap(), None, "the first bytes were replaced");
        assert!(writer.keep().is_none());
        assert!(read(spool.clone(), size - 1_000, size, None).await == bytes[bytes.len() - 1_000..]);
        assert!(spools.space.try_acquire().is_err());
        drop((writer, spool));
        assert_eq!(spools.space.available_permits(), FILE_MIN as usize);
    }
}
