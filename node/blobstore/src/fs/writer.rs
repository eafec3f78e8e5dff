use super::{Shared, direct, durable, failed};
use crate::{
    Error, Key, ObjectWriter, Operation,
    buffers::{Buffer, Reservation},
};
use async_trait::async_trait;
use bytes::Bytes;
use rustix::{
    fs::{CWD, RenameFlags},
    io::Errno,
};
use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, IoSlice, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};
use tokio::{task::JoinHandle, time::Instant};

/// Received bytes at which a writer starts to write them, if no write is running.
const BATCH: usize = 256 * 1024;
/// Received bytes at which a writer waits for its running write.
const HELD_MAX: usize = 512 * 1024;
/// Received bytes of all writers together above which each writer writes its bytes at once and waits for the write.
const HELD_BY_ALL_MAX: usize = 32 * 1024 * 1024;
/// Written bytes after which a sync starts in the background, so that the final sync is short.
const SYNC_EVERY: u64 = 32 * 1024 * 1024;
/// Slices per vectored write; Linux accepts up to 1,024.
const SLICES_MAX: usize = 512;

/// Streams one object into a temporary file. The first write also creates the file, so a small object needs only one task on
/// the blocking pool.
///
/// A large object is copied into aligned buffers and written with direct I/O if a reservation is free (see `direct`).
pub(super) struct Writer {
    shared: Arc<Shared>,
    direct: Option<Direct>,
    pending: Vec<Bytes>,
    pending_bytes: usize,
    target: State,
    sync: Option<JoinHandle<io::Result<()>>>,
    unsynced: u64,
}

/// State of a large object that is written with direct I/O.
struct Direct {
    reservation: Reservation,
    filling: Buffer,
}

enum State {
    Idle(Target),
    Writing(JoinHandle<(Target, io::Result<()>)>),
    /// A write failed; the temporary file is removed.
    Failed,
}

