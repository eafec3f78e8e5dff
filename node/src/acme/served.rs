//! The certificate that this node presents. It follows the one in the state.

use super::{plan, validity};
use async_trait::async_trait;
use flotilla_base::{
    config::LetsEncrypt,
    files::tls::Metrics,
    workers::{Report, Scope, Worker},
};
use flotilla_metadata::{self as metadata, MetadataStore, clock};
use flotilla_proto::wire::metadata as wire;
use parking_lot::Mutex;
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The certificate for handshakes. Without one, they fail.
#[derive(Debug, Default)]
pub(crate) struct Served {
    key: Mutex<Option<Arc<CertifiedKey>>>,
    problem: Mutex<Option<String>>,
}

impl Served {
    /// Reason why the certificate is missing, or is not renewed.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }
}

impl ResolvesServerCert for Served {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.key.lock().clone()
    }
}

/// Reads a certificate, and checks that it matches its key.
pub(super) fn load(certificate: &wire::AcmeCertificate) -> anyhow::Result<CertifiedKey> {
    let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::Pkcs8(certificate.key.to_vec().into());
    Ok(CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider())?)
}

/// Worker that keeps [`Served`] up to date.
pub(crate) struct Follower {
    metadata: Arc<dyn MetadataStore>,
    wanted: LetsEncrypt,
    served: Arc<Served>,
    metrics: Metrics,
    loaded: Option<wire::AcmeCertificate>,
}

impl Follower {
    /// Creates the worker.
    pub(crate) fn new(
        metadata: Arc<dyn MetadataStore>,
        wanted: LetsEncrypt,
        served: Arc<Served>,
        metrics: Metrics,
    ) -> Self {
        Self { metadata, wanted, served, metrics, loaded: None }
    }

    /// Takes the certificate of the state. Returns true if it is new.
    pub(crate) fn follow(&mut self) -> anyhow::Result<bool> {
        let (_, acme) = self.metadata.view()?.acme()?;
        *self.served.problem.lock() = self.problem(&acme)?;
        let Some(certificate) = acme.certificate else { return Ok(false) };
        self.metrics.serves(validity(&certificate).map(|time| time.end / 1_000));
        self.metrics.set_lifetime(validity(&certificate).map_or(0, |time| time.end.saturating_sub(time.start) / 1_000));
        let is_new = self.loaded.as_ref() != Some(&certificate);
        if is_new {
            *self.served.key.lock() = Some(Arc::new(load(&certificate)?));
            self.loaded = Some(certificate);
        }
        Ok(is_new)
    }

    fn problem(&self, acme: &wire::Acme) -> Result<Option<String>, metadata::Error> {
        // The authority may have asked for an early renewal.
        let has_failed = plan::is_same(acme, &self.wanted) && !acme.failure.is_empty();
        if plan::suffices(acme, &self.wanted, clock::wall_ms()) && !has_failed {
            return Ok(None);
        }
        let hosts = self.wanted.hosts.join(", ");
        Ok(if !acme.failure.is_empty() {
            let next = clock::rfc3339(acme.next_wall);
            let has_expired =
                acme.certificate.as_ref().and_then(validity).is_some_and(|time| time.end < clock::wall_ms());
            let state = if has_expired { "the certificate has expired, and clients reject it: " } else { "" };
            Some(format!(
                "{state}cannot obtain a certificate for {hosts}; the next attempt is at {next}: {}",
                acme.failure
            ))
        } else {
            acme.certificate.is_none().then(|| format!("waiting for the first certificate for {hosts}"))
        })
    }
}

#[async_trait]
impl Worker for Follower {
    const NAME: &'static str = "certificate";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        Ok(Report { done: self.follow()?.into(), more: false })
    }
}
