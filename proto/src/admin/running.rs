//! Reports of the images that run, and the requests of operators about their sources.

use crate::browse::Time;
use serde::{Deserialize, Serialize};

/// Maximum number of references in a report.
pub const IMAGES_MAX: usize = 50_000;
/// Maximum size of a report as JSON, in bytes.
pub const REPORT_BYTES_MAX: usize = 8 << 20;
/// Maximum number of sources.
pub const SOURCES_MAX: usize = 1_000;

/// True for 1 to 63 lower-case letters, digits and `._-` that begin with a letter or digit.
pub fn is_source_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    name.len() <= 63 && name.starts_with(is_plain) && name.chars().all(|it| is_plain(it) || "._-".contains(it))
}

/// Body of `POST /api/v1/running/{source}`. It replaces the last report of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Report {
    /// References as engines write them, with or without a host. One with a tag and a digest protects both.
    pub images: Vec<String>,
    /// Time without a report after which the source is a problem, in milliseconds. The default is 25 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence_ms: Option<u64>,
}

/// Answer to a [`Report`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Accepted {
    /// Number of references to content of this registry.
    pub protected: u64,
    /// Number of the others: the registry lacks them, or the caller may not report their repository.
    pub unknown: u64,
    /// The first 1,000 of those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmatched: Vec<String>,
    /// True if the report differs from the last one.
    pub changed: bool,
    /// Up to 100 images that retention or collection had moved to the trash, and that are back now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored: Vec<String>,
    /// Some of the images that stay in the trash, because somebody has deleted them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<String>,
}

/// Asks for the sources of reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListSources {}

/// Asks for the images in the last report of a source, as `name:tag` or `name@digest`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ListRunningImages {
    /// Name of the source.
    pub source: String,
}

/// Removes a source with its report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ForgetSource {
    /// Its name.
    pub name: String,
}

/// A cluster or host that reports its images.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Source {
    /// Its name.
    pub name: String,
    /// The account that sends its reports.
    pub by: String,
    /// Number of tags and digests in its report.
    pub references: u64,
    /// Time of the last recorded report.
    pub heard: Option<Time>,
    /// True if its next report is overdue.
    pub silent: bool,
}
