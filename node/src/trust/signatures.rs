//! Signatures in the two forms of cosign: layers of the tag `sha256-<hex>.sig`, and bundles that are referrers.

use super::keyless;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flotilla_proto::{oci::Digest, pattern::matches, wire::metadata as wire};
use prost::Message as _;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use webpki::{RawPublicKeyEntity, ring};

/// Start of the artifact type of a bundle, and of the media type of its layer.
pub const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// Media type of a layer of the tag.
pub(super) const PAYLOAD: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// The predicate type by which a signature differs from an attestation.
const SIGNS: &str = "https://sigstore.dev/cosign/sign/v1";
const STATEMENT: &str = "application/vnd.in-toto+json";
const BEGIN: &str = "-----BEGIN PUBLIC KEY-----";
const END: &str = "-----END PUBLIC KEY-----";
/// Number of the newest layers of the tag that are verified, and of the signatures in a bundle.
const LAYERS_MAX: usize = 1_024;
const ENVELOPE_MAX: usize = 4;
/// Size in bytes of an RSA key of 2,048 bits, with a small exponent. Shorter ones verify nothing.
const RSA_BYTES_MIN: usize = 292;
const ALGORITHMS: [&dyn SignatureVerificationAlgorithm; 4] =
    [ring::RSA_PKCS1_2048_8192_SHA256, ring::ECDSA_P256_SHA256, ring::ECDSA_P384_SHA384, ring::ECDSA_P384_SHA256];

/// A blob that may hold the signature of an image.
#[derive(Clone, Debug)]
pub struct Claim {
    /// Its digest.
    pub blob: Digest,
    /// The signatures over its bytes; empty for a bundle, which has them inside.
    signatures: Vec<Vec<u8>>,
}

fn verify(
    key: &[u8],
    algorithm: &dyn SignatureVerificationAlgorithm,
    text: &[u8],
    signature: &[u8],
) -> Result<(), webpki::Error> {
    RawPublicKeyEntity::try_from(&SubjectPublicKeyInfoDer::from(key))?.verify_signature(algorithm, text, signature)
}

/// Reads one public key in PEM, whatever became of its line breaks. `None` unless it is of a supported kind.
pub fn read_key(pem: &str) -> Option<Vec<u8>> {
    let digits: String =
        pem.trim().trim_start_matches('\u{feff}').strip_prefix(BEGIN)?.strip_suffix(END)?.split_whitespace().collect();
    let key = STANDARD.decode(digits).ok()?;
    // Only an algorithm that fits the key gets as far as the signature.
    let fits = |algorithm: &&dyn SignatureVerificationAlgorithm| {
        verify(&key, *algorithm, b"", b"") == Err(webpki::Error::InvalidSignatureForPublicKey)
    };
    let is_rsa = ALGORITHMS.iter().position(fits)? == 0;
    (!is_rsa || key.len() >= RSA_BYTES_MIN).then_some(key)
}

/// The key in PEM.
pub fn write_key(key: &[u8]) -> String {
    format!("{BEGIN}\n{}\n{END}", STANDARD.encode(key))
}

/// The claims in the manifest of a signature, newest first.
pub fn claims(manifest: &[u8]) -> Vec<Claim> {
    let manifest: Value = serde_json::from_slice(manifest).unwrap_or_default();
    let mut claims = Vec::<Claim>::new();
    for layer in manifest["layers"].as_array().into_iter().flatten().rev().take(LAYERS_MAX) {
        let Some(blob) = layer["digest"].as_str().and_then(|digest| digest.parse().ok()) else { continue };
        let (kind, signature) =
            (&layer["mediaType"], decode(&layer["annotations"]["dev.cosignproject.cosign/signature"]));
        if let Some(signature) = signature.filter(|_| kind == PAYLOAD) {
            match claims.iter_mut().find(|claim| claim.blob == blob) {
                Some(claim) => claim.signatures.push(signature),
                None => claims.push(Claim { blob, signatures: vec![signature] }),
            }
        } else if claims.is_empty() && kind.as_str().is_some_and(|kind| kind.starts_with(BUNDLE)) {
            return vec![Claim { blob, signatures: Vec::new() }];
        }
    }
    claims
}

