//! Accepts connections: HTTP/1.1 and HTTP/2 on one port, with or without TLS, limited in number, drained at a soft stop.
//!
//! hyper holds a connection only while it has a request. Between requests the connection is parked and costs little more than its
//! socket. `watch` decides when to close idle and stalled connections.

use super::{
    batches::Batches,
    client::Connection,
    header_case::HeaderCase,
    listener::{Listener, Socket},
    tls::{self, Opened},
    transport::{Exchange, Pulse, Sent, Stream, Transport},
    watch::{Verdict, Watch},
    windows::SentAhead,
};
use crate::http::{
    body::Body,
    error::Refusal,
    limits::{HEAD_BYTES_MAX, HEADERS_MAX, Limits, Overloaded, TARGET_BYTES_MAX},
    metrics::Metrics,
};
use bytes::Bytes;
use flotilla_base::lifecycle::Lifecycle;
use futures_util::FutureExt as _;
use http::{HeaderMap, Request, Response};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::{Service, service_fn},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    future::{Future, poll_fn},
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tracing::{debug, warn};

/// Pause after a failed accept, for example if the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of connections beyond the limit that get a 503 at the same time. Further ones are closed without a response.
const REFUSED_MAX: usize = 256;
/// Longest wait for a client to read the last response and close. Closing earlier could send a reset, which discards the
/// response.
const LINGER_LIMIT: Duration = Duration::from_secs(2);
/// Longest wait while closing an idle connection: the `close_notify` of TLS must fit into the socket's buffer.
const FAREWELL_LIMIT: Duration = Duration::from_millis(100);
/// Time to wait at a soft stop for requests that clients have already sent.
const DRAIN_GRACE: Duration = Duration::from_millis(20);
/// Maximum time spent on a connection beyond the limit.
const REFUSAL_LIMIT: Duration = Duration::from_secs(2);
/// Longest wait at a soft stop for an HTTP/2 client to answer the ping that precedes the end of the connection.
const PING_LIMIT: Duration = Duration::from_secs(5);
/// Interval of the keep-alive pings on HTTP/2 connections.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Number of requests at once on an HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// Largest window that HTTP/2 allows.
const WINDOW_MAX: u32 = (1 << 31) - 1;
/// Connection preface of HTTP/2.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Settings of a listener.
#[derive(Default)]
pub(crate) struct Settings {
    /// Counts connections.
    pub metrics: Option<Metrics>,
    /// Limits of connections and requests.
    pub limits: Limits,
    /// Refuses HTTP/2. With TLS, the certificate's settings decide which protocols are offered.
    pub http1_only: bool,
    /// Headers for the listener's own responses. The handler must add them to its responses itself.
    pub headers: HeaderMap,
    /// Enables TLS, except on a Unix socket.
    pub tls: Option<tls::Acceptor>,
    /// Spelling of the header names in HTTP/1 responses.
    pub(crate) header_case: HeaderCase,
}

/// Accepts connections until the soft stop, then returns at once. Open connections finish as tracked tasks.
pub(crate) async fn serve<H, F>(listener: impl Into<Listener>, lifecycle: Lifecycle, settings: Settings, handler: H)
where
    H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + Unpin + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let listener = listener.into();
    let connections = Arc::new(Semaphore::new(settings.limits.connections));
    let refused = Arc::new(Semaphore::new(REFUSED_MAX));
    let draining = lifecycle.draining().clone();
    let server = Arc::new(Server::new(settings, lifecycle.clone(), handler));
    let accept = async {
        loop {
            let (socket, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let server = server.clone();
            if let Ok(permit) = connections.clone().try_acquire_owned() {
                lifecycle.spawn(server.connection(socket, peer, permit));
            } else if let Ok(permit) = refused.clone().try_acquire_owned() {
                lifecycle.spawn(async move {
                    let _ = timeout(REFUSAL_LIMIT, server.refuse(socket)).await;
                    drop(permit);
                });
            }
        }
    };
    draining.run_until_cancelled(accept).await;
}

struct Server<H> {
    settings: Settings,
    lifecycle: Lifecycle,
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
    handler: H,
    /// Number of requests whose responses are not finished yet.
    requests: Arc<AtomicUsize>,
}

