//! The bytes of a blob on their way: counted, and at most at a given rate.

use super::{Error, Source};
use bytes::Bytes;
use flotilla_proto::oci::{Digest, RepositoryName};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// Largest piece in bytes if there is a rate, so that no connection is silent for long.
const PIECE_BYTES_MAX: usize = 32 << 10;
/// Time that a stream may catch up after it was woken late.
const BURST: Duration = Duration::from_millis(100);

/// The work of a [`super::Copier`] so far.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Totals {
    /// Bytes that were sent, including repeated ones.
    pub bytes: u64,
    /// Size of the blobs that were found to be missing.
    #[serde(skip)]
    pub wanted: u64,
    /// Blobs that were sent.
    pub sent: u64,
    /// Blobs that the target had in another repository.
    pub mounted: u64,
    /// Blobs that the target had.
    pub present: u64,
    /// Signatures and other referrers that were copied.
    pub attachments: u64,
    /// Tags of cosign that were left, because the target has other signatures under them.
    pub kept: u64,
}

/// Counts and paces all streams of a copier.
pub struct Meter {
    totals: Mutex<Totals>,
    /// Bytes per second, and the time at which the next ones may go.
    pace: Option<(u64, Mutex<Instant>)>,
}

/// A blob that a target can read from its source, also in parts and several times.
pub struct Feed<'a> {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    source: &'a dyn Source,
    repository: &'a RepositoryName,
    meter: Arc<Meter>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    pieces: AtomicU64,
    failure: Mutex<Option<Error>>,
}

impl Meter {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self { totals: Mutex::default(), pace: rate.map(|rate| (rate.max(1), Mutex::new(Instant::now()))) }
    }

    /// The counters now.
    pub fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut Totals)) {
        change(&mut self.totals.lock());
    }

    async fn pass(&self, bytes: u64) {
        if let Some((rate, next)) = &self.pace {
            let turn = {
                let (mut next, now) = (next.lock(), Instant::now());
                *next = next.max(now.checked_sub(BURST).unwrap_or(now))
                    + Duration::from_secs_f64(bytes as f64 / *rate as f64);
                *next
            };
            sleep_until(turn).await;
        }
        self.count(|totals| totals.bytes += bytes);
    }
}

impl<'a> Feed<'a> {
    pub(super) fn new(
        source: &'a dyn Source,
        repository: &'a RepositoryName,
        digest: Digest,
        size: u64,
        meter: Arc<Meter>,
    ) -> Self {
        Self { digest, size, source, repository, meter, shared: Arc::default() }
    }

    /// The bytes of a range. If the source fails later, the stream ends with an error, and [`Feed::check`] has the reason.
    pub async fn open(&self, range: Range<u64>) -> Result<BoxStream<'static, io::Result<Bytes>>, Error> {
        if range.is_empty() {
            return Ok(stream::empty().boxed());
        }
        let read = if range.end == self.size {
            self.source.read_to_end(self.repository, self.digest, range)
        } else {
            self.source.read(self.repository, self.digest, range)
        };
        let pieces = read.await.map_err(|error| self.unread(error))?;
        let start = Some((pieces, Bytes::new(), self.meter.clone(), self.shared.clone()));
        let next = async |state: Option<(super::Pieces, Bytes, Arc<Meter>, Arc<Shared>)>| {
            let (mut pieces, mut rest, meter, shared) = state?;
            while rest.is_empty() {
                match pieces.next().await? {
                    Ok(bytes) => rest = bytes,
                    Err(error) => {
                        *shared.failure.lock() = Some(error);
                        return Some((Err(io::Error::other("the source has failed")), None));
                    }
                }
            }
            let piece = rest.split_to(meter.pace.as_ref().map_or(rest.len(), |_| rest.len().min(PIECE_BYTES_MAX)));
            meter.pass(piece.len() as u64).await;
            shared.pieces.fetch_add(1, Ordering::Relaxed);
            Some((Ok(piece), Some((pieces, rest, meter, shared))))
        };
        Ok(stream::unfold(start, next).fuse().boxed())
    }

    /// Fails if the source has broken a stream since the last call.
    pub fn check(&self) -> Result<(), Error> {
        self.shared.failure.lock().take().map_or(Ok(()), |error| Err(self.unread(error)))
    }

    /// A number that grows while bytes are being read.
    pub(super) fn activity(&self) -> u64 {
        self.shared.pieces.load(Ordering::Relaxed)
    }

    fn unread(&self, error: Error) -> Error {
        Error::Unread(Box::new(self.digest), Box::new(error))
    }
}