fn decode(value: &Value) -> Option<Vec<u8>> {
    STANDARD.decode(value.as_str()?).ok()
}

impl Claim {
    /// True if one of the keys has signed the image `subject`. `bytes` are those of the blob.
    pub fn holds(self, bytes: &[u8], subject: &Digest, keys: &[Vec<u8>]) -> bool {
        let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let signed = match self.signatures.is_empty() {
            true => enveloped(&json["dsseEnvelope"], subject),
            false => (json["critical"]["type"] == "cosign container image signature"
                && json["critical"]["image"]["docker-manifest-digest"] == subject.to_string())
            .then(|| (bytes.to_vec(), self.signatures)),
        };
        let Some((text, signatures)) = signed else { return false };
        signatures.iter().any(|signature| {
            keys.iter().any(|key| ALGORITHMS.iter().any(|algorithm| verify(key, *algorithm, &text, signature).is_ok()))
        })
    }
}

/// Some `keys` of the policy, of which one must have signed.
#[derive(Default)]
pub(crate) struct Signers {
    keys: Vec<Vec<u8>>,
    /// Each with its trusted root.
    keyless: Vec<(wire::KeylessSigner, Bytes)>,
    /// Changes with each key, identity and root.
    pub(crate) hash: [u8; 32],
}

impl Signers {
    pub(crate) fn named(rules: &wire::TrustRules, names: &[String]) -> Self {
        let mut signers = Self::default();
        let mut hasher = Sha256::new();
        for key in rules.keys.iter().filter(|key| names.contains(&key.name)) {
            hasher.update(key.encode_length_delimited_to_vec());
            let Some(signer) = &key.keyless else {
                signers.keys.push(key.der.to_vec());
                continue;
            };
            if let Some(root) = rules.roots.iter().find(|root| root.name == signer.root) {
                hasher.update(&root.json);
                signers.keyless.push((signer.clone(), root.json.clone()));
            }
        }
        Self { hash: hasher.finalize().into(), ..signers }
    }

    pub(crate) fn has_keyless(&self) -> bool {
        !self.keyless.is_empty()
    }

    /// True if one of them has signed the image `subject`. `bytes` are those of the claim's blob. Blocks the thread.
    pub(crate) fn have_signed(&self, claim: Claim, bytes: &[u8], subject: &Digest) -> bool {
        let is_signature = || {
            serde_json::from_slice(bytes).is_ok_and(|json: Value| enveloped(&json["dsseEnvelope"], subject).is_some())
        };
        let has_signed = |(wanted, root): &(wire::KeylessSigner, Bytes)| {
            let signer = keyless::verify(bytes, subject, &String::from_utf8_lossy(root));
            let is_wanted = signer
                .as_ref()
                .is_ok_and(|signer| signer.issuer == wanted.issuer && matches(&wanted.identity, &signer.identity));
            if !is_wanted {
                tracing::debug!("a bundle for {subject} is not by {}: {signer:?}", wanted.identity);
            }
            is_wanted
        };
        claim.holds(bytes, subject, &self.keys)
            || self.has_keyless() && is_signature() && self.keyless.iter().any(has_signed)
    }
}

/// The signed text and the signatures of a DSSE envelope, if its statement is a signature of `subject`.
fn enveloped(envelope: &Value, subject: &Digest) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let payload = decode(&envelope["payload"]).filter(|_| envelope["payloadType"] == STATEMENT)?;
    let statement: Value = serde_json::from_slice(&payload).ok()?;
    let names = |named: &Value| named["digest"][subject.algorithm().to_string()] == subject.hex();
    if statement["predicateType"] != SIGNS || !statement["subject"].as_array()?.iter().any(names) {
        return None;
    }
    let text = [format!("DSSEv1 {} {STATEMENT} {} ", STATEMENT.len(), payload.len()).into_bytes(), payload].concat();
    Some((
        text,
        envelope["signatures"].as_array()?.iter().take(ENVELOPE_MAX).filter_map(|it| decode(&it["sig"])).collect(),
    ))
}
