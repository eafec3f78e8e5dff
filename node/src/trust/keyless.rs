//! Offline verification of keyless Sigstore bundles, against a trusted root from the operator.
//!
//! The crate `sigstore-verify` checks chains, logs and timestamps. The caller decides which signers it accepts.

mod provider;

use flotilla_proto::{
    oci::{Algorithm, Digest},
    pattern::matches,
    wire::metadata as wire,
};
use serde_json::Value;
use sigstore_verify::{
    VerificationPolicy, Verifier,
    crypto::{CertificateInfo, parse_certificate_info},
    trust_root::TrustedRoot,
    types::{ArtifactDigest, Bundle, HashAlgorithm, SignatureContent},
};
use std::fmt;

/// Maximum number of log entries and timestamps in a bundle. Each one costs a verification of the certificate chain.
const PROOFS_MAX: usize = 16;

/// The owner of a verified signing certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Signer {
    /// URL of the OpenID provider that authenticated the signer.
    pub(crate) issuer: String,
    /// Email address or URI in the certificate's subject alternative name.
    pub(crate) identity: String,
    /// URL of the repository whose job has signed; empty if the certificate has none. With a reusable workflow, `identity` names
    /// only the workflow that was called.
    source_repository: String,
    /// Its branch or tag, like `refs/heads/main`.
    source_ref: String,
}

impl Signer {
    /// The keys of a signer in the policy that this one does not match.
    pub(super) fn mismatches(&self, wanted: &wire::KeylessSigner) -> Vec<&'static str> {
        let fits = |pattern: &str, claim: &str| pattern.is_empty() || !claim.is_empty() && matches(pattern, claim);
        let checks = [
            ("`issuer`", self.issuer == wanted.issuer),
            ("`identity`", matches(&wanted.identity, &self.identity)),
            ("`repository`", fits(&wanted.source_repository, &self.source_repository)),
            ("`ref`", fits(&wanted.source_ref, &self.source_ref)),
        ];
        checks.into_iter().filter(|(_, holds)| !holds).map(|(key, _)| key).collect()
    }

    fn of(certificate: &CertificateInfo) -> Result<Self, String> {
        let identity = certificate.identity.as_ref().ok_or("the certificate has no email address or URI")?;
        Ok(Self {
            issuer: certificate.issuer.clone().ok_or("the certificate has no OpenID issuer")?,
            identity: identity.to_string(),
            source_repository: certificate.ci_claims.source_repository_uri.clone().unwrap_or_default(),
            source_ref: certificate.ci_claims.source_repository_ref.clone().unwrap_or_default(),
        })
    }

    /// The signer that a bundle names, without any verification. `None` for a signature by a key.
    pub(super) fn claimed_by(bundle: &[u8]) -> Option<Self> {
        let bundle = Bundle::from_json(&compact(bundle).ok()?).ok()?;
        Self::of(&parse_certificate_info(bundle.signing_certificate()?).ok()?).ok()
    }
}

impl fmt::Display for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.200} (issuer {:.100}", self.identity, self.issuer)?;
        if !self.source_repository.is_empty() {
            write!(f, ", repository {:.100}, ref {:.100}", self.source_repository, self.source_ref)?;
        }
        f.write_str(")")
    }
}

/// Validates a `trusted_root.json`, and returns it as compact JSON in one line. The error is a short reason.
pub(crate) fn read_root(json: &str) -> Result<String, String> {
    let root = compact(json.trim_start().trim_start_matches('\u{feff}').as_bytes())?;
    verifier(&root)?;
    Ok(root)
}

/// Verifies that a bundle holds a signed statement about `subject`, and returns the signer. Blocks the thread.
///
/// Checks the certificate chain, the signed certificate timestamp, the log entries, the time of signing and the DSSE
/// signature against `root`, a result of [`read_root`]. The caller must check the signer and the predicate type.
pub(crate) fn verify(bundle: &[u8], subject: &Digest, root: &str) -> Result<Signer, String> {
    let verifier = verifier(root)?;
    let bundle = read_bundle(bundle)?;
    let algorithm = match subject.algorithm() {
        Algorithm::Sha256 => HashAlgorithm::Sha2256,
        Algorithm::Sha512 => HashAlgorithm::Sha2512,
    };
    let digest = ArtifactDigest::new(algorithm, subject.raw().to_vec()).map_err(|error| error.to_string())?;
    let policy = VerificationPolicy::any_identity();
    let verified = verifier.verify(digest, &bundle, &policy).map_err(|error| error.to_string())?;
    Signer::of(verified.certificate().ok_or("the bundle has no certificate")?)
}

/// Removes whitespace and duplicate keys, so that the library sees the same fields as a caller that reads a [`Value`].
fn compact(json: &[u8]) -> Result<String, String> {
    let value: Value = serde_json::from_slice(json).map_err(|error| format!("invalid JSON: {error}"))?;
    Ok(value.to_string())
}

fn verifier(root: &str) -> Result<Verifier, String> {
    provider::install();
    let root = TrustedRoot::from_json(root).map_err(|error| format!("invalid trusted root: {error}"))?;
    if root.certificate_authorities.is_empty() {
        return Err("the trusted root has no certificate authority".to_owned());
    }
    Verifier::new(&root).map_err(|error| error.to_string())
}

fn read_bundle(json: &[u8]) -> Result<Bundle, String> {
    let bundle = Bundle::from_json(&compact(json)?).map_err(|error| format!("invalid bundle: {error}"))?;
    if !matches!(bundle.content, SignatureContent::DsseEnvelope(_)) {
        return Err("the bundle has no DSSE envelope".to_owned());
    }
    let material = &bundle.verification_material;
    if material.tlog_entries.len() + material.timestamp_verification_data.rfc3161_timestamps.len() > PROOFS_MAX {
        return Err(format!("the bundle has more than {PROOFS_MAX} log entries and timestamps"));
    }
    Ok(bundle)
}
