//! The tree of registry:2 in a directory: a walk over its files, and hard links to its blobs.

use super::{Shared, aborted, durable::sync_folder, failed};
use crate::{Error, Key, OldFile};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use rustix::io::Errno;
use std::{collections::BTreeSet, fs, io, path::PathBuf, time::UNIX_EPOCH};

/// Number of files that one task of the blocking pool finds.
const PAGE: usize = 1_000;
/// Maximum number of nested folders. The name of a repository has at most 128 parts.
const DEPTH_MAX: usize = 140;

/// A walk in byte order of the paths. It holds the names in the folders that it is in, and follows symbolic links.
struct Walk {
    tree: PathBuf,
    /// For each open folder its path, and the names that are left, the next one last. Those of folders end with a slash.
    open: Vec<(String, Vec<Box<str>>)>,
}

/// The files below `folder` of the tree.
pub(super) fn files(tree: PathBuf, folder: String) -> BoxStream<'static, Result<OldFile, Error>> {
    let walk = Walk { tree, open: vec![(String::new(), vec![folder.into()])] };
    let pages = stream::unfold(Some(walk), async |walk| {
        let mut walk = walk.filter(|walk| !walk.open.is_empty())?;
        Some(match tokio::task::spawn_blocking(move || (walk.by_ref().take(PAGE).collect(), walk)).await {
            Ok((page, walk)) => (page, Some(walk)),
            Err(error) => (vec![Err(aborted(error))], None),
        })
    });
    pages.flat_map(stream::iter).boxed()
}

impl Walk {
    /// Opens a folder, or describes a file.
    fn visit(&mut self, path: &str) -> io::Result<Option<OldFile>> {
        let place = self.tree.join(path);
        if !path.is_empty() && !path.ends_with('/') {
            let file = fs::metadata(&place).map_err(|error| match place.is_symlink() {
                true => io::Error::from(Errno::LOOP),
                false => error,
            })?;
            let modified = file.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            let (length, modified_ms) = (file.len(), modified.try_into().unwrap_or_default());
            let flaw = (!file.is_file()).then(|| "it is not a regular file".to_owned());
            return Ok(Some(OldFile { path: path.to_owned(), length, modified_ms, flaw }));
        }
        let is_above = |target: PathBuf| {
            place.parent().and_then(|above| above.canonicalize().ok()).is_some_and(|above| above.starts_with(target))
        };
        let is_link = self.tree.join(path.trim_end_matches('/')).is_symlink();
        if self.open.len() > DEPTH_MAX || is_link && is_above(place.canonicalize()?) {
            return Err(Errno::LOOP.into());
        }
        let mut names = Vec::new();
        for entry in fs::read_dir(&place)? {
            let entry = entry?;
            let (kind, name) = (entry.file_type()?, entry.file_name());
            let is_folder = kind.is_dir() || kind.is_symlink() && entry.path().is_dir();
            names.push(format!("{}{}", name.to_string_lossy(), if is_folder { "/" } else { "" }).into_boxed_str());
        }
        names.sort_unstable_by(|one, other| other.cmp(one));
        self.open.push((path.to_owned(), names));
        Ok(None)
    }
}

impl Iterator for Walk {
    type Item = Result<OldFile, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (folder, names) = self.open.last_mut()?;
            let Some(name) = names.pop() else {
                self.open.pop();
                continue;
            };
            let path = format!("{folder}{name}");
            let error = match self.visit(&path) {
                Ok(Some(file)) => return Some(Ok(file)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => error,
                // registry:2 may have removed it meanwhile.
                Ok(None) | Err(_) => continue,
            };
            let is_link = error.raw_os_error() == Some(Errno::LOOP.raw_os_error());
            let flaw = if is_link {
                "it is a symbolic link that leads nowhere, or in a circle".to_owned()
            } else {
                error.to_string()
            };
            return Some(match failed(&self.tree.join(&path), error) {
                Error::Refused { .. } => Ok(OldFile { path, flaw: Some(flaw), ..OldFile::default() }),
                error => Err(error),
            });
        }
    }
}

impl Shared {
    pub(super) fn link(&self, pairs: &[(Key, Key)]) -> Result<(), Error> {
        let mut folders = BTreeSet::new();
        for (from, to) in pairs {
            let (from, to) = (self.path(from), self.path(to));
            let folder = to.parent().unwrap_or(&self.root).to_owned();
            if !folders.contains(&folder) {
                self.create_folder(&folder).map_err(|error| failed(&folder, error))?;
            }
            // A hard link to a symbolic link would be one itself.
            let file = if from.is_symlink() { from.canonicalize() } else { Ok(from.clone()) };
            file.and_then(|file| fs::hard_link(file, &to)).map_err(|error| {
                Error::refused(format!(
                    "cannot make a hard link to {}: {error}; this user must own the file or be able to write it, and the \
                     whole root directory must be one file system that has hard links",
                    from.display()
                ))
            })?;
            folders.insert(folder);
        }
        let sync = |folder: &PathBuf| {
            sync_folder(folder).and_then(|()| self.folders.sync(folder)).map_err(|error| failed(folder, error))
        };
        folders.iter().try_for_each(sync)
    }
}
