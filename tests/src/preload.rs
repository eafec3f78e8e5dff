//! Slow, full and failing disks, crashes, and the memory of NFS for missing names, by a library that replaces functions of the C library (`preload.c`).

use crate::cluster::Node;
use anyhow::{Result, ensure};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The compiled library.
pub struct Preload(PathBuf);

impl Preload {
    /// Compiles the library into `dir`, with the compiler that links Rust programs.
    pub fn build(dir: &Path) -> Result<Self> {
        let (source, library) = (dir.join("preload.c"), dir.join("preload.so"));
        std::fs::write(&source, include_str!("preload.c"))?;
        let flags = ["-shared", "-fPIC", "-fno-delete-null-pointer-checks", "-w", "-o"];
        let ended = Command::new("cc").args(flags).args([&library, &source]).arg("-ldl").output()?;
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        Ok(Self(library))
    }

    /// Makes each sync of a node that was not started yet take 400 ms, while the file `flag` exists.
    pub fn slow_sync(&self, node: &mut Node, flag: &Path) {
        self.set(node, "SLOW_SYNC", flag);
    }

    /// Makes each sync of the metadata database of a node that was not started yet wait, while the file `flag` exists.
    pub fn hold_state_syncs(&self, node: &mut Node, flag: &Path) {
        self.set(node, "HOLD_SYNCS_IN", &node.data.join("state"));
        self.set(node, "HOLD_SYNCS", flag);
    }

    /// Makes a node that was not started yet fail in its data directory: each write with `ENOSPC` while the file `is_full` exists,
    /// and each sync with `EIO` while `syncs_fail` does.
    pub fn failing_disk(&self, node: &mut Node, is_full: &Path, syncs_fail: &Path) {
        self.set(node, "FAIL_IN", &node.data.clone());
        self.set(node, "FAIL_WRITES", is_full);
        self.set(node, "FAIL_SYNCS", syncs_fail);
    }

    /// Lets a node that was not started yet remember for 30 s that a name below `root` was missing.
    pub fn nfs(&self, node: &mut Node, root: &Path) {
        self.set(node, "NFS_ROOT", root);
    }

    /// Makes a node that was not started yet wait before it lists `folder`, while the file `flag` exists.
    pub fn hold_listing(&self, node: &mut Node, folder: &Path, flag: &Path) {
        self.set(node, "HOLD_FOLDER", folder);
        self.set(node, "HOLD_WHILE", flag);
    }

    /// Kills a node that was not started yet before it syncs, creates, renames or removes something for the `step`th time while
    /// `folder` exists.
    pub fn kill_at(&self, node: &mut Node, folder: &Path, step: usize) {
        self.set(node, "KILL_IN", folder);
        node.environment.push(("KILL_AT".to_owned(), step.to_string()));
    }

    fn set(&self, node: &mut Node, name: &str, path: &Path) {
        let variables = [("LD_PRELOAD", self.0.as_path()), (name, path)];
        node.environment.extend(variables.map(|(name, path)| (name.to_owned(), path.display().to_string())));
    }
}
