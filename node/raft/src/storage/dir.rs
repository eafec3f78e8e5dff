//! Directories and files of the data directory. Only the node's user can access the directories that are created here: the log and
//! the state contain the token keys.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::Path,
};

/// Creates `dir` with access for this user only. An existing directory keeps its permissions.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Like [`make_dir`], but also restricts an existing directory: earlier versions created it with the umask's permissions.
pub(crate) fn close_dir(dir: &Path) -> io::Result<()> {
    make_dir(dir)?;
    if fs::metadata(dir)?.permissions().mode() & 0o077 != 0
        && let Err(error) = fs::set_permissions(dir, Permissions::from_mode(0o700))
    {
        tracing::warn!(path = %dir.display(), "cannot hide this directory with secrets from other users: {error}");
    }
    Ok(())
}

/// Durably replaces the file `name` in `dir`. After a crash, it has either the old or the new content.
pub(crate) fn replace_file(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let path = dir.join(name);
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, &path)?;
    sync_dir(dir)
}

/// Makes new, renamed and deleted files in `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Result of an operation on a file; `None` if the file does not exist.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn what_is_ours_is_closed_and_what_is_the_operators_stays() {
        let top = tempfile::tempdir().unwrap();
        let (made, given) = (top.path().join("a/b"), top.path().join("given"));
        make_dir(&made).unwrap();
        assert_eq!((mode(&made), mode(&top.path().join("a"))), (0o700, 0o700));
        DirBuilder::new().create(&given).unwrap();
        fs::set_permissions(&given, Permissions::from_mode(0o750)).unwrap();
        make_dir(&given).unwrap();
        assert_eq!(mode(&given), 0o750);
        close_dir(&given).unwrap();
        assert_eq!(mode(&given), 0o700);
        close_dir(&given.join("c")).unwrap();
        assert_eq!(mode(&given.join("c")), 0o700);
    }
}
