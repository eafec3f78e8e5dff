//! Listings of a prefix: objects, and temporary files of unfinished writes. Only one folder is read at a time.

use super::{Shared, failed};
use crate::{Error, Key, Listed, Page, Upload};
use std::{fs, io, path::Path};

/// Maximum number of objects or temporary files per listing.
const PAGE: usize = 1_000;
const TEMPORARY: &str = ".tmp";

/// Traversal of the files under a prefix.
struct Walk<'a> {
    after: Option<&'a str>,
    /// Called for each file with its path relative to the root; returns false to stop.
    take: &'a mut dyn FnMut(&str, &fs::DirEntry) -> io::Result<bool>,
}

impl Shared {
    pub(super) fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        let mut page = Page::default();
        let mut take = |name: &str, file: &fs::DirEntry| {
            if name.ends_with(TEMPORARY) || after.is_some_and(|after| name <= after) {
                return Ok(true);
            }
            if page.objects.len() == PAGE {
                page.more = true;
                return Ok(false);
            }
            page.objects.push(Listed { key: name.to_owned(), length: file.metadata()?.len() });
            Ok(true)
        };
        self.walk(prefix, after, &mut take)?;
        Ok(page)
    }

    pub(super) fn temporaries(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        let mut found = Vec::new();
        let mut take = |name: &str, _: &fs::DirEntry| {
            if let Some(key) = name.strip_suffix(TEMPORARY).and_then(Key::listed) {
                found.push(Upload { key, id: String::new() });
            }
            Ok(found.len() < PAGE)
        };
        self.walk(prefix, None, &mut take)?;
        Ok(found)
    }

    pub(super) fn remove_temporary(&self, key: &Key) -> Result<(), Error> {
        let path = self.root.join(format!("{key}{TEMPORARY}"));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(&path, error)),
            Ok(()) | Err(_) => {}
        }
        match path.parent() {
            Some(folder) => self.folders.removed_from(folder).map_err(|error| failed(folder, error)),
            None => Ok(()),
        }
    }

    /// Removes the empty folders directly under a prefix, then the folder of the prefix itself if it is empty.
    pub(super) fn tidy(&self, prefix: &str) -> Result<(), Error> {
        let folder = self.root.join(prefix.trim_end_matches('/'));
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries.map_err(|error| failed(&folder, error))?,
        };
        for entry in entries {
            let path = entry.map_err(|error| failed(&folder, error))?.path();
            if fs::read_dir(&path).is_ok_and(|mut within| within.next().is_none()) {
                self.folders.removed_from(&path).map_err(|error| failed(&path, error))?;
            }
        }
        // Fails if the folder is not empty, which is fine.
        fs::remove_dir(&folder).or(Ok(()))
    }

    fn walk(
        &self,
        prefix: &str,
        after: Option<&str>,
        take: &mut dyn FnMut(&str, &fs::DirEntry) -> io::Result<bool>,
    ) -> Result<(), Error> {
        let folder = self.root.join(prefix);
        if let Some(lost) = self.lost() {
            return Err(lost);
        }
        // The traversal reports any error.
        drop(self.afresh(&folder, Path::metadata));
        let mut walk = Walk { after, take };
        walk.folder(&folder, prefix).map_err(|error| failed(&folder, error))?;
        Ok(())
    }
}

impl Walk<'_> {
    /// Visits the files under a folder in byte order of their full paths. `name` is the folder's path relative to the root, with
    /// a trailing slash. Returns false if the traversal was stopped.
    fn folder(&mut self, path: &Path, name: &str) -> io::Result<bool> {
        let mut entries = Vec::new();
        let found = match fs::read_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true), // removed concurrently
            found => found?,
        };
        for entry in found {
            let entry = entry?;
            let Ok(file_name) = entry.file_name().into_string() else { continue };
            let is_folder = entry.file_type()?.is_dir();
            let slash = if is_folder { "/" } else { "" };
            entries.push((format!("{name}{file_name}{slash}"), is_folder, entry));
        }
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        for (name, is_folder, entry) in entries {
            let passed = self.after.is_some_and(|after| after > name.as_str() && !after.starts_with(&name));
            let goes_on = match is_folder {
                true if passed => true,
                true => self.folder(&entry.path(), &name)?,
                false => match (self.take)(&name, &entry) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => true,
                    taken => taken?,
                },
            };
            if !goes_on {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
