//! The health check of the image: asks the node in this container for `/readyz`.

use super::env;
use anyhow::{Context as _, ensure};
use flotilla_base::config::{self, Http, Net, address};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::TlsConnector;

const ANSWER_MAX: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// Returns the node's answer if it is ready. Without `file`, the configuration is that of the running registry.
///
/// # Errors
/// If the node is not ready, or does not answer.
pub(crate) async fn ready(file: Option<PathBuf>) -> anyhow::Result<String> {
    let config =
        config::load(file.or_else(served_file).as_deref(), env()).map_err(|mistakes| anyhow::anyhow!("{mistakes}"))?;
    let answer = timeout(ANSWER_MAX, ask(&config.config.http)).await.unwrap_or_else(|late| Err(late.into()));
    let answer = answer.context("the registry does not answer")?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the registry does not answer")?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{}", body.trim());
    Ok(body.to_owned())
}

/// The file in the arguments of a process `registry serve FILE`.
fn served_file() -> Option<PathBuf> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let line = fs::read_to_string(process.path().join("cmdline")).ok()?;
        let [program, "serve", file] = line.split_terminator('\0').collect::<Vec<_>>()[..] else { return None };
        ["registry", "flotilla"].iter().any(|name| Path::new(program).ends_with(name)).then(|| file.into())
    })
}

async fn ask(http: &Http) -> io::Result<String> {
    if let Some(ops) = &http.debug_addr {
        return exchange(connect(ops).await?).await;
    }
    if http.net == Net::Unix {
        return exchange(UnixStream::connect(&http.addr).await?).await;
    }
    let stream = connect(&http.addr).await?;
    let Some(tls) = &http.tls else { return exchange(stream).await };
    if tls.clients.as_ref().is_some_and(|clients| clients.required) {
        // No request is possible. The port opens only when the node is ready.
        return Ok("HTTP/1.0 200 OK\r\n\r\nthe port is open\n".to_owned());
    }
    let settings = ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(Anybody));
    let name = ServerName::from(stream.peer_addr()?.ip());
    exchange(TlsConnector::from(Arc::new(settings.with_no_client_auth())).connect(name, stream).await?).await
}

async fn connect(listens: &str) -> io::Result<TcpStream> {
    match address::split(listens).filter(|_| address::is_unspecified(listens)) {
        Some((_, port)) => TcpStream::connect(("127.0.0.1", port)).await,
        None => TcpStream::connect(listens).await,
    }
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<String> {
    stream.write_all(b"GET /readyz HTTP/1.0\r\nhost: localhost\r\n\r\n").await?;
    let mut answer = Vec::new();
    match stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await {
        Err(error) if answer.is_empty() => Err(error),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}

/// Accepts every certificate: the server is on this machine, and gets no secret.
#[derive(Debug)]
struct Anybody;

type Signed = Result<HandshakeSignatureValid, rustls::Error>;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, _: &[u8], _: &CertificateDer<'_>, _: &DigitallySignedStruct) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(&self, _: &[u8], _: &CertificateDer<'_>, _: &DigitallySignedStruct) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
