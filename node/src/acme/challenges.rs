//! Answers to challenges of type TLS-ALPN-01 (RFC 8737). The authority may reach any node.

use anyhow::Context as _;
use flotilla_metadata::MetadataStore;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::{
    ServerConfig,
    pki_types::PrivateKeyDer,
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::sync::Arc;

/// Name of the protocol with which the authority asks for an answer.
pub(crate) const PROTOCOL: &[u8] = b"acme-tls/1";

/// Finds answers in the state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Challenges(pub Arc<dyn MetadataStore>);

impl Challenges {
    /// Settings for the handshake that answers the challenge for `host`.
    ///
    /// # Errors
    /// If there is no such challenge.
    pub(crate) async fn answer(&self, host: &str) -> anyhow::Result<Arc<ServerConfig>> {
        self.0.catch_up().await?;
        let mut challenges = self.0.view()?.acme()?.1.order.into_iter().flat_map(|order| order.challenges);
        let challenge = challenges.find(|challenge| challenge.host.eq_ignore_ascii_case(host));
        let challenge = challenge.filter(|challenge| challenge.digest.len() == 32).context("no order has this name")?;
        let (key, mut parameters) = (KeyPair::generate()?, CertificateParams::new([challenge.host])?);
        parameters.custom_extensions.push(CustomExtension::new_acme_identifier(&challenge.digest));
        let chain = vec![parameters.self_signed(&key)?.into()];
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        // rustls would refuse the critical extension if it compared certificate and key.
        let key = provider.key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        let mut settings = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
        settings.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Arc::new(settings))
    }
}
