//! Mutual TLS of the cluster port. Peers need a certificate of one of the cluster's CAs. `service` checks which node they claim to
//! be.
//!
//! Each handshake uses the newest files. If the CA of a connected client is removed, the connection ends a little later. So a wrong
//! CA file on all nodes would stop the cluster: a new file must also have the CA of the node's own certificate.

use super::{link::Connection, names::host};
use crate::{error::Error, slot::Slot};
use anyhow::Context as _;
use flotilla_base::{
    config::ClusterTls,
    files::{
        self, Contents, pem,
        tls::{Metrics, Settings, Source},
    },
    telemetry::Throttle,
};
use flotilla_metadata::clock;
use rustls::{
    CertificateError, ClientConfig, ServerConfig,
    client::{Resumption, verify_server_name},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Longest duration of a handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Time for which connections outlive the CA of their client. Other nodes need less to open new ones (`Peers::renew`).
const GRACE: Duration = Duration::from_secs(10);
/// Time for which a failed handshake counts as a possible cause of trouble. Nodes try again more often.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);

/// Settings for both sides of a connection.
pub struct Sides {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    clients: Arc<dyn ClientCertVerifier>,
}

/// Reads the files again when they change.
pub(crate) type Reloader = files::tls::Reloader<Sides>;

/// Performs handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Tls {
    current: watch::Receiver<Arc<Settings<Sides>>>,
    failures: Arc<Throttle>,
    last_failure: Arc<Slot<Instant>>,
}

/// Authenticated client of a connection.
pub struct Client {
    /// Its certificate, followed by those of intermediate CAs.
    pub chain: Vec<CertificateDer<'static>>,
    since: UnixTime,
}

/// Reads and checks the files of `cluster.tls`. Returns flaws with which a node starts, but which other nodes may not accept.
/// Blocks.
///
/// # Errors
/// If a file cannot be read or used, or if certificate and key do not match.
pub fn check(files: &ClusterTls, advertise: &str) -> anyhow::Result<Vec<String>> {
    files::tls::check(&source(files.clone(), Some(advertise)))
}

impl Tls {
    /// Reads the files once. Blocks.
    pub fn load(files: &ClusterTls) -> Result<Self, Error> {
        Ok(Self::open(files, None, Metrics::default())?.0)
    }

    /// Reads the files. The handshakes use changed files while the reloader runs. The certificate should be valid for the address
    /// `advertise`. Blocks.
    pub fn open(files: &ClusterTls, advertise: Option<&str>, metrics: Metrics) -> Result<(Self, Reloader), Error> {
        let reloader =
            Reloader::new(source(files.clone(), advertise), metrics).map_err(|error| Error::Tls(error.into()))?;
        Ok((Self { current: reloader.subscribe(), failures: Arc::default(), last_failure: Arc::default() }, reloader))
    }

    /// Earliest expiry of a certificate in this node's chain, in Unix seconds.
    pub fn expiry(&self) -> Option<u64> {
        self.current.borrow().not_after
    }

    /// True if a handshake with what may be a node has failed in the last seconds.
    pub fn has_failures(&self) -> bool {
        self.last_failure.get().is_some_and(|last| last.elapsed() < FAILURE_MEMORY)
    }

    /// Waits until the files have changed.
    pub async fn changed(&mut self) {
        if self.current.changed().await.is_err() {
            std::future::pending::<()>().await; // the node stops
        }
    }

    /// Performs the handshake with the server at `address` (`host:port`). Its certificate must be valid for this host.
    pub async fn connect(&self, address: &str, stream: Connection) -> io::Result<Connection> {
        let name = ServerName::try_from(host(address)).map_err(io::Error::other)?.to_owned();
        let connector = TlsConnector::from(self.current.borrow().value.client.clone());
        let connected = timeout(HANDSHAKE_MAX, connector.connect(name, stream)).await?;
        Ok(Box::new(connected.inspect_err(|error| self.report(address, error))?))
    }

    /// Performs the handshake with the client at `address`.
    pub async fn accept(&self, address: &str, stream: Connection) -> io::Result<(Connection, Client)> {
        let acceptor = TlsAcceptor::from(self.current.borrow().value.server.clone());
        let accepted = timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await?;
        let stream = accepted.inspect_err(|error| self.report(address, error))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        Ok((Box::new(stream), Client { chain, since: now() }))
    }

    /// Waits until the CA of a client is no longer trusted. An expired certificate is not a reason.
    pub(crate) async fn distrusts(mut self, client: &Client) {
        loop {
            self.changed().await;
            if !self.trusts(client) {
                sleep(GRACE).await;
                if !self.trusts(client) {
                    return;
                }
            }
        }
    }

