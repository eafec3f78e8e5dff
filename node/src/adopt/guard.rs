//! Keeps the garbage collector of registry:2 and distribution 3 from deleting adopted blobs.
//!
//! That collector deletes each blob in the old tree that no manifest there references, and it knows nothing of this registry's
//! manifests. But it deletes only after it has read all repositories, also with `-m`. The guard is a repository with a revision
//! link that contains no digest, so the collector fails before it deletes anything. A registry:2 that still serves only shows
//! one more name in its catalog.
//!
//! A store needs the guard if blobs are served under their old keys. An adopted directory needs none: the collector removes only
//! the old name of a hard link. The guard is never removed, because a restore can bring old keys back into use.

use crate::{
    integrity::transfer::abort_unfinished,
    storage::marker::{Marker, ensure_ours},
};
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::metadata::OLD_TREE;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// The files below [`Key::OLD_GUARD`]. registry:2 recognizes a repository by `_layers`, and distribution 3 by `_manifests`.
const FILES: [&str; 2] = ["_manifests/revisions/guard/link", "_layers/guard"];
/// Content of each file. It must not be a digest.
const CONTENT: &[u8] = b"Flotilla serves the blobs in this tree. This file keeps garbage-collect from deleting them.\n";
/// Time after which a guard that was found is looked for again.
const RECHECK: Duration = Duration::from_secs(60);

/// Worker that writes the guard into each store that lacks it.
pub(crate) struct CollectorGuard {
    metadata: Arc<dyn MetadataStore>,
    /// [`BlobStore::secondary`] leads from it to the second store.
    primary: Arc<dyn BlobStore>,
    next_check: Instant,
}

impl CollectorGuard {
    /// Time between two looks at the state.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, primary: Arc<dyn BlobStore>) -> Self {
        Self { metadata, primary, next_check: Instant::now() }
    }

    /// Returns the number of written files.
    async fn guard_stores(&self) -> Result<u64> {
        ensure_ours(&*self.metadata, &*self.primary).await?;
        let mut written = write_guard(&*self.primary).await?;

        // After a switch, the bucket of registry:2 is the second store.
        if let Some(secondary) = self.own_secondary().await? {
            written += write_guard(&*secondary).await?;
        }
        Ok(written)
    }

    /// `None` also if the second store is down or belongs to another cluster. The copy reports both.
    async fn own_secondary(&self) -> Result<Option<Arc<dyn BlobStore>>> {
        let record = self.metadata.view()?.cluster()?.store;
        let Some((secondary, record)) = self.primary.secondary().zip(record) else { return Ok(None) };
        let marker = Marker::read(&*secondary).await.ok().flatten();
        Ok(marker.is_some_and(|marker| marker.names_owner_of(&record)).then_some(secondary))
    }
}

#[async_trait]
impl Worker for CollectorGuard {
    const NAME: &'static str = "adoption_guard";

    async fn pass(&mut self, stop: &CancellationToken) -> Result<Report> {
        let is_due = Instant::now() >= self.next_check && uses_old_keys(&self.metadata.view()?)?;
        if !is_due {
            return Ok(Report::default());
        }

        let Some(written) = stop.run_until_cancelled(self.guard_stores()).await else { return Ok(Report::default()) };
        let done = written?;
        self.next_check = Instant::now() + RECHECK;
        Ok(Report { done, more: false })
    }
}

/// True if the state records objects in the old tree, or may still come to record some.
fn uses_old_keys(view: &View) -> Result<bool> {
    let Some(adoption) = view.cluster()?.adoption else { return Ok(false) };
    Ok(adoption.owns_tree || !view.objects(OLD_TREE, None, 1)?.is_empty())
}

/// Writes the files of the guard that `store` lacks, and returns their number. The caller has checked that the store is ours.
pub(super) async fn write_guard(store: &dyn BlobStore) -> Result<u64> {
    let mut written = 0;
    for file in FILES {
        let key = Key::old(&format!("{}{file}", Key::OLD_GUARD))?;
        let is_new = write_if_missing(store, &key).await.with_context(|| {
            let place = store.describe();
            format!("cannot write {key} in {place}, so registry:2's garbage-collect could delete adopted blobs")
        })?;
        written += u64::from(is_new);
    }

    if written > 0 {
        info!("wrote the guard that stops registry:2's garbage-collect in {}", store.describe());
    }
    Ok(written)
}

/// Returns false if the file exists already.
async fn write_if_missing(store: &dyn BlobStore, key: &Key) -> Result<bool> {
    if store.length(key).await?.is_some() {
        return Ok(false);
    }

    // In a directory, the temporary file of an interrupted write would block this one.
    if store.links() {
        abort_unfinished(store, key).await;
    }
    let mut writer = store.writer(key.clone()).await?;
    writer.write(Bytes::from_static(CONTENT)).await?;
    writer.finish().await?;
    Ok(true)
}
