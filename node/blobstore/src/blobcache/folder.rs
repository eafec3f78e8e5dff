//! The folder of the cache, with a file for each block. It shares the disk with the Raft log, and leaves it room.

use super::{OVERHEAD, block::Id, space::DiskSpace};
use crate::checksums::BLOCK;
use flotilla_base::{config::Room, telemetry::Throttle};
use flotilla_metadata::query::RemovalCursor;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{runtime::Handle, task::spawn_blocking, time::Instant};
use tracing::warn;

/// Time without new files after a write has failed.
const PAUSE: Duration = Duration::from_secs(10);
/// Name of the file with the cache's position in the feed of removed blobs.
const CURSOR_FILE: &str = "removals";

#[derive(Default)]
pub(super) struct Folder {
    data_dir: PathBuf,
    /// Bytes that may stay without a reader.
    capacity: AtomicU64,
    /// True while the cache is enabled, but the disk leaves it no capacity.
    lacks_room: AtomicBool,
    /// Bytes of all files. That includes those on their way, and evicted ones that a reader still holds, but no doomed ones.
    used: AtomicU64,
    next_serial: AtomicU64,
    /// Files that one thread is deleting. The first one leaves the queue after it is gone.
    doomed: Mutex<VecDeque<Name>>,
    paused_until: Mutex<Option<Instant>>,
    warned: Throttle,
    is_closed: AtomicBool,
}

/// The name of a file. It has all that a start needs, so that no file is opened then.
#[derive(Clone, Copy)]
pub(super) struct Name {
    /// Orders the files, and keeps a new copy apart from one that is being deleted.
    serial: u64,
    pub(super) id: Id,
    /// Of the block.
    pub(super) length: u64,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.serial, hex::encode(self.id.0), self.length)
    }
}

impl Name {
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let name = Self {
            serial: fields.next()?.parse().ok()?,
            id: Id(hex::FromHex::from_hex(fields.next()?).ok()?),
            length: fields.next()?.parse().ok()?,
        };
        (name.length <= BLOCK && name.to_string() == text).then_some(name)
    }
}

/// Tells a block that a reader waits for from one that may be useful later.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Now,
    Later,
}

/// A file of the cache, which need not exist yet. It is deleted when this value is dropped.
pub(super) struct CacheFile {
    folder: Arc<Folder>,
    pub(super) name: Name,
}

impl Folder {
    /// Also returns the files of the last run, the oldest first. Blocks.
    pub(super) fn open(data_dir: &Path, wanted: Room) -> (Arc<Self>, Vec<CacheFile>) {
        let folder = Arc::new(Self { data_dir: data_dir.to_owned(), ..Self::default() });
        let mut names = Vec::new();
        for entry in fs::read_dir(folder.path()).into_iter().flatten().map_while(Result::ok) {
            let text = entry.file_name().into_string().unwrap_or_default();
            names.extend(Name::parse(&text));
            // The files of 3461b62 have a number as their name, and cannot be verified.
            if text.parse::<u64>().is_ok() {
                _ = fs::remove_file(entry.path());
            }
        }
        names.sort_unstable_by_key(|name| name.serial);
        let used = names.iter().map(|name| name.length + OVERHEAD).sum();
        folder.used.store(used, Relaxed);
        folder.next_serial.store(names.last().map_or(0, |name| name.serial.wrapping_add(1)), Relaxed);
        folder.set_capacity(wanted, used);
        let files = names.into_iter().map(|name| CacheFile { folder: folder.clone(), name }).collect();
        (folder, files)
    }

