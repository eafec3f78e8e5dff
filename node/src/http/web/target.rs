//! Paths of the web page and of its API.

use crate::{
    admin::{OPERATIONS, Operation},
    http::v2::endpoint::PathError,
    ui::admin::Section,
};
use flotilla_proto::{
    oci::{Digest, DigestPrefix, Reference, ReferenceError, RepositoryName},
    trust::TEXT_BYTES_MAX,
};
use percent_encoding::percent_decode_str;

/// Subject of a request.
pub(super) enum Target {
    Read(Read),
    Change(Change, RepositoryName),
    /// A manifest or a blob as it is stored. Only the page has this: the API's callers have `/v2/`.
    Stored(Form, RepositoryName, Digest),
    Robots(RobotAction),
    /// The caller's own logins. On the page, a `POST` begins one.
    Logins,
    EndLogin,
    /// A scanner's question for work, or with an image its result. Only the API has this.
    Scan(Option<(RepositoryName, Digest)>),
    /// The report of the source with this name. Only the API has this.
    Running(String),
    /// Only the API has this.
    Operation(&'static Operation),
    /// A page that consists of operations.
    Work(Work),
}

pub(super) enum Work {
    Overview,
    Admin(Section),
    OwnAccess,
    EditRobot,
    Namespaces,
    /// With the name of the tab.
    Namespace(String, String),
    /// The description of a repository.
    About(RepositoryName),
    DeleteRepository(RepositoryName),
    UndeleteRepository(RepositoryName),
    Tag(RepositoryName),
    Rollback(RepositoryName),
    Chart(RepositoryName, Digest),
}

impl Work {
    /// Reads the path after `/ui/-/`.
    fn of(path: &str) -> Result<Option<Self>, PathError> {
        let (kind, rest) = path.split_once('/').unwrap_or((path, ""));
        Ok(Some(match kind {
            "overview" if rest.is_empty() => Self::Overview,
            "admin" => Self::Admin(Section::named(rest).ok_or(PathError::NotFound)?),
            "me" if rest.is_empty() => Self::OwnAccess,
            "robots" if rest == "edit" => Self::EditRobot,
            "namespaces" if rest.is_empty() => Self::Namespaces,
            "namespaces" => {
                let (name, tab) = rest.split_once('/').unwrap_or((rest, ""));
                Self::Namespace(name.parse::<RepositoryName>()?.to_string(), tab.to_owned())
            }
            "about" => Self::About(rest.parse()?),
            "delete-repository" => Self::DeleteRepository(rest.parse()?),
            "undelete-repository" => Self::UndeleteRepository(rest.parse()?),
            "tag" => Self::Tag(rest.parse()?),
            "rollback" => Self::Rollback(rest.parse()?),
            "chart" => {
                let rest = percent_decode_str(rest).decode_utf8_lossy();
                let (name, digest) = rest.split_once('@').ok_or(PathError::NotFound)?;
                Self::Chart(name.parse()?, digest.parse()?)
            }
            _ => return Ok(None),
        }))
    }
}

/// Subject of a request about robots.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RobotAction {
    /// List them, or with `POST` create one.
    All,
    Rotate,
    Delete,
}

/// Content to show.
#[derive(Clone)]
pub(super) enum Read {
    /// With the folder, which is empty or ends with a slash.
    Repositories(String),
    Digest(DigestPrefix),
    /// Images with the finding or the package of this name, which may be empty.
    Affected(String),
    /// All findings of an image.
    Report(RepositoryName, Digest),
    Tags(RepositoryName),
    Untagged(RepositoryName),
    Deleted(RepositoryName),
    Image(RepositoryName, Reference),
    /// Consequences of a delete.
    Deletion(RepositoryName),
    Cluster,
}

/// Way in which a reader gets stored content.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Page,
    Download,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Delete,
    Undelete,
}

impl Target {
    /// Reads the path after `/ui/`. Below `-/`, it is a path of the API.
    pub(super) fn of_page(path: &str) -> Result<Self, PathError> {
        for (start, form) in [("-/raw/", Form::Page), ("-/download/", Form::Download)] {
            if let Some(rest) = path.strip_prefix(start) {
                let rest = percent_decode_str(rest).decode_utf8_lossy();
                let (name, digest) = rest.split_once('@').ok_or(PathError::NotFound)?;
                return Ok(Self::Stored(form, name.parse()?, digest.parse()?));
            }
        }
        if let Some(path) = path.strip_prefix("-/") {
            return Work::of(path)?.map_or_else(|| Self::of_api(path), |work| Ok(Self::Work(work)));
        }
        let path = percent_decode_str(path).decode_utf8_lossy();
        Ok(Self::Read(match &*path {
            path if path.is_empty() || path.ends_with('/') => folder(path)?,
            path if path.contains([':', '@']) => image(path)?,
            path => Read::Tags(path.parse()?),
        }))
    }

