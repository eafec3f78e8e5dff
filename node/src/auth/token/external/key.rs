use crate::auth::token::TokenError;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use flotilla_base::config::SigningAlgorithm;
use jsonwebtoken::{DecodingKey, crypto};
use sha2::{Digest, Sha256};
use x509_parser::{
    oid_registry::{
        OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519,
    },
    prelude::FromDer as _,
    public_key::RSAPublicKey,
    x509::SubjectPublicKeyInfo,
};

/// Supported lengths of an RSA modulus in bytes.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// A public key that verifies signatures. Its kind determines the algorithms it can be used with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PublicKey {
    /// Modulus and exponent, without leading zeros.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// x and y.
    P256([Vec<u8>; 2]),
    /// x and y.
    P384([Vec<u8>; 2]),
    Ed25519(Vec<u8>),
}

impl PublicKey {
    /// Reads a DER SubjectPublicKeyInfo (RFC 5280 §4.1.2.7); `None` for unsupported kinds.
    pub(super) fn from_spki(spki: &[u8]) -> Option<Self> {
        let (_, info) = SubjectPublicKeyInfo::from_der(spki).ok()?;
        let bits: &[u8] = &info.subject_public_key.data;
        let algorithm = &info.algorithm.algorithm;
        if *algorithm == OID_PKCS1_RSAENCRYPTION {
            let (_, key) = RSAPublicKey::from_der(bits).ok()?;
            return Self::rsa(key.modulus, key.exponent);
        }
        if *algorithm == OID_SIG_ED25519 {
            return Self::ed25519(bits);
        }
        if *algorithm != OID_KEY_TYPE_EC_PUBLIC_KEY {
            return None;
        }
        let point = bits.strip_prefix(&[4])?; // uncompressed point
        let (x, y) = point.split_at(point.len() / 2);
        match info.algorithm.parameters.as_ref()?.as_oid().ok()? {
            curve if curve == OID_EC_P256 => Self::p256(x, y),
            curve if curve == OID_NIST_EC_P384 => Self::p384(x, y),
            _ => None,
        }
    }

    pub(super) fn rsa(n: &[u8], e: &[u8]) -> Option<Self> {
        let [n, e] = [n, e].map(|number| {
            let zeros = number.iter().take_while(|&&byte| byte == 0).count();
            number[zeros..].to_vec()
        });
        (MODULUS_BYTES.contains(&n.len()) && (1..=5).contains(&e.len())).then_some(Self::Rsa { n, e })
    }

    pub(super) fn p256(x: &[u8], y: &[u8]) -> Option<Self> {
        (x.len() == 32 && y.len() == 32).then(|| Self::P256([x.to_vec(), y.to_vec()]))
    }

    pub(super) fn p384(x: &[u8], y: &[u8]) -> Option<Self> {
        (x.len() == 48 && y.len() == 48).then(|| Self::P384([x.to_vec(), y.to_vec()]))
    }

    pub(super) fn ed25519(x: &[u8]) -> Option<Self> {
        (x.len() == 32).then(|| Self::Ed25519(x.to_vec()))
    }

    /// Its thumbprint (RFC 7638).
    pub(super) fn thumbprint(&self) -> String {
        let text = |bytes: &Vec<u8>| URL_SAFE_NO_PAD.encode(bytes);
        let json = match self {
            Self::Rsa { n, e } => format!(r#"{{"e":"{}","kty":"RSA","n":"{}"}}"#, text(e), text(n)),
            Self::P256([x, y]) => format!(r#"{{"crv":"P-256","kty":"EC","x":"{}","y":"{}"}}"#, text(x), text(y)),
            Self::P384([x, y]) => format!(r#"{{"crv":"P-384","kty":"EC","x":"{}","y":"{}"}}"#, text(x), text(y)),
            Self::Ed25519(x) => format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, text(x)),
        };
        URL_SAFE_NO_PAD.encode(Sha256::digest(json))
    }

    /// True if keys of this kind can verify signatures of `algorithm`.
    pub(super) fn fits(&self, algorithm: SigningAlgorithm) -> bool {
        use SigningAlgorithm::*;
        match self {
            Self::Rsa { .. } => matches!(algorithm, Rs256 | Rs384 | Rs512 | Ps256 | Ps384 | Ps512),
            Self::P256(_) => algorithm == Es256,
            Self::P384(_) => algorithm == Es384,
            Self::Ed25519(_) => algorithm == EdDsa,
        }
    }

    /// Verifies the `signature` of this key over `message`.
    pub(super) fn verify(
        &self,
        algorithm: SigningAlgorithm,
        message: &[u8],
        signature: &str,
    ) -> Result<(), TokenError> {
        assert!(self.fits(algorithm), "the key was chosen for its kind");
        let key = match self {
            Self::Rsa { n, e } => DecodingKey::from_rsa_raw_components(n, e),
            Self::P256([x, y]) | Self::P384([x, y]) => DecodingKey::from_ec_der(&[&[4], &x[..], &y[..]].concat()),
            Self::Ed25519(x) => DecodingKey::from_ed_der(x),
        };
        let algorithm = algorithm.name().parse().map_err(|_| TokenError::Algorithm)?;
        match crypto::verify(signature, message, &key, algorithm) {
            Ok(true) => Ok(()),
            Ok(false) => Err(TokenError::Signature),
            Err(_) => Err(TokenError::Malformed), // invalid base64url
        }
    }
}

/// Its key id in libtrust: the start of the SHA-256 of its DER SubjectPublicKeyInfo, in base32, as `AAAA:BBBB:...`.
pub(super) fn libtrust_id(spki: &[u8]) -> String {
    let hash = Sha256::digest(spki);
    let groups = hash[..30].chunks(5).flat_map(|five| {
        let bits = five.iter().fold(0u64, |bits, &byte| bits << 8 | u64::from(byte));
        let letter =
            |place: u64| char::from(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[(bits >> (35 - 5 * place) & 31) as usize]);
        [(0..4).map(letter).collect::<String>(), (4..8).map(letter).collect()]
    });
    groups.collect::<Vec<_>>().join(":")
}
