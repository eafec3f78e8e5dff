//! Passes the feed of removed blobs to the blob cache of a member (`blobcache::removals`).

use crate::{
    blobcache::{BlobCache, RemovedObjects},
    checksums::BLOCK,
};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_metadata::{MetadataStore, query::Removals};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

pub struct CacheCleanup {
    pub metadata: Arc<dyn MetadataStore>,
    pub cache: Arc<BlobCache>,
}

impl CacheCleanup {
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Drops one page of the feed.
    pub async fn step(&self) -> anyhow::Result<Report> {
        let before = self.cache.removal_cursor();
        let page = self.metadata.view()?.removals(before.as_ref())?;
        let Some(Removals { cursor, has_gap, copies }) = page else { return Ok(Report::default()) };

        let objects = copies.into_iter().flat_map(|(_, copy)| copy.objects);
        let objects = Vec::from_iter(objects.map(|object| (object.key, object.length.div_ceil(BLOCK))));
        let report = Report { done: objects.len() as u64, more: before.as_ref() != Some(&cursor) };
        self.cache.drop_removed(RemovedObjects { cursor, has_gap, objects }).await;
        Ok(report)
    }
}

#[async_trait]
impl Worker for CacheCleanup {
    const NAME: &'static str = "blob_cache_cleanup";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        self.step().await
    }
}
