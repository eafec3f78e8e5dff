//! A client gets bytes straight from the upstream if the running download cannot supply them soon: because they lie far ahead of it,
//! as the end of a layer does for a lazy pull, or because its file is too small for the blob, and has lost them again.
//!
//! These bytes are never stored. No digest covers a range of them, so its client must verify it.

use super::{Arriving, Kind, downloads::Phase};
use bytes::Bytes;
use flotilla_blobstore::{self as blobstore, ByteStream};
use flotilla_client::{parallel::LARGE_LAYER, registry::Blob};
use flotilla_proto::oci::Hasher;
use futures_util::{StreamExt as _, TryStreamExt as _, future::ready};
use std::{ops::Range, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, sleep_until},
};

/// Maximum number of such requests at once, for short ranges and again for long ones, and their largest size in bytes.
const REQUESTS_MAX: usize = 16;
const REQUEST_BYTES_MAX: u64 = 64 << 20;
/// A range up to this size is far if `FAR_FOR_SHORT` bytes before it are missing. A longer one, such as a part of a client with
/// several connections, waits for all bytes that the download may be fetching already.
const SHORT_BYTES_MAX: u64 = 4 << 20;
const FAR_FOR_SHORT: u64 = 256 << 10;
const FAR_FOR_LONG: u64 = LARGE_LAYER;
/// Nothing is fetched in this time after the start of a download. Most blobs have arrived by then.
const HEAD_START: Duration = Duration::from_millis(250);
/// Time after which a client that waits for its turn looks at the download again.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The rights to such requests. Slow clients of long ranges cannot use up those of lazy pulls.
pub(super) struct RangeTurns {
    short: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

impl Default for RangeTurns {
    fn default() -> Self {
        Self { short: Arc::new(Semaphore::new(REQUESTS_MAX)), long: Arc::new(Semaphore::new(REQUESTS_MAX)) }
    }
}

fn is_short(range: &Range<u64>) -> bool {
    range.end - range.start <= SHORT_BYTES_MAX
}

/// The requests of one client to the upstream.
#[derive(Default)]
pub(super) struct Shortcut {
    running: Option<Box<(Blob, OwnedSemaphorePermit)>>,
    /// True once the upstream has failed, or has ignored a range. The client then waits for the download.
    has_failed: bool,
}

impl Arriving {
    /// Like [`Arriving::read`], but does not wait for bytes that the upstream can send sooner.
    pub(crate) fn read_soon(&self, range: Range<u64>) -> ByteStream {
        let may_fetch_again = self.spool.upgrade().is_some_and(|spool| !spool.can_hold(self.size()));
        let needs_own_hash = may_fetch_again && range == (0..self.size());
        let bytes = self.read_with(range, Some(Shortcut::default()));
        if needs_own_hash { self.verify(bytes) } else { bytes }
    }

    /// True if [`Arriving::read_soon`] would ask the upstream for the start of this range.
    pub(crate) fn needs_shortcut(&self, range: &Range<u64>) -> bool {
        let is_running = matches!(*self.phase.borrow(), Phase::Arriving(_));
        let Some(spool) = self.spool.upgrade().filter(|_| is_running) else { return false };

        let readable = spool.readable();
        let far = if is_short(range) { FAR_FOR_SHORT } else { FAR_FOR_LONG };
        range.start < readable.start || range.start > readable.end.saturating_add(far)
    }

    /// Fails in place of the last piece unless the whole blob has its digest.
    fn verify(&self, bytes: ByteStream) -> ByteStream {
        let (digest, mut left) = (self.digest, self.size());
        let mut hasher = Hasher::new(digest.algorithm());
        let check = move |piece: Bytes| {
            hasher.update(&piece);
            left = left.saturating_sub(piece.len() as u64);
            let is_wrong = left == 0 && hasher.clone().finish() != digest;
            let error =
                || blobstore::Error::unavailable(format!("the upstream has sent wrong bytes for blob {digest}"));
            ready(if is_wrong { Err(error()) } else { Ok(piece) })
        };
        bytes.and_then(check).boxed()
    }

    /// Waits for the right to a request. `None` if the range needs none, or no longer does.
    async fn turn_for(&self, range: &Range<u64>) -> Option<OwnedSemaphorePermit> {
        if !self.needs_shortcut(range) {
            return None;
        }
        let turn = async {
            sleep_until(self.since + HEAD_START).await;
            let RangeTurns { short, long } = &self.proxy.0.ranges;
            let turns = if is_short(range) { short } else { long };
            turns.clone().acquire_owned().await.ok()
        };
        let download_catches_up = async {
            while self.needs_shortcut(range) {
                sleep(LOOK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = download_catches_up => None,
            turn = turn => turn,
        }
    }
}

impl Shortcut {
    /// The first bytes of `rest`; `None` if the caller should take them from the download.
    pub(super) async fn next(&mut self, arriving: &Arriving, rest: &Range<u64>) -> Option<Bytes> {
        while !self.has_failed {
            let Some(running) = &mut self.running else {
                let turn = Box::pin(arriving.turn_for(rest)).await?;
                self.running = Box::pin(open(arriving, rest)).await.map(|blob| Box::new((blob, turn)));
                self.has_failed = self.running.is_none();
                continue;
            };
            match running.0.chunk().await {
                Ok(Some(bytes)) => {
                    arriving.proxy.0.parts.metrics.pulled(Kind::Blob, bytes.len() as u64);
                    return Some(bytes);
                }
                ended => *self = Self { running: None, has_failed: ended.is_err() },
            }
        }
        None
    }
}

/// Requests the start of `rest`. `None` unless the upstream sends just that.
async fn open(arriving: &Arriving, rest: &Range<u64>) -> Option<Blob> {
    let range = rest.start..rest.end.min(rest.start + REQUEST_BYTES_MAX);
    let upstream = arriving.proxy.upstream(&arriving.image);
    let (blob, _) = upstream.blob(&arriving.image, &arriving.digest, Some(range)).await.ok()?;
    (!blob.is_skipping() && blob.size.is_none_or(|size| size == arriving.size())).then_some(blob)
}
