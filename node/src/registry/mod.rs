//! Operations of the registry in the terms of the distribution specification: blobs, uploads, manifests, tags, the catalog.
//!
//! Writes store the bytes first and then the metadata. Reads look up the metadata first and then read the bytes. Each operation
//! takes a permission from `auth`, usually a `Grant`. This module does not depend on HTTP, S3 or Raft: it calls [`MetadataStore`]
//! and [`BlobStore`].
//!
//! - A push is committed in `uploads` (a blob) and `manifests` (a manifest with its tags). `write`, `guards` and `quotas` have the
//!   rules that refuse one.
//! - A pull is served by `manifests` and `blobs`. `read` explains its consistency, and `trust` may block it.
//! - A delete (`blobs`, `deletion`, `trash`) only changes the metadata. The bytes are deleted later, by `crate::gc`.
//!
//! `trust`, `pulls`, `missed`, `merge` and `store_check` each keep their own state, which all clones of a [`Registry`] share.

mod blobs;
pub(crate) mod broken;
mod cached;
mod catalog;
mod commits;
mod damage;
mod deletion;
mod descriptions;
pub(crate) mod documents;
mod early_chunks;
mod error;
mod guards;
mod hashing;
mod large_pulls;
mod manifests;
mod merge;
pub(crate) mod missed;
mod nesting;
pub(crate) mod past_pulls;
mod pulls;
pub(crate) mod pushes;
mod quotas;
mod read;
mod receive;
mod referrers;
mod session;
mod settings;
pub(crate) mod store_check;
mod tags;
pub(crate) mod threads;
mod trash;
pub(crate) mod trust;
mod uploads;
pub(crate) mod walk;
pub(crate) mod workers;
mod write;

pub(crate) use blobs::{Blob, Deleted};
pub(crate) use catalog::Page;
pub(crate) use catalog::list_in_scope;
pub(crate) use deletion::{Deletion, Initiator};
pub(crate) use error::{Body, BodyError, Error};
pub(crate) use large_pulls::LargePull;
pub(crate) use manifests::{Condition, LayerUrls, Manifest, NewManifest, StoredManifest};
pub(crate) use manifests::{foreign_layers, put_command};
pub(crate) use pulls::Puller;
pub(crate) use read::Served;
pub(crate) use referrers::{Referrer, Referrers};
pub(crate) use settings::Settings;
pub(crate) use trash::Selected;
pub(crate) use trust::Objection;
pub(crate) use uploads::new_id;
pub(crate) use uploads::{Chunk, Committed, Source, Upload};
pub(crate) use write::Upstreams;

use crate::retention;
use commits::Commits;
use flotilla_base::lifecycle::Lifecycle;
use flotilla_blobstore::{BlobStore, blobcache::BlobCache, buffers};
use flotilla_metadata::{self as metadata, MetadataStore, View};
use merge::Merges;
use missed::Misses;
use pulls::PullTracker;
use pushes::PushTracker;
use std::sync::{Arc, atomic::AtomicU64};
use store_check::StoreCheck;
use threads::Threads;
use tokio::sync::Semaphore;
use trust::TrustService;
use uuid::Uuid;

/// The operations of the registry. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Registry(Arc<Inner>);

struct Inner {
    metadata: Arc<dyn MetadataStore>,
    blobs: Arc<dyn BlobStore>,
    lifecycle: Lifecycle,
    settings: Settings,
    /// Identifies this process in object keys, so that two processes never create the same key.
    boot_id: String,
    objects: AtomicU64,
    commits: Commits,
    /// Has a permit for each object that is checked after a failed pull.
    rechecks: Arc<Semaphore>,
    /// Has a reservation for each upload that hashes on another thread.
    hash_buffers: buffers::TransferPool,
    merge_queue: merge::MergeQueue,
    large_pulls: large_pulls::LargePulls,
    rules: retention::Latest,
    threads: Threads,
    pulls: PullTracker,
    pushes: PushTracker,
    misses: Misses,
    store_check: StoreCheck,
    trust: Arc<trust::State>,
}

impl Inner {
    /// The copies on this node. A directory needs none, and after a switch the store may be of another kind than at the start.
    fn blob_cache(&self) -> Option<&Arc<BlobCache>> {
        self.settings.blob_cache.as_ref().filter(|_| !self.blobs.links())
    }
}

impl Registry {
    /// The blob cache of this node, even if its store needs none at the moment.
    pub(crate) fn blob_cache(&self) -> Option<&Arc<BlobCache>> {
        self.0.settings.blob_cache.as_ref()
    }

    /// A registry over one metadata store and one blob store. Commits run as tasks of `lifecycle`.
    pub(crate) fn new(
        metadata: Arc<dyn MetadataStore>,
        blobs: Arc<dyn BlobStore>,
        lifecycle: Lifecycle,
        settings: Settings,
    ) -> Self {
        let boot_id = Uuid::new_v4().as_simple().to_string();
        let (objects, commits) = (AtomicU64::new(0), Commits::default());
        let rechecks = Arc::new(Semaphore::new(damage::RECHECKS_MAX));
        let misses = Misses::new(metadata.clone());
        Self(Arc::new(Inner {
            metadata,
            blobs,
            lifecycle,
            settings,
            boot_id,
            objects,
            commits,
            rechecks,
            hash_buffers: hashing::buffer_pool(),
            merge_queue: merge::MergeQueue::default(),
            large_pulls: large_pulls::LargePulls::default(),
            rules: retention::Latest::default(),
            threads: Threads::new(),
            pulls: PullTracker::default(),
            pushes: PushTracker::default(),
            misses,
            store_check: StoreCheck::default(),
            trust: Arc::default(),
        }))
    }

    /// The metadata.
    pub(crate) fn metadata(&self) -> &Arc<dyn MetadataStore> {
        &self.0.metadata
    }

    pub(crate) fn blob_store(&self) -> &dyn BlobStore {
        &*self.0.blobs
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.0.lifecycle
    }

    /// Threads for long reads.
    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    pub(crate) fn trust(&self) -> TrustService {
        TrustService::new(self.clone(), self.0.trust.clone())
    }

    pub(crate) fn pulls(&self) -> &PullTracker {
        &self.0.pulls
    }

    pub(crate) fn pushes(&self) -> &PushTracker {
        &self.0.pushes
    }

    pub(crate) fn misses(&self) -> &Misses {
        &self.0.misses
    }

    pub(crate) fn store_check(&self) -> &StoreCheck {
        &self.0.store_check
    }

    pub(crate) fn merges(&self) -> Merges<'_> {
        Merges { registry: self }
    }

    /// The rules about what is kept in a repository, or in a folder that ends with a slash.
    pub(crate) fn rules(&self, view: &View, repository: &str) -> Result<Arc<retention::Rules>, metadata::Error> {
        self.0.rules.at(view, repository)
    }

    /// The same without the document of any namespace.
    pub(crate) fn policy_rules(&self, view: &View) -> Result<Arc<retention::Rules>, metadata::Error> {
        self.0.rules.of(view)
    }

    /// The settings.
    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }
}
