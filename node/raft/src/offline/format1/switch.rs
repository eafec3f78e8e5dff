//! Replaces the files of format 1 in a data directory. A crash at any step loses nothing.
//!
//! New files are prepared in `converting`. The old ones move to `converting/old`, and the new ones take their places. Then the new
//! identity is written, which decides: until then, [`settle`] puts the old files back, and after it, it completes the switch.

use crate::{
    offline::dated,
    storage::{
        dir::{if_exists, make_dir, replace_file, sync_dir},
        identity::FILES,
    },
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

const STAGE: &str = "converting";
const OLD: &str = "converting/old";
/// Folder in which the old files are kept.
const KEPT: &str = "format-1";
const STORES: [&str; 2] = ["log", "state"];

/// A switch that has begun.
pub(crate) struct Switch<'a> {
    dir: &'a Path,
}

impl<'a> Switch<'a> {
    /// Begins a switch in the data directory `dir`, after [`settle`].
    pub(crate) fn begin(dir: &'a Path) -> io::Result<Self> {
        make_dir(&dir.join(OLD))?;
        replace_file(&dir.join(OLD), FILES[0], &fs::read(dir.join(FILES[0]))?)?;
        [&dir.join(STAGE), dir].into_iter().try_for_each(sync_dir)?;
        Ok(Self { dir })
    }

    /// Place at which the new `log` or `state` is prepared.
    pub(crate) fn staged(&self, store: &str) -> PathBuf {
        self.dir.join(STAGE).join(store)
    }

    /// Puts the prepared files, if there are any, in the place of the old ones. Returns the folder with these.
    pub(crate) fn finish(self, write_identity: impl FnOnce() -> io::Result<()>) -> io::Result<PathBuf> {
        // An operator who went back to format 1 may have left the copy of a later identity.
        if_exists(fs::remove_file(self.dir.join(FILES[1])))?;
        for store in STORES {
            rename(&self.dir.join(store), &self.dir.join(OLD).join(store))?;
        }
        for store in STORES {
            rename(&self.staged(store), &self.dir.join(store))?;
        }
        write_identity()?;
        complete(self.dir)
    }
}

/// Undoes or completes a switch that was interrupted. `is_old` is true if the identity has format 1.
pub(crate) fn settle(dir: &Path, is_old: bool) -> io::Result<()> {
    if !dir.join(STAGE).try_exists()? {
        return Ok(());
    }
    if !is_old {
        return complete(dir).map(drop);
    }
    for store in STORES {
        let old = dir.join(OLD).join(store);
        if old.try_exists()? {
            if_exists(fs::remove_dir_all(dir.join(store)))?;
            rename(&old, &dir.join(store))?;
        }
    }
    fs::remove_dir_all(dir.join(STAGE))
}

fn complete(dir: &Path) -> io::Result<PathBuf> {
    let kept = dir.join(KEPT);
    if dir.join(OLD).try_exists()? {
        // The files of an earlier conversion, after which an operator went back.
        rename(&kept, &dir.join(dated("earlier-format-1")))?;
    }
    rename(&dir.join(OLD), &kept)?;
    fs::remove_dir_all(dir.join(STAGE))?;
    Ok(kept)
}

/// Durably renames a folder, if it exists.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if !from.try_exists()? {
        return Ok(());
    }
    fs::rename(from, to)?;
    [to, from].into_iter().filter_map(Path::parent).try_for_each(sync_dir)
}
