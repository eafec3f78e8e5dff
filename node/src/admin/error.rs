//! The errors of handlers. A refusal has the same status and code at every entry of the admin API.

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
    #[error("too many concurrent operator requests; try again later")]
    Busy,
    /// The request is invalid, or impossible in the present state.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The advice may name other repositories, so it is removed for restricted users.
    #[error("there is no repository {name}{}", advice.iter().flat_map(|advice| ["; ", advice]).collect::<String>())]
    NoRepository { name: RepositoryName, advice: Option<String> },
    /// A refusal that the CLI and the web UI word differently.
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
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

    /// `None` for a failure, after which the same request may succeed.
    pub(crate) fn refusal(&self) -> Option<Refused> {
        self.refusal_in_words_of(Obstacle::to_string)
    }

    pub(crate) fn refusal_in_words_of(&self, explain: ExplainObstacle) -> Option<Refused> {
        match self {
            Self::Refused(refusal) => Some(refusal.clone()),
            Self::Forbidden(reason) => Some(Refused::Denied(reason.clone())),
            Self::NoRepository { .. } => Some(Refused::NoRepository(self.to_string())),
            Self::Obstacle(obstacle) => Some(obstacle.refusal().saying(explain(obstacle))),
            Self::Registry(error) => error.refusal(),
            Self::Incomplete { advice, cause } => {
                let refusal = cause.refusal_in_words_of(explain)?;
                let message = format!("{advice}: {refusal}");
                Some(refusal.saying(message))
            }
            Self::Busy | Self::Metadata(_) | Self::Panicked(_) | Self::Failed(_) => None,
        }
    }

    /// True if the change is in effect, and only its backup is missing.
    pub(super) fn is_in_effect(&self) -> bool {
        matches!(self, Self::Metadata(metadata::Error::NotBackedUp))
    }

    /// The message with its causes.
    pub(crate) fn describe(&self) -> String {
        if let Some(refusal) = self.refusal() {
            return refusal.to_string();
        }
        let causes = successors(Some(self as &dyn std::error::Error), |error| error.source());
        Vec::from_iter(causes.map(ToString::to_string)).join(": ")
    }
}

impl From<auth::Error> for Error {
    fn from(error: auth::Error) -> Self {
        match error {
            auth::Error::Refused(refusal) => Self::Refused(refusal),
            auth::Error::Obstacle(obstacle) => Self::Obstacle(obstacle),
            auth::Error::Metadata(error) => Self::Metadata(error),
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
        match error.downcast_ref::<Refused>() {
            Some(refusal) => Self::Refused(refusal.clone().saying(format!("{error:#}"))),
            None => Self::Failed(error),
        }
    }
}