/// The file being written. Dropping it before the rename deletes the temporary file, so drop it on the blocking pool.
struct Target {
    shared: Arc<Shared>,
    temporary: PathBuf,
    path: PathBuf,
    file: Option<Arc<File>>,
    length: u64,
    /// `None` until the first write has looked at the volumes.
    keeps_headroom: Option<bool>,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, key: &Key) -> Self {
        let path = shared.path(key);
        let mut temporary = path.clone().into_os_string();
        temporary.push(".tmp");
        // The archive of the metadata must go on recording deletes.
        let keeps_headroom = key.as_str().starts_with(Key::ARCHIVE).then_some(false);
        let target =
            Target { shared: shared.clone(), temporary: temporary.into(), path, file: None, length: 0, keeps_headroom };
        let (pending, target) = (Vec::new(), State::Idle(target));
        Self { shared, direct: None, pending, pending_bytes: 0, target, sync: None, unsynced: 0 }
    }

    /// Waits for the running write, if any.
    async fn settle(&mut self) -> Result<(), Error> {
        let running = match &mut self.target {
            State::Idle(_) => return Ok(()),
            State::Writing(running) => running,
            State::Failed => return Err(Error::unavailable("an earlier write of this object failed")),
        };
        match running.await {
            Ok((target, Ok(()))) => {
                self.target = State::Idle(target);
                Ok(())
            }
            Ok((target, Err(error))) => {
                let path = target.path.clone();
                self.target = State::Failed;
                discard(target);
                Err(failed(&path, error))
            }
            Err(error) => {
                self.target = State::Failed;
                Err(super::aborted(error))
            }
        }
    }

    /// Takes the file, so that the state is `Failed` until another one is set. No write may be running.
    fn take_target(&mut self) -> Result<Target, Error> {
        match std::mem::replace(&mut self.target, State::Failed) {
            State::Idle(target) => Ok(target),
            State::Writing(_) | State::Failed => Err(Error::unavailable("an earlier write of this object failed")),
        }
    }

    /// Starts `write` on the blocking pool. No write may be running.
    fn start(&mut self, write: impl FnOnce(&mut Target) -> io::Result<()> + Send + 'static) -> Result<(), Error> {
        let mut target = self.take_target()?;
        self.target = State::Writing(tokio::task::spawn_blocking(move || {
            let result = write(&mut target);
            (target, result)
        }));
        Ok(())
    }

    /// Switches to direct I/O if the object has no file yet and a reservation is free. Returns true if it did.
    async fn go_direct(&mut self) -> Result<bool, Error> {
        if !matches!(self.target, State::Idle(Target { file: None, .. })) {
            return Ok(false);
        }
        let Some(reservation) = self.shared.direct.reserve() else { return Ok(false) };
        self.direct = Some(Direct { filling: reservation.buffer(), reservation });
        let mut batch = self.take_pending();
        for bytes in std::mem::take(&mut batch.slices) {
            self.fill(&bytes).await?;
        }
        Ok(true)
    }

    /// Copies bytes into aligned buffers. A full buffer is written on the blocking pool once the previous one is written.
    async fn fill(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while let Some(direct) = self.direct.as_mut().filter(|_| !bytes.is_empty()) {
            let count = direct.filling.fill(bytes);
            bytes = &bytes[count..];
            if direct.filling.is_full() {
                let full = std::mem::replace(&mut direct.filling, direct.reservation.buffer());
                self.settle().await?;
                // Direct writes leave almost nothing to sync, unless the file system used the page cache anyway.
                self.sync_beside().await?;
                self.unsynced += direct::BUFFER as u64;
                self.start(move |target| target.append_direct(&full))?;
            }
        }
        Ok(())
    }

    /// Checks the result of a finished background sync, then starts the next one if it is due. The kernel reports a sync
    /// error only once, so no result may be ignored.
    async fn sync_beside(&mut self) -> Result<(), Error> {
        if let Some(running) = self.sync.take_if(|running| running.is_finished()) {
            self.synced(running).await?;
        }
        if let (None, State::Idle(Target { file: Some(file), .. })) = (&self.sync, &self.target)
            && self.unsynced >= SYNC_EVERY
        {
            let file = file.clone();
            self.sync = Some(tokio::task::spawn_blocking(move || file.sync_data()));
            self.unsynced = 0;
        }
        Ok(())
    }

    async fn synced(&mut self, running: JoinHandle<io::Result<()>>) -> Result<(), Error> {
        let result = running.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        result.map_err(|error| failed(&self.shared.root, error))
    }

    fn take_pending(&mut self) -> Batch {
        let slices = std::mem::take(&mut self.pending).into();
        Batch { shared: self.shared.clone(), slices, bytes: std::mem::take(&mut self.pending_bytes) }
    }

    async fn write_now(&mut self, bytes: Bytes) -> Result<(), Error> {
        if bytes.is_empty() {
            return Ok(());
        }
        if self.direct.is_some() {
            return self.fill(&bytes).await;
        }
        let held = self.shared.held.fetch_add(bytes.len(), Ordering::Relaxed) + bytes.len();
        self.pending_bytes += bytes.len();
        self.pending.push(bytes);
        let crowded = held > HELD_BY_ALL_MAX;
        let idle = match &self.target {
            State::Writing(running) => running.is_finished(),
            State::Idle(_) | State::Failed => true,
        };
        if self.pending_bytes >= BATCH && self.go_direct().await? {
            return Ok(());
        }
        if crowded || self.pending_bytes >= HELD_MAX || (idle && self.pending_bytes >= BATCH) {
            self.settle().await?;
            self.sync_beside().await?;
            let batch = self.take_pending();
            self.unsynced += batch.bytes as u64;
            self.start(move |target| target.append(batch))?;
        }
        if crowded {
            self.settle().await?;
        }
        Ok(())
    }

    async fn finish_now(&mut self) -> Result<u64, Error> {
        self.settle().await?;
        if let Some(running) = self.sync.take() {
            self.synced(running).await?;
        }
        let mut target = self.take_target()?;
        let batch = self.take_pending();
        let direct = self.direct.take();
        let length = super::blocking(move || {
            let appended = match direct {
                Some(direct) => target.append_direct(&direct.filling),
                None => target.append(batch),
            };
            let result = appended.and_then(|()| target.publish());
            result.map_err(|error| failed(&target.path, error))
        });
        let length = length.await?;
        self.shared.metrics.written.inc_by(length);
        Ok(length)
    }
}

#[async_trait]
impl ObjectWriter for Writer {
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        // The caller gives up after an error, so `finish` would never count this object.
        let started = Instant::now();
        self.write_now(bytes)
            .await
            .inspect_err(|error| self.shared.metrics.record(Operation::Put, started, Some(error)))
    }

    async fn finish(mut self: Box<Self>) -> Result<u64, Error> {
        let metrics = self.shared.metrics.clone();
        metrics.time(Operation::Put, self.finish_now()).await
    }

    async fn abort(mut self: Box<Self>) {
        // The result of the running write does not matter: the file is removed anyway.
        self.settle().await.unwrap_or_default();
        if let State::Idle(target) = std::mem::replace(&mut self.target, State::Failed) {
            super::blocking(move || {
                drop(target);
                Ok(())
            })
            .await
            .unwrap_or_default();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        drop(self.take_pending());
        match std::mem::replace(&mut self.target, State::Failed) {
            State::Idle(target) => discard(target),
            State::Writing(running) if tokio::runtime::Handle::try_current().is_ok() => {
                self.shared.lifecycle.spawn(async move {
                    if let Ok((target, _)) = running.await {
                        tokio::task::spawn_blocking(move || drop(target)).await.unwrap_or_default();
                    }
                });
            }
            // Without a runtime, the blocking thread drops the task's result, which removes the temporary file.
            State::Writing(_) | State::Failed => {}
        }
    }
}

