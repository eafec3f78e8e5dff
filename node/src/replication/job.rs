//! The kinds of work of a rule. A job has no content: it can be repeated, merged and done in any order.

use flotilla_proto::{
    oci::{Reference, RepositoryName, cosign},
    wire::metadata as wire,
};
use std::fmt;

/// Stored items of the jobs that have no repository.
const CHECK: &str = "check";
const ACCESS: &str = "access";

/// Repositories have the names of this registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Job {
    /// Find out what the other side is. With a Flotilla, agree on the home, and find the repositories that have changed.
    Check,
    CopyAccess,
    ListRepositories,
    Compare(RepositoryName),
    /// Make a tag or a manifest at the target as it is at the source.
    Sync(RepositoryName, Reference),
}

impl Job {
    pub(super) fn of(stored: &wire::TaskChange) -> Option<Self> {
        Some(match (stored.repository.as_str(), stored.item.as_str()) {
            ("", CHECK) => Self::Check,
            ("", ACCESS) => Self::CopyAccess,
            ("", _) => Self::ListRepositories,
            (repository, "") => Self::Compare(repository.parse().ok()?),
            (repository, item) => Self::Sync(repository.parse().ok()?, item.parse().ok()?),
        })
    }

    pub(super) fn stored(&self, task: Option<&wire::Task>) -> wire::TaskChange {
        let item = match self {
            Self::Check => CHECK.to_owned(),
            Self::CopyAccess => ACCESS.to_owned(),
            Self::ListRepositories | Self::Compare(_) => String::new(),
            Self::Sync(_, reference) => reference.to_string(),
        };
        wire::TaskChange {
            repository: self.repository().map(ToString::to_string).unwrap_or_default(),
            item,
            task: task.cloned(),
        }
    }

    pub(super) fn repository(&self) -> Option<&RepositoryName> {
        match self {
            Self::Compare(repository) | Self::Sync(repository, _) => Some(repository),
            Self::Check | Self::CopyAccess | Self::ListRepositories => None,
        }
    }

    pub(super) fn is_comparison(&self) -> bool {
        matches!(self, Self::ListRepositories | Self::Compare(_))
    }

    /// True for a tag that may be that of an image. Without its target, only a tag of cosign is known to be an attachment.
    pub(super) fn is_plain_tag(&self) -> bool {
        matches!(self, Self::Sync(_, Reference::Tag(tag)) if cosign::subject(tag.as_str()).is_none())
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Check => f.write_str("the other site"),
            Self::CopyAccess => f.write_str("the policy and the robots"),
            Self::ListRepositories => f.write_str("the list of repositories"),
            Self::Compare(repository) => repository.fmt(f),
            Self::Sync(repository, Reference::Tag(tag)) => write!(f, "{repository}:{tag}"),
            Self::Sync(repository, Reference::Digest(digest)) => write!(f, "{repository}@{digest}"),
        }
    }
}
