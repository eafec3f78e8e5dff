//! Signatures of identity tokens (OpenID Connect). Their key is always one of the issuer's set, named by `kid`
//! unless it is the only one.

use super::{key::PublicKey, keys::Keys, object};
use crate::auth::token::{Parts, TOKEN_BYTES_MAX, TokenError};
use flotilla_base::config::SigningAlgorithm;
use serde_json::Value;

/// Fields of a header that bring a key, point to one, or name extensions that the reader must support.
const REFUSED: [&str; 5] = ["jwk", "jku", "x5c", "x5u", "crit"];

/// A token whose signature is not verified yet.
pub(crate) struct Identified<'a> {
    parts: Parts<'a>,
    header: Value,
    claims: Value,
}

/// A JSON Web Key Set.
#[derive(Default)]
pub(crate) struct KeySet(Keys);

impl<'a> Identified<'a> {
    /// Fails if the text is no JSON Web Token.
    pub(crate) fn read(token: &'a str) -> Result<Self, TokenError> {
        Self::read_up_to(token, TOKEN_BYTES_MAX)
    }

    /// The same for a token that need not fit into a header.
    pub(crate) fn read_up_to(token: &'a str, bytes_max: usize) -> Result<Self, TokenError> {
        let parts = Parts::up_to(token, bytes_max)?;
        Ok(Self { header: object(parts.header)?, claims: object(parts.payload)?, parts })
    }

    /// True if it claims to be from this issuer.
    pub(crate) fn is_from(&self, issuer: &str) -> bool {
        self.claims["iss"] == issuer
    }

    fn key_id(&self) -> Option<&str> {
        self.header["kid"].as_str()
    }
}

impl KeySet {
    /// Keys of other kinds are skipped.
    pub(crate) fn parse(json: &[u8]) -> anyhow::Result<Self> {
        let mut keys = Keys::default();
        keys.add_jwks(json)?;
        Ok(Self(keys))
    }

    /// True if it has no usable key.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if the set has the key that a token names.
    pub(crate) fn has_key_of(&self, token: &Identified<'_>) -> bool {
        token.key_id().is_some_and(|id| self.0.named(id).next().is_some())
    }

    /// The claims of a token, if a key of the set has signed it.
    pub(crate) fn verify<'t>(&self, token: &'t Identified<'_>) -> Result<&'t Value, TokenError> {
        let algorithm = token.header["alg"].as_str().and_then(SigningAlgorithm::named).ok_or(TokenError::Algorithm)?;
        if REFUSED.iter().any(|field| token.header.get(field).is_some()) {
            return Err(TokenError::Malformed);
        }
        let verify = |key: &PublicKey| key.verify(algorithm, token.parts.signed.as_bytes(), token.parts.signature);
        if token.header.get("kid").is_none() {
            // If the signature is wrong, the issuer may have replaced its key.
            self.0.only().filter(|key| key.fits(algorithm) && verify(key).is_ok()).ok_or(TokenError::UnknownKey)?;
        } else {
            let id = token.key_id().ok_or(TokenError::Malformed)?;
            verify(self.0.named(id).find(|key| key.fits(algorithm)).ok_or(TokenError::UnknownKey)?)?;
        }
        Ok(&token.claims)
    }
}
