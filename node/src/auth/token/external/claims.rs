use super::object;
use crate::auth::token::{Claims, Resource, TokenError};
use flotilla_base::config::TokenAuth;
use serde::Deserialize;

/// Allowed difference in seconds between the clocks of the token server and of this node, as in distribution.
const LEEWAY_S: f64 = 60.0;

/// The claims (RFC 7519 §4) that are used here. The length of a token limits their number.
#[derive(Deserialize)]
struct Payload {
    iss: Option<String>,
    aud: Option<Audience>,
    sub: Option<String>,
    /// Unix seconds; some servers write fractions.
    exp: f64,
    nbf: Option<f64>,
    iat: Option<f64>,
    access: Option<Vec<Resource>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Many(Vec<String>),
}

/// Reads a payload whose signature was verified.
pub(super) fn read(part: &str, config: &TokenAuth, now_ms: u64) -> Result<Claims, TokenError> {
    let payload: Payload = object(part)?;
    if payload.iss.as_deref() != Some(&*config.issuer) {
        return Err(TokenError::Issuer);
    }
    let meant = match &payload.aud {
        None => false,
        Some(Audience::One(audience)) => *audience == config.service,
        Some(Audience::Many(audiences)) => audiences.contains(&config.service),
    };
    if !meant {
        return Err(TokenError::Audience);
    }
    let now = now_ms as f64 / 1e3;
    if now > payload.exp + LEEWAY_S {
        return Err(TokenError::Expired);
    }
    if [payload.nbf, payload.iat].into_iter().flatten().any(|since| since > now + LEEWAY_S) {
        return Err(TokenError::NotYet);
    }
    Ok(Claims {
        // Servers write an empty subject for users who did not log in.
        subject: payload.sub.filter(|subject| !subject.is_empty()).map(Into::into),
        access: payload.access.unwrap_or_default(),
        proof: None,
    })
}
