//! The files of the cache. They share the disk with the Raft log, and leave it room.

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::{runtime::Handle, task::spawn_blocking};

/// The cache leaves this part of the disk free, as a divisor, or else [`SPARE_MAX`] bytes.
const SPARE_SHARE: u64 = 4;
const SPARE_MAX: u64 = 16 << 30;

pub(super) struct Folder {
    data_dir: PathBuf,
    /// Bytes of all files. Those that were evicted stay until their last reader has ended.
    used: AtomicU64,
    used_max: u64,
    next: AtomicU64,
}

/// A file of the cache, which need not exist yet. It is deleted when this value is dropped.
pub(super) struct CacheFile {
    folder: Arc<Folder>,
    pub(super) path: PathBuf,
    length: u64,
}

impl Folder {
    /// Deletes the files of the last run. Blocks.
    pub(super) fn open(data_dir: &Path, bytes: u64) -> Arc<Self> {
        // A new file needs room before it can evict others.
        let used_max = bytes.saturating_add(bytes / 2);
        let folder = Self { data_dir: data_dir.to_owned(), used: 0.into(), used_max, next: 0.into() };
        if let Err(error) = fs::remove_dir_all(folder.path())
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot empty {}: {error}", folder.path().display());
        }
        Arc::new(folder)
    }

    fn path(&self) -> PathBuf {
        self.data_dir.join("blobcache")
    }

    /// A name for a file with this length; `None` if the files are too large already.
    pub(super) fn file(self: &Arc<Self>, length: u64) -> Option<CacheFile> {
        self.used
            .fetch_update(Relaxed, Relaxed, |used| Some(used + length).filter(|used| *used <= self.used_max))
            .ok()?;
        Some(CacheFile {
            folder: self.clone(),
            path: self.path().join(self.next.fetch_add(1, Relaxed).to_string()),
            length,
        })
    }

    /// True if the disk has less room than the cache must leave.
    pub(super) async fn is_short(self: &Arc<Self>) -> bool {
        let folder = self.clone();
        !spawn_blocking(move || folder.has_room(0)).await.unwrap_or(false)
    }

    fn has_room(&self, length: u64) -> bool {
        statvfs(&self.data_dir).is_ok_and(|disk| {
            disk.f_bavail * disk.f_frsize >= length + (disk.f_blocks * disk.f_frsize / SPARE_SHARE).min(SPARE_MAX)
        })
    }
}

impl CacheFile {
    /// Creates the file, if the disk has room for it. Blocks.
    pub(super) fn create(&self) -> io::Result<File> {
        if !self.folder.has_room(self.length) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        fs::create_dir_all(self.folder.path())?;
        let file = File::create(&self.path)?;
        // So that the next file sees the room that is really left. Not every file system can do this.
        let _ = fallocate(&file, FallocateFlags::empty(), 0, self.length);
        Ok(file)
    }
}

impl Drop for CacheFile {
    fn drop(&mut self) {
        let (folder, path, length) = (self.folder.clone(), std::mem::take(&mut self.path), self.length);
        // Without a runtime the process ends, and the next one deletes the file.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn_blocking(move || {
                // It may never have been created.
                let _ = fs::remove_file(path);
                folder.used.fetch_sub(length, Relaxed);
            });
        }
    }
}
