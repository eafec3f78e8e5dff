//! Transfers of content between nodes. They use connections of their own to the cluster port, with HTTP/1.1 instead of gRPC, and run
//! on the runtime of the node's other work. So Raft never waits for them.

use crate::{
    host::Host,
    net::{lines, link::Connection, peers::CLUSTER},
};
use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http::{Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::{body::Incoming, server, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    time::timeout,
};

/// Longest wait for the first byte of a connection.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(5);
/// First byte of a `GET` request. gRPC connections begin with `PRI`.
const GET: u8 = b'G';

type Frames = StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>;

/// An accepted connection. Its first byte has been read, which tells its kind.
pub(crate) struct Begun {
    first: u8,
    is_read: bool,
    stream: Connection,
}

impl Begun {
    /// Waits for the first byte.
    pub(crate) async fn wait(mut stream: Connection) -> io::Result<Self> {
        let first = timeout(FIRST_BYTE_MAX, stream.read_u8()).await??;
        Ok(Self { first, is_read: false, stream })
    }

    pub(crate) fn is_line(&self) -> bool {
        self.first == lines::FIRST_BYTE
    }

    pub(crate) fn is_transfer(&self) -> bool {
        self.first == GET
    }
}

/// Answers the requests of a connection in a task of its own.
pub(crate) fn serve(host: &Arc<Host>, stream: Begun) {
    let answerer = host.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let host = answerer.clone();
        async move { Ok::<_, Infallible>(answer(&host, request.map(drop)).await) }
    });
    let connection =
        server::conn::http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
    let stopping = host.stopping.clone().cancelled_owned();
    let serving = async move {
        tokio::select! {
            ended = connection => if let Err(error) = ended {
                tracing::debug!(%error, "a transfer to another node ended early");
            },
            () = stopping => {}
        }
    };
    host.tasks.spawn_on(serving, &host.outside);
}

async fn answer(host: &Host, request: Request<()>) -> Response<Frames> {
    let is_ours = host.parts().is_some_and(|parts| {
        request.headers().get(CLUSTER).is_some_and(|id| id.as_bytes() == parts.replica.me.cluster_id.as_bytes())
    });
    let response = match host.transfers.get().filter(|_| is_ours) {
        Some(handler) => handler(request).await,
        None => {
            let mut refusal = Response::new(stream::empty().boxed());
            *refusal.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            refusal
        }
    };
    response.map(|content| StreamBody::new(content.map_ok(Frame::data).boxed()))
}

impl AsyncRead for Begun {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.is_read && buffer.remaining() > 0 {
            this.is_read = true;
            buffer.put_slice(&[this.first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut this.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Begun {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, parts)
    }
}
