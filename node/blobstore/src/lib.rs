//! Storage of blob data: immutable objects under opaque keys that are never reused.
//!
//! One request handler writes each key. Only a repair writes it again, with the same bytes, and must read the object back
//! (`integrity::transfer`).
//! `fs`, `s3`, `cloud` (Azure and Google) and `memory` implement [`BlobStore`], and know nothing about repositories or digests.
//! `bucket` has what `s3` and `cloud` share, and `contract` is the test suite that all must pass. `checksums` protects each MiB of an
//! object, and `blobcache` keeps these blocks in memory and on disk. Read `key` next.

#![cfg(target_os = "linux")]
#![cfg_attr(not(test), warn(unreachable_pub))]
#![allow(missing_docs, reason = "only the server uses this crate, and a comment that repeats a name does not help")]

pub mod blobcache;
mod bucket;
mod budget;
pub mod buffers;
pub mod checksums;
mod cloud;
#[cfg(test)]
mod contract;
pub mod fs;
mod key;
pub mod memory;
mod metrics;
mod open;
mod page_pool;
mod rejections;
mod resumable;
pub mod resume;
pub mod s3;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
mod whole;

pub use budget::Budget;
pub use key::{Key, KeyError};
pub use metrics::{Metrics, Operation};
pub use open::{check, open};
pub use open::{check_driver, connect};
pub use rejections::Rejection;
pub use resumable::{ResumableHasher, StateError};
pub use whole::read_objects;

use async_trait::async_trait;
use bytes::Bytes;
use flotilla_client::parallel::SpareMemory;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use rustix::io::Errno;
use std::{io, ops::Range, sync::Arc, time::Duration};

/// Errors of the blob store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No object exists under the key. If the metadata records the key, the store is damaged or the wrong one.
    #[error("object {key} does not exist")]
    NotFound {
        /// Key of the object.
        key: String,
    },
    /// The store is unreachable, too slow or throttles requests; a later retry may succeed.
    #[error("blob store is unavailable: {context}")]
    Unavailable {
        /// The operation that failed.
        context: String,
        /// Cause.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// The store is full or over quota.
    #[error("blob store is full: {context}")]
    Full {
        /// The operation that failed.
        context: String,
    },
    /// The store rejected the request, and a retry will not help (credentials, bucket, permissions, damaged object).
    #[error("blob store rejected the request: {context}")]
    Refused {
        /// The operation that failed, and the store's message.
        context: String,
        /// Cause.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
}

impl Error {
    /// [`Error::Unavailable`] without a cause.
    pub fn unavailable(context: impl Into<String>) -> Self {
        Self::Unavailable { context: context.into(), source: None }
    }

    /// [`Error::Unavailable`] for a read that the store has accepted and then failed, with an internal error or a broken body.
    pub fn read_fault(context: impl Into<String>) -> Self {
        Self::Unavailable { context: context.into(), source: Some(Box::new(ReadFault)) }
    }

    /// True if the cause may be a damaged object. Timeouts, throttling, failed connections and missing permissions never are.
    pub fn is_read_fault(&self) -> bool {
        let (Self::Unavailable { source: Some(source), .. } | Self::Refused { source: Some(source), .. }) = self else {
            return false;
        };
        let errno = source.downcast_ref::<io::Error>().and_then(Errno::from_io_error);
        // File systems report their own failed checksums and damaged structures with the last two.
        source.is::<ReadFault>() || matches!(errno, Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
    }

    /// [`Error::Unavailable`] for a multipart upload that cannot be completed any more. A new upload may succeed.
    fn upload_lost(context: String) -> Self {
        Self::Unavailable { context, source: Some(Box::new(UploadLost)) }
    }

    /// True if a request may still take effect, or may succeed if it is sent again.
    fn is_uncertain(&self) -> bool {
        let Self::Unavailable { source, .. } = self else { return false };
        !source.as_ref().is_some_and(|source| source.is::<UploadLost>())
    }

    /// [`Error::Refused`] without a cause.
    fn refused(context: impl Into<String>) -> Self {
        Self::Refused { context: context.into(), source: None }
    }
}

/// The cause of an [`Error::read_fault`].
#[derive(Debug, thiserror::Error)]
#[error("the store could not deliver the object")]
struct ReadFault;

/// The cause of an [`Error::upload_lost`].
#[derive(Debug, thiserror::Error)]
#[error("the store no longer has the uploaded parts")]
struct UploadLost;

/// Name of the marker object under the store's root.
pub const MARKER: &str = "flotilla.json";

/// Content of an object, in order. An error ends the stream.
pub type ByteStream = BoxStream<'static, Result<Bytes, Error>>;

/// Result of a delete for one key.
#[derive(Debug)]
pub struct Deleted {
    /// Key of the object.
    pub key: Key,
    /// `Ok`: the store confirmed that the object does not exist (any more).
    pub result: Result<(), Error>,
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its key. Not parsed, because the store may also contain objects that Flotilla did not write.
    pub key: String,
    /// Length in bytes.
    pub length: u64,
}

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Up to 1,000 objects, in byte order of their keys.
    pub objects: Vec<Listed>,
    /// True if more objects follow.
    pub more: bool,
}

/// A file of registry:2.
#[derive(Clone, Debug, Default)]
pub struct OldFile {
    /// Its path in the old tree.
    pub path: String,
    /// Length in bytes.
    pub length: u64,
    /// Time of its last change in Unix milliseconds.
    pub modified_ms: u64,
    /// Set for a file or a folder that cannot be examined: the reason.
    pub flaw: Option<String>,
}

/// An unfinished write: started, but neither finished nor aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// Key of the object being written.
    pub key: Key,
    /// The store's ID of the write.
    pub id: String,
}

