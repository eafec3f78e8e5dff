//! Copies of images between registries and OCI layouts.
//!
//! A [`Copier`] takes an image from a [`Source`] to a [`Target`], with all that is below it (children, configs, layers) and beside
//! it (referrers, the tags of cosign). Digests stay as they are, and the tag comes last. [`Remote`] is a registry, [`Layout`]
//! a folder or a tar file to read, and [`Export`] one to write. Read `copier` next.

mod archive;
mod copier;
mod export;
mod feed;
mod formats;
mod host;
mod layout;
mod name;
mod remote;
pub mod signatures;
mod turns;
mod upload;

pub use archive::UNPACKED_BYTES_MAX;
pub use copier::{Attachments, Copied, Copier, NO_PLATFORM, Route};
pub use export::Export;
pub use feed::{Feed, Meter, Totals};
pub use layout::Layout;
pub use name::Name;
pub use remote::{AUTOMATIC, PULLED, PUSHED, Remote, TIME_UNKNOWN};
pub use turns::Turns;
pub use upload::ANY_ORDER;

use crate::retry::is_transient;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::metadata::PushTime;
use flotilla_proto::oci::{self, Digest, Reference, RepositoryName, Tag, attachment, platform};
use std::{io, ops::Range, path::PathBuf};

/// The bytes of a blob.
pub type Pieces = crate::parallel::Pieces<Error>;

/// The present target of a tag or a digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Time at which the tag was set at its home site. Only Flotilla tells it.
    pub pushed: Option<PushTime>,
}

/// A manifest as it is stored.
#[derive(Clone, Debug)]
pub struct Document {
    /// Its digest, which the bytes were verified against.
    pub digest: Digest,
    /// Its bytes.
    pub body: Bytes,
    /// Its content.
    pub manifest: oci::Manifest,
}

/// A tag to set.
#[derive(Clone, Copy, Debug)]
pub struct Tagging<'a> {
    /// The tag.
    pub tag: &'a Tag,
    /// True if an existing tag must stay as it is.
    pub if_absent: bool,
    /// The time that it keeps; `None` for now.
    pub pushed: Option<PushTime>,
}

/// A place to read images from.
#[async_trait]
pub trait Source: Send + Sync {
    /// The target of a tag or a digest; `None` if there is none.
    async fn resolve(&self, repository: &RepositoryName, reference: &Reference) -> Result<Option<Head>, Error>;

    /// A manifest; [`Error::Missing`] if there is none.
    async fn manifest(&self, repository: &RepositoryName, digest: Digest) -> Result<Document, Error>;

    /// The manifests that refer to `subject`.
    async fn referrers(&self, repository: &RepositoryName, subject: Digest) -> Result<Vec<Digest>, Error>;

    /// Size of a blob; `None` if there is none.
    async fn size(&self, repository: &RepositoryName, digest: Digest) -> Result<Option<u64>, Error>;

    /// True if a copy to this place can skip the blob. The place should then keep it for the manifest.
    async fn can_skip(&self, repository: &RepositoryName, digest: Digest) -> Result<bool, Error> {
        Ok(self.size(repository, digest).await?.is_some())
    }

    /// Some bytes of a blob. The target verifies the whole.
    async fn read(&self, repository: &RepositoryName, digest: Digest, range: Range<u64>) -> Result<Pieces, Error>;

    /// The same for a range that reaches to the end of the blob.
    async fn read_to_end(
        &self,
        repository: &RepositoryName,
        digest: Digest,
        rest: Range<u64>,
    ) -> Result<Pieces, Error> {
        self.read(repository, digest, rest).await
    }
}

/// A place to write images to.
#[async_trait]
pub trait Target: Source {
    /// Takes a blob from another repository of this target. False if that is not possible.
    async fn mount(&self, repository: &RepositoryName, digest: Digest, from: &RepositoryName) -> Result<bool, Error>;

