//! Section `audit`.

use crate::config::{
    key::{Key, keys},
    load::Loader,
};
use std::path::PathBuf;

/// Destination of the audit log (`audit.path`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Audit {
    /// `stdout`
    Stdout,
    /// A file; lines are appended.
    File(PathBuf),
}

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Records every change, login and denied request in the [audit log](audit.md).
    key("audit.enabled", "false");
    /// File that the audit log is appended to, or `stdout` for standard output.
    key("audit.path", "stdout");
};

impl Loader {
    pub(super) fn audit(&self) -> Option<Audit> {
        let path: String = self.read("audit.path");
        let audit = if path == "stdout" { Audit::Stdout } else { Audit::File(path.into()) };
        self.read::<bool>("audit.enabled").then_some(audit)
    }
}