/// The way in which a bucket keeps deleted objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldVersions {
    /// The start of all keys in the bucket: empty, or with a trailing slash.
    pub prefix: String,
    /// False if the bucket does not tell whether it keeps them.
    pub is_certain: bool,
    /// Number of days after which a lifecycle rule removes them, if one is known to.
    pub expiry_days: Option<u32>,
}

/// Immutable objects under keys that are never reused.
#[async_trait]
pub trait BlobStore: Send + Sync + 'static {
    /// Size of the largest object that can be written.
    fn object_bytes_max(&self) -> u64 {
        u64::MAX
    }

    /// Starts a write of `key`. No new object is visible under the key before [`ObjectWriter::finish`] is called.
    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error>;

    /// Reads the bytes `range` of an object; fewer if the object is shorter. An object is readable as soon as its write
    /// has finished (strong consistency).
    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error>;

    /// Like [`BlobStore::read`], for a caller that resumes by itself. The stream may break off or stall.
    async fn read_once(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        self.read(key, range).await
    }

    /// The memory for reading an object over several connections; `None` if that is no faster than one read.
    fn memory_for_parallel_reads(&self) -> Option<SpareMemory> {
        None
    }

    /// The store that has the copies of this one's objects, if there is one.
    fn secondary(&self) -> Option<Arc<dyn BlobStore>> {
        None
    }

    /// Reports an object as damaged. Returns true if a second store has one of this length, from which pulls read it until
    /// it is repaired.
    async fn use_copy(&self, _key: &Key, _length: u64) -> bool {
        false
    }

    /// Reports that an object was replaced by its copy, so that it is read from this store again.
    fn record_repair(&self, _key: &Key) {}

    /// False while there are two stores, and one of them lacks this object.
    async fn is_replicated(&self, _key: &Key, _length: u64) -> Result<bool, Error> {
        Ok(true)
    }

    /// Length of the object in bytes; `None` if it does not exist.
    async fn length(&self, key: &Key) -> Result<Option<u64>, Error>;

    /// Deletes up to 1,000 objects. Returns one result per key, in any order. Idempotent.
    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted>;

    /// Lists the objects whose keys start with `prefix` and sort after `after`. `prefix` consists of complete path
    /// segments, each with its trailing slash. `after` must not be a folder without its slash: SeaweedFS would skip that folder.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error>;

    /// Lists unfinished writes under `prefix`, including those of processes that no longer run. The list may be incomplete:
    /// abort its entries and call again. Stores that cannot list unfinished writes return none; they expire them themselves.
    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error>;

    /// True if the store has received no data of this unfinished write. If its key has an object, another write created it.
    async fn has_no_parts(&self, _upload: &Upload) -> Result<bool, Error> {
        Ok(false)
    }

    /// Aborts an unfinished write and removes its data. Do not call it for a write that may have created a recorded object:
    /// in some stores, an abort can delete the finished object.
    async fn abort(&self, upload: &Upload) -> Result<(), Error>;

    /// Removes the empty folders of a prefix that has no objects and will get none.
    async fn tidy(&self, _prefix: &str) -> Result<(), Error> {
        Ok(())
    }

    /// Warnings for operators about settings of the store that delete our objects, or keep deleted ones.
    async fn hazards(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    /// `None` if a deleted object is certainly gone.
    async fn old_versions(&self) -> Option<OldVersions> {
        None
    }

    /// The part of [`BlobStore::hazards`] that deletes our objects, or makes them unreadable.
    async fn harmful_rules(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    /// Writes and deletes `key` with each kind of request that a push and its collection need. `key` must not be that of a blob.
    async fn try_requests(&self, _key: &Key) -> Result<(), Error> {
        Ok(())
    }

    /// True if each request may cost money.
    fn is_billed(&self) -> bool {
        false
    }

    /// Presigned URL of the object, valid for at most `life`; `None` if the store cannot give one.
    async fn presign(&self, _key: &Key, _life: Duration) -> Result<Option<String>, Error> {
        Ok(None)
    }

    /// Content of the marker object; `None` if it does not exist.
    async fn read_marker(&self) -> Result<Option<Bytes>, Error>;

    /// Writes the marker object. The caller has checked that the store may be used.
    async fn write_marker(&self, marker: Bytes) -> Result<(), Error>;

    /// True if the root contains data of registry:2 (`docker/registry/v2/`).
    async fn holds_distribution_layout(&self) -> Result<bool, Error>;

    /// The files of registry:2 below a folder of its tree, in byte order of their paths. `folder` ends with a slash, or is empty.
    fn old_files(&self, _folder: &str) -> BoxStream<'static, Result<OldFile, Error>> {
        stream::empty().boxed()
    }

    /// True if blobs of registry:2 get keys of ours by [`BlobStore::link`]. Otherwise they are used under their old keys.
    fn links(&self) -> bool {
        false
    }

    /// Number of bytes that should be freed because the store is nearly full. It is 0 if the store does not tell its free space.
    async fn shortage(&self) -> Result<u64, Error> {
        Ok(0)
    }

    /// Gives the first object of each pair the second key, too, durably and without a copy.
    async fn link(&self, _pairs: Vec<(Key, Key)>) -> Result<(), Error> {
        Err(Error::refused("this store has no links"))
    }

    /// Driver and location for log lines, without secrets.
    fn describe(&self) -> String;
}

/// The write of an object. Dropping it without [`ObjectWriter::finish`] aborts the write in the background.
#[async_trait]
pub trait ObjectWriter: Send {
    /// Appends bytes; waits while buffers are full (back-pressure).
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error>;

    /// Makes the object durable and visible, and returns its length. After an error the object may or may not exist; its key
    /// must not get other bytes. If the key already had an object of this length, success does not prove that it was replaced.
    async fn finish(self: Box<Self>) -> Result<u64, Error>;

    /// Aborts the write and removes its data.
    async fn abort(self: Box<Self>);
}
