//! Wall clocks of nodes that a test can change, by libfaketime. The monotonic clocks stay right.

use crate::cluster::Node;
use std::path::PathBuf;

/// The library: `FLOTILLA_FAKETIME`, else from its place in Debian.
///
/// # Panics
/// If it is not installed.
pub fn library() -> PathBuf {
    let named = std::env::var_os("FLOTILLA_FAKETIME").map(PathBuf::from);
    let libraries = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten();
    let found = libraries.map(|entry| entry.path().join("faketime/libfaketime.so.1"));
    named.into_iter().chain(found).find(|file| file.is_file()).expect("libfaketime is installed")
}

/// The wall clock of one node.
pub struct Clock(PathBuf);

impl Clock {
    /// Gives a clock of its own to a node that was not started yet.
    pub fn of(node: &mut Node) -> Self {
        let library = library();
        let clock = Self(node.data.with_extension("clock"));
        clock.set("+0");
        let variables = [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", clock.0.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("DONT_FAKE_MONOTONIC", "1".to_owned()),
        ];
        node.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
        clock
    }

    /// Sets the difference to the real time, for example `+1d`, `-1h` or `+0`.
    ///
    /// # Panics
    /// If its file cannot be written.
    pub fn set(&self, offset: &str) {
        // Replaced atomically, because the library reads the file each time the clock is read.
        let new = self.0.with_extension("new");
        let replaced = std::fs::write(&new, offset).and_then(|()| std::fs::rename(new, &self.0));
        replaced.expect("the cluster's folder is writable");
    }
}