impl<H, F> Server<H>
where
    H: Fn(Request<Incoming>) -> F + Clone + Send + Sync + Unpin + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    fn new(settings: Settings, lifecycle: Lifecycle, handler: H) -> Self {
        let mut http1 = http1::Builder::new();
        // `pipeline_flush` stays off, because it makes hyper copy the chunks of a body into one buffer. hyper's header timeout
        // stays off, because it sets a timer for every request, while `Watch` has one per connection.
        http1.timer(TokioTimer::new()).header_read_timeout(None);
        // A client may close its sending side after the request and still wait for the response.
        http1.half_close(true);
        http1.title_case_headers(settings.header_case == HeaderCase::Title);
        http1.max_headers(HEADERS_MAX).max_header_size(HEAD_BYTES_MAX);
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .keep_alive_interval(PING_INTERVAL);
        Self { settings, lifecycle, http1, http2, handler, requests: Arc::default() }
    }

    async fn connection(self: Arc<Self>, socket: Socket, peer: Option<SocketAddr>, _permit: OwnedSemaphorePermit) {
        let _open = self.settings.metrics.as_ref().map(Open::new);
        if let Socket::Tcp(stream) = &socket
            && let Err(error) = stream.set_nodelay(true)
        {
            debug!(%error, "the connection was closed before its first request");
            return;
        }
        let (local, port) = match &socket {
            Socket::Tcp(stream) => (false, stream.local_addr().map_or(0, |address| address.port())),
            Socket::Unix(_) => (true, 0),
        };
        let draining = self.lifecycle.draining();
        let opening = Box::pin(self.open(socket));
        let opened = tokio::select! {
            biased;
            opened = opening => opened,
            () = draining.cancelled() => Opened::Nothing,
        };
        let mut wire = match opened {
            Opened::Transport(wire) => wire,
            Opened::PlainHttp(wire) => return last_words(wire, tls::PLAIN_HTTP).await,
            Opened::Nothing => return,
        };
        let end = Connection { peer, local, secure: wire.is_secure(), port };
        let parked = loop {
            let drained = async {
                draining.cancelled().await;
                // Requests that the client has already sent are still served.
                sleep(DRAIN_GRACE).await;
            };
            let is_http2 = tokio::select! {
                biased;
                first = timeout(self.settings.limits.idle, first_bytes(&mut wire)) => first.ok().flatten(),
                () = drained => None,
            };
            // Boxed, so that these futures need no memory while the connection is idle.
            match is_http2 {
                None => break wire,
                Some(true) if self.settings.http1_only => {
                    return last_words(
                        wire,
                        &Refusal::Http2.bytes(false, &self.settings.headers, self.settings.header_case),
                    )
                    .await;
                }
                Some(true) => return Box::pin(self.http2(wire, end)).await,
                Some(false) => match Box::pin(self.http1(wire, end)).await {
                    Some(parked) => wire = parked,
                    None => return,
                },
            }
        };
        farewell(parked).await;
    }

    /// Serves HTTP/1.1 requests. Returns the connection once it is idle, so that it can be parked; `None` if it was closed.
    async fn http1(&self, wire: Transport, end: Connection) -> Option<Transport> {
        let pulse = wire.pulse.clone();
        let mut watch = Watch::new(pulse.clone(), self.settings.limits, true);
        let mut connection = self.http1.serve_connection(TokioIo::new(wire), self.service(&pulse, end, None));
        let mut draining = pin!(self.lifecycle.draining().cancelled());
        // Polled only after the soft stop has begun, because this loop runs for every chunk.
        let mut stopping = pin!(self.lifecycle.stopping().cancelled());
        let mut drains = false;
        let verdict = loop {
            tokio::select! {
                biased; // requests that were already read are served before the shutdown
                result = &mut connection => {
                    if let Err(error) = result {
                        debug!(%error, "connection ended early");
                    }
                    break None;
                }
                verdict = watch.verdict() => break Some(verdict),
                () = &mut draining, if !drains => {
                    drains = true;
                    Pin::new(&mut connection).graceful_shutdown();
                }
                () = &mut stopping, if drains => return None,
            }
        };
        let parts = connection.into_parts();
        let (mut wire, unread) = (parts.io.into_inner(), parts.read_buf);
        match verdict {
            Some(Verdict::Park) => {
                // An empty slice would keep hyper's buffer in memory.
                wire.early = if unread.is_empty() { Bytes::new() } else { unread };
                return Some(wire);
            }
            Some(Verdict::Idle) => debug!("closing a connection that was idle for too long"),
            Some(Verdict::Stalled) => {
                debug!("aborting a connection: the client does not read its response");
                wire.abort();
            }
            Some(Verdict::HeadLate) => self.reject(wire, Refusal::HeadLate).await,
            None => match refusal(pulse.refused.load(Ordering::Relaxed), &unread) {
                Some(refusal) => self.reject(wire, refusal).await,
                None => linger(wire).await,
            },
        }
        None
    }

    async fn reject(&self, wire: Transport, refusal: Refusal) {
        let is_head = wire.is_at_head();
        last_words(wire, &refusal.bytes(is_head, &self.settings.headers, self.settings.header_case)).await;
    }

    async fn http2(&self, mut wire: Transport, end: Connection) {
        wire.lingers = false;
        let pulse = wire.pulse.clone();
        let mut watch = Watch::new(pulse.clone(), self.settings.limits, false);
        let window = wire.window.bytes();
        let mut builder = self.http2.clone();
        // With less for the connection, uploads that wait for spill space would stop those that could free it.
        builder.initial_stream_window_size(window).initial_connection_window_size(WINDOW_MAX.min(STREAMS_MAX * window));
        let batches = Batches::new(wire);
        let connection = builder
            .serve_connection(TokioIo::new(batches.handle()), self.service(&pulse, end, Some(SentAhead(window))));
        let mut connection = pin!(connection);
        let mut draining = pin!(self.lifecycle.draining().cancelled());
        // Polled only after the soft stop has begun, because this loop runs for every chunk.
        let mut stopping = pin!(self.lifecycle.stopping().cancelled());
        let mut abandoned = pin!(self.abandoned(&pulse));
        let mut drains = false;
        loop {
            tokio::select! {
                biased;
                result = poll_fn(|cx| batches.drive(connection.as_mut(), cx)) => {
                    if let Err(error) = result.and_then(|ended| ended.map_err(io::Error::other)) {
                        debug!(%error, "connection ended early");
                    }
                    return;
                }
                verdict = watch.verdict() => match verdict {
                    Verdict::Park => {}
                    Verdict::Idle | Verdict::HeadLate if !drains => {
                        drains = true;
                        connection.as_mut().graceful_shutdown();
                    }
                    verdict => return debug!(?verdict, "aborting an HTTP/2 connection"),
                },
                () = &mut draining, if !drains => {
                    drains = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = &mut abandoned, if drains => return debug!("closing a connection: no answer to a ping"),
                () = &mut stopping, if drains => return,
            }
        }
    }

    /// Waits for the soft stop. Then returns if the client has no request and does not even answer the ping, for example because
    /// its machine sleeps. Otherwise it never returns.
    async fn abandoned(&self, pulse: &Pulse) {
        self.lifecycle.draining().cancelled().await;
        let received = pulse.received.load(Ordering::Relaxed);
        sleep(PING_LIMIT).await;
        if pulse.answers.load(Ordering::Relaxed) > 0 || pulse.received.load(Ordering::Relaxed) != received {
            std::future::pending().await
        }
    }

    fn service(
        &self,
        pulse: &Arc<Pulse>,
        end: Connection,
        sent_ahead: Option<SentAhead>,
    ) -> impl Service<
        Request<Incoming>,
        Response = Response<Sent>,
        Error = Infallible,
        Future = impl Future<Output = Result<Response<Sent>, Infallible>> + Send + use<H, F>,
    > + Unpin
    + use<H, F> {
        let (pulse, requests, handler) = (pulse.clone(), self.requests.clone(), self.handler.clone());
        let limit = self.settings.limits.requests;
        service_fn(move |mut request: Request<Incoming>| {
            let (exchange, count) = Exchange::begin(&pulse, &requests);
            request.extensions_mut().insert(end);
            if let Some(sent_ahead) = sent_ahead {
                request.extensions_mut().insert(sent_ahead);
            }
            if count > limit {
                request.extensions_mut().insert(Overloaded);
            }
            // An async block would have room for this large future twice, and hyper copies it for each request.
            handler(request).map(move |response| Ok(response.map(|body| Sent::new(body, exchange))))
        })
    }

    /// Responds that there are too many connections. It reads the request first, because a response that arrives before the
    /// request confuses clients.
    async fn refuse(&self, socket: Socket) {
        let Opened::Transport(mut wire) = self.open(socket).await else { return };
        let mut head = [0; 1024];
        let mut seen = 0;
        let ends = |head: &[u8]| head.windows(4).any(|four| four == b"\r\n\r\n");
        while seen < head.len() && !ends(&head[..seen]) {
            match wire.read(&mut head[seen..]).await {
                Ok(0) | Err(_) => return,
                Ok(more) => seen += more,
            }
        }
        let bytes =
            Refusal::Overloaded.bytes(head.starts_with(b"HEAD "), &self.settings.headers, self.settings.header_case);
        last_words(wire, &bytes).await;
    }

    async fn open(&self, socket: Socket) -> Opened {
        match socket {
            Socket::Tcp(stream) => tls::open(stream, self.settings.tls.as_ref()).await,
            Socket::Unix(stream) => Opened::Transport(Transport::new(Stream::Unix(stream))),
        }
    }
}

