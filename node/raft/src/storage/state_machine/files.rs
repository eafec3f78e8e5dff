//! Selects the file that contains the state. `CURRENT` contains its name and is only replaced by renaming. So after a crash,
//! either the old or the new file is the current one.

use crate::{
    storage::{dir, page_cache, tables::Database},
    types::LogId,
};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

const CURRENT: &str = "CURRENT";
/// The next content of `CURRENT`. With this name, it is deleted after a crash like an unfinished state file.
const NEXT: &str = "state.next";
const DIVERGED: &str = "DIVERGED";
const LOST: &str = "LOST";
/// Empty file beside the state's folder. It exists from a clean stop until the state is opened again.
const SYNCED: &str = "state-synced";

/// Name of a file that was created with the state at `log_id`.
pub(crate) fn file_name(log_id: Option<LogId>) -> String {
    let id = log_id.map_or((0, 0, 0), |id| (id.leader_id.term, id.leader_id.node_id, id.index));
    format!("state.{}-{}-{}.redb", id.0, id.1, id.2)
}

/// Path of the current state file in `dir`.
pub(crate) fn current(dir: &Path) -> io::Result<PathBuf> {
    Ok(dir.join(fs::read_to_string(dir.join(CURRENT))?))
}

/// Calls `read` on a file that may be damaged and turns a panic into an error.
pub(crate) fn guarded<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let read = std::panic::catch_unwind(std::panic::AssertUnwindSafe(read));
    read.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::InvalidData, "it cannot be read")))
}

/// Opens the state of `cluster_id` in `dir`, or creates it if there is none. Deletes files left behind by a crash.
pub(crate) fn open(dir: &Path, cluster_id: &str, cache_bytes_max: usize) -> io::Result<Database> {
    dir::close_dir(dir)?;
    let is_synced = dir::if_exists(fs::remove_file(dir.with_file_name(SYNCED)))?.is_some();

    let mut names = Vec::new();
    for item in fs::read_dir(dir)? {
        names.extend(item?.file_name().into_string().ok().filter(|name| name.starts_with("state.")));
    }
    let current = dir::if_exists(fs::read(dir.join(CURRENT)))?;
    let mut current = current.map(|name| String::from_utf8_lossy(&name).into_owned());
    // If `CURRENT` is missing or names no existing file, no file is deleted. A single state file is then the current one.
    let whole: Vec<_> = names.iter().filter(|name| name.ends_with(".redb")).collect();
    if current.as_ref().map_or(!whole.is_empty(), |name| !whole.contains(&name)) {
        let [only] = whole.as_slice() else {
            let reason = format!("{CURRENT} names none of the {} state files", whole.len());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        };
        tracing::warn!("{CURRENT} in {} was damaged: using {only}, the only state file there", dir.display());
        dir::replace_file(dir, CURRENT, only.as_bytes())?;
        current = Some((*only).clone());
    }
    for stale in names.iter().filter(|name| Some(*name) != current.as_ref()) {
        fs::remove_file(dir.join(stale))?;
    }
    if let Some(name) = current {
        let path = dir.join(name);
        // The last process may have ended with a failed sync. The file can be large, so a clean stop saves this check.
        // Both calls leave the file in the page cache, where `Database::open` reads its pages in random order.
        if is_synced {
            page_cache::preload(&path)?;
        } else {
            page_cache::persist(&path)?;
        }
        return Database::open(&path, cluster_id, cache_bytes_max);
    }
    // Only a complete file gets the name of a state file.
    let staged = dir.join(file_name(None)).with_extension("tmp");
    let mut database = Database::create(&staged, cluster_id, cache_bytes_max)?;
    let switch = Switch::new(dir);
    switch.prepare(&staged, None)?;
    database.keep_at(switch.finish(&staged, None)?);
    Ok(database)
}

/// Records that every write to the state in `dir` has reached the disk. If this is lost, the next start only takes longer.
pub(crate) fn mark_synced(dir: &Path) -> io::Result<()> {
    fs::write(dir.with_file_name(SYNCED), b"")
}

/// Records that a majority has another history than the state in `dir`. Later, the histories may be too far apart to compare.
pub(crate) fn mark_diverged(dir: &Path) -> io::Result<()> {
    dir::replace_file(dir, DIVERGED, b"")
}

/// True after [`mark_diverged`].
pub(crate) fn has_diverged(dir: &Path) -> bool {
    dir.join(DIVERGED).exists()
}

/// Records that the state in `dir` may have acknowledged changes that the majority lacks.
pub(crate) fn mark_lost(dir: &Path) -> io::Result<()> {
    dir::replace_file(dir, LOST, b"")
}

/// True after [`mark_lost`].
pub(crate) fn has_lost(dir: &Path) -> bool {
    dir.join(LOST).exists()
}

/// The switch to another state file, in two steps. Only the first needs disk space, and its failure changes nothing. So a disk
/// that fills up meanwhile does not stop the node. A directory can have one switch at a time.
pub(crate) struct Switch {
    dir: PathBuf,
}

impl Switch {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Makes the complete file at `staged` durable, and also its future name. Call it again if the file or `log_id` changes.
    pub(crate) fn prepare(&self, staged: &Path, log_id: Option<LogId>) -> io::Result<()> {
        File::open(staged)?.sync_all()?;
        let mut next = File::create(self.dir.join(NEXT))?;
        next.write_all(file_name(log_id).as_bytes())?;
        next.sync_all()
    }

    /// Makes the file that was prepared with these arguments the current one. Returns its new path.
    pub(crate) fn finish(self, staged: &Path, log_id: Option<LogId>) -> io::Result<PathBuf> {
        let path = self.dir.join(file_name(log_id));
        fs::rename(staged, &path)?;
        dir::sync_dir(&self.dir)?;
        fs::rename(self.dir.join(NEXT), self.dir.join(CURRENT))?;
        dir::sync_dir(&self.dir)?;
        Ok(path)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        if let Err(error) = dir::if_exists(fs::remove_file(self.dir.join(NEXT))) {
            tracing::debug!(%error, "cannot delete {NEXT} before the next start");
        }
    }
}
