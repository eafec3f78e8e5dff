//! Requests and responses of daily work: new tags, descriptions and charts.

use crate::browse::{Repository, Time};
use serde::{Deserialize, Serialize};

/// Largest description in bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 16 << 10;

/// Gives an image a tag. In another repository, its platforms and signatures go with it. The answer is the digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TagImage {
    /// The image, like `dev/api:v1` or `dev/api@sha256:…`.
    pub from: String,
    /// Repository and tag, like `prod/api:v1`.
    pub to: String,
    /// Move the tag if it points to another image.
    #[serde(default)]
    pub replace: bool,
    /// With `replace`, the digest that the caller has seen at the tag. If the tag points to a third image, nothing changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
    /// Set the tag even if a trust rule would block its pulls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_blocked: bool,
}

/// Asks for the state that an image would have under the trust rules of a repository, before a promotion or a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanTag {
    /// The image, like `dev/api:v1` or `dev/api@sha256:…`.
    pub from: String,
    /// Repository and tag, like `prod/api:v1`.
    pub to: String,
}

/// The figures of a repository that change when something is pushed to it, as `ListImages` returns them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RepositoryContent {
    /// Number of its tags.
    pub tags: u64,
    /// Its size in bytes.
    pub size: u64,
    /// Time of its last push.
    pub pushed: Time,
}

impl From<&Repository> for RepositoryContent {
    fn from(repository: &Repository) -> Self {
        Self { tags: repository.tags, size: repository.size, pushed: repository.pushed.at }
    }
}

/// Asks for the description of a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetDescription {
    /// Name of the repository.
    pub repository: String,
}

/// The description of a repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Description {
    /// Number of its changes.
    pub version: u64,
    /// Markdown.
    pub text: String,
}

/// Replaces the description of a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetDescription {
    /// Name of the repository.
    pub repository: String,
    /// Markdown.
    pub text: String,
    /// The version that it replaces. If there is another one, nothing changes.
    pub replaces: u64,
}

/// Asks for the README and the default values of a Helm chart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetChart {
    /// The chart, like `charts/api:1.2.0`.
    pub image: String,
}

/// Files of a chart. Each is cut after 256 KiB.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Chart {
    /// `README.md`
    pub readme: Option<String>,
    /// `values.yaml`
    pub values: Option<String>,
    /// True if a file was cut.
    pub is_cut: bool,
}