/// Waits for the first bytes of a request. Returns true for HTTP/2, and `None` if the client disconnects.
async fn first_bytes(wire: &mut Transport) -> Option<bool> {
    let mut bytes = [0; PREFACE.len()];
    let mut seen = 0;
    while seen < bytes.len() {
        match wire.read(&mut bytes[seen..]).await {
            Ok(0) | Err(_) if seen == 0 => return None,
            // hyper will notice the end of the connection, too.
            Ok(0) | Err(_) => break,
            Ok(more) => seen += more,
        }
        if !PREFACE.starts_with(&bytes[..seen]) {
            break;
        }
    }
    let rest = std::mem::take(&mut wire.early);
    wire.early = match rest.is_empty() {
        true => Bytes::copy_from_slice(&bytes[..seen]),
        false => [&bytes[..seen], &rest].concat().into(),
    };
    Some(bytes == PREFACE)
}

/// Reason for which hyper refused a request head that begins with `bytes`; `None` if it refused nothing.
fn refusal(status: u16, bytes: &[u8]) -> Option<Refusal> {
    match status {
        0 => None,
        414 => Some(Refusal::TargetTooLong),
        431 if bytes.len() > TARGET_BYTES_MAX && !bytes[..TARGET_BYTES_MAX].contains(&b'\n') => {
            Some(Refusal::TargetTooLong)
        }
        431 => Some(Refusal::HeadTooLarge),
        _ => Some(Refusal::Malformed),
    }
}