    /// Stores a blob if its bytes have its digest.
    async fn put_blob(&self, repository: &RepositoryName, feed: &Feed<'_>) -> Result<(), Error>;

    /// Stores a manifest whose content is there. Fails with [`Error::Taken`] if the tag must be absent, and is not.
    async fn put_manifest(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Option<Tagging<'_>>,
    ) -> Result<(), Error>;

    /// Sets a tag only if it still points to `expected`, or is still absent for `None`. Otherwise fails with [`Error::Taken`].
    ///
    /// By default the tag is read before it is written, so a change in between is not noticed.
    async fn compare_and_set_tag(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Tagging<'_>,
        expected: Option<Digest>,
    ) -> Result<(), Error> {
        let present = self.resolve(repository, &Reference::Tag(tagging.tag.clone())).await?;
        if present.map(|head| head.digest) != expected {
            return Err(Error::Taken);
        }
        self.put_manifest(repository, document, Some(tagging)).await
    }
}

/// Errors of a copy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A registry has failed or refused.
    #[error(transparent)]
    Registry(#[from] crate::Error),
    /// The source lacks this part of the image.
    #[error("the source lacks {0}, or it is damaged there")]
    Missing(String),
    /// The source lacks this entry of an index, and the target has refused the index for this reason.
    #[error("the source lacks the manifest {0} of this index, and the target refuses the index: {1}")]
    SparseIndex(Box<Digest>, Box<Self>),
    /// Nothing of an index would be copied.
    #[error("{NO_PLATFORM}")]
    NoPlatform,
    /// The target has the tag with another digest.
    #[error("the tag exists with another digest, and was left as it is")]
    Taken,
    /// The content cannot be copied, for this reason.
    #[error("{0}")]
    Invalid(String),
    /// A file cannot be read or written.
    #[error("{0}")]
    File(PathBuf, #[source] io::Error),
    /// The bytes of a blob have not arrived from the source.
    #[error("cannot read the blob {0} from the source")]
    Unread(Box<Digest>, #[source] Box<Self>),
    /// An error of another kind of source or target.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    /// True if the line or the other side is down, and the same copy may soon succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Registry(error) => is_transient(error),
            Self::Unread(_, error) => error.is_transient(),
            Self::Missing(_)
            | Self::SparseIndex(..)
            | Self::NoPlatform
            | Self::Taken
            | Self::Invalid(_)
            | Self::File(..)
            | Self::Other(_) => false,
        }
    }
}

impl Document {
    /// Verifies and reads a manifest.
    pub fn new(digest: Digest, media_type: &str, body: Bytes) -> Result<Self, Error> {
        let invalid = |problem: String| Error::Invalid(format!("the manifest {digest} cannot be copied: {problem}"));
        if Digest::of(digest.algorithm(), &body) != digest {
            return Err(invalid("its bytes have another digest".to_owned()));
        }
        let manifest = oci::Manifest::parse_stored(&body, media_type).map_err(|error| invalid(error.to_string()))?;
        Ok(Self { digest, body, manifest })
    }

    /// The manifests that it lists for these platforms; all for an empty list.
    pub fn children_for(&self, platforms: &[platform::Wanted]) -> Vec<Digest> {
        let children = self.manifest.children.iter().map(|child| child.digest);
        if platforms.is_empty() {
            return children.collect();
        }
        let selected = platform::select(&self.body, platforms);
        children.filter(|child| selected.contains(child)).collect()
    }

    /// The image that it is attached to if it has this tag; `None` if it is an image itself.
    pub fn subject_under(&self, tag: &Tag) -> Option<Digest> {
        attachment::subject(tag.as_str(), attachment::Target { digest: self.digest, body: &self.body })
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// A manifest of the same type with other content.
    fn rewritten(&self, json: &serde_json::Value) -> Result<Self, Error> {
        let body = Bytes::from(json.to_string());
        Self::new(crate::registry::digest_of(&body), self.manifest.kind.as_str(), body)
    }

    /// Its entry in an index.
    fn descriptor(&self) -> serde_json::Value {
        let (kind, digest) = (self.manifest.kind.as_str(), self.digest.to_string());
        let mut descriptor = serde_json::json!({"mediaType": kind, "digest": digest, "size": self.body.len()});
        if let Some(artifact_type) = self.manifest.artifact_type.as_ref().filter(|_| self.manifest.subject.is_some()) {
            descriptor["artifactType"] = artifact_type.as_str().into();
        }
        descriptor
    }
}
