//! TLS and tokens for [`crate::http::Client`]. A body cannot be sent twice, so the token is fetched before the request, for the
//! repositories that its target names.

use crate::{
    authority::Authority,
    http::{empty, exchange_on},
};
use anyhow::{Context as _, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use flotilla_proto::oci::RepositoryName;
use http::{Request, header};
use parking_lot::Mutex;
use serde_json::Value;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, pem::PemObject as _},
    },
};

/// Time for which a token is used. It is valid for several minutes.
const TOKEN_USE: Duration = Duration::from_secs(60);

/// A user of a registry that has TLS and its own tokens.
pub struct Login {
    connector: TlsConnector,
    basic: String,
    /// By the query that has asked for them.
    tokens: Mutex<HashMap<String, Token>>,
}

struct Token {
    header: String,
    fetched: Instant,
}

impl Login {
    /// A user who trusts the authority.
    pub fn new(authority: &Authority, user: &str, password: &str) -> Result<Arc<Self>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(authority.file("ca.crt"))?)?;
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();

        let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
        Ok(Arc::new(Self { connector: Arc::new(config).into(), basic, tokens: Mutex::default() }))
    }

    pub(crate) async fn connect(&self, base: &str) -> Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(base).await?;
        stream.set_nodelay(true)?;
        Ok(self.connector.connect(stream.peer_addr()?.ip().into(), stream).await?)
    }

    /// The value of `Authorization` for a request to `target`, a path with its query.
    pub(crate) async fn authorization(&self, base: &str, target: &str) -> Result<String> {
        // No token covers all repositories, so a mount without a source needs the password.
        if target.contains("mount=") && !target.contains("from=") {
            return Ok(self.basic.clone());
        }

        let scopes = repositories_of(target).map(|name| format!("scope=repository:{name}:pull,push,delete"));
        let query = scopes.collect::<Vec<_>>().join("&");
        if let Some(token) = self.tokens.lock().get(&query).filter(|token| token.fetched.elapsed() < TOKEN_USE) {
            return Ok(token.header.clone());
        }

        let request = Request::get(format!("/auth/token?{query}")).header(header::HOST, base);
        let request = request.header(header::AUTHORIZATION, &self.basic).body(empty())?;
        let answer = exchange_on(self.connect(base).await?, request).await?.expect(200)?;
        let answer: Value = serde_json::from_slice(&answer.body)?;

        let header = format!("Bearer {}", answer["token"].as_str().context("the answer has no token")?);
        self.tokens.lock().insert(query, Token { header: header.clone(), fetched: Instant::now() });
        Ok(header)
    }
}

/// The repository of the path, and the source of a mount. Invalid names are left out.
fn repositories_of(target: &str) -> impl Iterator<Item = RepositoryName> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let name_end = ["/blobs/", "/manifests/", "/tags/", "/referrers/"].iter().filter_map(|part| path.rfind(part)).max();
    let of_path = name_end.and_then(|end| path[..end].strip_prefix("/v2/")?.parse().ok());

    let source = url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "from");
    of_path.into_iter().chain(source.and_then(|(_, name)| name.parse().ok()))
}
