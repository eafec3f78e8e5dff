//! Offline verification of keyless Sigstore bundles, against a trusted root from the operator.
//!
//! The crate `sigstore-verify` checks chains, logs and timestamps. The caller decides which signers it accepts.

mod provider;

use flotilla_proto::oci::{Algorithm, Digest};
use serde_json::Value;
use sigstore_verify::{
    VerificationPolicy, Verifier,
    trust_root::TrustedRoot,
    types::{ArtifactDigest, Bundle, HashAlgorithm, SignatureContent},
};

/// Maximum number of log entries and timestamps in a bundle. Each one costs a verification of the certificate chain.
const PROOFS_MAX: usize = 16;

/// The owner of a verified signing certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Signer {
    /// URL of the OpenID provider that authenticated the signer.
    pub(crate) issuer: String,
    /// Email address or URI in the certificate's subject alternative name.
    pub(crate) identity: String,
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
    let issuer = verified.issuer().ok_or("the certificate has no OpenID issuer")?;
    let identity = verified.identity().ok_or("the certificate has no email address or URI")?;
    Ok(Signer { issuer: issuer.to_owned(), identity: identity.to_string() })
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
