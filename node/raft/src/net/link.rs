//! Connections between nodes, without TLS. The default is TCP; tests can replace it by a simulated network.

use super::local_user;
use flotilla_base::config;
use futures_util::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered},
};
use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream, lookup_host},
    time::{sleep, timeout},
};

/// Time after which another attempt to connect begins beside the earlier ones. If a host was down, new attempts find it sooner than
/// old ones; if it is far away, the old ones succeed.
const CONNECT_AGAIN: Duration = Duration::from_millis(250);
/// Number of attempts for each address.
const CONNECT_ATTEMPTS: u32 = 2;

/// A stream of bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection between two nodes.
pub type Connection = Box<dyn Stream>;
/// Accepted connections with the addresses of their clients.
pub type Accepted = BoxStream<'static, io::Result<(Connection, SocketAddr)>>;
/// See [`Link::dial`].
pub(crate) type Dial = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Connection>> + Send + Sync>;
/// See [`Link::listen`].
pub(crate) type Listen = Arc<dyn Fn(String, Users) -> BoxFuture<'static, io::Result<Accepted>> + Send + Sync>;

/// Opens connections to the cluster ports of other nodes, and accepts them on this node's port.
#[derive(Clone)]
pub struct Link {
    /// Connects to `host:port`. Fails if the host does not answer within a short time.
    pub dial: Dial,
    /// Listens on `host:port`.
    pub listen: Listen,
}

/// Local users whose connections are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Users {
    /// All users. TLS authenticates them.
    All,
    /// This process's user and root.
    Own,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            dial: Arc::new(|address| Box::pin(connect(address))),
            listen: Arc::new(|address, users| Box::pin(listen(address, users))),
        }
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Link")
    }
}

async fn connect(address: String) -> io::Result<Connection> {
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    for address in lookup_host(&address).await? {
        let attempt = |number| async move {
            if number > 0 {
                sleep(CONNECT_AGAIN * number).await;
            }
            TcpStream::connect(address).await
        };
        let mut attempts: FuturesUnordered<_> = (0..CONNECT_ATTEMPTS).map(attempt).collect();
        match timeout(CONNECT_AGAIN * CONNECT_ATTEMPTS, attempts.select_next_some()).await {
            Ok(Ok(stream)) => return Ok(without_delay(stream)),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(failure)
}

async fn listen(address: String, users: Users) -> io::Result<Accepted> {
    let listener = TcpListener::bind(&config::address::to_bind(&address).await?[..]).await?;
    let accepted = stream::unfold(listener, move |listener| async move {
        loop {
            match listener.accept().await {
                Ok((stream, from)) if users == Users::All || is_of_our_user(&stream).await => {
                    return Some((Ok((without_delay(stream), from)), listener));
                }
                Ok(_) => {}
                Err(error) => return Some((Err(error), listener)),
            }
        }
    });
    Ok(accepted.boxed())
}

fn without_delay(stream: TcpStream) -> Connection {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "TCP_NODELAY could not be set");
    }
    Box::new(stream)
}

/// False if the connection belongs to another user of this machine. This is logged.
async fn is_of_our_user(stream: &TcpStream) -> bool {
    let (Ok(from), Ok(to)) = (stream.peer_addr(), stream.local_addr()) else { return false };
    match tokio::task::spawn_blocking(move || local_user::is_ours(from, to)).await.map_err(io::Error::other) {
        Ok(Ok(Some(true))) => return true,
        Ok(Ok(None)) => {}
        Ok(Ok(Some(false))) => tracing::warn!("refused a connection to cluster.addr from another user of this machine"),
        Ok(Err(error)) | Err(error) => {
            tracing::error!(%error, "refused a connection to cluster.addr: cannot determine its user; set cluster.tls");
        }
    }
    false
}
