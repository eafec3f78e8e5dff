//! A Sigstore instance without servers: a certificate authority, a certificate transparency (CT) log and a Rekor v1 log.
//!
//! It makes a trusted root, and bundles like those of a keyless `cosign sign`.

use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SigningKey, date_time_ymd,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::time::Duration;

/// Media type of a bundle, and artifact type of its manifest.
pub const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
/// Start of the validity of every signing certificate, in Unix seconds: 1 January 2025.
pub const NOT_BEFORE: u64 = 1_735_689_600;
/// End of the validity of every signing certificate.
pub const NOT_AFTER: u64 = NOT_BEFORE + 600;

const STATEMENT: &str = "application/vnd.in-toto+json";
const HOST: &str = "sigstore.invalid";
const OID_ISSUER: &[u64] = &[1, 3, 6, 1, 4, 1, 57264, 1, 8];
const OID_SOURCE_REPOSITORY: &[u64] = &[1, 3, 6, 1, 4, 1, 57264, 1, 12];
const OID_SOURCE_REF: &[u64] = &[1, 3, 6, 1, 4, 1, 57264, 1, 14];
const OID_SCT_LIST: &[u64] = &[1, 3, 6, 1, 4, 1, 11129, 2, 4, 2];
const DER_OCTET_STRING: u8 = 0x04;
const DER_UTF8_STRING: u8 = 0x0c;

/// The keys of one instance.
pub struct Sigstore {
    authority: CertifiedIssuer<'static, KeyPair>,
    ct_log: KeyPair,
    rekor: KeyPair,
}

/// The content of a bundle.
#[derive(Clone, Copy)]
pub struct Signing<'a> {
    /// URL of the OpenID provider.
    pub issuer: &'a str,
    /// URI of the signer.
    pub identity: &'a str,
    /// SHA-256 digest of the image, with its prefix.
    pub digest: &'a str,
    /// Time of the log entry, in Unix seconds.
    pub time: u64,
}

