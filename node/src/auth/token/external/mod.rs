//! Tokens of an external token server, signed by keys that the operator configures (section `auth.token`).
//!
//! `header` finds the key of a token among the trusted `keys`. `chain` verifies the certificates in a token, and `claims` reads
//! the signed payload. Nothing is fetched from the network. A key inside a token is accepted only if it is trusted independently
//! of the token. `identity` verifies the tokens of workloads with the same kinds of keys.

mod chain;
mod claims;
mod header;
mod identity;
mod jwk;
mod key;
mod keys;
#[cfg(test)]
mod tests;

pub(in crate::auth) use identity::{Identified, KeySet};

use super::{Claims, Parts, TokenError};
use crate::auth::Verify;
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::{
    config::TokenAuth,
    files::{OnDemand, PEM_BYTES_MAX, Refusal, Watched},
};
use flotilla_metadata::clock;
use futures_util::future::BoxFuture;
use header::Header;
use keys::Keys;

/// Verifies the tokens of the one trusted external server.
///
/// Results are not cached: a signature check takes only tens of microseconds.
pub(crate) struct External {
    config: TokenAuth,
    keys: OnDemand<Keys>,
    /// Current time in Unix milliseconds.
    now: fn() -> u64,
}

impl External {
    /// Reads the keys. Fails if there are none.
    pub(crate) fn open(config: &TokenAuth) -> anyhow::Result<Self> {
        let paths = config.root_certificates.iter().chain(&config.jwks).cloned().collect();
        let own = config.clone();
        let keys = Watched::open(paths, PEM_BYTES_MAX, move |files| {
            Keys::load(&own, files).context("cannot use the trusted token keys")
        })?;
        Ok(Self { config: config.clone(), keys: OnDemand::new(keys), now: clock::wall_ms })
    }

    /// See `OnDemand::watch`.
    pub(crate) fn watch(&self) -> (Refusal, BoxFuture<'static, ()>) {
        self.keys.watch()
    }

    fn check(&self, token: &str, keys: &Keys) -> Result<Claims, TokenError> {
        let Parts { header, payload, signature, signed } = Parts::of(token)?;
        let now_ms = (self.now)();
        let header: Header = object(header)?;
        let algorithm = header.algorithm(&self.config.algorithms)?;
        let key = header.key(algorithm, keys, now_ms)?;
        key.verify(algorithm, signed.as_bytes(), signature)?;
        claims::read(payload, &self.config, now_ms)
    }
}

#[async_trait]
impl Verify for External {
    /// Returns the claims of a token, if this server issued it for this registry and it is currently valid.
    async fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        self.check(token, &*self.keys.get().await)
    }
}

/// Decodes the JSON object in a part of a token. Duplicates of known fields, and JSON that is nested too deeply, are errors.
fn object<T: serde::de::DeserializeOwned>(part: &str) -> Result<T, TokenError> {
    let json = base64url(part).ok_or(TokenError::Malformed)?;
    // serde would also read a struct from an array.
    if json.trim_ascii_start().first() != Some(&b'{') {
        return Err(TokenError::Malformed);
    }
    serde_json::from_slice(&json).map_err(|_| TokenError::Malformed)
}

/// Strict decoder: only one text is valid for given bytes.
fn base64url(text: &str) -> Option<Vec<u8>> {
    use base64::Engine;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(text).ok()
}
