//! HTTP client for registries, health checks and operator sockets: HTTP/1.1 with persistent connections, TLS, proxies, redirects
//! and timeouts. It knows nothing about registries.

mod body;
mod connect;
mod proxies;
mod trust;

pub use body::Body;
pub use connect::{Connector, Guard, Stream};
pub use proxies::Proxies;
pub use trust::tls_config;

use crate::{Error, OciError, error::MissingBody};
use ::http::{HeaderMap, Method, Request, StatusCode, Uri, header, uri::Authority};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};
use serde::Deserialize;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;
use url::Url;

/// Maximum number of idle connections per server.
const IDLE_MAX: usize = 256;
/// Headers that are also sent after a redirect to another server.
pub(crate) const HARMLESS: [header::HeaderName; 4] =
    [header::ACCEPT, header::ACCEPT_ENCODING, header::RANGE, header::USER_AGENT];
/// Size of a body, and the wait for it, up to which it is read only to use its connection again.
const DISCARDED_MAX: usize = 64 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct Settings {
    /// PEM certificates of the trusted CAs; `None` for those of the system.
    pub authorities: Option<Vec<u8>>,
    /// PEM certificates of CAs that are trusted in addition to those.
    pub extra_authorities: Option<Vec<u8>>,
    /// PEM certificate chain and key for servers that request a client certificate.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// Proxies for all hosts except the local one.
    pub proxies: Option<Proxies>,
    /// Longest wait for a connection, including its TLS handshake.
    pub connect_timeout: Duration,
    /// Longest wait from the request to the head of its response; `None` if the caller limits it.
    pub answer_timeout: Option<Duration>,
    /// If set, a successful response to a `GET` is only returned once its body has begun, and this is the longest wait for that.
    /// See [`Error::is_missing_body`].
    pub first_byte_timeout: Option<Duration>,
    /// Maximum number of redirects to follow for `GET` and `HEAD`. Further ones are returned to the caller.
    pub redirects_max: usize,
    /// Send all requests to this Unix socket.
    pub socket: Option<PathBuf>,
}

impl Default for Settings {
    /// Uses the CAs of the system and the proxies of the environment. Connections time out after ten seconds. Redirects are not
    /// followed.
    fn default() -> Self {
        Self {
            authorities: None,
            extra_authorities: None,
            identity: None,
            proxies: Proxies::from_env(),
            connect_timeout: Duration::from_secs(10),
            answer_timeout: None,
            first_byte_timeout: None,
            redirects_max: 0,
            socket: None,
        }
    }
}

/// HTTP client. Clones share their connections. Idle connections are closed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    pool: legacy::Client<Connector, Body>,
    connector: Connector,
    answer_timeout: Option<Duration>,
    first_byte_timeout: Option<Duration>,
    redirects_max: usize,
}

