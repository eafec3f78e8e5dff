//! An issuer of identity tokens for people and for jobs, behind an HTTPS proxy that leads nowhere else.

use flotilla_tests::{
    authority::Authority,
    identity::{Signer, now, with},
    mock::{Mock, reply},
    ports,
};
use serde_json::{Value, json};
use std::{collections::HashMap, io, sync::Arc};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    },
};

const ISSUER: &str = "https://sso.test";

pub(super) struct Provider {
    pub(super) proxy_url: String,
    signer: Signer,
    authority: Authority,
    _proxy: JoinSet<()>,
}

impl Provider {
    /// Starts a provider that returns the authorization code as the identity token.
    pub(super) async fn start() -> Self {
        let signer = Signer::fresh("first");
        let key = signer.jwk();
        let server = Mock::start(move |asked| {
            let answer = match asked.uri().path() {
                "/keys" => json!({"keys": [key]}),
                "/token" => json!({"id_token": parameters(asked.body())["code"]}),
                _ => json!({
                    "issuer": ISSUER,
                    "jwks_uri": format!("{ISSUER}/keys"),
                    "token_endpoint": format!("{ISSUER}/token"),
                    "authorization_endpoint": format!("{ISSUER}/auth"),
                }),
            };
            std::future::ready(reply(200, &[], answer.to_string()))
        });
        let authority = Authority::for_host(ISSUER.trim_start_matches("https://")).unwrap();
        let address = ports::address();
        let listener = TcpListener::bind(&address).await.unwrap();
        let mut proxy = JoinSet::new();
        proxy.spawn(serve_proxy(listener, acceptor(&authority), server.await.unwrap()));
        Self { proxy_url: format!("http://{address}"), signer, authority, _proxy: proxy }
    }

    /// The section `auth` of a node. The stored logins are valid only with these names and claims.
    pub(super) fn settings(&self) -> Value {
        let ca = self.authority.file("ca.crt");
        json!({
            "oidc": {"issuer": ISSUER, "ca": ca, "clientid": "flotilla"},
            "workloads": [{
                "name": "ci", "issuer": ISSUER, "ca": ca, "audience": "jobs",
                "claims": {"owner": "acme"}, "groups": ["{project}"],
            }],
        })
    }

    /// An identity token with these further claims.
    pub(super) fn token(&self, claims: &Value) -> String {
        self.signer.sign(&with(json!({"iss": ISSUER, "iat": now(), "exp": now() + 600}), claims))
    }
}

/// Parses a query or a form.
pub(super) fn parameters(encoded: &[u8]) -> HashMap<String, String> {
    url::form_urlencoded::parse(encoded).into_owned().collect()
}

fn acceptor(authority: &Authority) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_file(authority.file("tls.crt")).unwrap();
    let key = PrivateKeyDer::from_pem_file(authority.file("tls.key")).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(builder.with_single_cert(vec![certificate], key).unwrap()).into()
}

async fn serve_proxy(listener: TcpListener, tls: TlsAcceptor, server: Mock) {
    let mut tunnels = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        tunnels.spawn(tunnel(client, tls.clone(), server.address.clone()));
    }
}

/// Answers a `CONNECT`, terminates TLS, and passes the connection on to `server`.
async fn tunnel(mut client: TcpStream, tls: TlsAcceptor, server: String) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut tls.accept(client).await?, &mut TcpStream::connect(server).await?).await?;
    Ok(())
}
