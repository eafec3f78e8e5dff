use bytes::Bytes;
use flotilla_blobstore as blobstore;
use flotilla_metadata as metadata;
use flotilla_proto::admin::Refused;
use flotilla_proto::oci::{Digest, ManifestError, Reference, RepositoryName};
use futures_util::stream::BoxStream;
use uuid::Uuid;

/// Cause of an incomplete request body.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A request body. It ends with an error if the client disconnects or stops sending.
pub(crate) type Body = BoxStream<'static, Result<Bytes, BodyError>>;

/// Errors of the registry, in the terms of the distribution specification.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// No such repository.
    #[error("repository {0} not found")]
    NameUnknown(RepositoryName),
    /// The repository does not hold the blob.
    #[error("blob {0} not found in the repository")]
    BlobUnknown(Digest),
    /// The blob's bytes are missing or damaged in the store; pushing it again repairs it.
    #[error("the bytes of blob {0} are missing or damaged in the blob store; push the blob again")]
    BlobDamaged(Digest),
    /// No such manifest or tag in the repository.
    #[error("manifest {0} not found in the repository")]
    ManifestUnknown(Reference),
    /// The document is not a manifest that this registry accepts.
    #[error("the manifest is invalid")]
    ManifestInvalid(#[from] ManifestError),
    /// The manifest references blobs or manifests that the repository does not hold.
    #[error("the manifest references {} blobs or manifests that the repository does not hold", .0.len())]
    ManifestBlobUnknown(Vec<Digest>),
    /// The index lists manifests that the repository does not hold, and the registry accepts only complete indexes.
    #[error(
        "the index lists {} manifests that the repository does not hold: push them first, or set \
         validation.manifests.indexes.platforms to none to accept indexes with missing platforms",
        .0.len()
    )]
    PlatformsUnknown(Vec<Digest>),
    /// The operator does not allow the URL of a layer.
    #[error("the layer URL {0:?} is not allowed")]
    LayerUrl(String),
    /// The condition of a request does not hold: the tag or manifest is not as the client expects.
    #[error("the tag or manifest does not match the condition of the request")]
    PreconditionFailed,
    /// The content does not have the digest that the client stated.
    #[error("the content has digest {actual}, not {expected}")]
    DigestMismatch {
        /// Digest stated by the client.
        expected: Digest,
        /// Digest of the content. (Boxed to keep errors small.)
        actual: Box<Digest>,
    },
    /// No such upload in the repository, or it has ended.
    #[error("upload {0} not found")]
    UploadUnknown(Uuid),
    /// The upload has too many chunks.
    #[error("upload {0} has too many chunks (more than 10,000); send larger chunks")]
    UploadFull(Uuid),
    /// The chunk does not begin where the upload ends.
    #[error("the next chunk of upload {id} must start at offset {offset}")]
    OffsetMismatch {
        /// Id of the upload.
        id: Uuid,
        /// Start of the next chunk.
        offset: u64,
    },
    /// The commit takes longer than a request may wait. It continues; the client should repeat the request.
    #[error("the commit of upload {0} is still running; repeat the request")]
    CommitRunning(Uuid),
    /// The client disconnected or stopped sending.
    #[error("the request body ended early")]
    BodyIncomplete(#[source] BodyError),
    /// The present content does not allow the change, for this reason.
    #[error("{0}")]
    Conflict(String),
    /// A rule of the policy forbids the change, for this reason.
    #[error("{0}")]
    Forbidden(String),
    /// A change that only `/api/v1` and operators can ask for is refused.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The change would move or delete an immutable tag.
    #[error("{0}")]
    Immutable(String),
    /// The change would exceed a quota.
    #[error("{0}")]
    OverQuota(String),
    /// The result of a scan or a cursor is not valid, for this reason.
    #[error("{0}")]
    Invalid(&'static str),
    /// A read has not got its turn, or the answer of the store, in time.
    #[error("the node is busy, or its blob store is slow: try again")]
    Busy,
    /// The repository caches an image of an upstream, so it cannot be changed.
    #[error(
        "{0} belongs to an upstream registry, for which this registry is a pull-through cache: push to a local name (proxy.local)"
    )]
    Cached(RepositoryName),
    /// The registry is read-only.
    #[error("the registry is in read-only mode; try again after its maintenance")]
    ReadOnly,
    /// The operator has not enabled deletes.
    #[error("deletes are disabled; an operator can set storage.delete.enabled")]
    DeletesDisabled,
    /// There is no leader, and the last known state lacks the content. It may still exist.
    #[error("the last known state lacks the content")]
    MissingWhileDegraded,
    /// The metadata could not be read or changed.
    #[error("the metadata store failed")]
    Metadata(#[from] metadata::Error),
    /// The blob store failed.
    #[error("the blob store failed")]
    BlobStore(#[from] blobstore::Error),
    /// The blob store did not accept the data of an upload.
    #[error("the blob store did not accept the data")]
    NotStored(#[source] blobstore::Error),
    /// A state that this program should never reach.
    #[error("internal error: {0}")]
    Internal(String),
}

impl Error {
    /// The error as `/api/v1` and operators get it; `None` for a failure, and for what only `/v2/` can cause.
    pub(crate) fn refusal(&self) -> Option<Refused> {
        let kind = match self {
            Self::Invalid(_) => Refused::Invalid,
            Self::Forbidden(_) => Refused::Denied,
            Self::NameUnknown(_) => Refused::NoRepository,
            Self::ManifestUnknown(_) => Refused::NoImage,
            Self::Cached(_) | Self::ReadOnly | Self::DeletesDisabled => Refused::Disabled,
            Self::Conflict(_) => Refused::Conflict,
            Self::PreconditionFailed => Refused::Outdated,
            Self::OverQuota(_) => Refused::OverQuota,
            Self::Immutable(_) => Refused::Immutable,
            Self::Refused(refusal) => return Some(refusal.clone()),
            _ => return None,
        };
        Some(kind(self.to_string()))
    }
}
