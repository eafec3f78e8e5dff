//! The two files of a report.

use super::{Report, page};
use anyhow::{Context as _, Result};
use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

pub(crate) struct Output {
    json: PathBuf,
    html: PathBuf,
}

impl Output {
    /// Names `<path>.json` and `<path>.html`. Fails if their directory is not writable, so that no run is wasted.
    pub(crate) fn new(path: &Path) -> Result<Self> {
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        tempfile::tempfile_in(directory).with_context(|| format!("cannot write to {}", directory.display()))?;

        Ok(Self { json: path.with_added_extension("json"), html: path.with_added_extension("html") })
    }

    pub(crate) fn write(&self, report: &Report) -> Result<()> {
        let write = |path: &Path, text: String| {
            fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
        };
        write(&self.json, serde_json::to_string_pretty(report)? + "\n")?;
        write(&self.html, page::render(report)?)
    }
}

impl fmt::Display for Output {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} and {}", self.json.display(), self.html.display())
    }
}
