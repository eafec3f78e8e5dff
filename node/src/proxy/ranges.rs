//! Ranges that a download will not reach soon are fetched by themselves. Lazy pulls begin with the end of a layer.

use super::{Arriving, Kind};
use flotilla_blobstore::ByteStream;
use futures_util::{StreamExt as _, stream};
use std::{ops::Range, time::Duration};
use tokio::time::timeout;

/// Maximum number of such ranges at once, and the largest one in bytes. They are held in memory.
pub(super) const RANGES_MAX: usize = 8;
const BYTES_MAX: u64 = 16 << 20;
/// A range is far if this many bytes before it are still missing after this time.
const FAR: u64 = 256 << 10;
const HEAD_START: Duration = Duration::from_millis(250);
/// Longest wait for one of the others to end.
const TURN_MAX: Duration = Duration::from_secs(5);

impl Arriving {
    /// Like [`Arriving::read`], but does not wait for a range that is far ahead. No digest covers its bytes then.
    pub(crate) fn read_soon(&self, range: Range<u64>) -> ByteStream {
        if !self.fetches_ahead(&range) {
            return self.read(range);
        }
        let arriving = self.clone();
        let open = async move { arriving.fetch(range.clone()).await.unwrap_or_else(|| arriving.read(range)) };
        stream::once(open).flatten().boxed()
    }

    /// True if [`Arriving::read_soon`] would try to fetch this range by itself.
    pub(crate) fn fetches_ahead(&self, range: &Range<u64>) -> bool {
        range.end - range.start <= BYTES_MAX && self.is_far(range.start)
    }

    fn is_far(&self, at: u64) -> bool {
        self.spool.upgrade().is_some_and(|spool| spool.released().saturating_add(FAR) < at)
    }

    /// The bytes from the upstream. `None` if they are no longer far, or if it does not send them.
    async fn fetch(&self, range: Range<u64>) -> Option<ByteStream> {
        let (inner, upstream) = (&self.proxy.0, self.proxy.upstream(&self.image));
        timeout(HEAD_START, self.stored()).await.err()?;
        let turn = timeout(TURN_MAX, inner.ranges.clone().acquire_owned()).await.ok()?.ok();
        let turn = turn.filter(|_| self.is_far(range.start))?;
        let mut blob = upstream.blob(&self.image, &self.digest, Some(range.clone())).await.ok()?;
        if blob.is_skipping() || blob.size.is_some_and(|size| size != self.size()) {
            return None;
        }
        let mut pieces = Vec::new();
        while let Some(bytes) = blob.chunk().await.ok()? {
            inner.parts.metrics.pulled(Kind::Blob, bytes.len() as u64);
            pieces.push(Ok(bytes));
        }
        Some(
            stream::iter(pieces)
                .inspect(move |_| {
                    let _held = &turn;
                })
                .boxed(),
        )
    }
}
