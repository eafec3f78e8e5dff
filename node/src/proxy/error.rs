use super::RETRY;
use crate::registry;
use flotilla_blobstore as blobstore;
use flotilla_metadata as metadata;
use std::{sync::Arc, time::Duration};

/// Errors of the pull-through cache. All requests that waited for the same response get a copy.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The upstream does not have the content.
    #[error("{upstream} does not have it")]
    Absent {
        /// Name of the upstream.
        upstream: Arc<str>,
        /// True if the response was that of a registry. A reverse proxy without its backend also sends status 404.
        is_stated: bool,
    },
    /// The upstream requires a login, or does not permit the access. It also says so if an image does not exist.
    #[error(
        "{0} denies access: the image does not exist there, or the credentials for it are missing or lack the permission"
    )]
    Denied(Arc<str>),
    /// No request can be sent to the upstream now, and the cache does not have the content.
    #[error("{upstream} {cause}; try again later")]
    Away {
        /// Name of the upstream.
        upstream: Arc<str>,
        /// True if the upstream has refused a request because there were too many.
        limited: bool,
        /// Behaviour of the upstream, as the rest of a sentence.
        cause: &'static str,
        /// Time after which a new request may succeed.
        retry_after: Duration,
    },
    /// The upstream cannot be used until an operator acts. The text is the rest of a sentence.
    #[error("{0} {1}")]
    Unusable(Arc<str>, &'static str),
    /// The upstream has begun a response, and has not sent its first byte in time.
    #[error("{0} sends headers, but no content")]
    Stalled(Arc<str>),
    /// The content that the upstream sent does not have the requested digest.
    #[error("{0} sent content with a wrong digest")]
    Wrong(Arc<str>),
    /// The cache could not be read or written.
    #[error(transparent)]
    Registry(Arc<registry::Error>),
    /// A trust rule of the upstream blocks the image.
    #[error("{upstream} denied the pull: {reason}")]
    Untrusted {
        /// Name of the upstream.
        upstream: Arc<str>,
        /// Message of the upstream, with a limited length and without control characters.
        reason: Arc<str>,
    },
}

impl Error {
    /// True if the upstream has said nothing about the content.
    pub(super) fn is_outage(&self) -> bool {
        matches!(self, Self::Away { .. } | Self::Unusable(..) | Self::Stalled(_))
    }

    /// Error for a request that was not sent, because this node has too many others.
    pub(super) fn busy(upstream: &Arc<str>) -> Self {
        let cause = "was not asked, because this node is busy with other requests to upstreams";
        Self::Away { upstream: upstream.clone(), limited: false, cause, retry_after: RETRY }
    }
}

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Self {
        Self::Registry(Arc::new(error))
    }
}

impl From<metadata::Error> for Error {
    fn from(error: metadata::Error) -> Self {
        registry::Error::from(error).into()
    }
}

impl From<blobstore::Error> for Error {
    fn from(error: blobstore::Error) -> Self {
        registry::Error::from(error).into()
    }
}
