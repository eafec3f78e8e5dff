//! TLS of the public address. `material` builds the configuration for handshakes from the files, and this module performs the
//! handshakes. `failures` warns about clients whose handshake fails.

mod failures;
mod material;

#[cfg(test)]
pub(in crate::http) use flotilla_base::files::Look;
pub(crate) use flotilla_base::files::tls::Metrics;

use super::{
    transport::{Stream, Transport},
    windows::Window,
};
use crate::acme::{self, Challenges, Served};
use failures::Failures;
use flotilla_base::{
    config::HttpTls,
    files::{self, tls::Settings},
    limits::Admission,
};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    sync::watch,
    time::{Instant, timeout},
};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, server::TlsStream};

/// Maximum time from accepting a connection to the end of its handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Encrypted bytes for one system call.
const WRITE_BYTES_MAX: usize = 128 << 10;
/// First byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;
/// Response to a client that sends plain HTTP to the TLS port.
pub(crate) const PLAIN_HTTP: &[u8] = b"HTTP/1.0 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8\r\n\
    content-length: 48\r\nconnection: close\r\n\r\nclient sent an HTTP request to an HTTPS server.\n";

/// Reads and checks the files. Returns flaws with which a node starts, but which clients may not accept. Blocks.
///
/// # Errors
/// If a file cannot be read or used, or if certificate and key do not match.
pub(crate) fn check(config: &HttpTls) -> anyhow::Result<Vec<String>> {
    files::tls::check(&material::source(config.clone(), Arc::default()))
}

/// Detects changed files of `http.tls` and updates every [`Acceptor`].
pub(crate) type Reloader = files::tls::Reloader<TlsAcceptor>;

/// Reads the files for the first time. Blocks. `served` has the certificate if the cluster orders it.
///
/// # Errors
/// As for [`check`].
pub(crate) fn load(config: HttpTls, served: Arc<Served>, metrics: Metrics) -> anyhow::Result<Reloader> {
    Reloader::new(material::source(config, served), metrics)
}

/// Performs handshakes with the current configuration, which can change between two of them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Acceptor {
    current: watch::Receiver<Arc<Settings<TlsAcceptor>>>,
    failures: Arc<Failures>,
    challenges: Option<Challenges>,
    admission: Option<Arc<Admission>>,
}

impl Acceptor {
    /// Acceptor for a listener. It uses reloaded files, too.
    pub(crate) fn new(files: &Reloader) -> Self {
        Self { current: files.subscribe(), failures: Arc::default(), challenges: None, admission: None }
    }

    /// Also answers the challenges of the authority that issues the certificate.
    pub(crate) fn answering(self, challenges: Challenges) -> Self {
        Self { challenges: Some(challenges), ..self }
    }

    /// Lets distant clients of HTTP/2 send further ahead, as far as the memory of `admission` allows.
    pub(crate) fn with_admission(self, admission: Arc<Admission>) -> Self {
        Self { admission: Some(admission), ..self }
    }

    /// Performs a handshake. `None` if it was for a challenge, which ends with it.
    async fn accept(&self, stream: TcpStream) -> io::Result<Option<TlsStream<TcpStream>>> {
        let current = self.current.borrow().value.clone();
        let Some(challenges) = &self.challenges else { return current.accept(stream).await.map(Some) };
        let begun = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let hello = begun.client_hello();
        let is_challenge = hello.alpn().is_some_and(|mut protocols| protocols.any(|name| name == acme::PROTOCOL));
        let Some(host) = hello.server_name().filter(|_| is_challenge).map(str::to_owned) else {
            return begun.into_stream(current.config().clone()).await.map(Some);
        };
        match challenges.answer(&host).await {
            Ok(settings) => begun.into_stream(settings).await?.shutdown().await?,
            Err(error) => tracing::debug!(host, "cannot answer a challenge: {error:#}"),
        }
        Ok(None)
    }
}

/// A connection after its handshake, a connection with plain HTTP that gets an error response, or nothing.
pub(crate) enum Opened {
    Transport(Transport),
    PlainHttp(Transport),
    Nothing,
}

/// Performs the TLS handshake, if there is an `acceptor`.
pub(crate) async fn open(stream: TcpStream, acceptor: Option<&Acceptor>) -> Opened {
    let Some(acceptor) = acceptor else { return Opened::Transport(Transport::new(Stream::Plain(stream))) };
    let handshake = async {
        let mut first = [0];
        match stream.peek(&mut first).await {
            Ok(1) if first[0] == HANDSHAKE_RECORD => {}
            Ok(1) => return Opened::PlainHttp(Transport::new(Stream::Plain(stream))),
            _ => return Opened::Nothing,
        }
        let peer = stream.peer_addr().ok();
        let began = Instant::now();
        match acceptor.accept(stream).await {
            Ok(None) => Opened::Nothing,
            Ok(Some(mut stream)) => {
                let (_, session) = stream.get_mut();
                session.set_buffer_limit(Some(WRITE_BYTES_MAX));
                let is_http2 = session.alpn_protocol() == Some(b"h2");
                let mut wire = Transport::new(Stream::Tls(Box::new(stream)));
                if is_http2 && let Some(admission) = &acceptor.admission {
                    wire.window = Window::choose(admission, began.elapsed());
                }
                Opened::Transport(wire)
            }
            Err(error) => {
                acceptor.failures.report(peer, &error);
                Opened::Nothing
            }
        }
    };
    timeout(HANDSHAKE_LIMIT, handshake).await.unwrap_or(Opened::Nothing)
}
