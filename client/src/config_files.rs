//! Reads a directory of configuration files. The node decides what they mean.

use crate::text;
use flotilla_proto::admin::{access::POLICY_BYTES_MAX, configuration::Files};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Folders below this depth are not searched. Only `teams` has files, but a file in a wrong folder should be reported.
const DEPTH_MAX: usize = 3;

/// A file or folder cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}", path.display())]
pub struct Error {
    path: PathBuf,
    source: io::Error,
}

/// All YAML files in and below `directory`. Hidden files and folders, such as `.git`, are left out.
pub fn read_directory(directory: &Path) -> Result<Files, Error> {
    let mut files = Files::new();
    add_folder(&mut files, directory, "")?;
    Ok(files)
}

/// `prefix` is the path of the folder within the directory: empty, or with a slash at its end.
fn add_folder(files: &mut Files, folder: &Path, prefix: &str) -> Result<(), Error> {
    let unreadable = |source: io::Error| Error { path: folder.to_owned(), source };
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let is_yaml = [".yml", ".yaml"].iter().any(|ending| name.to_ascii_lowercase().ends_with(ending));
        if name.starts_with('.') {
            continue;
        }

        if path.is_dir() && prefix.matches('/').count() < DEPTH_MAX {
            add_folder(files, &path, &format!("{prefix}{name}/"))?;
        } else if is_yaml {
            let content = text::read(&path, POLICY_BYTES_MAX as u64).map_err(|source| Error { path, source })?;
            files.insert(format!("{prefix}{name}"), content);
        }
    }
    Ok(())
}
