use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
};

/// Maximum number of folders remembered as durable. Beyond that, all are forgotten and synced once more.
const REMEMBERED_MAX: usize = 4096;

/// Creates folders and remembers which of them would survive a power failure, so that a push only syncs new folders.
pub(super) struct Folders {
    root: PathBuf,
    durable: Mutex<HashSet<PathBuf>>,
}

impl Folders {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, durable: Mutex::default() }
    }

    /// Creates `folder` and its parents.
    pub(super) fn create(&self, folder: &Path) -> io::Result<()> {
        // Forget the folder before creating it: a concurrent writer that finds it must not consider it durable.
        self.forget(folder);
        fs::create_dir_all(folder)
    }

    /// Makes the directory entries of `folder` and of its parents durable, up to the root. Skips folders known to be durable.
    pub(super) fn sync(&self, folder: &Path) -> io::Result<()> {
        let mut news = Vec::new();
        for ancestor in folder.ancestors() {
            if self.lock().contains(ancestor) {
                break;
            }
            let Some(parent) = ancestor.parent() else { break };
            sync_folder(parent)?;
            news.push(ancestor.to_owned());
            if ancestor == self.root {
                break;
            }
        }
        if !news.is_empty() {
            let mut durable = self.lock();
            if durable.len() + news.len() > REMEMBERED_MAX {
                durable.clear();
            }
            durable.extend(news);
        }
        Ok(())
    }

    /// Makes the deletion of files in `folder` durable. Then removes the folder and its parent (the hour) if they are empty.
    pub(super) fn removed_from(&self, folder: &Path) -> io::Result<()> {
        // If another delete has removed the folder meanwhile, sync the closest existing parent: that removal must be durable.
        for ancestor in folder.ancestors() {
            match sync_folder(ancestor) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && ancestor != self.root => {}
                synced => {
                    synced?;
                    break;
                }
            }
        }
        for empty in folder.ancestors().take(2).take_while(|ancestor| *ancestor != self.root) {
            // Fails if the folder is not empty. A writer that needs a removed folder creates it again.
            if fs::remove_dir(empty).is_err() {
                break;
            }
            self.forget(empty);
        }
        Ok(())
    }

    fn forget(&self, folder: &Path) {
        let mut durable = self.lock();
        for ancestor in folder.ancestors().take_while(|ancestor| !ancestor.exists()) {
            durable.remove(ancestor);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<PathBuf>> {
        self.durable.lock()
    }
}

/// Makes the directory entries in a folder durable.
pub(super) fn sync_folder(folder: &Path) -> io::Result<()> {
    fs::File::open(folder)?.sync_all()
}