/// Sends a final response and closes the connection.
async fn last_words(mut wire: Transport, words: &[u8]) {
    match timeout(LINGER_LIMIT, wire.write_all(words)).await {
        Ok(Ok(())) => linger(wire).await,
        _ => wire.abort(),
    }
}

/// Closes the connection after reading what the client still sends. Otherwise the kernel would reset the connection because of
/// unread bytes, and the client could lose a response that it has not read yet.
async fn linger(mut wire: Transport) {
    wire.lingers = false;
    let mut rest = Vec::new();
    let read = async {
        if wire.shutdown().await.is_err() || wire.pulse.ended.load(Ordering::Relaxed) {
            return;
        }
        rest.resize(8 << 10, 0);
        while matches!(wire.read(&mut rest).await, Ok(1..)) {}
    };
    let _ = timeout(LINGER_LIMIT, read).await;
}

/// Closes an idle connection; with TLS it sends `close_notify`.
async fn farewell(mut wire: Transport) {
    wire.lingers = false;
    let _ = timeout(FAREWELL_LIMIT, wire.shutdown()).await;
}

/// Counts an open connection.
struct Open(Metrics);

impl Open {
    fn new(metrics: &Metrics) -> Self {
        metrics.connections.inc();
        Self(metrics.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.connections.dec();
    }
}
