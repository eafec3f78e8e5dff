//! Operations of the registry in the terms of the distribution specification: blobs, uploads, manifests, tags, the catalog.
//!
//! Writes store the bytes first and then the metadata. Reads look up the metadata first and then read the bytes. Each operation
//! takes a permission from `auth`, usually a `Grant`. This module does not depend on HTTP, S3 or Raft: it calls [`MetadataStore`]
//! and [`BlobStore`]. Read `read` (consistency) and `uploads` next.

mod blobs;
mod blocks;
pub mod browse;
mod cached;
mod catalog;
mod commits;
mod error;
mod manifests;
mod read;
mod receive;
mod referrers;
mod session;
mod tags;
mod trash;
mod uploads;

pub use blobs::{Blob, Deleted};
pub(crate) use blocks::Renewal;
pub use catalog::Page;
pub use error::{Body, BodyError, Error};
pub use manifests::{Condition, LayerUrls, Manifest, ManifestPut, NewManifest, StoredManifest};
pub use read::Served;
pub use referrers::{Referrer, Referrers};
pub use trash::Selected;
pub(crate) use trash::undelete;
pub use uploads::{Chunk, Committed, Source, Upload};

use crate::{blobstore::BlobStore, lifecycle::Lifecycle, metadata::MetadataStore};
use commits::Commits;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::sync::Semaphore;
use uuid::Uuid;

/// Options set by the operator, and time limits.
#[derive(Clone, Debug)]
pub struct Settings {
    /// True if manifests, tags and blobs may be deleted.
    pub delete: bool,
    /// True if manifests and tags record who changed them, also while events are off.
    pub actors: bool,
    /// True if blob reads may be redirected to a URL of the store.
    pub redirect: bool,
    /// True if an index may list manifests that the repository does not hold.
    pub sparse_indexes: bool,
    /// Allowed URLs of layers that are not stored in the registry.
    pub layer_urls: LayerUrls,
    /// Longest life of an upload session.
    pub upload_age: Duration,
    /// Time after which an upload session without activity ends.
    pub upload_idle: Duration,
    /// Longest pause within a request body; then the body counts as incomplete.
    pub body_idle: Duration,
    /// Time after which an upload must check again that its session is open, before it writes more bytes to the store.
    pub freshness: Duration,
    /// Longest wait of a request for a leader, and for the commit after the last byte of its body.
    pub patience: Duration,
    /// Longest wait of a read by digest for a leader; then it is answered from local state.
    pub degraded_patience: Duration,
    /// Maximum age of the local state that answers reads by digest without a leader.
    pub degraded_age: Duration,
    /// Time limit for the retries of a commit, which continue after its request was answered.
    pub commit_limit: Duration,
    /// Life of a presigned URL of the store.
    pub url_life: Duration,
    /// Maximum number of repositories on one page.
    pub catalog_page: usize,
    /// Maximum number of tags on one page, for clients that request pages.
    pub tags_page: usize,
}

impl Default for Settings {
    fn default() -> Self {
        let hours = |hours: u64| Duration::from_secs(hours * 3_600);
        Self {
            delete: false,
            redirect: true,
            sparse_indexes: false,
            layer_urls: LayerUrls::default(),
            actors: false,
            upload_age: hours(7 * 24),
            upload_idle: hours(6),
            body_idle: Duration::from_secs(300),
            freshness: Duration::from_secs(15),
            patience: Duration::from_secs(20),
            degraded_patience: Duration::from_secs(2),
            degraded_age: hours(4),
            commit_limit: Duration::from_secs(60),
            url_life: Duration::from_secs(15 * 60),
            catalog_page: 1_000,
            tags_page: 100_000,
        }
    }
}

/// The operations of the registry. Cheap to clone.
#[derive(Clone)]
pub struct Registry(Arc<Inner>);

struct Inner {
    metadata: Arc<dyn MetadataStore>,
    blobs: Arc<dyn BlobStore>,
    lifecycle: Lifecycle,
    settings: Settings,
    /// Identifies this process in object keys, so that two processes never create the same key.
    boot_id: String,
    objects: AtomicU64,
    commits: Commits,
    /// Has a permit for each missing object that is looked for again.
    looks: Arc<Semaphore>,
}

impl Registry {
    /// A registry over one metadata store and one blob store. Commits run as tasks of `lifecycle`.
    pub fn new(
        metadata: Arc<dyn MetadataStore>,
        blobs: Arc<dyn BlobStore>,
        lifecycle: Lifecycle,
        settings: Settings,
    ) -> Self {
        let boot_id = Uuid::new_v4().as_simple().to_string();
        let (objects, commits) = (AtomicU64::new(0), Commits::default());
        let looks = Arc::new(Semaphore::new(blobs::LOOKS_MAX));
        Self(Arc::new(Inner { metadata, blobs, lifecycle, settings, boot_id, objects, commits, looks }))
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }
}
