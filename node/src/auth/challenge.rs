//! Values of the header `WWW-Authenticate`, which tell a client how to log in.

use super::{Access, Resource, Tokens};
use std::fmt::Write as _;

/// Address of a token service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Realm {
    /// A complete URL.
    Url(String),
    /// A path below the registry's own URL.
    Here(String),
    /// A path on the host to which the client sent its request.
    Host(String),
}

impl Access {
    /// Value of `WWW-Authenticate` for a client that lacks a permission; `None` if credentials would not help. `host` is the
    /// registry's scheme and authority as the client sees them. `prefix` precedes the registry's paths and has no trailing slash.
    /// `error` is the error code for the token of the request (RFC 6750, 3.1).
    pub(crate) fn challenge(
        &self,
        host: &str,
        prefix: &str,
        wanted: &[Resource],
        error: Option<&str>,
    ) -> Option<String> {
        match self.offered_tokens() {
            Some(tokens) => Some(tokens.challenge(host, prefix, wanted, error)),
            None => self.password_challenge(),
        }
    }

    /// Value of `WWW-Authenticate` that requests a password.
    pub(crate) fn password_challenge(&self) -> Option<String> {
        self.password_realm().map(|realm| format!("Basic realm=\"{}\"", quotable(realm)))
    }
}

impl Tokens {
    fn challenge(&self, host: &str, prefix: &str, wanted: &[Resource], error: Option<&str>) -> String {
        let realm = match &self.realm {
            Realm::Url(url) => url.clone(),
            Realm::Here(path) => format!("{host}{prefix}{path}"),
            Realm::Host(path) => format!("{host}{path}"),
        };
        let mut text = format!("Bearer realm=\"{}\",service=\"{}\"", quotable(&realm), quotable(&self.service));
        // Writing to a `String` cannot fail.
        if !wanted.is_empty() {
            let scopes: Vec<_> = wanted.iter().map(|wanted| quotable(&wanted.to_string())).collect();
            let _ = write!(text, ",scope=\"{}\"", scopes.join(" "));
        }
        if let Some(error) = error {
            let _ = write!(text, ",error=\"{error}\"");
        }
        text
    }
}

/// Removes the characters that may not appear unescaped in a quoted string of a header.
fn quotable(text: &str) -> String {
    text.chars().filter(|c| matches!(c, ' '..='~') && !matches!(c, '"' | '\\')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{
        Policy, Signer, Verify,
        token::{Claims, TokenError},
    };
    use async_trait::async_trait;
    use std::sync::Arc;

    #[test]
    fn a_challenge_says_where_and_for_what_to_get_a_token() {
        struct No;
        #[async_trait]
        impl Verify for No {
            async fn verify(&self, _: &str) -> Result<Claims, TokenError> {
                Err(TokenError::Malformed)
            }
        }
        let access = |realm| {
            let (verifier, service) = (Arc::new(No), "the \"registry\"".into());
            Access::new(Policy::open(), None, Some(Tokens { verifier, realm, service, signer: Signer::Cluster }))
        };
        let wanted: Vec<_> = ["repository:a/b:pull,push", "repository:c:pull"]
            .into_iter()
            .map(|scope| Resource::parse(scope).unwrap())
            .collect();
        let here = access(Realm::Here("/auth/token".into()));
        for (wanted, flaw, expected) in [
            (&wanted[..0], None, ""),
            (&wanted[..1], None, ",scope=\"repository:a/b:pull,push\""),
            (
                &wanted[..],
                Some("insufficient_scope"),
                ",scope=\"repository:a/b:pull,push repository:c:pull\",error=\"insufficient_scope\"",
            ),
            (&wanted[..0], Some("invalid_token"), ",error=\"invalid_token\""),
        ] {
            let start = "Bearer realm=\"https://r.example/x/auth/token\",service=\"the registry\"";
            let challenge = here.challenge("https://r.example", "/x", wanted, flaw).unwrap();
            assert_eq!(challenge, format!("{start}{expected}"));
        }
        let elsewhere = access(Realm::Url("https://auth.example/t?x".into()));
        let challenge = elsewhere.challenge("https://r.example", "/x", &[], None).unwrap();
        assert!(challenge.starts_with("Bearer realm=\"https://auth.example/t?x\","), "{challenge}");
        assert_eq!(Access::open().challenge("https://r.example", "/x", &wanted, None), None);
        let redirected =
            access(Realm::Host("/auth/token/".into())).challenge("https://r.example", "/x", &[], None).unwrap();
        assert!(redirected.starts_with("Bearer realm=\"https://r.example/auth/token/\","), "{redirected}");
    }
}