    /// Leaves all files for the next run.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Relaxed);
    }

    fn path(&self) -> PathBuf {
        self.data_dir.join("blobcache")
    }

    fn create(&self) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.path())
    }

    /// Blocks.
    pub(super) fn saved_cursor(&self) -> Option<RemovalCursor> {
        RemovalCursor::parse(&fs::read_to_string(self.path().join(CURSOR_FILE)).ok()?)
    }

    /// A failed or torn write does no harm: the next start repeats some removals, or empties the cache. Blocks.
    pub(super) fn save_cursor(&self, cursor: &RemovalCursor) {
        _ = self.create().and_then(|()| fs::write(self.path().join(CURSOR_FILE), cursor.to_string()));
    }

    /// Returns when the files of all blocks that were dropped so far are gone. Blocks.
    pub(super) fn finish_deleting(&self) {
        let doomed = self.doomed.lock().clone();
        doomed.into_iter().for_each(|name| self.delete(name));
    }

    pub(super) fn report_failed_read(&self, error: &io::Error) {
        // Operators may delete files.
        if error.kind() != io::ErrorKind::NotFound {
            self.warned
                .warn(|| format!("a copy in {} is damaged, and is fetched again: {error}", self.path().display()));
        }
    }

    /// Reserves room for a block. It evicts others only once it has arrived, so the files may exceed the capacity by up to a half.
    pub(super) fn reserve(self: &Arc<Self>, id: Id, length: u64, need: Need) -> Option<CacheFile> {
        if self.paused_until.lock().is_some_and(|end| Instant::now() < end) {
            return None;
        }
        let capacity = self.capacity();
        let used_max = capacity + capacity / if need == Need::Now { 2 } else { 4 };
        self.used
            .fetch_update(Relaxed, Relaxed, |used| Some(used + length + OVERHEAD).filter(|used| *used <= used_max))
            .ok()?;
        Some(CacheFile {
            folder: self.clone(),
            name: Name { serial: self.next_serial.fetch_add(1, Relaxed), id, length },
        })
    }

    /// Sets the capacity to `wanted`, or to what the disk allows, and returns it. The cache has `held` bytes now.
    pub(super) async fn fit(self: &Arc<Self>, wanted: Room, held: u64) -> u64 {
        let folder = self.clone();
        _ = spawn_blocking(move || folder.set_capacity(wanted, held)).await;
        self.capacity()
    }

    fn set_capacity(&self, wanted: Room, held: u64) {
        let capacity = DiskSpace::of(&self.data_dir).capacity(wanted, held);
        self.capacity.store(capacity, Relaxed);

        // Without capacity no file is created, so no failed write would tell the operator.
        let lacks_room = capacity == 0 && wanted != Room(0);
        let lacked_room = self.lacks_room.swap(lacks_room, Relaxed);
        if lacks_room && !lacked_room {
            warn!(
                "the disk has too little free space for the blob cache in {}, so blobs are only cached in memory",
                self.path().display()
            );
        }
    }

    pub(super) fn capacity(&self) -> u64 {
        self.capacity.load(Relaxed)
    }

    fn delete(&self, name: Name) {
        // It may never have been created.
        _ = fs::remove_file(self.path().join(name.to_string()));
    }

    /// Deletes this many bytes of the files that wait for it, so that new files cannot outrun the thread that deletes. Blocks.
    fn help_deleting(&self, mut bytes: u64) {
        let take_waiting = || Some(self.doomed.lock()).filter(|doomed| doomed.len() > 1)?.pop_back();
        while bytes > 0
            && let Some(name) = take_waiting()
        {
            self.delete(name);
            bytes = bytes.saturating_sub(name.length);
        }
    }

    fn delete_doomed(&self) {
        let mut next = self.doomed.lock().front().copied();
        while let Some(name) = next {
            self.delete(name);
            let mut doomed = self.doomed.lock();
            doomed.pop_front();
            next = doomed.front().copied();
        }
    }
}

impl CacheFile {
    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join(self.name.to_string())
    }

    /// Creates the file, if the disk has room for it, and lets `fill` write it. Blocks.
    pub(super) fn create(&self, fill: impl FnOnce(File) -> io::Result<()>) -> io::Result<()> {
        let folder = &self.folder;
        folder.help_deleting(self.name.length);
        let created = if DiskSpace::of(&folder.data_dir).usable() < self.name.length {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            File::create(self.path()).or_else(|_| folder.create().and_then(|()| File::create(self.path())))
        };
        created.and_then(fill).inspect_err(|error| {
            *folder.paused_until.lock() = Some(Instant::now() + PAUSE);
            folder.warned.warn(|| format!("cannot keep copies of blobs in {}: {error}", folder.path().display()));
        })
    }
}

impl Drop for CacheFile {
    fn drop(&mut self) {
        let Some(runtime) = Handle::try_current().ok().filter(|_| !self.folder.is_closed.load(Relaxed)) else { return };
        self.folder.used.fetch_sub(self.name.length + OVERHEAD, Relaxed);
        let mut doomed = self.folder.doomed.lock();
        doomed.push_back(self.name);
        if doomed.len() == 1 {
            let folder = self.folder.clone();
            runtime.spawn_blocking(move || folder.delete_doomed());
        }
    }
}
