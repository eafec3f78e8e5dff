//! Request and response bodies.

use crate::registry::{self, BodyError};
use bytes::{Bytes, BytesMut};
use flotilla_base::limits::{FREE_BYTES_MAX, Pass};
use flotilla_blobstore::ByteStream;
use futures_util::{Stream, StreamExt};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep_until, timeout};

/// Minimum number of bytes that a client must send or receive during `limits.bodyprogress`. Slower clients are disconnected. Only
/// time spent waiting for the client counts.
pub(super) const PROGRESS_BYTES: u64 = 1 << 10;

/// Maximum number of unread body bytes that are discarded if the handler responds early, so that the connection stays usable.
const DRAIN_BYTES_MAX: usize = 1 << 20;
/// Maximum time spent on discarding them.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// A response body.
pub(crate) enum Body {
    /// No bytes.
    Empty,
    /// Bytes in memory; `None` once they are sent.
    Full(Option<Bytes>),
    /// Bytes of a blob, streamed from the blob store.
    Stream {
        /// Source of the bytes.
        stream: ByteStream,
        /// Number of bytes still to be sent.
        left: u64,
    },
}

impl Body {
    /// The length, unless the body is a long stream. A client may take only a part of that: containerd pulls in chunks by asking
    /// for the rest of a blob, and closing the response after one chunk.
    pub(super) fn sent_at_once(&self) -> Option<u64> {
        match self {
            Self::Stream { left, .. } if *left > FREE_BYTES_MAX => None,
            _ => self.size_hint().exact(),
        }
    }

    /// Calls `report` with the number of bytes that the connection takes from the body, as soon as that is known.
    pub(super) fn count_sent(&mut self, report: impl FnOnce(u64) + Send + Unpin + 'static) {
        if let Some(length) = self.sent_at_once() {
            return report(length);
        }
        if let Self::Stream { stream, left } = std::mem::replace(self, Self::Empty) {
            let counted = Counted { stream, length: left, sent: 0, report: Some(report) };
            *self = Self::Stream { stream: counted.boxed(), left };
        }
    }
}

/// A stream that reports how many bytes it has yielded: with its last piece, or when it is dropped before that.
struct Counted<F: FnOnce(u64)> {
    stream: ByteStream,
    length: u64,
    sent: u64,
    report: Option<F>,
}

impl<F: FnOnce(u64)> Counted<F> {
    fn finish(&mut self) {
        if let Some(report) = self.report.take() {
            report(self.sent);
        }
    }
}

impl<F: FnOnce(u64) + Unpin> Stream for Counted<F> {
    type Item = Result<Bytes, flotilla_blobstore::Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.stream.poll_next_unpin(cx));
        if let Some(Ok(bytes)) = &next {
            self.sent += bytes.len() as u64;
        }
        if self.sent >= self.length {
            self.finish();
        }
        Poll::Ready(next)
    }
}

impl<F: FnOnce(u64)> Drop for Counted<F> {
    fn drop(&mut self) {
        self.finish();
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            Self::Empty => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Stream { stream, left } => match ready!(stream.poll_next_unpin(cx)) {
                Some(Ok(bytes)) => {
                    *left = left.saturating_sub(bytes.len() as u64);
                    Poll::Ready(Some(Ok(Frame::data(bytes))))
                }
                Some(Err(error)) => Poll::Ready(Some(Err(error.into()))),
                None => Poll::Ready(None),
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Full(bytes) => bytes.is_none(),
            Self::Stream { left, .. } => *left == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Stream { left, .. } => SizeHint::with_exact(*left),
        }
    }
}

/// A request body. Handlers read it as a stream; the unread rest can be discarded afterwards.
#[derive(Clone)]
pub(crate) struct RequestBody(Arc<Shared>);

struct Shared {
    reader: Mutex<BodyReader>,
    received: AtomicU64,
    /// The end of the body was read. hyper does not report the end of a chunked body afterwards.
    ended: AtomicBool,
    /// The body arrived too slowly, so the server stopped reading it.
    late: AtomicBool,
    /// The client disconnected before the end of the body.
    broken: AtomicBool,
    /// The body is incomplete or malformed, so the start of the next request on the connection is unknown.
    failed: AtomicBool,
    progress: Duration,
}

struct BodyReader {
    incoming: Incoming,
    pace: Pace,
}

/// Time spent waiting for the client since it last sent [`PROGRESS_BYTES`]. Time in which nobody reads the body does not count.
#[derive(Default)]
struct Pace {
    waited: Duration,
    since: Option<Instant>,
    mark: u64,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Pace {
    /// Stops the clock, because bytes arrived.
    fn resume(&mut self) {
        if let Some(since) = self.since.take() {
            self.waited += since.elapsed();
        }
    }

    /// Called when no bytes are available. Ready once the client has exceeded `limit`.
    fn poll_late(&mut self, cx: &mut Context<'_>, received: u64, limit: Duration) -> Poll<()> {
        let now = Instant::now();
        if received - self.mark >= PROGRESS_BYTES {
            (self.mark, self.waited, self.since) = (received, Duration::ZERO, None);
        }
        let waited = self.waited + (now - *self.since.get_or_insert(now));
        if waited >= limit {
            return Poll::Ready(());
        }
        let deadline = now + (limit - waited);
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        // A timer that fires too early is reset then, and not for every chunk.
        while timer.as_mut().poll(cx).is_ready() {
            timer.as_mut().reset(deadline);
        }
        Poll::Pending
    }
}

impl RequestBody {
    /// Wraps hyper's body. The client must send at least 1 KiB in every interval of length `progress`.
    pub(crate) fn new(incoming: Incoming, progress: Duration) -> Self {
        let reader = Mutex::new(BodyReader { incoming, pace: Pace::default() });
        let (received, [ended, late, broken, failed]) = (AtomicU64::new(0), [false; 4].map(AtomicBool::new));
        Self(Arc::new(Shared { reader, received, ended, late, broken, failed, progress }))
    }

