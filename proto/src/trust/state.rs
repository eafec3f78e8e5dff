//! The state of an image over all its platforms. Every list and page shows this value, in these words.

use super::Counts;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "State"))]
pub struct ImageState {
    pub pull: Admission,
    pub reason: Option<String>,
    pub signed_by: Vec<String>,
    pub scan: Option<ScanState>,
    pub findings: Option<Counts>,
    pub immutable: bool,
    pub runs: Vec<String>,
}

/// The answer to a pull by a caller who is not exempt. The greatest value of all platforms counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Admission {
    #[default]
    Served,
    Warned,
    Unknown,
    Blocked,
}

/// The greatest value of all platforms counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ScanState {
    Scanned,
    EndOfLife,
    Uncovered,
    Missing,
    Failed,
}

impl fmt::Display for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["served", "warned", "state unknown", "blocked"][*self as usize])
    }
}

impl fmt::Display for ScanState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["scanned", "end of life", "not covered", "scan missing", "scan failed"][*self as usize])
    }
}

impl ImageState {
    /// The warning before the tag `image` is set to an image in this state, if its pulls would or may fail.
    pub fn warning_for(&self, image: &str) -> Option<String> {
        let reason = self.reason.as_deref().unwrap_or_default();
        match self.pull {
            Admission::Served | Admission::Warned => None,
            Admission::Unknown => Some(format!("pulls of {image} may fail: {reason}")),
            Admission::Blocked => Some(format!("pulls of {image} will be blocked by {reason}")),
        }
    }

    /// True if views may say "no findings": every platform has a whole scan without any, and can be pulled.
    pub fn is_clean(&self) -> bool {
        self.findings == Some(Counts::default()) && self.pull <= Admission::Warned
    }
}

/// One short line, without the reason.
impl fmt::Display for ImageState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let worst = self.findings.and_then(|counts| counts.present().next());
        let parts = [
            worst.map(|(severity, count)| format!("{count} {severity}")),
            self.is_clean().then(|| "no findings".to_owned()),
            self.scan.filter(|scan| *scan != ScanState::Scanned).map(|scan| scan.to_string()),
            (!self.signed_by.is_empty()).then(|| format!("signed by {}", self.signed_by.join(" and "))),
            self.immutable.then(|| "immutable".to_owned()),
            (!self.runs.is_empty()).then(|| "running".to_owned()),
        ];
        write!(f, "{}", self.pull)?;
        parts.into_iter().flatten().try_for_each(|part| write!(f, ", {part}"))
    }
}