/// Removes a temporary file without blocking an async thread.
fn discard(target: Target) {
    if target.file.is_none() || tokio::runtime::Handle::try_current().is_err() {
        return drop(target);
    }
    let lifecycle = target.shared.lifecycle.clone();
    let removal = tokio::task::spawn_blocking(move || drop(target));
    // The result is not needed: the panic hook reports a panic, and `Target` logs a failure.
    lifecycle.spawn(async move { removal.await.unwrap_or_default() });
}

/// Received bytes that wait to be written. They count as held until they are written or dropped.
struct Batch {
    shared: Arc<Shared>,
    slices: VecDeque<Bytes>,
    bytes: usize,
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.shared.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Target {
    /// The temporary file, which the first call creates with `create`. Also creates its folder if it is missing, and retries in
    /// case the empty folder is removed at the same time.
    fn file(&mut self, create: impl Fn(&Path) -> io::Result<File>) -> io::Result<Arc<File>> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let mut created = create(&self.temporary);
        for _ in 0..3 {
            if created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                self.shared.create_folder(self.path.parent().expect("a key has folders"))?;
                created = create(&self.temporary);
            }
        }
        if self.path.starts_with(self.shared.root.join(Key::ARCHIVE)) {
            self.shared.protect_backup();
        }
        Ok(self.file.insert(Arc::new(created?)).clone())
    }

    fn check_room(&mut self, bytes: usize) -> io::Result<()> {
        let Shared { root, metadata_directory, .. } = &*self.shared;
        let shares_volume = || metadata_directory.get().is_some_and(|local| super::headroom::share_volume(root, local));
        if *self.keeps_headroom.get_or_insert_with(shares_volume) {
            super::headroom::check(root, bytes)
        } else {
            Ok(())
        }
    }

    /// Writes a batch without copying it.
    fn append(&mut self, mut batch: Batch) -> io::Result<()> {
        if batch.bytes == 0 && self.file.is_some() {
            return Ok(());
        }
        self.check_room(batch.bytes)?;
        let file = self.file(|path| File::create_new(path))?;
        let mut file: &File = &file;
        self.length += batch.bytes as u64;
        while !batch.slices.is_empty() {
            let slices: Vec<_> = batch.slices.iter().take(SLICES_MAX).map(|bytes| IoSlice::new(bytes)).collect();
            let mut written = match file.write_vectored(&slices) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            while let Some(first) = batch.slices.front_mut().filter(|_| written > 0) {
                let step = first.len().min(written);
                bytes::Buf::advance(first, step);
                written -= step;
                if first.is_empty() {
                    batch.slices.pop_front();
                }
            }
        }
        Ok(())
    }

    /// Writes an aligned buffer with direct I/O.
    fn append_direct(&mut self, buffer: &Buffer) -> io::Result<()> {
        self.check_room(direct::BUFFER)?;
        let file = self.file(direct::create)?;
        self.length += direct::write(buffer, &file, self.length)?;
        Ok(())
    }

    /// Syncs the file, renames it to its final name and syncs its folders.
    fn publish(&mut self) -> io::Result<u64> {
        let file = self.file.as_ref().expect("append opened it");
        file.sync_data()?;
        rename_new(&self.temporary, &self.path)?;
        self.file = None;
        let folder = self.path.parent().expect("a key has folders");
        durable::sync_folder(folder)?;
        self.shared.folders.sync(folder)?;
        Ok(self.length)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if self.file.take().is_some()
            && let Err(error) = fs::remove_file(&self.temporary)
        {
            let path = self.temporary.display();
            tracing::warn!(%path, %error, "failed to remove a temporary file; garbage collection will remove it");
        }
    }
}

/// Renames and fails with `EEXIST` if `to` exists.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Ok(()) => Ok(()),
        // Some (network) file systems do not support this flag. A hard link also fails if the target exists.
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
            fs::hard_link(from, to)?;
            fs::remove_file(from)
        }
        Err(error) => Err(error.into()),
    }
}
