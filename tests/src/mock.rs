//! A server on loopback whose responses a test chooses. It can pass requests on to a real server.

use crate::{
    http::{AnyBody, exchange, full},
    ports,
};
use anyhow::Result;
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use std::{io, path::Path, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{ServerConfig, crypto::ring, pki_types::PrivateKeyDer},
};

/// A request with its whole body.
pub type Asked = Request<Bytes>;
/// A response.
pub type Reply = Response<AnyBody>;
type Handler = Arc<dyn Fn(Asked) -> BoxFuture<'static, Reply> + Send + Sync>;

/// A running server. It speaks HTTP/1.1 and HTTP/2.
pub struct Mock {
    /// `host:port`
    pub address: String,
    /// Scheme, host and port.
    pub url: String,
    seen: Arc<Mutex<Vec<Asked>>>,
    _task: JoinSet<()>,
}

impl Mock {
    /// Starts a server without TLS.
    pub async fn start<F>(answer: impl Fn(Asked) -> F + Send + Sync + 'static) -> Result<Self>
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        Self::listen(None, Arc::new(move |asked| answer(asked).boxed())).await
    }

    /// Starts a server with a certificate like that of `openssl req -x509`, and writes the certificate to `file`.
    pub async fn self_signed<F>(file: &Path, answer: impl Fn(Asked) -> F + Send + Sync + 'static) -> Result<Self>
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        let (mut parameters, key) = (CertificateParams::new(["127.0.0.1".to_owned()])?, KeyPair::generate()?);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = parameters.self_signed(&key)?;
        std::fs::write(file, certificate.pem())?;
        let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
        let mut config =
            builder.with_single_cert(vec![certificate.into()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self::listen(Some(Arc::new(config).into()), Arc::new(move |asked| answer(asked).boxed())).await
    }

    async fn listen(tls: Option<TlsAcceptor>, answer: Handler) -> Result<Self> {
        let (address, seen) = (ports::address(), Arc::<Mutex<Vec<Asked>>>::default());
        let url = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let (listener, noted, mut task) = (TcpListener::bind(&address).await?, seen.clone(), JoinSet::new());
        let answer: Handler = Arc::new(move |asked| {
            noted.lock().push(asked.clone());
            answer(asked)
        });
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, answer) = (tls.clone(), answer.clone());
                connections.spawn(async move {
                    stream.set_nodelay(true)?;
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await?, answer).await,
                        None => serve(stream, answer).await,
                    }
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, url, seen, _task: task })
    }

    /// The requests since the last call.
    pub fn seen(&self) -> Vec<Asked> {
        std::mem::take(&mut self.seen.lock())
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, answer: Handler) -> io::Result<()> {
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = answer.clone();
        async move {
            let (head, body) = request.into_parts();
            Ok::<_, hyper::Error>(answer(Request::from_parts(head, body.collect().await?.to_bytes())).await)
        }
    });
    auto::Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}

/// A response.
///
/// # Panics
/// If the status or a header is invalid.
pub fn reply(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Reply {
    let response = headers.iter().fold(Response::builder(), |response, (name, value)| response.header(*name, *value));
    response.status(status).body(full(body.into())).expect("a valid response")
}

/// The response of the server at `address`; status 502 if it gives none.
pub async fn forward(address: String, mut asked: Asked) -> Reply {
    *asked.uri_mut() = asked.uri().path_and_query().cloned().map(Into::into).unwrap_or_default();
    let Ok(answer) = exchange(&address, asked.map(full)).await else { return reply(502, &[], "") };
    let mut response = reply(answer.status.as_u16(), &[], answer.body);
    *response.headers_mut() = answer.headers;
    response
}

/// A header of a request as text; empty if it is absent.
pub fn header<'a>(asked: &'a Asked, name: &str) -> &'a str {
    asked.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
