//! The primary store as a [`BlobStore`]. Each request goes to the store that has this role when the request begins.

use super::{Pair, Stores};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_blobstore::{
    BlobStore, ByteStream, Deleted, Error, Key, ObjectWriter, OldFile, OldVersions, Page, Upload,
};
use flotilla_client::parallel::SpareMemory;
use futures_util::stream::BoxStream;
use std::{ops::Range, sync::Arc, time::Duration};

pub(super) struct Primary {
    pub(super) stores: Stores,
    /// True if reads may use the second store.
    pub(super) falls_back: bool,
}

impl Primary {
    fn fallback(&self) -> Option<Pair> {
        if self.falls_back { self.stores.pair() } else { None }
    }
}

#[async_trait]
impl BlobStore for Primary {
    fn object_bytes_max(&self) -> u64 {
        let second = self.stores.pair().map_or(u64::MAX, |pair| pair.secondary.object_bytes_max());
        self.stores.current().object_bytes_max().min(second)
    }

    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error> {
        self.stores.current().writer(key).await
    }

    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        match self.fallback() {
            Some(pair) => self.stores.read_either(pair, key, range).await,
            None => self.stores.current().read(key, range).await,
        }
    }

    fn memory_for_parallel_reads(&self) -> Option<SpareMemory> {
        self.stores.current().memory_for_parallel_reads()
    }

    fn secondary(&self) -> Option<Arc<dyn BlobStore>> {
        Some(self.stores.pair()?.secondary)
    }

    async fn use_copy(&self, key: &Key, length: u64) -> bool {
        match self.stores.pair() {
            Some(pair) => self.stores.prefer_secondary(&pair, key, length).await,
            None => false,
        }
    }

    fn record_repair(&self, key: &Key) {
        self.stores.forget_damage(key);
        self.stores.repairs().inc();
    }

    async fn is_replicated(&self, key: &Key, length: u64) -> Result<bool, Error> {
        let Some(pair) = self.stores.pair() else { return Ok(true) };
        // After a switch, it may be the first one that lacks it.
        Ok(pair.secondary.length(key).await? == Some(length) && pair.primary.length(key).await? == Some(length))
    }

    async fn length(&self, key: &Key) -> Result<Option<u64>, Error> {
        self.stores.current().length(key).await
    }

    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted> {
        self.stores.current().delete(keys).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        self.stores.current().list(prefix, after).await
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        self.stores.current().uploads(prefix).await
    }

    async fn has_no_parts(&self, upload: &Upload) -> Result<bool, Error> {
        self.stores.current().has_no_parts(upload).await
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        self.stores.current().abort(upload).await
    }

    async fn tidy(&self, prefix: &str) -> Result<(), Error> {
        self.stores.current().tidy(prefix).await
    }

    async fn hazards(&self) -> Result<Vec<String>, Error> {
        self.stores.current().hazards().await
    }

    async fn old_versions(&self) -> Option<OldVersions> {
        self.stores.current().old_versions().await
    }

    async fn harmful_rules(&self) -> Result<Vec<String>, Error> {
        self.stores.current().harmful_rules().await
    }

    async fn try_requests(&self, key: &Key) -> Result<(), Error> {
        self.stores.current().try_requests(key).await
    }

    fn is_billed(&self) -> bool {
        self.stores.current().is_billed()
    }

    /// A redirected client would find a missing object before this node does. So with a second store, the node looks first.
    async fn presign(&self, key: &Key, life: Duration) -> Result<Option<String>, Error> {
        let Some(pair) = self.fallback() else { return self.stores.current().presign(key, life).await };
        let url = pair.primary.presign(key, life).await;
        if matches!(url, Ok(None)) || self.stores.needs_secondary(&pair, key).await { Ok(None) } else { url }
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        self.stores.read_marker().await
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        self.stores.current().write_marker(marker).await
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        self.stores.current().holds_distribution_layout().await
    }

    fn old_files(&self, folder: &str) -> BoxStream<'static, Result<OldFile, Error>> {
        self.stores.current().old_files(folder)
    }

    fn links(&self) -> bool {
        self.stores.current().links()
    }

    async fn shortage(&self) -> Result<u64, Error> {
        self.stores.current().shortage().await
    }

    async fn link(&self, pairs: Vec<(Key, Key)>) -> Result<(), Error> {
        self.stores.current().link(pairs).await
    }

    fn describe(&self) -> String {
        self.stores.current().describe()
    }
}