impl Client {
    /// Creates a client. Does not open a connection yet.
    ///
    /// # Errors
    /// [`Error::Certificate`] if a certificate or the key cannot be used.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        Self::guarded(settings, None)
    }

    /// Like [`Client::new`], but accepts any certificate of a server. Use it only for requests that could also go without TLS.
    ///
    /// # Errors
    /// [`Error::Certificate`] if the client's certificate or key cannot be used.
    pub fn unverified(settings: Settings) -> Result<Self, Error> {
        let tls = trust::unverified(settings.identity.clone())?;
        Ok(Self::with(Connector::with(settings.clone(), Some(tls)), &settings))
    }

    pub(crate) fn guarded(settings: Settings, guard: Option<Arc<dyn Guard>>) -> Result<Self, Error> {
        let mut connector = Connector::new(settings.clone())?;
        connector.guard = guard;
        Ok(Self::with(connector, &settings))
    }

    fn with(connector: Connector, settings: &Settings) -> Self {
        let Settings { answer_timeout, first_byte_timeout, redirects_max, .. } = *settings;
        Self(Arc::new(Inner {
            pool: pool_builder().build(connector.clone()),
            connector,
            answer_timeout,
            first_byte_timeout,
            redirects_max,
        }))
    }

    /// A client with the same settings that speaks only HTTP/2.
    pub(crate) fn http2(&self) -> Self {
        let connector = self.0.connector.clone().http2();
        let pool = pool_builder().http2_only(true).build(connector.clone());
        Self(Arc::new(Inner { pool, connector, ..*self.0 }))
    }

    /// A client with the same settings that connects only to `address`, without a proxy. The host of a URL is then only the name
    /// that the certificate must have. It has connections of its own.
    #[must_use]
    pub fn pinned_to(&self, address: SocketAddr) -> Self {
        let connector = self.0.connector.clone().pinned_to(address);
        Self(Arc::new(Inner { pool: pool_builder().build(connector.clone()), connector, ..*self.0 }))
    }

    /// True if this token server may get credentials.
    pub(crate) fn trusts(&self, token_server: &Uri) -> bool {
        self.0.connector.guard.as_ref().is_none_or(|guard| guard.trusts(token_server))
    }

    /// Sends a request to its absolute URL, and returns when the head of the response arrives. If an idle connection is closed
    /// before it accepts the request, the request is sent again on a new one. After any other error, the request may have taken
    /// effect.
    ///
    /// # Errors
    /// [`Error::Connect`], [`Error::Exchange`], or [`Error::Address`] for a URL that is not absolute.
    pub async fn send(&self, request: Request<Body>) -> Result<Reply, Error> {
        if self.0.redirects_max == 0 || !matches!(*request.method(), Method::GET | Method::HEAD) {
            return self.exchange(request).await;
        }
        let (mut uri, method, mut headers) =
            (request.uri().clone(), request.method().clone(), request.headers().clone());
        let mut reply = self.exchange(request).await?;
        let mut redirected = false;
        for _ in 0..self.0.redirects_max {
            let Some(next) = reply.redirect(&uri) else { break };
            if (next.scheme(), next.authority()) != (uri.scheme(), uri.authority()) {
                headers = HARMLESS.iter().filter_map(|name| Some((name.clone(), headers.get(name)?.clone()))).collect();
                redirected = true;
            }
            reply.discard().await;
            let mut request = Request::new(Body::empty());
            (*request.uri_mut(), *request.method_mut(), *request.headers_mut()) =
                (next.clone(), method.clone(), headers.clone());
            (reply, uri) = (self.exchange(request).await?, next);
        }
        reply.redirected = redirected;
        reply.redirected_to = redirected.then_some(uri);
        Ok(reply)
    }

    async fn exchange(&self, mut request: Request<Body>) -> Result<Reply, Error> {
        let Some(server) = request.uri().authority().cloned() else {
            return Err(Error::Address { url: request.uri().to_string(), reason: "it has no host" });
        };
        if let Some(authorization) = self.0.connector.proxy_authorization(request.uri()) {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, authorization);
        }
        let is_get = request.method() == Method::GET;
        let answer = self.0.pool.request(request);
        let answer = match self.0.answer_timeout {
            Some(limit) => {
                timeout(limit, answer).await.map_err(|late| Error::exchange(&server, io::Error::from(late)))?
            }
            None => answer.await,
        };
        let answer = answer.map_err(|error| match error.is_connect() {
            true => Error::Connect { address: server.to_string(), source: error.into() },
            false => Error::exchange(&server, error),
        })?;
        let (head, body) = answer.into_parts();
        let (status, headers) = (head.status, head.headers);
        let mut reply = Reply { status, headers, redirected: false, redirected_to: None, first: None, body, server };

        if let Some(limit) = self.0.first_byte_timeout
            && is_get
            && status.is_success()
        {
            let first = timeout(limit, reply.chunk()).await;
            reply.first = first.map_err(|_| Error::exchange(&reply.server, MissingBody))??;
        }
        Ok(reply)
    }
}

