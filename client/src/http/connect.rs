//! Connections: with or without TLS, direct or through a proxy, or to a Unix socket.

use super::{Proxies, Settings, host_of, trust};
use crate::{Error, platform};
use ::http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector, dns::Name, proxy::Tunnel},
    rt::TokioIo,
};
use rustls::ClientConfig;
use std::{
    fmt,
    future::{Ready, ready},
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
    vec,
};
use tokio::{
    net::{TcpStream, lookup_host},
    sync::OnceCell,
    time::timeout,
};
use tower_service::Service;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Limits where a server can send its client, by a redirect or by naming a token server.
pub trait Guard: fmt::Debug + Send + Sync {
    /// Called before each connection. `addresses` are those of `target`; empty if a proxy resolves its name. The error is the
    /// reason why it must not be contacted.
    fn admit(&self, target: &Uri, addresses: &[IpAddr]) -> Result<(), &'static str>;

    /// True if this token server may get the credentials. Otherwise it is asked without them.
    fn trusts(&self, token_server: &Uri) -> bool;
}

/// Opens connections for [`super::Client`], and for other clients that are built on hyper.
#[derive(Clone, Debug)]
pub struct Connector {
    /// Without given certificates it is only created for the first TLS connection, because loading the CAs of the system is slow.
    tls: Arc<OnceCell<ClientConfig>>,
    proxies: Option<Proxies>,
    socket: Option<Arc<PathBuf>>,
    /// Takes the place of the addresses of each host.
    pinned: Option<SocketAddr>,
    timeout: Duration,
    is_http2: bool,
    pub(super) guard: Option<Arc<dyn Guard>>,
}

impl Connector {
    /// Uses the settings that concern connections.
    ///
    /// # Errors
    /// [`Error::Certificate`] if a certificate or the key cannot be used.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let Settings { authorities, extra_authorities, identity, .. } = &settings;
        let is_given = authorities.is_some() || extra_authorities.is_some() || identity.is_some();
        let load = || trust::config(authorities.as_deref(), extra_authorities.as_deref(), identity.clone());
        let tls = is_given.then(load).transpose()?;
        Ok(Self::with(settings, tls))
    }

    /// Uses `tls` in place of the certificates of the settings.
    pub(super) fn with(settings: Settings, tls: Option<ClientConfig>) -> Self {
        let Settings { proxies, connect_timeout: timeout, socket, .. } = settings;
        let tls = Arc::new(OnceCell::new_with(tls));
        Self { tls, proxies, socket: socket.map(Arc::new), pinned: None, timeout, is_http2: false, guard: None }
    }

    /// The same for HTTP/2. A proxy is always used as a tunnel.
    #[must_use]
    pub fn http2(self) -> Self {
        Self { is_http2: true, ..self }
    }

    pub(super) fn pinned_to(self, address: SocketAddr) -> Self {
        Self { pinned: Some(address), proxies: None, ..self }
    }

    /// Value of `Proxy-Authorization` for a request without TLS. TLS requests use a tunnel, which has its own.
    pub fn proxy_authorization(&self, target: &Uri) -> Option<HeaderValue> {
        let proxies = self.proxies.as_ref().filter(|_| target.scheme_str() == Some("http"))?;
        proxies.of(target)?.basic_auth().cloned()
    }

    async fn connect(self, target: Uri) -> Result<Stream, BoxError> {
        if let Some(path) = &self.socket {
            return Ok(Stream::Unix(TokioIo::new(platform::connect_socket(path).await?)));
        }
        let Some(proxy) = self.proxies.as_ref().and_then(|proxies| proxies.of(&target)) else {
            // The connection uses the addresses that were checked: a second lookup could give others.
            let addresses = match self.pinned {
                Some(address) => Addresses(vec![address]),
                None => Addresses::of(&target).await?,
            };
            self.admit(&target, addresses.0.iter().map(SocketAddr::ip))?;
            return Ok(Stream::Direct(self.open(addresses.connector(), target).await?));
        };
        self.admit(&target, host_of(&target).parse())?;
        let tcp = Addresses::of(proxy.uri()).await?.connector();
        if target.scheme_str() != Some("https") && !self.is_http2 {
            return Ok(Stream::ToProxy(self.open(tcp, proxy.uri().clone()).await?));
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
        if let Some(authorization) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        Ok(Stream::Direct(self.open(tunnel, target).await?))
    }

    fn admit(&self, target: &Uri, addresses: impl IntoIterator<Item = IpAddr>) -> Result<(), Error> {
        let Some(guard) = &self.guard else { return Ok(()) };
        let admitted = guard.admit(target, &Vec::from_iter(addresses));
        admitted.map_err(|reason| Error::Address { url: host_of(target).to_owned(), reason })
    }

    /// Connects through `transport`, with TLS if `target` asks for it.
    async fn open<T>(&self, mut transport: T, target: Uri) -> Result<MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>
    where
        T: Service<Uri, Response = TokioIo<TcpStream>, Error: Into<BoxError>, Future: Send + 'static>,
    {
        if target.scheme_str() != Some("https") {
            return Ok(MaybeHttpsStream::Http(transport.call(target).await.map_err(Into::into)?));
        }
        let load = async || Ok::<_, BoxError>(tokio::task::spawn_blocking(|| trust::tls_config(None)).await??);
        let mut tls = self.tls.get_or_try_init(load).await?.clone();
        tls.alpn_protocols.extend(self.is_http2.then(|| b"h2".to_vec()));
        HttpsConnector::from((transport, tls)).call(target).await
    }
}

/// The addresses of a host, as a resolver that always returns them.
#[derive(Clone)]
struct Addresses(Vec<SocketAddr>);

impl Addresses {
    async fn of(target: &Uri) -> io::Result<Self> {
        Ok(Self(lookup_host((host_of(target), 0)).await?.collect()))
    }

    fn connector(self) -> HttpConnector<Self> {
        let mut tcp = HttpConnector::new_with_resolver(self);
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        tcp
    }
}

impl Service<Name> for Addresses {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(self.0.clone().into_iter()))
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let limit = connector.timeout;
            timeout(limit, connector.connect(target)).await.map_err(io::Error::from)?
        })
    }
}

/// A connection.
pub enum Stream {
    /// To the server, directly or through a tunnel.
    Direct(MaybeHttpsStream<TokioIo<TcpStream>>),
    /// To a proxy that expects absolute URLs.
    ToProxy(MaybeHttpsStream<TokioIo<TcpStream>>),
    /// To a Unix socket.
    Unix(TokioIo<platform::SocketStream>),
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        match self {
            Self::Direct(stream) => stream.connected(),
            Self::ToProxy(stream) => stream.connected().proxy(true),
            Self::Unix(_) => Connected::new(),
        }
    }
}

/// Calls a method of the inner stream.
macro_rules! inside {
    ($self:ident, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            Self::Direct($stream) | Self::ToProxy($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            Self::Unix($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
        }
    };
}

impl Read for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_read(cx, buffer))
    }
}

impl Write for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        inside!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_shutdown(cx))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Direct(stream) | Self::ToProxy(stream) => stream.is_write_vectored(),
            Self::Unix(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        inside!(self, stream => stream.poll_write_vectored(cx, parts))
    }
}
