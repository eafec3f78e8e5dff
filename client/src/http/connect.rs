//! Connections: with or without TLS, direct or through a proxy, or to a Unix socket.

use super::Settings;
use crate::Error;
use ::http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::{
        legacy::connect::{Connected, Connection, HttpConnector, proxy::Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use std::{
    io,
    net::IpAddr,
    path::PathBuf,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tower_service::Service;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Opens connections for [`super::Client`].
#[derive(Clone, Debug)]
pub(super) struct Connector {
    tcp: HttpConnector,
    tls: Arc<Tls>,
    proxies: Option<Proxies>,
    socket: Option<Arc<PathBuf>>,
    timeout: Duration,
}

/// TLS configuration. Without given certificates it is only created for the first TLS connection, because loading the CAs of the
/// system is slow.
#[derive(Debug, Default)]
struct Tls(OnceLock<Arc<ClientConfig>>);

impl Connector {
    pub(super) fn new(settings: Settings) -> Result<Self, Error> {
        let Settings { authorities, identity, proxies, connect_timeout, socket, .. } = settings;
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        let tls = Tls::default();
        if authorities.is_some() || identity.is_some() {
            let config = client_config(authorities.as_deref(), identity)?;
            tls.0.set(config).expect("it is new");
        }
        Ok(Self { tcp, tls: Arc::new(tls), proxies, socket: socket.map(Arc::new), timeout: connect_timeout })
    }

    /// Proxy credentials for a request without TLS. TLS requests use a tunnel, which has its own.
    pub(super) fn proxy_authorization(&self, target: &Uri) -> Option<HeaderValue> {
        let proxies = self.proxies.as_ref().filter(|_| target.scheme_str() == Some("http"))?;
        proxies.of(target)?.basic_auth().cloned()
    }

    async fn connect(self, target: Uri) -> Result<Stream, BoxError> {
        if let Some(path) = self.socket {
            return Ok(Stream::Unix(TokioIo::new(UnixStream::connect(&*path).await?)));
        }
        let tls = match (target.scheme_str(), self.tls.0.get()) {
            (_, Some(tls)) => tls.clone(),
            (Some("https"), None) => {
                let tls = tokio::task::spawn_blocking(|| client_config(None, None)).await??;
                self.tls.0.get_or_init(|| tls).clone()
            }
            // Not used, because the connection has no TLS.
            _ => Arc::new(builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth()),
        };
        let Some(proxy) = self.proxies.and_then(|proxies| proxies.of(&target)) else {
            return Ok(Stream::Direct(HttpsConnector::from((self.tcp, tls)).call(target).await?));
        };
        if target.scheme_str() != Some("https") {
            return Ok(Stream::ToProxy(HttpsConnector::from((self.tcp, tls)).call(proxy.uri().clone()).await?));
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), self.tcp);
        if let Some(authorization) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        Ok(Stream::Direct(HttpsConnector::from((tunnel, tls)).call(target).await?))
    }
}

/// Proxies for connections with and without TLS. Loopback addresses are always contacted directly.
#[derive(Clone, Debug)]
pub struct Proxies(Arc<Matcher>);

impl Proxies {
    /// `http` and `https` are proxy URLs, optionally with user and password; empty for no proxy. `except` is a comma-separated
    /// list of hosts, domains and networks to contact directly.
    pub fn new(http: &str, https: &str, except: &str) -> Self {
        Self(Arc::new(Matcher::builder().http(http).https(https).no(except).build()))
    }

    /// Reads the variables `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`, in lower or upper case.
    pub fn from_env() -> Option<Self> {
        let variable = |name: &str| {
            let value = std::env::var(name).or_else(|_| std::env::var(name.to_ascii_uppercase()));
            value.ok().filter(|value| !value.is_empty())
        };
        let all = variable("all_proxy");
        let [http, https] = ["http_proxy", "https_proxy"].map(|name| variable(name).or_else(|| all.clone()));
        let except = variable("no_proxy").unwrap_or_default();
        let is_set = http.is_some() || https.is_some();
        is_set.then(|| Self::new(&http.unwrap_or_default(), &https.unwrap_or_default(), &except))
    }

    fn of(&self, target: &Uri) -> Option<Intercept> {
        let host = target.host()?.trim_matches(['[', ']']);
        let is_here = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        if is_here { None } else { self.0.intercept(target) }
    }
}

fn builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()
}

fn client_config(authorities: Option<&[u8]>, identity: Option<(Vec<u8>, Vec<u8>)>) -> Result<Arc<ClientConfig>, Error> {
    let failed = |error: BoxError| Error::Certificate(error);
    let certificates = |pem: &[u8]| -> Result<Vec<CertificateDer<'static>>, Error> {
        let text = crate::text::pem(pem);
        CertificateDer::pem_slice_iter(&text).collect::<Result<_, _>>().map_err(|error| failed(error.into()))
    };
    let mut roots = RootCertStore::empty();
    match authorities {
        Some(pem) => {
            for certificate in certificates(pem)? {
                roots.add(certificate).map_err(|error| failed(error.into()))?;
            }
            if roots.is_empty() {
                return Err(failed("the CA file contains no certificate".into()));
            }
        }
        None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
    }
    let config = builder().map_err(|error| failed(error.into()))?.with_root_certificates(roots);
    Ok(Arc::new(match identity {
        Some((chain, key)) => {
            let key = PrivateKeyDer::from_pem_slice(&crate::text::pem(&key)).map_err(|error| failed(error.into()))?;
            config.with_client_auth_cert(certificates(&chain)?, key).map_err(|error| failed(error.into()))?
        }
        None => config.with_no_client_auth(),
    }))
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
pub(super) enum Stream {
    /// To the server, directly or through a tunnel.
    Direct(MaybeHttpsStream<TokioIo<TcpStream>>),
    /// To a proxy that expects absolute URLs.
    ToProxy(MaybeHttpsStream<TokioIo<TcpStream>>),
    /// To a Unix socket.
    Unix(TokioIo<UnixStream>),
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
