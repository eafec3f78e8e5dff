use crate::acme::Served;
use anyhow::Context;
use flotilla_base::{
    config::{ClientCertificates, HttpTls, ServerCertificate, TlsVersion},
    files::{
        Contents, pem,
        tls::{Settings, Source},
    },
};
use rustls::{
    ServerConfig, SupportedCipherSuite,
    crypto::CryptoProvider,
    server::{ResolvesServerCert, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// Files of `http.tls`. `served` has the certificate if the cluster orders it.
pub(super) fn source(config: HttpTls, served: Arc<Served>) -> Source<TlsAcceptor> {
    let mut paths = match &config.certificate {
        ServerCertificate::Files { chain, key } => vec![chain.clone(), key.clone()],
        ServerCertificate::Ordered(_) => Vec::new(),
    };
    paths.extend(config.clients.iter().flat_map(|clients| clients.authorities.clone()));
    Source {
        certificate: paths.first().cloned().unwrap_or_default(),
        paths,
        build: Box::new(move |contents| build(&config, &served, contents)),
    }
}

fn build(config: &HttpTls, served: &Arc<Served>, contents: &Contents) -> anyhow::Result<Settings<TlsAcceptor>> {
    let mut provider = rustls::crypto::ring::default_provider();
    if let Some(wanted) = &config.suites {
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || wanted.contains(&u16::from(suite.suite())));
    }
    let has_tls12 = provider.cipher_suites.iter().any(|suite| matches!(suite, SupportedCipherSuite::Tls12(_)));
    let versions: &[_] = match config.minimum {
        TlsVersion::Tls12 if has_tls12 => &[&rustls::version::TLS13, &rustls::version::TLS12],
        TlsVersion::Tls12 | TlsVersion::Tls13 => &[&rustls::version::TLS13],
    };
    let provider = Arc::new(provider);
    let (resolver, not_after, flaws): (Arc<dyn ResolvesServerCert>, _, _) = match &config.certificate {
        ServerCertificate::Files { chain, key } => {
            let pem::Pair { key, not_after, flaws } = pem::pair(chain, key, contents, &provider)?;
            (Arc::new(SingleCertAndKey::from(key)), not_after, flaws)
        }
        ServerCertificate::Ordered(_) => (served.clone(), None, Vec::new()),
    };
    let builder = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(versions)?;
    let builder = match &config.clients {
        Some(clients) => builder.with_client_cert_verifier(verifier(clients, contents, provider)?),
        None => builder.with_no_client_auth(),
    };
    let mut server = builder.with_cert_resolver(resolver);
    let protocols: &[&str] = if config.http2 { &["h2", "http/1.1"] } else { &["http/1.1"] };
    server.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(Settings { value: Arc::new(server).into(), not_after, flaws })
}

/// Verifier of client certificates.
fn verifier(
    clients: &ClientCertificates,
    contents: &Contents,
    provider: Arc<CryptoProvider>,
) -> anyhow::Result<Arc<dyn ClientCertVerifier>> {
    let roots = pem::authorities(&clients.authorities, contents)?;
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let builder = if clients.required { builder } else { builder.allow_unauthenticated() };
    builder.build().context("cannot use the CAs for client certificates")
}
