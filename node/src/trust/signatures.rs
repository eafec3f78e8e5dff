//! Signatures in the two forms of cosign: layers of the tag `sha256-<hex>.sig`, and bundles that are referrers.

use super::keyless;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use prost::Message as _;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use webpki::{RawPublicKeyEntity, ring};

/// Start of the artifact type of a bundle, and of the media type of its layer.
pub(crate) const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// Media type of a layer of the tag.
pub(super) const PAYLOAD: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// The predicate type by which a signature differs from an attestation.
const SIGNS: &str = "https://sigstore.dev/cosign/sign/v1";
const STATEMENT: &str = "application/vnd.in-toto+json";
const BY_ANOTHER_KEY: &str = "a signature by another key, or a damaged one";
const OF_ANOTHER_IMAGE: &str = "a signature of another image";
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
pub(crate) struct Claim {
    /// Its digest.
    pub blob: Digest,
    /// The signatures over its bytes; empty for a bundle, which has them inside.
    signatures: Vec<Vec<u8>>,
    /// True if the newest of these is keyless.
    has_certificate: bool,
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
pub(crate) fn read_key(pem: &str) -> Option<Vec<u8>> {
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
pub(crate) fn write_key(key: &[u8]) -> String {
    format!("{BEGIN}\n{}\n{END}", STANDARD.encode(key))
}

/// The claims in the manifest of a signature, newest first.
pub(crate) fn claims(manifest: &[u8]) -> Vec<Claim> {
    let manifest: Value = serde_json::from_slice(manifest).unwrap_or_default();
    let mut claims = Vec::<Claim>::new();
    for layer in manifest["layers"].as_array().into_iter().flatten().rev().take(LAYERS_MAX) {
        let Some(blob) = layer["digest"].as_str().and_then(|digest| digest.parse().ok()) else { continue };
        let (kind, signature) =
            (&layer["mediaType"], decode(&layer["annotations"]["dev.cosignproject.cosign/signature"]));
        if let Some(signature) = signature.filter(|_| kind == PAYLOAD) {
            let certificate = layer["annotations"]["dev.sigstore.cosign/certificate"].as_str();
            let has_certificate = certificate.is_some_and(|pem| !pem.is_empty());
            match claims.iter_mut().find(|claim| claim.blob == blob) {
                Some(claim) => claim.signatures.push(signature),
                None => claims.push(Claim { blob, signatures: vec![signature], has_certificate }),
            }
        } else if claims.is_empty() && kind.as_str().is_some_and(|kind| kind.starts_with(BUNDLE)) {
            return vec![Claim { blob, signatures: Vec::new(), has_certificate: false }];
        }
    }
    claims
}

fn decode(value: &Value) -> Option<Vec<u8>> {
    STANDARD.decode(value.as_str()?).ok()
}

impl Claim {
    /// True if one of the keys has signed the image `subject`. `bytes` are those of the blob.
    pub(crate) fn holds(self, bytes: &[u8], subject: &Digest, keys: &[Vec<u8>]) -> bool {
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

    /// Checks that one of them has signed the image `subject`. `bytes` are those of the claim's blob. Blocks the thread.
    ///
    /// The error says what the blob is instead, in the words after "found". All who may pull can read it, so it quotes nothing
    /// from the policy.
    pub(crate) fn check(&self, claim: Claim, bytes: &[u8], subject: &Digest) -> Result<(), String> {
        let is_bundle = claim.signatures.is_empty();
        let has_certificate = claim.has_certificate;
        if claim.holds(bytes, subject, &self.keys) {
            return Ok(());
        }

        let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
        if !is_bundle {
            let found = if json["critical"]["image"]["docker-manifest-digest"] != subject.to_string() {
                OF_ANOTHER_IMAGE
            } else if has_certificate {
                "a keyless signature in a .sig tag, but only bundles count: sign with cosign 3"
            } else {
                BY_ANOTHER_KEY
            };
            return Err(found.to_owned());
        }
        if enveloped(&json["dsseEnvelope"], subject).is_none() {
            return Err(describe_other_statement(&json["dsseEnvelope"]));
        }
        self.check_keyless(bytes, subject)
    }

    fn check_keyless(&self, bundle: &[u8], subject: &Digest) -> Result<(), String> {
        let claimed = keyless::Signer::claimed_by(bundle).ok_or(BY_ANOTHER_KEY)?;

        // The signer in the policy that comes closest explains the most.
        let mut candidates: Vec<_> = self.keyless.iter().collect();
        candidates.sort_by_key(|(wanted, _)| claimed.mismatches(wanted).len());
        let mut first_reason = None;
        for (wanted, root) in candidates {
            let reason = match keyless::verify(bundle, subject, &String::from_utf8_lossy(root)) {
                Ok(signer) if signer.mismatches(wanted).is_empty() => return Ok(()),
                Ok(signer) => {
                    let fields = signer.mismatches(wanted).join(" and ");
                    format!("a keyless signature by {signer}, which does not match {fields}")
                }
                Err(problem) => format!(
                    "a keyless signature in the name of {claimed}, which the trusted root does not verify ({problem:.200})"
                ),
            };
            first_reason.get_or_insert(reason);
        }
        Err(first_reason
            .unwrap_or_else(|| format!("a keyless signature in the name of {claimed}, but the rule needs a key")))
    }
}

/// Says what an envelope has in place of a signature of the image.
fn describe_other_statement(envelope: &Value) -> String {
    let payload = decode(&envelope["payload"]).unwrap_or_default();
    let statement: Value = serde_json::from_slice(&payload).unwrap_or_default();
    match statement["predicateType"].as_str() {
        Some(SIGNS) => OF_ANOTHER_IMAGE.to_owned(),
        Some(predicate) => format!("an attestation ({predicate:.100}), which is no signature: run cosign sign"),
        None => "a bundle that is no signature of an image".to_owned(),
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
