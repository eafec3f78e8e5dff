//! Objects as files in a directory: on a single machine, or on a shared file system with `fsync` and atomic renames.
//!
//! A file is written under a temporary name in its final folder, synced and renamed. A crash can only leave temporary files.
//! File I/O that may block runs on the blocking pool, in few, large tasks. Read `writer` next.

mod delete;
mod direct;
mod durable;
mod headroom;
mod list;
mod old;
mod reader;
pub mod spool;
mod writer;

use super::{
    BlobStore, ByteStream, Deleted, Error, Key, MARKER, Metrics, ObjectWriter, OldFile, Operation, Page, Upload,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::lifecycle::Lifecycle;
use flotilla_proto::metadata::OLD_TREE;
use futures_util::stream::BoxStream;
use rustix::io::Errno;
use std::{
    fs, io,
    ops::Range,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};
use tokio::task::JoinError;

/// Maximum size of the marker file in bytes.
const MARKER_MAX: u64 = 64 * 1024;

/// Blob store in a directory.
#[derive(Clone)]
pub struct Filesystem(Arc<Shared>);

struct Shared {
    root: PathBuf,
    folders: durable::Folders,
    lifecycle: Lifecycle,
    metrics: Metrics,
    direct: super::buffers::TransferPool,
    pieces: super::buffers::Pool,
    /// Received bytes of all writers that are not written to a file yet.
    held: AtomicUsize,
    /// True if this process has seen the marker. If it is missing later, the directory is not mounted.
    marked: AtomicBool,
    has_reported_open_backup: AtomicBool,
    /// A directory on the volume of this node's metadata.
    metadata_directory: OnceLock<PathBuf>,
}

impl Filesystem {
    /// Opens the store in `root`. Creates the directory if it does not exist.
    pub async fn open(root: PathBuf, lifecycle: Lifecycle, metrics: Metrics) -> Result<Self, Error> {
        let store = Self::at(&root, lifecycle, metrics)?;
        blocking(move || {
            let Shared { root, folders, marked, .. } = &*store.0;
            folders.create(root).and_then(|()| folders.sync(root)).map_err(|source| failed(root, source))?;
            marked.store(root.join(MARKER).exists(), Ordering::Relaxed);
            Ok(store)
        })
        .await
    }

    /// Lets blobs leave some space free if the store is on the volume of `local`, a directory of the node.
    pub(super) fn leaving_room_for(self, local: PathBuf) -> Self {
        self.0.metadata_directory.get_or_init(|| local);
        self
    }

    /// The store in `root`, without any access to it yet.
    pub(super) fn at(root: &Path, lifecycle: Lifecycle, metrics: Metrics) -> Result<Self, Error> {
        let root = std::path::absolute(root).map_err(|source| failed(root, source))?;
        Ok(Self(Arc::new(Shared {
            folders: durable::Folders::new(root.clone()),
            root,
            lifecycle,
            metrics,
            direct: direct::pool(),
            pieces: super::buffers::Pool::of_pieces(),
            held: AtomicUsize::new(0),
            marked: AtomicBool::new(false),
            has_reported_open_backup: AtomicBool::new(false),
            metadata_directory: OnceLock::new(),
        })))
    }
}

impl Shared {
    fn path(&self, key: &Key) -> PathBuf {
        self.root.join(key.as_str())
    }

    /// Runs `action` on a path that another machine may have created. Network file systems remember for a while that a name was
    /// missing, so before a missing file is believed, they are made to look again.
    fn afresh<T>(&self, path: &Path, action: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
        match action(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
        let mut folder = self.root.clone();
        for name in path.strip_prefix(&self.root).unwrap_or(Path::new("")) {
            // NFS checks a folder when it is opened, and FUSE a name that is to be created. A link to a folder always fails;
            // the dot makes sure that it is one, and no symbolic link.
            drop(fs::File::open(&folder));
            drop(fs::hard_link(folder.join("."), folder.join(name)));
            folder.push(name);
        }
        action(path)
    }

    /// Error for a missing file: either the object does not exist, or the whole store is missing.
    fn missing(&self, key: &Key) -> Error {
        self.lost().unwrap_or_else(|| Error::NotFound { key: key.to_string() })
    }

    /// Error if the store's directory or its marker is missing.
    fn lost(&self) -> Option<Error> {
        let lost = if self.marked.load(Ordering::Relaxed) { self.root.join(MARKER) } else { self.root.clone() };
        let context = || format!("{} is missing: check that the directory is mounted", lost.display());
        (!lost.exists()).then(|| Error::unavailable(context()))
    }

    /// Creates a folder for objects, unless the store was unmounted or moved away. Objects that were written in its place would be
    /// gone when it comes back. A store that has lost only its marker still takes them.
    fn create_folder(&self, folder: &Path) -> io::Result<()> {
        let has_lost_marker = self.marked.load(Ordering::Relaxed) && !self.root.join(MARKER).exists();
        let mut below_root = folder.ancestors().take_while(|ancestor| *ancestor != self.root);
        if has_lost_marker && !below_root.any(Path::exists) {
            return Err(io::Error::other(format!("{MARKER} is missing: check that the directory is mounted")));
        }

        self.folders.create(folder)
    }

    /// Closes the folder of the metadata backup to other users of the machine, because it has the hashes of passwords. Its group
    /// keeps its access, for nodes that share the directory.
    fn protect_backup(&self) {
        const OTHERS: u32 = 0o007;

        let folder = self.root.join(Key::ARCHIVE);
        let Ok(mode) = fs::metadata(&folder).map(|found| found.permissions().mode()) else { return };
        // Some network file systems have fixed modes. The backup is needed there, too.
        if mode & OTHERS != 0
            && let Err(error) = fs::set_permissions(&folder, fs::Permissions::from_mode(mode & !OTHERS))
            && !self.has_reported_open_backup.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                "every user of this machine can read {}, and its mode cannot be changed: {error}",
                folder.display()
            );
        }
    }

    fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        let path = self.root.join(MARKER);
        match self.afresh(&path, Path::metadata) {
            Ok(found) if found.len() <= MARKER_MAX => {}
            Ok(_) => return Err(Error::refused(format!("{} is too large", path.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(&path, error)),
        }
        let marker = fs::read(&path).map_err(|source| failed(&path, source))?;
        self.marked.store(true, Ordering::Relaxed);
        Ok(Some(marker.into()))
    }

    fn write_marker(&self, marker: &[u8]) -> Result<(), Error> {
        let path = self.root.join(MARKER);
        let temporary = self.root.join(format!(".{MARKER}.{}.tmp", uuid::Uuid::new_v4().simple()));
        let write = || {
            use io::Write as _;
            let mut file = fs::File::create_new(&temporary)?;
            file.write_all(marker)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            durable::sync_folder(&self.root)
        };
        write().map_err(|source| {
            // Report the first error, not one of this cleanup.
            fs::remove_file(&temporary).unwrap_or_default();
            failed(&path, source)
        })?;
        self.marked.store(true, Ordering::Relaxed);
        Ok(())
    }
}

#[async_trait]
impl BlobStore for Filesystem {
    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error> {
        Ok(self.0.metrics.rejections.observe(writer::Writer::new(self.0.clone(), &key)))
    }

    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        self.0.metrics.time(Operation::Read, reader::read(self.0.clone(), key.clone(), range)).await
    }

    async fn length(&self, key: &Key) -> Result<Option<u64>, Error> {
        let (shared, key) = (self.0.clone(), key.clone());
        let length = blocking(move || match shared.afresh(&shared.path(&key), Path::metadata) {
            Ok(found) => Ok(Some(found.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => match shared.missing(&key) {
                Error::NotFound { .. } => Ok(None),
                lost => Err(lost),
            },
            Err(error) => Err(failed(&shared.path(&key), error)),
        });
        self.0.metrics.time(Operation::Length, length).await
    }

    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted> {
        let (shared, all) = (self.0.clone(), keys.clone());
        let deleted = blocking(move || Ok(shared.delete(all)));
        match self.0.metrics.time(Operation::Delete, deleted).await {
            Ok(deleted) => deleted,
            Err(error) => {
                let failed = |key| Deleted { key, result: Err(Error::unavailable(error.to_string())) };
                keys.into_iter().map(failed).collect()
            }
        }
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        let (shared, prefix, after) = (self.0.clone(), prefix.to_owned(), after.map(str::to_owned));
        let listed = blocking(move || shared.list(&prefix, after.as_deref()));
        self.0.metrics.time(Operation::List, listed).await
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        let (shared, prefix) = (self.0.clone(), prefix.to_owned());
        self.0.metrics.time(Operation::List, blocking(move || shared.temporaries(&prefix))).await
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        let (shared, key) = (self.0.clone(), upload.key.clone());
        self.0.metrics.time(Operation::Abort, blocking(move || shared.remove_temporary(&key))).await
    }

    async fn tidy(&self, prefix: &str) -> Result<(), Error> {
        let (shared, prefix) = (self.0.clone(), prefix.to_owned());
        blocking(move || shared.tidy(&prefix)).await
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        let shared = self.0.clone();
        blocking(move || shared.read_marker()).await
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        let shared = self.0.clone();
        blocking(move || shared.write_marker(&marker)).await
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        let path = self.0.root.join(OLD_TREE);
        blocking(move || path.try_exists().map_err(|source| failed(&path, source))).await
    }

    fn old_files(&self, folder: &str) -> BoxStream<'static, Result<OldFile, Error>> {
        old::files(self.0.root.join(OLD_TREE), folder.to_owned())
    }

    fn links(&self) -> bool {
        true
    }

    async fn shortage(&self) -> Result<u64, Error> {
        let shared = self.0.clone();
        blocking(move || Ok(headroom::shortage(&shared.root))).await
    }

    async fn link(&self, pairs: Vec<(Key, Key)>) -> Result<(), Error> {
        let shared = self.0.clone();
        blocking(move || shared.link(&pairs)).await
    }

    fn describe(&self) -> String {
        format!("directory {}", self.0.root.display())
    }
}

/// Runs `work` on the blocking pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(aborted(error)))
}

fn aborted(error: JoinError) -> Error {
    Error::Unavailable { context: "file I/O task was aborted".to_owned(), source: Some(error.into()) }
}

/// Converts an I/O error of `path`.
fn failed(path: &Path, source: io::Error) -> Error {
    let context = format!("{}: {source}", path.display());
    match source.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) => Error::Full { context },
        // A retry does not help with these errors. EIO means a damaged disk.
        Some(
            Errno::ACCESS
            | Errno::PERM
            | Errno::ROFS
            | Errno::NOTDIR
            | Errno::ISDIR
            | Errno::EXIST
            | Errno::IO
            | Errno::LOOP
            | Errno::NAMETOOLONG,
        ) => Error::Refused { context, source: Some(source.into()) },
        _ => Error::Unavailable { context, source: Some(source.into()) },
    }
}

#[cfg(test)]
mod tests;
