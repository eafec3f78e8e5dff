//! Bytes of one connection, and counters that show if the client sends, receives or is idle.
//!
//! This module does not read the clock: [`super::watch`] checks the counters periodically.

use super::windows::Window;
use crate::{http::body::Body, registry::BodyError};
use bytes::{Buf, Bytes};
use http_body::{Frame, SizeHint};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::server::TlsStream;

/// Counters of one connection.
#[derive(Default)]
pub(crate) struct Pulse {
    /// Number of requests that have begun.
    pub(crate) requests: AtomicU32,
    /// Number of requests whose responses were not completely passed to hyper yet.
    pub(crate) answers: AtomicU32,
    /// Number of responses that wait for the client, not for the blob store.
    pub(crate) held: AtomicU32,
    /// Bytes received.
    pub(crate) received: AtomicU64,
    /// Bytes sent.
    pub(crate) sent: AtomicU64,
    /// The last write had to wait, because the socket's buffer was full.
    pub(crate) blocked: AtomicBool,
    /// The client has closed its sending side.
    pub(crate) ended: AtomicBool,
    /// hyper may hold unsent bytes of a response body.
    pub(crate) framed: AtomicBool,
    /// Status with which hyper refused the head of a request; 0 if it refused none.
    pub(crate) refused: AtomicU16,
}

/// A connection.
pub(crate) struct Transport {
    stream: Stream,
    /// Bytes that were read before hyper got the connection.
    pub(crate) early: Bytes,
    pub(crate) pulse: Arc<Pulse>,
    /// True if hyper's shutdown is ignored, because the server closes the connection itself.
    pub(crate) lingers: bool,
    /// For HTTP/2.
    pub(super) window: Window,
    /// Number of requests so far, and the first bytes received after them. The next request starts with these bytes, unless it
    /// was pipelined.
    opening: (Option<u32>, [u8; 5]),
}

pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
}

impl Transport {
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            stream,
            early: Bytes::new(),
            pulse: Arc::default(),
            lingers: true,
            window: Window::default(),
            opening: (None, [0; 5]),
        }
    }

    /// Closes the connection at once. Unsent bytes are lost.
    pub(crate) fn abort(self) {
        let stream = match &self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.get_ref().0,
            Stream::Unix(_) => return, // a closed Unix socket sends nothing more
        };
        // Otherwise the kernel would continue to send them to the client.
        let _ = stream.set_zero_linger();
    }

    /// True if the connection uses TLS.
    pub(crate) fn is_secure(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    /// True if the request that hyper refused is a `HEAD`. Its response has no body.
    pub(crate) fn is_at_head(&self) -> bool {
        &self.opening.1 == b"HEAD "
    }

    fn record_opening(&mut self, bytes: &[u8]) {
        let requests = self.pulse.requests.load(Relaxed);
        if self.opening.0 != Some(requests) && !bytes.is_empty() {
            let mut opening = [0; 5];
            let length = bytes.len().min(5);
            opening[..length].copy_from_slice(&bytes[..length]);
            self.opening = (Some(requests), opening);
        }
    }

    fn stream(&mut self) -> Pin<&mut dyn Duplex> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream),
            Stream::Tls(stream) => Pin::new(&mut **stream),
            Stream::Unix(stream) => Pin::new(stream),
        }
    }

    /// True if `bytes` are hyper's own response to an invalid head. That response has no body, so it is dropped here, and the
    /// server sends a complete one. A response that hyper wrote together with the previous one is sent unchanged.
    fn swallows(&self, bytes: &[u8]) -> bool {
        if bytes.get(9) != Some(&b'4') || !bytes.starts_with(b"HTTP/1.") {
            return false;
        }
        // Such bytes may also be part of a response body.
        if !self.lingers || self.pulse.framed.load(Relaxed) || self.pulse.answers.load(Relaxed) != 0 {
            return false;
        }
        let Some(line) = bytes.windows(2).position(|two| two == b"\r\n") else { return false };
        let bare_headers = b"connection: close\r\ncontent-length: 0\r\n";
        let first_headers = bytes[line + 2..].get(..bare_headers.len());
        let bare = first_headers.is_some_and(|headers| headers.eq_ignore_ascii_case(bare_headers));
        if bare {
            let status = std::str::from_utf8(&bytes[9..12]).ok().and_then(|text| text.parse().ok());
            self.pulse.refused.store(status.unwrap_or(400), Relaxed);
        }
        bare
    }

    fn wrote(&self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.pulse.blocked.store(result.is_pending(), Relaxed);
        if let Poll::Ready(Ok(bytes)) = &result {
            add(&self.pulse.sent, *bytes as u64);
        }
        result
    }
}

trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// Adds without an atomic read-modify-write, because only one task reads and writes a connection.
fn add(count: &AtomicU64, bytes: u64) {
    count.store(count.load(Relaxed).wrapping_add(bytes), Relaxed);
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.early.is_empty() {
            let length = self.early.len().min(buf.remaining());
            buf.put_slice(&self.early[..length]);
            self.early.advance(length);
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        ready!(self.stream().poll_read(cx, buf))?;
        let bytes = buf.filled().len() - before;
        add(&self.pulse.received, bytes as u64);
        self.record_opening(&buf.filled()[before..]);
        if bytes == 0 && buf.remaining() > 0 {
            self.pulse.ended.store(true, Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [head] = pieces
            && self.swallows(head)
        {
            return Poll::Ready(Ok(head.len()));
        }
        // Nothing more is encrypted for a client that has not taken the last bytes, so a download in small pieces holds little.
        let result = match self.stream().poll_flush(cx)? {
            Poll::Ready(()) => self.stream().poll_write_vectored(cx, pieces),
            Poll::Pending => Poll::Pending,
        };
        self.wrote(result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = self.stream().poll_flush(cx);
        self.pulse.blocked.store(result.is_pending(), Relaxed);
        if result.is_ready() {
            self.pulse.framed.store(false, Relaxed); // hyper flushes when it has nothing left to write
        }
        result
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.lingers {
            true => Poll::Ready(Ok(())),
            false => self.stream().poll_shutdown(cx),
        }
    }
}

/// A request in progress, from its head until hyper has the complete response. It is counted for its connection and for its
/// listener.
pub(crate) struct Exchange {
    pulse: Arc<Pulse>,
    all: Arc<AtomicUsize>,
}

impl Exchange {
    /// Also returns the listener's number of requests in progress.
    pub(crate) fn begin(pulse: &Arc<Pulse>, all: &Arc<AtomicUsize>) -> (Self, usize) {
        pulse.requests.fetch_add(1, Relaxed);
        pulse.answers.fetch_add(1, Relaxed);
        let count = all.fetch_add(1, Relaxed) + 1;
        (Self { pulse: pulse.clone(), all: all.clone() }, count)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.pulse.answers.fetch_sub(1, Relaxed);
        self.all.fetch_sub(1, Relaxed);
    }
}

/// A response body that records if it waits for the client or for the blob store.
pub(crate) struct Sent {
    body: Body,
    held: bool,
    exchange: Exchange,
}

impl Sent {
    pub(crate) fn new(body: Body, exchange: Exchange) -> Self {
        let mut sent = Self { body, held: false, exchange };
        sent.hold(true);
        sent
    }

    fn hold(&mut self, held: bool) {
        if self.held != held {
            self.held = held;
            match held {
                true => self.exchange.pulse.held.fetch_add(1, Relaxed),
                false => self.exchange.pulse.held.fetch_sub(1, Relaxed),
            };
        }
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.hold(false);
    }
}

impl http_body::Body for Sent {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.hold(frame.is_ready());
        if let Poll::Ready(Some(_)) = &frame {
            self.exchange.pulse.framed.store(true, Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
