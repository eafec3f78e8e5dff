//! The limits and habits of a registry's host. All copies of a process share them.

use crate::{Error, error::Refusal};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// A request waits for the end of a pause up to this length. During a longer one, it fails.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Longest pause that a registry can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);
/// Without `Retry-After`, the pause doubles from the first of these to the second.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

static HOSTS: Mutex<BTreeMap<String, Weak<Host>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
pub(super) struct Host {
    pause: Mutex<Option<Pause>>,
    /// True if the last download of a manifest has not ended with a 429.
    has_quota: tokio::sync::Mutex<bool>,
    chunks: Mutex<Chunks>,
    /// The last `OCI-Chunk-Min-Length`.
    stated_chunk: Mutex<Option<u64>>,
    /// True if the last upload that was opened takes its chunks in any order.
    takes_any_order: AtomicBool,
}

#[derive(Clone)]
struct Pause {
    until: Instant,
    length: Duration,
    cause: Refusal,
}

/// The chunks that a host has not refused yet. Small ones come first, because many hosts take less than they state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Chunks {
    #[default]
    Small,
    OfSize(u64),
    Refused,
}

impl Host {
    pub(super) fn at(address: &str) -> Arc<Self> {
        let mut hosts = HOSTS.lock();
        hosts.retain(|_, host| host.strong_count() > 0);
        let host = hosts.get(address).and_then(Weak::upgrade).unwrap_or_default();
        hosts.insert(address.to_owned(), Arc::downgrade(&host));
        host
    }

    /// Waits for the end of a short pause. During a long one, fails with the answer that has caused it.
    pub(super) async fn admit(&self) -> Result<(), Error> {
        let Some(Pause { until, cause, .. }) = self.pause.lock().clone() else { return Ok(()) };
        if until > Instant::now() + WAIT_MAX {
            return Err(Error::Refused(Box::new(cause)));
        }
        sleep_until(until).await;
        Ok(())
    }

    /// Runs the download of a manifest, which registries count against their quotas. Until one has shown that quota is left,
    /// downloads run one at a time, so that many copies at once do not each get a 429.
    pub(super) async fn within_quota<T>(&self, download: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let is_over_quota = |result: &Result<T, Error>| result.as_ref().is_err_and(|error| error.limit().is_some());

        let mut has_quota = self.has_quota.lock().await;
        if !*has_quota {
            let result = download.await;
            *has_quota = !is_over_quota(&result);
            return result;
        }
        drop(has_quota);

        let result = download.await;
        if is_over_quota(&result) {
            *self.has_quota.lock().await = false;
        }
        result
    }

    /// Begins a pause if the error is a 429.
    pub(super) fn note(&self, error: &Error) {
        let Some(cause) = error.limit() else { return };
        let now = Instant::now();
        let mut pause = self.pause.lock();
        let backoff = match &*pause {
            // This request was under way when the pause began.
            Some(last) if last.until > now => return,
            Some(last) if last.until + BACKOFF_MAX > now => (last.length * 2).clamp(BACKOFF_MIN, BACKOFF_MAX),
            Some(_) | None => BACKOFF_MIN,
        };
        let length = cause.retry_after.unwrap_or(backoff).min(PAUSE_MAX);
        *pause = Some(Pause { until: now + length, length, cause: cause.clone() });
    }

    pub(super) fn end_pause(&self) {
        *self.pause.lock() = None;
    }

    pub(super) fn chunks(&self) -> Chunks {
        *self.chunks.lock()
    }

    pub(super) fn states_chunk(&self, bytes: Option<u64>) {
        *self.stated_chunk.lock() = bytes;
    }

    pub(super) fn takes_any_order(&self) -> bool {
        self.takes_any_order.load(Ordering::Relaxed)
    }

    pub(super) fn states_any_order(&self, takes_it: bool) {
        self.takes_any_order.store(takes_it, Ordering::Relaxed);
    }

    pub(super) fn refuses(&self, tried: Chunks) {
        *self.chunks.lock() = match (tried, *self.stated_chunk.lock()) {
            (Chunks::Small, Some(bytes)) => Chunks::OfSize(bytes),
            _ => Chunks::Refused,
        };
    }
}