    /// Reads the path after `/api/v1/`. Generated clients escape the slashes of a name.
    pub(super) fn of_api(path: &str) -> Result<Self, PathError> {
        let (kind, rest) = path.split_once('/').unwrap_or((path, ""));
        let rest = percent_decode_str(rest).decode_utf8_lossy();
        Ok(Self::Read(match kind {
            "repositories" => folder(&rest)?,
            "digests" => Read::Digest(rest.parse()?),
            "findings" if rest.len() <= TEXT_BYTES_MAX => Read::Affected(rest.into_owned()),
            "reports" => {
                let (name, digest) = rest.split_once('@').ok_or(PathError::NotFound)?;
                Read::Report(name.parse()?, digest.parse()?)
            }
            "scans" if rest.is_empty() => return Ok(Self::Scan(None)),
            "scans" => {
                let (name, digest) = rest.split_once('@').ok_or(PathError::NotFound)?;
                return Ok(Self::Scan(Some((name.parse()?, digest.parse()?))));
            }
            "running" => return Ok(Self::Running(rest.into_owned())),
            "operations" => {
                let found = OPERATIONS.iter().find(|operation| operation.is_public && operation.name == rest);
                return found.map(Self::Operation).ok_or(PathError::NotFound);
            }
            "tags" => Read::Tags(rest.parse()?),
            "untagged" => Read::Untagged(rest.parse()?),
            "deleted" => Read::Deleted(rest.parse()?),
            "images" => image(&rest)?,
            "deletion" => Read::Deletion(rest.parse()?),
            "cluster" if rest.is_empty() => Read::Cluster,
            "robots" if rest.is_empty() => return Ok(Self::Robots(RobotAction::All)),
            "robots" if rest == "rotate" => return Ok(Self::Robots(RobotAction::Rotate)),
            "robots" if rest == "delete" => return Ok(Self::Robots(RobotAction::Delete)),
            "logins" if rest.is_empty() => return Ok(Self::Logins),
            "logins" if rest == "end" => return Ok(Self::EndLogin),
            "delete" => return Ok(Self::Change(Change::Delete, rest.parse()?)),
            "undelete" => return Ok(Self::Change(Change::Undelete, rest.parse()?)),
            _ => return Err(PathError::NotFound),
        }))
    }

    pub(super) fn repository(&self) -> Option<&RepositoryName> {
        match self {
            Self::Read(Read::Repositories(_) | Read::Digest(_) | Read::Affected(_) | Read::Cluster)
            | Self::Scan(None)
            | Self::Running(_)
            | Self::Operation(_)
            | Self::Work(
                Work::Overview
                | Work::Admin(_)
                | Work::OwnAccess
                | Work::EditRobot
                | Work::Namespaces
                | Work::Namespace(..),
            )
            | Self::Robots(_)
            | Self::Logins
            | Self::EndLogin => None,
            Self::Read(Read::Tags(name) | Read::Untagged(name) | Read::Deleted(name))
            | Self::Read(Read::Image(name, _) | Read::Report(name, _) | Read::Deletion(name))
            | Self::Stored(_, name, _)
            | Self::Work(Work::About(name) | Work::DeleteRepository(name) | Work::UndeleteRepository(name))
            | Self::Work(Work::Tag(name) | Work::Rollback(name) | Work::Chart(name, _))
            | Self::Scan(Some((name, _)))
            | Self::Change(_, name) => Some(name),
        }
    }
}

fn folder(path: &str) -> Result<Read, PathError> {
    Ok(Read::Repositories(match path.strip_suffix('/').unwrap_or(path) {
        "" => String::new(),
        name => format!("{}/", name.parse::<RepositoryName>()?),
    }))
}

/// Reads an image as docker does: the default tag is `latest`, and a digest overrides the tag.
fn image(path: &str) -> Result<Read, PathError> {
    let (tagged, digest) = path.split_once('@').map_or((path, None), |(tagged, digest)| (tagged, Some(digest)));
    let (name, tag) = tagged.split_once(':').unwrap_or((tagged, "latest"));
    let tag = Reference::Tag(tag.parse().map_err(ReferenceError::from)?);
    Ok(Read::Image(name.parse()?, digest.map(str::parse).transpose()?.map_or(tag, Reference::Digest)))
}
