//! Transfers of content between nodes. They use connections of their own to the cluster port, with HTTP/1.1 instead of gRPC, and run
//! on the runtime of the node's other work. So Raft never waits for them.

use crate::raft::{
    host::Host,
    net::{link::Connection, peers::CLUSTER},
    replica::compare::{self, LATELY},
    store::RaftStore,
};
use bytes::Bytes;
use flotilla_proto::metadata::CACHE_LEVEL;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::{Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::{body::Incoming, client, server, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use openraft::async_runtime::watch::WatchReceiver as _;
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
    runtime::Handle,
    time::timeout,
};

/// Longest wait for the first byte of a connection.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(5);
/// First byte of a `GET` request. gRPC connections begin with `PRI`.
const GET: u8 = b'G';

/// Content of a response. An error breaks it off.
pub type Content = BoxStream<'static, io::Result<Bytes>>;
type Frames = StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>;
/// Handler for the requests of other nodes.
pub type Handler = Arc<dyn Fn(Request<()>) -> BoxFuture<'static, Response<Content>> + Send + Sync>;

impl RaftStore {
    /// Sets the handler for the requests of other nodes. Until then they are refused.
    pub fn serve_transfers(&self, handler: Handler) {
        let _first_counts = self.host.transfers.set(handler);
    }

    /// Id of this node, and of the other members that have recently answered and support transfers. `None` before it has an id.
    pub fn live_members(&self) -> Option<(u64, Vec<u64>)> {
        let replica = &self.host.parts()?.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let is_live = |node: &u64| match replica.agreement.last(*node) {
            // Busy nodes answer late, and a node that is passed over causes a second fetch.
            Some((since, answer)) => since < LATELY * 2 && answer.feature_level >= CACHE_LEVEL,
            None => replica.elapsed() < LATELY * 2,
        };
        Some((replica.me.node_id, compare::others(&replica.me, &membership).into_keys().filter(is_live).collect()))
    }

    /// Requests `path` from another member. Returns when the head of the response arrives.
    pub async fn transfer(&self, node: u64, path: &str) -> io::Result<Response<Content>> {
        let replica = &self.host.parts().ok_or(io::ErrorKind::NotConnected)?.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let info = membership.membership().get_node(&node).ok_or(io::ErrorKind::NotFound)?;
        let stream = replica.peers.connect(&replica.peers.locate(node, &info.address)).await?;
        let (mut sender, connection) =
            client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let stopping = self.host.stopping.clone();
        let connection = async move { stopping.run_until_cancelled(connection).await };
        // Its errors are also those of the response.
        self.host.tasks.spawn_on(connection, &Handle::current());
        let request = Request::get(path).header(header::HOST, "node").header(CLUSTER, &replica.me.cluster_id);
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        Ok(response.map(|body| {
            let content = body.into_data_stream().map_err(io::Error::other);
            // The connection ends with its sender.
            content.inspect(move |_| _ = &sender).boxed()
        }))
    }
}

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

    /// True for a transfer, false for gRPC.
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
