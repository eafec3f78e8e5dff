//! The common parts of the drivers for object stores: limits of requests, writes in parts, reads that resume, and listings.
//! A driver supplies the single requests of [`Bucket`]. Read `writer` next.

mod body;
mod pages;
mod reader;
mod writer;

pub(super) use body::{Body, hash};
pub(super) use pages::{Entry, Listing, PAGE, list, old_files};
pub(super) use reader::{read, read_once};
pub(super) use writer::{OBJECT_BYTES_MAX, Writer, trial};

use super::{Budget, Error, Key, Metrics, Operation, budget::Payload};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::lifecycle::Lifecycle;
use flotilla_client::http::Connector;
use futures_util::stream::BoxStream;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use std::{ops::Range, time::Duration};
use tokio::sync::Semaphore;

/// Maximum number of concurrent requests per node, apart from uploads.
const REQUESTS_MAX: usize = 128;
/// Maximum number of concurrent uploads of objects and parts. They have their own limit, so that slow uploads do not delay reads.
const TRANSFERS_MAX: usize = 96;
/// Timeout of a request without a large body, including retries and queueing.
pub(super) const SHORT: Duration = Duration::from_secs(15);
/// Timeout for sending a part or a small object.
pub(super) const TRANSFER: Duration = Duration::from_secs(240);
/// Timeout for joining the parts, and the time for which a failed request to do so is repeated. Some stores copy or hash the whole
/// object first.
pub(super) const COMPLETE: Duration = Duration::from_secs(180);
/// Timeout of one attempt. A part of 16 MiB needs about 280 KiB/s.
pub(super) const ATTEMPT: Duration = Duration::from_secs(60);
/// Attempts per request, without throttled ones. The waits between them double from `BACKOFF`, with jitter.
pub(super) const ATTEMPTS: u32 = 5;
pub(super) const BACKOFF: Duration = Duration::from_millis(100);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(5);
pub(super) const CONNECT: Duration = Duration::from_secs(3);
const IDLE: Duration = Duration::from_secs(20);
const IDLE_MAX: usize = 64;

/// The body of a response. An error says why it broke off.
pub(super) type Content = BoxStream<'static, Result<Bytes, String>>;

/// An upload of several parts that the store has begun.
pub(super) struct Multipart {
    pub(super) id: String,
    /// True if the store expects the CRC-32C of each part.
    pub(super) has_crcs: bool,
}

/// A part that the store has taken.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) number: u16,
    pub(super) tag: String,
    pub(super) crc32c: u32,
}

/// The requests of one kind of store. Each is repeated while that may help. A `path` is a key with the prefix.
#[async_trait]
pub(super) trait Bucket: Send + Sync + 'static {
    fn base(&self) -> &Base;

    /// Begins to read a range that is not empty, and returns the length of the body. `None` if the object ends before the range.
    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<(u64, Content)>, Error>;

    /// Length of an object; `None` if it does not exist.
    async fn head(&self, path: &str) -> Result<Option<u64>, Error>;

    /// Writes a whole object.
    async fn put(&self, path: &str, payload: &Payload) -> Result<(), Error>;

    /// Begins an object of several parts.
    async fn create(&self, path: &str) -> Result<Multipart, Error>;

    /// Writes a part, and returns its tag. The first one has the number 1.
    async fn put_part(&self, path: &str, upload: &Multipart, number: u16, payload: &Payload) -> Result<String, Error>;

    /// Joins the parts, in this order.
    async fn complete(&self, path: &str, upload: &Multipart, parts: Vec<Part>) -> Result<(), Error>;

    /// Gives up an upload.
    async fn cancel(&self, path: &str, id: &str) -> Result<(), Error>;

    /// One page of the paths that begin with `under` and sort after `after`. `token` is that of the page before.
    async fn page(&self, under: &str, after: Option<&str>, token: Option<&str>) -> Result<Listing, Error>;
}

/// The root and the limits of a store.
pub(super) struct Base {
    /// Prefix of all keys: empty, or with a trailing slash.
    pub(super) prefix: String,
    pub(super) budget: Budget,
    pub(super) lifecycle: Lifecycle,
    pub(super) metrics: Metrics,
    requests: Semaphore,
    transfers: Semaphore,
}

impl Base {
    pub(super) fn new(root: &str, budget: Budget, lifecycle: Lifecycle, metrics: Metrics) -> Self {
        let root = root.trim_matches('/');
        let prefix = if root.is_empty() { String::new() } else { format!("{root}/") };
        let (requests, transfers) = (Semaphore::new(REQUESTS_MAX), Semaphore::new(TRANSFERS_MAX));
        Self { prefix, budget, lifecycle, metrics, requests, transfers }
    }

    pub(super) fn path(&self, key: &Key) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Sends a request as soon as the concurrency limit allows. `limit` is the timeout for waiting, sending and retries together.
    pub(super) async fn send<T>(
        &self,
        operation: Operation,
        limit: Duration,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limited = async {
            let all = async {
                let queue = match operation {
                    Operation::Put | Operation::Part => &self.transfers,
                    _ => &self.requests,
                };
                let _turn = queue.acquire().await.expect("never closed");
                request.await
            };
            tokio::time::timeout(limit, all).await.unwrap_or_else(|_| {
                Err(Error::unavailable(format!("{operation:?} took longer than {} s", limit.as_secs())))
            })
        };
        self.metrics.time(operation, limited).await
    }
}

/// A pool of connections to a store.
pub(super) fn pool<B: http_body::Body<Data = Bytes> + Send>(connector: &Connector) -> Client<Connector, B> {
    let mut pool = Client::builder(TokioExecutor::new());
    pool.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE).pool_max_idle_per_host(IDLE_MAX);
    pool.build(connector.clone())
}

/// An error and its causes as one line.
pub(super) fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut texts: Vec<_> =
        std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}
