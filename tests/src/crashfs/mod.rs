//! Disks whose power can fail at any change, which can be full, or which cannot write any more. They are in memory and mounted
//! with FUSE, so that real nodes use them.
//!
//! [`disk`] decides what survives a power failure, and [`serve`] connects a disk to the kernel.

pub mod disk;
pub mod serve;
#[cfg(test)]
mod tests;

use anyhow::{Context, Result};
use disk::{Disk, Trouble};
use fuser::{BackgroundSession, MountOption};
use rand::rngs::StdRng;
use serve::Shared;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Start of a mount's source. The id of the process that serves it follows.
const SOURCE: &str = "flotilla-crashfs-";

/// A mounted disk. It is unmounted when dropped; the processes that use it should have ended by then.
pub struct CrashFs {
    at: PathBuf,
    shared: Shared,
    session: Option<BackgroundSession>,
}

impl CrashFs {
    /// Mounts an empty disk at an existing folder.
    pub fn mount(at: &Path) -> Result<Self> {
        unmount_abandoned();
        let shared = Shared::default();
        let session = Some(mount(at, &shared)?);
        Ok(Self { at: at.to_owned(), shared, session })
    }

    /// Cuts the power after this number of further changes. All later changes fail.
    pub fn cut_power_after(&self, changes: u64) {
        self.shared.disk().changes_left = Some(changes);
    }

    /// True if the power has failed.
    pub fn is_off(&self) -> bool {
        self.shared.disk().changes_left == Some(0)
    }

    /// Starts or ends trouble.
    pub fn set(&self, trouble: Trouble) {
        self.shared.disk().trouble = trouble;
    }

    /// Returns the power. The disk has all changes that were synced, and perhaps some of the others.
    pub fn restart(&mut self, random: &mut StdRng) -> Result<()> {
        self.remount(|disk| disk.restart(random))
    }

    /// Replaces the disk by an empty one.
    pub fn replace(&mut self) -> Result<()> {
        self.remount(|disk| *disk = Disk::default())
    }

    /// Changes the disk while it is not mounted, so that the kernel keeps nothing of its old content.
    fn remount(&mut self, change: impl FnOnce(&mut Disk)) -> Result<()> {
        drop(self.session.take());
        change(&mut self.shared.disk());
        self.session = Some(mount(&self.at, &self.shared)?);
        Ok(())
    }
}

fn mount(at: &Path, shared: &Shared) -> Result<BackgroundSession> {
    let mut config = fuser::Config::default();
    let source = MountOption::FSName(format!("{SOURCE}{}", std::process::id()));
    config.mount_options = vec![source, MountOption::DefaultPermissions];
    fuser::spawn_mount(shared.clone(), at, &config).with_context(|| format!("mount {}", at.display()))
}

/// Unmounts the disks of tests that were killed.
fn unmount_abandoned() {
    for line in fs::read_to_string("/proc/mounts").unwrap_or_default().lines() {
        let mut words = line.split(' ');
        if let Some(owner) = words.next().and_then(|source| source.strip_prefix(SOURCE))
            && let Some(at) = words.next()
            && !Path::new("/proc").join(owner).exists()
        {
            let _ = Command::new("umount").args(["-l", at]).output();
        }
    }
}