    /// The body as a stream for the registry.
    pub(crate) fn stream(&self) -> registry::Body {
        self.clone().boxed()
    }

    /// Reads the whole body, which may have at most `limit` bytes.
    pub(crate) async fn collect(&self, limit: usize) -> Result<Bytes, CollectError> {
        self.reserve(limit as u64).await.map_err(|refusal| CollectError::Incomplete(refusal.into()))?;
        let whole = timeout(self.0.progress * 2, self.clone().pieces(limit)).await;
        whole.unwrap_or_else(|_| Err(CollectError::Incomplete(self.give_up())))
    }

    async fn pieces(mut self, limit: usize) -> Result<Bytes, CollectError> {
        let mut all = BytesMut::new();
        while let Some(bytes) = self.next().await.transpose().map_err(CollectError::Incomplete)? {
            if all.len() + bytes.len() > limit {
                return Err(CollectError::TooLarge);
            }
            all.extend_from_slice(&bytes);
        }
        Ok(all.freeze())
    }

    fn give_up(&self) -> BodyError {
        self.0.late.store(true, Ordering::Relaxed);
        "the request body did not arrive in time".into()
    }

    /// True if the body arrived too slowly.
    pub(crate) fn is_late(&self) -> bool {
        self.0.late.load(Ordering::Relaxed)
    }

    /// True if the client disconnected before the end of the body.
    pub(crate) fn is_broken(&self) -> bool {
        self.0.broken.load(Ordering::Relaxed)
    }

    /// True if the framing of the body was invalid.
    pub(super) fn is_malformed(&self) -> bool {
        self.0.failed.load(Ordering::Relaxed) && !self.is_broken()
    }

    /// Discards the rest of the body, whatever its length. Returns true if the connection can be reused.
    pub(crate) async fn skip(mut self) -> bool {
        while let Some(Ok(_)) = self.next().await {}
        self.is_end()
    }

    /// Like [`RequestBody::skip`], but gives up after 1 MiB or 2 seconds.
    pub(crate) async fn drain(self) -> bool {
        self.drain_within(DRAIN_BYTES_MAX).await
    }

    /// The same with another number of bytes.
    pub(super) async fn drain_within(mut self, bytes_max: usize) -> bool {
        let rest = async {
            let mut bytes = 0;
            while let Some(Ok(frame)) = self.next().await {
                bytes += frame.len();
                if bytes > bytes_max {
                    return false;
                }
            }
            self.is_end()
        };
        timeout(DRAIN_LIMIT, rest).await.unwrap_or(false)
    }

    /// Number of unread bytes, if the request states its length.
    pub(super) fn length(&self) -> Option<u64> {
        self.0.reader.lock().incoming.size_hint().exact()
    }

    /// Bytes read so far.
    pub(crate) fn received(&self) -> u64 {
        self.0.received.load(Ordering::Relaxed)
    }

    /// True if the whole body was read, so that the next request can follow on the connection.
    pub(crate) fn is_end(&self) -> bool {
        if self.0.failed.load(Ordering::Relaxed) {
            return false; // hyper reports that a failed body has ended
        }
        self.0.ended.load(Ordering::Relaxed) || self.0.reader.lock().incoming.is_end_stream()
    }
}

impl Stream for RequestBody {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut reader = self.0.reader.lock();
        let BodyReader { incoming, pace } = &mut *reader;
        loop {
            let Poll::Ready(next) = Pin::new(&mut *incoming).poll_frame(cx) else {
                ready!(pace.poll_late(cx, self.received(), self.0.progress));
                return Poll::Ready(Some(Err(self.give_up())));
            };
            pace.resume();
            return match next {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(bytes) => {
                        self.0.received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                        if let Some(pass) = Pass::current() {
                            pass.count_bytes(bytes.len());
                        }
                        Poll::Ready(Some(Ok(bytes)))
                    }
                    Err(_trailers) => continue,
                },
                Some(Err(error)) => {
                    self.0.failed.store(true, Ordering::Relaxed);
                    self.0.broken.store(!is_malformed(&error), Ordering::Relaxed);
                    Poll::Ready(Some(Err(error.into())))
                }
                None => {
                    self.0.ended.store(true, Ordering::Relaxed);
                    Poll::Ready(None)
                }
            };
        }
    }
}

/// True if the client sent a malformed body; false if the body is incomplete.
fn is_malformed(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|error| matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData))
}

/// Error of [`RequestBody::collect`].
#[derive(Debug)]
pub(crate) enum CollectError {
    /// The body is longer than allowed.
    TooLarge,
    /// The client disconnected or was too slow.
    Incomplete(BodyError),
}