impl Sigstore {
    /// Generates an instance with new keys.
    pub fn generate() -> Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        Ok(Self { authority, ct_log: KeyPair::generate()?, rekor: KeyPair::generate()? })
    }

    /// Returns the content of `trusted_root.json`.
    pub fn trusted_root(&self) -> Value {
        let url = format!("https://{HOST}");
        let validity = json!({"start": "2024-01-01T00:00:00Z"});
        let log = |key: &KeyPair| {
            json!({
                "baseUrl": url,
                "hashAlgorithm": "SHA2_256",
                "logId": {"keyId": STANDARD.encode(key_id(key))},
                "publicKey": {
                    "rawBytes": STANDARD.encode(key.subject_public_key_info()),
                    "keyDetails": "PKIX_ECDSA_P256_SHA_256",
                    "validFor": validity,
                },
            })
        };
        json!({
            "mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
            "certificateAuthorities": [{
                "subject": {"organization": HOST, "commonName": HOST},
                "uri": url,
                "certChain": {"certificates": [{"rawBytes": STANDARD.encode(self.authority.der())}]},
                "validFor": validity,
            }],
            "ctlogs": [log(&self.ct_log)],
            "tlogs": [log(&self.rekor)],
        })
    }

    /// Signs an image with a new key and certificate, and returns the bundle.
    pub fn sign(&self, signing: Signing<'_>) -> Result<Value> {
        self.sign_with(signing, Vec::new())
    }

    /// The same for a job that has run on this repository and ref.
    pub fn sign_from(&self, signing: Signing<'_>, repository: &str, git_ref: &str) -> Result<Value> {
        let claims = [(OID_SOURCE_REPOSITORY, repository), (OID_SOURCE_REF, git_ref)];
        self.sign_with(signing, claims.map(|(oid, text)| extension(oid, DER_UTF8_STRING, text.as_bytes())).into())
    }

    fn sign_with(&self, signing: Signing<'_>, claims: Vec<CustomExtension>) -> Result<Value> {
        let key = KeyPair::generate()?;
        let certificate = self.certify(&key, signing, claims)?;
        let statement = json!({
            "_type": "https://in-toto.io/Statement/v1",
            "subject": [{"digest": {"sha256": signing.digest.trim_start_matches("sha256:")}, "annotations": {}}],
            "predicateType": "https://sigstore.dev/cosign/sign/v1",
        })
        .to_string();
        let signed = format!("DSSEv1 {} {STATEMENT} {} {statement}", STATEMENT.len(), statement.len());
        let signature = STANDARD.encode(key.sign(signed.as_bytes())?);
        let envelope = json!({
            "payload": STANDARD.encode(&statement),
            "payloadType": STATEMENT,
            "signatures": [{"sig": signature}],
        });
        let hash = |text: &str| json!({"algorithm": "sha256", "value": hex::encode(Sha256::digest(text))});
        let body = json!({
            "apiVersion": "0.0.1",
            "kind": "dsse",
            "spec": {
                "envelopeHash": hash(&envelope.to_string()),
                "payloadHash": hash(&statement),
                "signatures": [{"signature": signature, "verifier": STANDARD.encode(certificate.pem())}],
            },
        });
        Ok(json!({
            "mediaType": BUNDLE,
            "dsseEnvelope": envelope,
            "verificationMaterial": {
                "certificate": {"rawBytes": STANDARD.encode(certificate.der())},
                "tlogEntries": [self.log_entry(&body.to_string(), signing.time)?],
            },
        }))
    }

    /// Issues a certificate as Fulcio does, with an embedded signed certificate timestamp (SCT).
    fn certify(&self, key: &KeyPair, signing: Signing<'_>, claims: Vec<CustomExtension>) -> Result<Certificate> {
        let epoch = date_time_ymd(1970, 1, 1);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.not_before = epoch + Duration::from_secs(NOT_BEFORE);
        params.not_after = epoch + Duration::from_secs(NOT_AFTER);
        params.subject_alt_names = vec![SanType::URI(signing.identity.try_into()?)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
        params.custom_extensions = claims;
        params.custom_extensions.push(extension(OID_ISSUER, DER_UTF8_STRING, signing.issuer.as_bytes()));
        let sct = self.sct(params.signed_by(key, &self.authority)?.der())?;
        params.custom_extensions.push(extension(OID_SCT_LIST, DER_OCTET_STRING, &vector(2, &vector(2, &sct))));
        Ok(params.signed_by(key, &self.authority)?)
    }

    /// Returns the SCT for a precertificate (RFC 6962, section 3.2).
    fn sct(&self, precertificate: &[u8]) -> Result<Vec<u8>> {
        const VERSION_1: &[u8] = &[0];
        const CERTIFICATE_TIMESTAMP: &[u8] = &[0];
        const PRECERT_ENTRY: &[u8] = &[0, 1];
        const NO_EXTENSIONS: &[u8] = &[0, 0];
        const SHA256_ECDSA: &[u8] = &[4, 3];
        // The certificate and its first field, the TBSCertificate, each have a header of 4 bytes that ends in the length.
        let length = usize::from(u16::from_be_bytes([precertificate[6], precertificate[7]]));
        let tbs = vector(3, &precertificate[4..8 + length]);
        let time = (NOT_BEFORE * 1_000).to_be_bytes();
        let issuer = key_id(self.authority.key());
        let signed = [VERSION_1, CERTIFICATE_TIMESTAMP, &time, PRECERT_ENTRY, &issuer, &tbs, NO_EXTENSIONS].concat();
        let signature = vector(2, &self.ct_log.sign(&signed)?);
        Ok([VERSION_1, &key_id(&self.ct_log), &time, NO_EXTENSIONS, SHA256_ECDSA, &signature].concat())
    }

    /// Returns the second entry of a log with two entries, with its signed time and its inclusion proof.
    fn log_entry(&self, body: &str, time: u64) -> Result<Value> {
        let id = key_id(&self.rekor);
        let first = Sha256::digest("\0first");
        let second = Sha256::digest(format!("\0{body}"));
        let root = STANDARD.encode(Sha256::digest([&[1], &first[..], &second[..]].concat()));
        let note = format!("{HOST} - 1\n2\n{root}\n");
        let note_signature = STANDARD.encode([&id[..4], &self.rekor.sign(note.as_bytes())?].concat());
        let body = STANDARD.encode(body);
        let promise = json!({"body": body, "integratedTime": time, "logID": hex::encode(id), "logIndex": 1});
        let promise_signature = STANDARD.encode(self.rekor.sign(promise.to_string().as_bytes())?);
        Ok(json!({
            "logIndex": "1",
            "logId": {"keyId": STANDARD.encode(id)},
            "kindVersion": {"kind": "dsse", "version": "0.0.1"},
            "integratedTime": time.to_string(),
            "canonicalizedBody": body,
            "inclusionPromise": {"signedEntryTimestamp": promise_signature},
            "inclusionProof": {
                "logIndex": "1",
                "treeSize": "2",
                "rootHash": root,
                "hashes": [STANDARD.encode(first)],
                "checkpoint": {"envelope": format!("{note}\n\u{2014} {HOST} {note_signature}\n")},
            },
        }))
    }
}

fn key_id(key: &KeyPair) -> [u8; 32] {
    Sha256::digest(key.subject_public_key_info()).into()
}

/// Returns a certificate extension that holds one short DER value.
fn extension(oid: &[u64], tag: u8, value: &[u8]) -> CustomExtension {
    assert!(value.len() < 128, "the value is too long for a DER length of one byte");
    CustomExtension::from_oid_content(oid, [vec![tag], vector(1, value)].concat())
}

/// Prefixes the content with its length in `width` bytes.
fn vector(width: usize, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    [&length[length.len() - width..], content].concat()
}
