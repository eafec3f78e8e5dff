//! Objects in an S3-compatible bucket.
//!
//! Requirements: strong read-after-write consistency per key, CompleteMultipartUpload that checks ETags, idempotent deletes,
//! ranged and presigned GET. Listings must be in byte order; this is checked. Not required: conditional writes, an idempotent
//! CompleteMultipartUpload, or an AbortMultipartUpload that is final. Read `objects` next.

mod body;
mod checksums;
mod client;
mod error;
mod hazards;
mod keys;
mod objects;
mod requests;
mod retries;
mod transport;
mod uploads;

use super::{
    BlobStore, Budget, ByteStream, Deleted, Error, Key, MARKER, Metrics, ObjectWriter, OldFile, OldVersions, Operation,
    Page, Upload,
    bucket::{self, Base, Bucket as _, SHORT},
};
use async_trait::async_trait;
use aws_sdk_s3::{
    Client,
    presigning::PresigningConfig,
    primitives::SdkBody,
    types::{Delete, ObjectIdentifier},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use error::map;
use flotilla_base::{config, lifecycle::Lifecycle};
use flotilla_client::parallel::SpareMemory;
use flotilla_proto::metadata::OLD_TREE;
use futures_util::{future::join_all, stream::BoxStream};
use md5::{Digest as _, Md5};
use rand::seq::SliceRandom as _;
use std::{
    collections::HashMap,
    ops::Range,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

/// Timeout of a DeleteObjects request, including retries and queueing.
const DELETE: Duration = Duration::from_secs(60);
/// Maximum number of keys per DeleteObjects request.
const DELETE_MAX: usize = 1000;
/// Concurrent DeleteObject requests, if the store does not support DeleteObjects.
const SINGLY: usize = 16;
/// Shortest life of the keys that sign a redirect. With less, the node sends the bytes itself.
const URL_LIFE_MIN: Duration = Duration::from_secs(60);

/// Blob store in an S3 bucket.
#[derive(Clone)]
pub struct S3(Arc<Shared>);

struct Shared {
    client: Client,
    /// Signs the URLs that clients are redirected to.
    signer: Client,
    keys: keys::Keys,
    config: config::S3,
    base: Base,
    /// See `checksums`.
    uses_crcs: AtomicBool,
}

impl S3 {
    /// Creates the store for `config.bucket`. Sends no request to the bucket yet.
    pub fn open(config: config::S3, budget: Budget, lifecycle: Lifecycle, metrics: Metrics) -> Result<Self, Error> {
        let (client, keys) = client::client(&config, metrics.clone())?;
        let signer = match &config.redirect_endpoint {
            Some(url) => client::leading_to(&client, url, config.secure),
            None => client.clone(),
        };
        let base = Base::new(&config.root_directory, budget, lifecycle, metrics);
        Ok(Self(Arc::new(Shared { client, signer, keys, config, base, uses_crcs: AtomicBool::new(false) })))
    }
}

impl Shared {
    async fn delete_batch(&self, keys: Vec<Key>) -> Vec<Deleted> {
        let identify = |key| ObjectIdentifier::builder().key(self.base.path(key)).build();
        let request = async {
            let objects = keys.iter().map(identify).collect::<Result<Vec<_>, _>>();
            let delete = objects.and_then(|objects| Delete::builder().set_objects(Some(objects)).build());
            let delete = delete.map_err(|error| Error::refused(format!("DeleteObjects: {error}")))?;
            let request = self.client.delete_objects().bucket(&self.config.bucket).delete(delete);
            request.send().await.map_err(|error| map(error, "DeleteObjects in", &self.base.prefix))
        };
        let answer = match self.base.send(Operation::Delete, DELETE, request).await {
            Ok(answer) => answer,
            // Some stores do not support DeleteObjects, or require a different checksum than the SDK sends.
            Err(Error::Refused { .. } | Error::NotFound { .. }) => return self.delete_singly(keys).await,
            Err(error) => {
                let result = |key| Deleted { key, result: Err(Error::unavailable(error.to_string())) };
                return keys.into_iter().map(result).collect();
            }
        };
        let mut results: HashMap<&str, Result<(), Error>> = HashMap::new();
        results.extend(answer.deleted().iter().filter_map(|one| Some((one.key()?, Ok(())))));
        for one in answer.errors() {
            let (code, message) = (one.code().unwrap_or_default(), one.message().unwrap_or_default());
            let Some(path) = one.key() else { continue };
            let result = if code == "NoSuchKey" {
                Ok(())
            } else {
                Err(error::by_code(code, None, format!("DELETE {path}: {code} {message}")))
            };
            results.insert(path, result);
        }
        let unnamed = |path: &str| Err(Error::unavailable(format!("DELETE {path}: missing in the store's response")));
        let named = |key: Key| {
            let path = self.base.path(&key);
            Deleted { result: results.remove(path.as_str()).unwrap_or_else(|| unnamed(&path)), key }
        };
        keys.into_iter().map(named).collect()
    }

    /// Deletes objects one by one. If the store rejects the whole first batch, the others are not tried.
    async fn delete_singly(&self, mut keys: Vec<Key>) -> Vec<Deleted> {
        // Random order, so that objects which are always rejected do not come first every time.
        keys.shuffle(&mut rand::rng());
        let mut deleted: Vec<Deleted> = Vec::with_capacity(keys.len());
        for part in keys.chunks(SINGLY) {
            let refused = |one: &Deleted| matches!(one.result, Err(Error::Refused { .. }));
            if !deleted.is_empty() && deleted.iter().all(refused) {
                let result = |key: &Key| Err(Error::refused(format!("DELETE {key}: the store rejects deletes")));
                deleted.extend(part.iter().map(|key| Deleted { key: key.clone(), result: result(key) }));
                continue;
            }
            deleted.extend(join_all(part.iter().map(|key| self.delete_one(key.clone()))).await);
        }
        deleted
    }

    async fn delete_one(&self, key: Key) -> Deleted {
        let path = self.base.path(&key);
        let request = self.client.delete_object().bucket(&self.config.bucket).key(&path).send();
        let answer = async { request.await.map(drop).map_err(|error| map(error, "DELETE", &path)) };
        let result = match self.base.send(Operation::Delete, SHORT, answer).await {
            // A store answers 204 also for a missing object. The 404 may come from a proxy, so check.
            Err(Error::NotFound { .. }) => match self.head(&path).await {
                Ok(None) => Ok(()),
                Ok(Some(_)) => Err(Error::unavailable(format!("DELETE {path}: status 404, but the object exists"))),
                Err(error) => Err(error),
            },
            other => other,
        };
        Deleted { key, result }
    }
}

#[async_trait]
impl BlobStore for S3 {
    fn object_bytes_max(&self) -> u64 {
        bucket::OBJECT_BYTES_MAX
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
        let mut deleted = Vec::with_capacity(keys.len());
        for batch in keys.chunks(DELETE_MAX) {
            deleted.extend(self.0.delete_batch(batch.to_vec()).await);
        }
        deleted
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        bucket::list(&*self.0, prefix, after).await
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        self.0.uploads(prefix).await
    }

    async fn has_no_parts(&self, upload: &Upload) -> Result<bool, Error> {
        self.0.has_no_parts(upload).await
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        self.0.abort(upload).await
    }

    async fn hazards(&self) -> Result<Vec<String>, Error> {
        self.0.hazards().await
    }

    async fn old_versions(&self) -> Option<OldVersions> {
        self.0.old_versions().await
    }

    async fn harmful_rules(&self) -> Result<Vec<String>, Error> {
        self.0.harmful_rules().await
    }

    async fn try_requests(&self, key: &Key) -> Result<(), Error> {
        bucket::trial(self.0.clone(), key).await?;
        self.0.try_crcs(&self.0.base.path(key)).await;
        self.0.delete_one(key.clone()).await.result
    }

    fn is_billed(&self) -> bool {
        true
    }

    async fn presign(&self, key: &Key, life: Duration) -> Result<Option<String>, Error> {
        // A URL ends with its keys.
        let left = keys::life(&self.0.keys.get().await.map_err(Error::unavailable)?).unwrap_or(Duration::MAX);
        if left < URL_LIFE_MIN {
            return Ok(None);
        }
        let life = life.min(left);
        let terms = PresigningConfig::expires_in(life).map_err(|error| Error::refused(format!("presign: {error}")))?;
        let path = self.0.base.path(key);
        let request = self.0.signer.get_object().bucket(&self.0.config.bucket).key(&path);
        let signed = async { request.presigned(terms).await.map_err(|error| map(error, "presign", &path)) };
        Ok(Some(self.0.base.metrics.time(Operation::Presign, signed).await?.uri().to_owned()))
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        let path = format!("{}{MARKER}", self.0.base.prefix);
        let request = self.0.client.get_object().bucket(&self.0.config.bucket).key(&path).send();
        let answer = async {
            let found = request.await.map_err(|error| map(error, "GET", &path))?;
            let bytes = found.body.collect().await;
            Ok(bytes.map_err(|error| Error::unavailable(format!("GET {path}: {error}")))?.into_bytes())
        };
        match self.0.base.send(Operation::Read, SHORT, answer).await {
            Ok(marker) => Ok(Some(marker)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        let path = format!("{}{MARKER}", self.0.base.prefix);
        let request =
            self.0.put_object(&path, "application/json").content_md5(BASE64_STANDARD.encode(Md5::digest(&marker)));
        let request = request.body(SdkBody::from(marker).into()).send();
        let answer = async { request.await.map(drop).map_err(|error| map(error, "PUT", &path)) };
        self.0.base.send(Operation::Put, SHORT, answer).await
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        Ok(!self.list(OLD_TREE, None).await?.objects.is_empty())
    }

    fn old_files(&self, folder: &str) -> BoxStream<'static, Result<OldFile, Error>> {
        bucket::old_files(self.0.clone(), folder)
    }

    fn describe(&self) -> String {
        let config = &self.0.config;
        let place = config.region_endpoint.as_deref().unwrap_or(&config.region);
        format!("s3 bucket {} at {place}, root /{}", config.bucket, self.0.base.prefix.trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests;
