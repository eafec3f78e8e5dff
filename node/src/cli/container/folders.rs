//! The folders that the registry writes to, and their owner.

use super::rights::{Rights, USER};
use flotilla_base::config::{Audit, Config, Driver, Net};
use flotilla_blobstore::MARKER;
use flotilla_proto::metadata::OLD_TREE;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown, lchown},
    path::{Path, PathBuf},
};

pub(super) struct Folders {
    /// The blob store, or else the data directory.
    store: PathBuf,
    data: PathBuf,
    /// Folder of the public socket.
    socket: Option<PathBuf>,
    /// Folder of the audit log.
    audit: Option<PathBuf>,
}

impl Folders {
    pub(super) fn of(config: &Config) -> Self {
        let store = match &config.storage.driver {
            _ if config.stateless.is_some() => &config.data_dir,
            Driver::Filesystem(filesystem) => &filesystem.root_directory,
            Driver::S3(_) | Driver::Azure(_) | Driver::Gcs(_) => &config.data_dir,
        };
        let socket = Path::new(&config.http.addr).parent().filter(|_| config.http.net == Net::Unix);
        let audit = match &config.audit {
            Some(Audit::File(file)) => file.parent().map(Path::to_owned),
            Some(Audit::Stdout) | None => None,
        };
        Self { store: store.clone(), data: config.data_dir.clone(), socket: socket.map(Path::to_owned), audit }
    }

    /// True if the store has data of registry:2 that no cluster has adopted.
    pub(super) fn is_foreign(&self) -> bool {
        self.store.join(OLD_TREE).exists() && !self.store.join(MARKER).exists()
    }

    /// The tree of registry:2, if this thread may not write to it. Linux then refuses hard links to its files.
    pub(super) fn unlinkable(&self) -> Option<PathBuf> {
        let tree = self.store.join(OLD_TREE);
        (tree.exists() && accessat(CWD, &tree, Access::WRITE_OK, AtFlags::EACCESS).is_err()).then_some(tree)
    }

    /// The first folder that this thread can neither make nor write to.
    pub(super) fn unwritable(&self) -> Option<&PathBuf> {
        let is_writable = |folder: &Path| {
            fs::create_dir_all(folder).is_ok() && accessat(CWD, folder, Access::WRITE_OK, AtFlags::EACCESS).is_ok()
        };
        [&self.store, &self.data].into_iter().chain(&self.socket).find(|folder| !is_writable(folder))
    }

    /// Gives the folders to the user `flotilla`. Some network file systems refuse this, and others ignore it, so errors do not count.
    pub(super) fn take_over(&self) {
        for folder in [&self.store, &self.data] {
            let is_made = Rights::User.with(|| fs::create_dir_all(folder).is_ok()) == Some(true);
            if is_made || fs::create_dir_all(folder).is_ok() {
                let _ = chown(folder, Some(USER), None);
            }
        }
        if let Some(folder) = &self.audit {
            give_if_unused(folder);
        }

        let marker = self.store.join(MARKER);
        give(&self.data, &marker);
        // There can be millions of blobs, so they are only checked if another user wrote the marker of the store. Its own owner is
        // changed last: an interrupted check is repeated.
        let owner = |path: &Path| fs::metadata(path).ok().map(|file| file.uid());
        if owner(&self.store) == Some(USER) && owner(&marker).is_some_and(|owner| owner != USER) {
            eprintln!("entrypoint: giving all files in {} to user {USER}", self.store.display());
            give(&self.store, &marker);
            let _ = chown(&marker, Some(USER), None);
        }
    }
}

/// Gives a new or empty folder to the user. One with files may be shared, like the host's `/var/log`.
fn give_if_unused(folder: &Path) {
    let _ = fs::create_dir_all(folder);
    if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none()) {
        let _ = chown(folder, Some(USER), None);
    }
}

/// Gives all files below `root` except `last` to the user. Follows no links, and stays on one file system.
fn give(root: &Path, last: &Path) {
    let Ok(device) = fs::metadata(root).map(|root| root.dev()) else { return };
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let (path, Ok(file)) = (entry.path(), entry.metadata()) else { continue };
            if file.uid() != USER && path != last {
                let _ = lchown(&path, Some(USER), None);
            }
            if file.is_dir() && file.dev() == device {
                folders.push(path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn the_folder_of_the_audit_log_is_taken_over_unless_it_is_shared() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().display();
        fs::create_dir(dir.path().join("shared")).unwrap();
        fs::write(dir.path().join("shared/syslog"), "").unwrap();

        for (folder, owner) in [("new", USER), ("shared", 0)] {
            let yaml = format!(
                "storage: {{filesystem: {{rootdirectory: {root}/store}}}}\naudit: {{enabled: true, path: {root}/{folder}/audit.log}}"
            );
            Folders::of(&flotilla_base::config::from_yaml(&yaml, []).unwrap().config).take_over();
            assert_eq!(fs::metadata(dir.path().join(folder)).unwrap().uid(), owner, "{folder}");
        }
    }
}
