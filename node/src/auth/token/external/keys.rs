use super::{
    jwk::Jwk,
    key::{PublicKey, libtrust_id},
};
use anyhow::{Context, ensure};
use flotilla_base::{
    config::TokenAuth,
    files::{Contents, certificate::Certificate},
};
use rustls::pki_types::{
    CertificateDer, TrustAnchor,
    pem::{PemObject, SectionKind},
};
use serde::Deserialize;
use serde_json::Value;
use tracing::{info, warn};

/// Trusted keys and certificates from the operator's files.
#[derive(Default)]
pub(super) struct Keys {
    keys: Vec<Key>,
    /// Trusted roots of certificate chains.
    pub(super) roots: Vec<TrustAnchor<'static>>,
    /// Unusable entries of the files, for the log.
    skipped: Vec<String>,
}

struct Key {
    /// Key ids by which tokens may refer to it.
    names: Vec<String>,
    public: PublicKey,
}

#[derive(Deserialize)]
struct JwkSet {
    keys: Vec<Value>,
}

impl Keys {
    /// Reads the operator's files. Fails if one of them has no usable key.
    pub(super) fn load(config: &TokenAuth, files: &Contents) -> anyhow::Result<Self> {
        let mut keys = Self::default();
        if let Some(path) = &config.root_certificates {
            files.parse(path, |pem| keys.add_bundle(&flotilla_client::text::pem(pem)))?;
        }
        if let Some(path) = &config.jwks {
            files.parse_text(path, |json| {
                ensure!(keys.add_jwks(json.as_bytes())? > 0, "the file has no key that can verify tokens");
                Ok(())
            })?;
        }
        info!(roots = keys.roots.len(), "loaded the trusted token keys");
        if !keys.skipped.is_empty() {
            let skipped = keys.skipped.join(", ");
            warn!(skipped, "skipped unusable token keys: supported are RSA (2048 to 8192 bits), P-256, P-384, Ed25519");
        }
        Ok(keys)
    }

    /// Adds the certificates and public keys of a PEM bundle.
    fn add_bundle(&mut self, pem: &[u8]) -> anyhow::Result<()> {
        let before = (self.keys.len(), self.roots.len());
        for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(pem) {
            let (kind, der) = section?;
            match kind {
                SectionKind::Certificate => {
                    let own = Certificate::parse(&der).context("a certificate is invalid")?;
                    let der = CertificateDer::from(&*der);
                    let root = webpki::anchor_from_trusted_cert(&der).context("a certificate is invalid")?;
                    self.roots.push(root.to_owned());
                    self.add_spki(own.key);
                }
                SectionKind::PublicKey => self.add_spki(&der),
                kind => self.skipped.push(format!("{kind:?}")),
            }
        }
        let found = (self.keys.len(), self.roots.len()) != before;
        ensure!(found, "the file has neither a certificate nor a public key");
        Ok(())
    }

    /// Adds the keys of a JSON Web Key Set. Unusable keys are skipped. Returns the number of the others.
    pub(super) fn add_jwks(&mut self, json: &[u8]) -> anyhow::Result<usize> {
        let set: JwkSet = serde_json::from_slice(json)?;
        let before = self.keys.len();
        for (index, value) in set.keys.into_iter().enumerate() {
            let jwk = serde_json::from_value::<Jwk>(value).ok().filter(|jwk| !jwk.is_for_encryption());
            match jwk.and_then(|jwk| Some((jwk.public_key()?, jwk.kid))) {
                Some((public, kid)) => {
                    let names = vec![kid.unwrap_or_else(|| public.thumbprint())];
                    self.keys.push(Key { names, public });
                }
                None => self.skipped.push(format!("key {index} of the set")),
            }
        }
        Ok(self.keys.len() - before)
    }

    fn add_spki(&mut self, spki: &[u8]) {
        match PublicKey::from_spki(spki) {
            Some(public) => self.keys.push(Key { names: vec![libtrust_id(spki), public.thumbprint()], public }),
            None => self.skipped.push(format!("key {}", libtrust_id(spki))),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Keys with this key id.
    pub(super) fn named<'k>(&'k self, name: &'k str) -> impl Iterator<Item = &'k PublicKey> {
        self.keys.iter().filter(move |key| key.names.iter().any(|own| own == name)).map(|key| &key.public)
    }

    /// The key, if there is exactly one.
    pub(super) fn only(&self) -> Option<&PublicKey> {
        match self.keys.as_slice() {
            [key] => Some(&key.public),
            _ => None,
        }
    }

    /// This key, if it is trusted.
    pub(super) fn find(&self, wanted: &PublicKey) -> Option<&PublicKey> {
        self.keys.iter().map(|key| &key.public).find(|key| *key == wanted)
    }
}
