//! The errors of handlers. Each entry of the admin API chooses its own status for them.

use crate::{
    auth::{self, Obstacle},
    registry,
};
use flotilla_metadata as metadata;
use flotilla_proto::{admin::Refused, oci::RepositoryName};
use std::iter::successors;
use tokio::task::JoinError;

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

/// Puts an obstacle into words, with the next step for the CLI or for a form.
pub(crate) type ExplainObstacle = fn(&Obstacle) -> String;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The caller lacks a permission.
    #[error("{0}")]
    Forbidden(String),
    /// The request does not name the subject of a permission.
    #[error("{0}")]
    Malformed(&'static str),
    #[error("too many concurrent operator requests; try again later")]
    Busy,
    /// The request is invalid, or impossible in the present state.
    #[error("{0}")]
    Refused(String),
    /// The advice may name other repositories, so restricted users get [`Error::NoRepositoryForUser`] instead.
    #[error("there is no repository {name}{}", advice.iter().flat_map(|advice| ["; ", advice]).collect::<String>())]
    NoRepository { name: RepositoryName, advice: Option<String> },
    #[error("there is no repository {0}")]
    NoRepositoryForUser(RepositoryName),
    /// A change of access is refused.
    #[error(transparent)]
    Access(auth::Error),
    #[error(transparent)]
    Registry(registry::Error),
    #[error(transparent)]
    Metadata(#[from] metadata::Error),
    /// An operation with several steps has stopped after some of them.
    #[error("{advice}")]
    Incomplete {
        advice: String,
        #[source]
        cause: Box<Self>,
    },
    #[error("the request failed; see the node's log")]
    Panicked(#[from] JoinError),
    /// A store, another node or another registry has failed.
    #[error(transparent)]
    Failed(anyhow::Error),
}

impl Error {
    pub(super) fn no_metadata() -> Self {
        Self::Failed(anyhow::anyhow!("this node has no metadata"))
    }

    pub(super) fn incomplete(self, advice: impl Into<String>) -> Self {
        Self::Incomplete { advice: advice.into(), cause: Box::new(self) }
    }

    /// True for the errors that operations answer with 409: the request is invalid, or impossible in the present state.
    pub(crate) fn is_refusal(&self) -> bool {
        use registry::Error::{
            Cached, Conflict, DeletesDisabled, Forbidden, Invalid, ManifestUnknown, PreconditionFailed, ReadOnly,
        };
        match self {
            Self::Refused(_) | Self::NoRepository { .. } | Self::Access(_) => true,
            Self::Registry(error) => matches!(
                error,
                Conflict(_)
                    | Forbidden(_)
                    | ManifestUnknown(_)
                    | PreconditionFailed
                    | Invalid(_)
                    | ReadOnly
                    | DeletesDisabled
                    | Cached(_)
            ),
            Self::Incomplete { cause, .. } => cause.is_refusal(),
            Self::Forbidden(_)
            | Self::Malformed(_)
            | Self::Busy
            | Self::NoRepositoryForUser(_)
            | Self::Metadata(_)
            | Self::Panicked(_)
            | Self::Failed(_) => false,
        }
    }

    /// True if the change is in effect, and only its backup is missing.
    pub(super) fn is_in_effect(&self) -> bool {
        matches!(self, Self::Metadata(metadata::Error::NotBackedUp))
    }

    /// The message with its causes.
    pub(crate) fn describe(&self, explain: ExplainObstacle) -> String {
        match self {
            Self::Access(auth::Error::Obstacle(obstacle)) => explain(obstacle),
            Self::Incomplete { advice, cause } => format!("{advice}: {}", cause.describe(explain)),
            refusal if refusal.is_refusal() => refusal.to_string(),
            failure => {
                let causes = successors(Some(failure as &dyn std::error::Error), |error| error.source());
                Vec::from_iter(causes.map(ToString::to_string)).join(": ")
            }
        }
    }
}

impl From<Refused> for Error {
    fn from(Refused(reason): Refused) -> Self {
        Self::Refused(reason)
    }
}

impl From<auth::Error> for Error {
    fn from(error: auth::Error) -> Self {
        match error {
            auth::Error::Metadata(error) => Self::Metadata(error),
            error => Self::Access(error),
        }
    }
}

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Self {
        match error {
            registry::Error::NameUnknown(name) => Self::NoRepository { name, advice: None },
            registry::Error::Metadata(error) => Self::Metadata(error),
            registry::Error::MissingWhileDegraded => metadata::Error::NoQuorum(error.to_string()).into(),
            error => Self::Registry(error),
        }
    }
}

/// Features that also have background work report errors with `anyhow`, and mark a refusal with [`Refused`].
impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        if error.is::<Refused>() { Self::Refused(format!("{error:#}")) } else { Self::Failed(error) }
    }
}

/// Returns [`Error::Refused`], with the arguments of `format!`.
macro_rules! refuse {
    ($($reason:tt)+) => {
        return Err($crate::admin::error::Error::Refused(format!($($reason)+)))
    };
}
pub(super) use refuse;
