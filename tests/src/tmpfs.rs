//! A small volume in memory, which tests can fill. Mounting it needs root.

use anyhow::{Result, ensure};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Unmounted when it is dropped.
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Mounts a volume of this size at `path`, which is created if necessary.
    pub fn mount(path: &Path, mebibytes: u64) -> Result<Self> {
        std::fs::create_dir_all(path)?;
        let size = format!("size={mebibytes}m");
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(path).status()?;
        ensure!(status.success(), "cannot mount a tmpfs at {}", path.display());
        Ok(Self(path.to_owned()))
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}
