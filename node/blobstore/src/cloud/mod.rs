//! Objects in Azure Blob Storage or Google Cloud Storage, by the crate `object_store`.
//!
//! The crate builds requests, reads responses and fetches tokens. Connections, limits and retries are ours. It cannot list
//! unfinished uploads or read the settings of a bucket. Read `objects` next.

mod azure;
mod failure;
mod gcs;
mod objects;
mod tokens;
mod transport;

pub(super) use gcs::client as gcs_client;

use super::{
    BlobStore, ByteStream, Deleted, Error, Key, MARKER, ObjectWriter, OldFile, OldVersions, Operation, Page, Upload,
    bucket::{self, Base, Bucket as _},
};
use async_trait::async_trait;
use bytes::Bytes;
use failure::Failure;
use flotilla_client::parallel::SpareMemory;
use flotilla_proto::metadata::OLD_TREE;
use futures_util::{future::join_all, stream::BoxStream};
use http::Method;
use object_store::{ObjectStore, RetryConfig, list::PaginatedListStore, multipart::MultipartStore, signer::Signer};
use parking_lot::Mutex;
use std::{ops::Range, sync::Arc, time::Duration};
use tokio::time::Instant;
use url::Url;

/// Concurrent requests that delete. Each deletes one object, which neither service charges for.
const DELETES: usize = 32;
/// Longest wait for the signature of a redirect, which can need a request.
const SIGN: Duration = Duration::from_secs(3);
/// Time without redirects after a signature has failed.
const UNSIGNED: Duration = Duration::from_secs(60);

/// The client of one bucket or container.
trait Service: ObjectStore + MultipartStore + PaginatedListStore + Signer {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore + Signer> Service for T {}

/// Blob store in Azure or at Google.
#[derive(Clone)]
pub(super) struct Cloud(Arc<Shared>);

struct Shared {
    base: Base,
    service: Box<dyn Service>,
    /// `None` for Google.
    container: Option<azure::Container>,
    /// Finishes a URL that the crate has signed; `None` if the store would refuse it.
    redirect: Option<fn(Url) -> Url>,
    /// Time at which a signature has last failed.
    unsigned: Mutex<Option<Instant>>,
    description: String,
}

/// The crate's own retries do not tell a store that throttles from one that fails.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// A variable that is not empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[async_trait]
impl BlobStore for Cloud {
    fn object_bytes_max(&self) -> u64 {
        bucket::OBJECT_BYTES_MAX
    }

    /// Versioning and soft deletion are settings of the account or the bucket, which the object API does not show.
    async fn old_versions(&self) -> Option<OldVersions> {
        Some(OldVersions { prefix: self.0.base.prefix.clone(), is_certain: false, expiry_days: None })
    }

    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error> {
        Ok(self.0.base.metrics.rejections.observe(bucket::Writer::new(self.0.clone(), &key)))
    }

    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        bucket::read(self.0.clone(), key, range).await
    }

    fn memory_for_parallel_reads(&self) -> Option<SpareMemory> {
        Some(self.0.base.budget.spare_memory().clone())
    }

    async fn read_once(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        bucket::read_once(self.0.clone(), key, range).await
    }

    async fn length(&self, key: &Key) -> Result<Option<u64>, Error> {
        self.0.head(&self.0.base.path(key)).await
    }

    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted> {
        let mut deleted: Vec<Deleted> = Vec::with_capacity(keys.len());
        let mut is_away = false;
        for round in keys.chunks(DELETES) {
            let results = join_all(round.iter().map(async |key| match is_away {
                true => Err(Error::unavailable(format!("DELETE {key}: the deletes before it have failed"))),
                false => self.0.delete(key).await,
            }));
            let results = results.await;
            is_away = results.iter().all(|result| matches!(result, Err(Error::Unavailable { .. })));
            deleted.extend(round.iter().cloned().zip(results).map(|(key, result)| Deleted { key, result }));
        }
        deleted
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        bucket::list(&*self.0, prefix, after).await
    }

    async fn uploads(&self, _prefix: &str) -> Result<Vec<Upload>, Error> {
        Ok(Vec::new())
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        self.0.cancel(&self.0.base.path(&upload.key), &upload.id).await
    }

    async fn try_requests(&self, key: &Key) -> Result<(), Error> {
        // Two old trees would make all adopted blobs unreadable.
        self.0.slash(OLD_TREE).await?;
        bucket::trial(self.0.clone(), key).await?;
        self.0.delete(key).await
    }

    fn is_billed(&self) -> bool {
        true
    }

    /// An identity may lack the permission to sign. Then the node sends the bytes itself.
    async fn presign(&self, key: &Key, life: Duration) -> Result<Option<String>, Error> {
        let is_paused = self.0.unsigned.lock().is_some_and(|failed| failed.elapsed() < UNSIGNED);
        let Some(finish) = self.0.redirect.filter(|_| !is_paused) else { return Ok(None) };
        let path = self.0.base.path(key);
        let (service, location) = self.0.locate(&path).await?;
        let signed = async {
            let signed = service.signed_url(Method::GET, &location, life).await;
            signed.map_err(|error| Failure::of(&error).into_error("SIGN", &path))
        };
        match self.0.base.send(Operation::Presign, SIGN, signed).await {
            Ok(url) => Ok(Some(finish(url).into())),
            Err(error) => {
                if self.0.unsigned.lock().replace(Instant::now()).is_none_or(|failed| failed.elapsed() >= UNSIGNED) {
                    tracing::warn!("cannot sign a redirect, so this node sends blobs itself for a minute: {error}");
                }
                Ok(None)
            }
        }
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        self.0.get_small(&format!("{}{MARKER}", self.0.base.prefix)).await
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        self.0.put_small(&format!("{}{MARKER}", self.0.base.prefix), marker).await
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        Ok(!self.list(OLD_TREE, None).await?.objects.is_empty())
    }

    fn old_files(&self, folder: &str) -> BoxStream<'static, Result<OldFile, Error>> {
        bucket::old_files(self.0.clone(), folder)
    }

    fn describe(&self) -> String {
        format!("{}, root /{}", self.0.description, self.0.base.prefix.trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests;