    /// True if the current files would have admitted this client when it connected.
    fn trusts(&mut self, Client { chain, since }: &Client) -> bool {
        let clients = self.current.borrow_and_update().value.clients.clone();
        chain.split_first().is_some_and(|(own, others)| clients.verify_client_cert(own, others, *since).is_ok())
    }

    /// Logs the cause of a failed handshake. It is none if the other side only disconnected, like the probes of load balancers.
    fn report(&self, address: &str, error: &io::Error) {
        let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else { return };
        self.failures.warn(|| format!("the TLS handshake with {address} on a cluster port failed: {error}"));

        // Every node speaks TLS and has a certificate. A health check without them must not explain a lost quorum.
        if !matches!(cause, rustls::Error::InvalidMessage(_) | rustls::Error::NoCertificatesPresented) {
            self.last_failure.store(Some(Arc::new(Instant::now())));
        }
    }
}

fn source(files: ClusterTls, advertise: Option<&str>) -> Source<Sides> {
    let (name, before) = (advertise.map(|address| host(address).to_owned()), Before::default());
    Source {
        certificate: files.certificate.clone(),
        paths: vec![files.certificate.clone(), files.key.clone(), files.ca.clone()],
        build: Box::new(move |contents| build(&files, name.as_deref(), contents, &before)),
    }
}

/// Checks that the last files have passed. New files must pass them, too.
#[derive(Default)]
struct Before {
    /// They had the CA of this node's own certificate.
    was_issued: AtomicBool,
    /// The certificate was valid for this node's name.
    had_name: AtomicBool,
}

/// `name` is the host in `cluster.advertise`.
fn build(
    files: &ClusterTls,
    name: Option<&str>,
    contents: &Contents,
    before: &Before,
) -> anyhow::Result<Settings<Sides>> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let pem::Pair { key, not_after, mut flaws } = pem::pair(&files.certificate, &files.key, contents, &provider)?;
    let chain = key.cert.clone();
    let own = Arc::new(SingleCertAndKey::from(key));
    let roots = Arc::new(pem::authorities(std::slice::from_ref(&files.ca), contents)?);
    let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
    let clients = clients.build().with_context(|| format!("cannot use the CAs in {}", files.ca.display()))?;
    let is_issued = is_issued(&*clients, &chain);
    anyhow::ensure!(
        is_issued || !before.was_issued.load(Ordering::Relaxed),
        "{}: the CA of this node's certificate is missing: add it, or replace the certificate first",
        files.ca.display()
    );
    let missing_name = name.filter(|name| !is_valid_for(&chain, name));
    if let Some(name) = missing_name {
        let file = files.certificate.display();
        let flaw = format!("{file} is not valid for {name}, the host in cluster.advertise: other nodes refuse it");
        anyhow::ensure!(!before.had_name.load(Ordering::Relaxed), flaw);
        flaws.push(flaw);
    }
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients.clone())
        .with_cert_resolver(own.clone());
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_cert_resolver(own);
    // A resumed session would not check the certificates again.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    client.resumption = Resumption::disabled();
    server.alpn_protocols = vec![b"h2".to_vec()];
    client.alpn_protocols = vec![b"h2".to_vec()];
    before.was_issued.store(is_issued, Ordering::Relaxed);
    before.had_name.store(missing_name.is_none(), Ordering::Relaxed);
    Ok(Settings { value: Sides { client: Arc::new(client), server: Arc::new(server), clients }, not_after, flaws })
}

/// False if the CA of a certificate is missing. Other flaws, such as its expiry, do not count.
fn is_issued(clients: &dyn ClientCertVerifier, chain: &[CertificateDer<'static>]) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer, UnsupportedSignatureAlgorithmForPublicKeyContext};
    let Some((own, others)) = chain.split_first() else { return false };
    // If a CA has the name of the missing one, only the signature is wrong.
    !matches!(
        clients.verify_client_cert(own, others, now()),
        Err(rustls::Error::InvalidCertificate(
            UnknownIssuer | BadSignature | UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
        ))
    )
}

/// True if the first certificate is valid for this host name or IP address.
fn is_valid_for(chain: &[CertificateDer<'static>], name: &str) -> bool {
    let own = chain.first().and_then(|own| ParsedCertificate::try_from(own).ok());
    own.zip(ServerName::try_from(name).ok()).is_some_and(|(own, name)| verify_server_name(&own, &name).is_ok())
}

fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(clock::wall_ms()))
}