fn pool_builder() -> legacy::Builder {
    let mut builder = legacy::Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new()).pool_max_idle_per_host(IDLE_MAX);
    builder
}

/// A response whose body has not been read yet. Its connection is reused after the whole body has been read.
#[derive(Debug)]
pub struct Reply {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// True if a redirect led to another server, which did not get the credentials of the request.
    pub redirected: bool,
    /// The URL that has answered after such a redirect.
    pub(crate) redirected_to: Option<Uri>,
    /// The start of the body, if it was awaited together with the head.
    first: Option<Bytes>,
    body: Incoming,
    server: Authority,
}

impl Reply {
    /// Next part of the body; `None` at its end. An incomplete body is an error.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|error| Error::exchange(&self.server, error))?;
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    /// Like [`Reply::chunk`], but also fails if nothing arrives within `limit`.
    pub async fn chunk_within(&mut self, limit: Duration) -> Result<Option<Bytes>, Error> {
        let next = timeout(limit, self.chunk()).await;
        next.unwrap_or_else(|late| Err(Error::exchange(&self.server, io::Error::from(late))))
    }

    /// Reads the whole body into memory; [`Error::TooLong`] beyond `max` bytes.
    pub async fn read(mut self, max: usize) -> Result<Answer, Error> {
        let first = self.chunk().await?.unwrap_or_default();
        let mut whole: Option<BytesMut> = None;
        let mut length = first.len();
        // Most small responses arrive in one piece, which is not copied.
        while length <= max
            && let Some(bytes) = self.chunk().await?
        {
            length += bytes.len();
            whole.get_or_insert_with(|| first.as_ref().into()).extend_from_slice(&bytes);
        }
        if length > max {
            return Err(Error::TooLong { max });
        }
        Ok(Answer { status: self.status, headers: self.headers, body: whole.map_or(first, BytesMut::freeze) })
    }

    /// Drops the response. A small body is read first, so that the connection can be used again.
    pub async fn discard(self) {
        // The connection is closed if this fails.
        let _ = timeout(DISCARD_TIMEOUT, self.read(DISCARDED_MAX)).await;
    }

    /// Target of a redirect from `base`; `None` if the response is not a redirect.
    pub fn redirect(&self, base: &Uri) -> Option<Uri> {
        let redirects = [301, 302, 303, 307, 308].contains(&self.status.as_u16());
        let location = self.headers.get(header::LOCATION).filter(|_| redirects)?;
        resolve(base, &String::from_utf8_lossy(location.as_bytes()))
    }
}

/// Resolves a reference (RFC 3986). `None` unless it leads to an http(s) URL.
pub(crate) fn resolve(base: &Uri, reference: &str) -> Option<Uri> {
    let is_http = |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    // A signature may cover the exact text of a URL.
    let exact = reference.parse().ok().filter(|uri| is_http(uri) && reference.is_ascii());
    exact.or_else(|| Url::parse(&base.to_string()).ok()?.join(reference).ok()?.as_str().parse().ok()).filter(is_http)
}

/// Host of a URL, without the brackets of an IPv6 address.
pub fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Port of a URL, or else that of its scheme.
pub fn port_of(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 })
}

/// True for an address that only this link reaches. That includes the IPv6 network in which AWS offers credentials.
pub fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.segments().starts_with(&[0xfd00, 0xec2]),
    }
}

/// A response with its complete body.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

impl Answer {
    /// Text of a header, if it is present and printable.
    pub fn text(&self, name: &header::HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Entries of an OCI error body; empty if the body has a different format.
    pub fn oci_errors(&self) -> Vec<OciError> {
        #[derive(Deserialize)]
        struct Body {
            errors: Vec<OciError>,
        }
        serde_json::from_slice::<Body>(&self.body).map(|body| body.errors).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
