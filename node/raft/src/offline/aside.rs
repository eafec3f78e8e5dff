//! Sets the metadata of a node aside, so that the node starts as an empty one and nothing is deleted.

use crate::{
    error::Error,
    storage::{
        dir::{if_exists, replace_file, sync_dir},
        identity::IdentityFile,
    },
};
use flotilla_metadata::clock;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// File that asks the next start to set the metadata aside. It contains the name of the folder.
const REQUEST: &str = "set-aside";
/// Folder for the metadata of a displaced node without a volume. The archive has all of it, so only the last one is kept.
const DISPLACED: &str = "displaced";
/// Folder for the metadata of a node that was removed. The cluster has all of it, so only the last one is kept.
const REMOVED: &str = "removed";

/// Name of a new folder: `purpose` and the time.
pub(crate) fn dated(purpose: &str) -> String {
    format!("{purpose}-{}", clock::rfc3339(clock::wall_ms()).replace([':', '.'], "-"))
}

/// Cause for which metadata is set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aside {
    /// An operator has decided it.
    Chosen,
    /// Another node has continued the registry of a node without a volume.
    Displaced,
    /// The cluster has removed this node.
    Removed,
}

impl Aside {
    /// Name of a new folder for the metadata.
    pub(super) fn folder(self) -> String {
        match self {
            Self::Chosen => dated("aside"),
            Self::Displaced => DISPLACED.to_owned(),
            Self::Removed => REMOVED.to_owned(),
        }
    }

    /// Asks the next start to set the metadata in the data directory `dir` aside. Returns the folder that it will be in.
    pub fn request(self, dir: &Path) -> Result<PathBuf, Error> {
        let folder = self.folder();
        replace_file(dir, REQUEST, folder.as_bytes()).map_err(|error| Error::Unusable(dir.join(REQUEST), error))?;
        Ok(dir.join(folder))
    }

    /// Sets the metadata in the data directory `dir` of a stopped node aside, if that was requested. Returns the cause and the folder.
    pub fn carry_out(dir: &Path) -> Result<Option<(Self, PathBuf)>, Error> {
        let failed = |error| Error::Unusable(dir.join(REQUEST), error);
        let Some(folder) = if_exists(fs::read_to_string(dir.join(REQUEST))).map_err(failed)? else { return Ok(None) };
        let cause = match folder.as_str() {
            DISPLACED => Self::Displaced,
            REMOVED => Self::Removed,
            _ => Self::Chosen,
        };
        // The folder exists if an earlier start was interrupted.
        let is_name = folder.starts_with("aside-") && !folder.contains('/');
        let folder = dir.join(if is_name { folder } else { cause.folder() });
        let identity = IdentityFile::open(dir)?;
        if cause != Self::Chosen {
            if_exists(fs::remove_dir_all(&folder)).map_err(failed)?;
        }
        identity.move_to(&folder).map_err(|error| Error::Unusable(folder.clone(), error))?;
        fs::remove_file(dir.join(REQUEST)).and_then(|()| sync_dir(dir)).map_err(failed)?;
        Ok(Some((cause, folder)))
    }
}
