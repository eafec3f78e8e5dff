use super::{
    Caller, Policy, Users,
    token::{Claims, Resource, TOKEN_BYTES_MAX, TokenError, own::Issuer},
};
use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use std::{fmt::Write, net::IpAddr, sync::Arc};

/// Maximum length of encoded Basic credentials in bytes.
const CREDENTIALS_MAX: usize = 4 << 10;

/// Path of the cluster's own token service.
pub const TOKEN_PATH: &str = "/auth/token";

/// Authentication methods and the policy. Several methods may be enabled at once.
pub struct Access {
    policy: Policy,
    passwords: Option<Passwords>,
    tokens: Option<Tokens>,
    issuer: Option<Arc<Issuer>>,
}

/// Authentication by user name and password.
pub struct Passwords {
    /// Realm of the challenge. Some clients show it to the user.
    pub realm: String,
    /// Users and passwords.
    pub users: Box<dyn Users>,
}

/// Authentication by bearer token.
pub struct Tokens {
    /// Verifies the tokens.
    pub verifier: Arc<dyn Verify>,
    /// Address of the token service.
    pub realm: Realm,
    /// Service that the tokens must be issued for.
    pub service: String,
    /// Signer of the tokens.
    pub signer: Signer,
}

/// Address of a token service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Realm {
    /// A complete URL.
    Url(String),
    /// A path below the registry's own URL.
    Here(String),
    /// A path on the host to which the client sent its request.
    Host(String),
}

/// Signer of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    /// An external server. Only the token decides what its bearer may do.
    External,
    /// This cluster. The policy is also checked at each use of a token.
    Cluster,
}

/// Verifies tokens of one issuer.
#[async_trait]
pub trait Verify: Send + Sync {
    /// Returns the claims of a valid token.
    async fn verify(&self, token: &str) -> Result<Claims, TokenError>;
}

/// Errors of authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotVerified {
    /// The credentials do not belong to a user.
    #[error("the credentials are wrong")]
    Wrong,
    /// The token is not valid.
    #[error("the token is not valid")]
    Token(#[source] TokenError),
    /// Too many other attempts are waiting.
    #[error("too many passwords are being verified; try again later")]
    Busy,
    /// The token may be valid, but its key may be known only to nodes that cannot be reached.
    #[error("the token cannot be verified now")]
    Unavailable,
}

impl Access {
    /// Access by `policy`, with the given authentication methods.
    pub fn new(policy: Policy, passwords: Option<Passwords>, tokens: Option<Tokens>) -> Self {
        Self { policy, passwords, tokens, issuer: None }
    }

    /// Adds the cluster's own token service, which answers at [`TOKEN_PATH`].
    pub fn with_issuer(self, issuer: Arc<Issuer>) -> Self {
        let (verifier, realm) = (issuer.clone(), Realm::Here(TOKEN_PATH.to_owned()));
        let tokens = Tokens { verifier, realm, service: issuer.service().to_owned(), signer: Signer::Cluster };
        Self { tokens: Some(tokens), issuer: Some(issuer), ..self }
    }

    /// The cluster's own token service, if it is enabled.
    pub fn issuer(&self) -> Option<&Issuer> {
        self.issuer.as_deref()
    }

    /// Every client has full access; credentials are ignored.
    pub fn open() -> Self {
        Self::new(Policy::open(), None, None)
    }

    /// Every user has full access; anonymous clients have none.
    pub fn users(passwords: Passwords) -> Self {
        Self::new(Policy::authenticated(), Some(passwords), None)
    }

    /// Users with passwords, if there are any.
    pub fn known_users(&self) -> Option<&dyn Users> {
        self.passwords.as_ref().map(|passwords| &*passwords.users)
    }

    /// The policy.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Authenticates a request by its header `Authorization`. `client` is the address of the client, not of a proxy. If no
    /// authentication method is configured, credentials are ignored and every caller is anonymous.
    pub async fn caller(&self, authorization: Option<&str>, client: Option<IpAddr>) -> Result<Caller, NotVerified> {
        let Some(authorization) = authorization.filter(|_| self.passwords.is_some() || self.tokens.is_some()) else {
            return Ok(Caller::Anonymous);
        };
        match authorization.trim().split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => self.bearer(token.trim()).await,
            _ => self.user(authorization, client).await,
        }
    }

    /// Authenticates a user by Basic credentials.
    pub async fn user(&self, authorization: &str, client: Option<IpAddr>) -> Result<Caller, NotVerified> {
        let (Some(passwords), Some((user, password))) = (&self.passwords, basic(authorization)) else {
            return Err(NotVerified::Wrong);
        };
        passwords.users.verify(&user, &password, client).await?;
        Ok(Caller::User(user.into()))
    }

    /// The user name in Basic credentials, if such a user exists; the password is not verified. An unknown name may be a password
    /// that was typed into the wrong field, and must not be shown.
    pub async fn known_name(&self, authorization: &str) -> Option<String> {
        let (user, _) = basic(authorization)?;
        self.passwords.as_ref()?.users.knows(&user).await.then_some(user)
    }

    async fn bearer(&self, token: &str) -> Result<Caller, NotVerified> {
        let Some(tokens) = &self.tokens else { return Err(NotVerified::Wrong) };
        if token.len() > TOKEN_BYTES_MAX {
            return Err(NotVerified::Token(TokenError::Malformed));
        }
        let claims = tokens.verifier.verify(token).await.map_err(|error| match error {
            TokenError::Unavailable => NotVerified::Unavailable,
            error => NotVerified::Token(error),
        })?;
        let claims = Arc::new(claims);
        match (tokens.signer, &claims.subject, &self.passwords) {
            (Signer::External, ..) => Ok(Caller::Guest(claims)),
            (Signer::Cluster, None, _) => Ok(Caller::Bearer(claims)),
            // The user may have been removed since the token was issued.
            (Signer::Cluster, Some(user), Some(passwords)) if passwords.users.knows(user).await => {
                Ok(Caller::Bearer(claims))
            }
            (Signer::Cluster, Some(_), _) => Err(NotVerified::Wrong),
        }
    }

    /// True if clients are sent to a token service.
    pub fn has_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    /// Value of `WWW-Authenticate` for a client that lacks a permission; `None` if credentials would not help. `host` is the
    /// registry's scheme and authority as the client sees them. `prefix` precedes the registry's paths and has no trailing slash.
    /// `error` is the error code for the token of the request (RFC 6750, 3.1).
    pub fn challenge(&self, host: &str, prefix: &str, wanted: &[Resource], error: Option<&str>) -> Option<String> {
        match &self.tokens {
            Some(tokens) => Some(tokens.challenge(host, prefix, wanted, error)),
            None => self.password_challenge(),
        }
    }

    /// Value of `WWW-Authenticate` that requests a password.
    pub fn password_challenge(&self) -> Option<String> {
        self.passwords.as_ref().map(|passwords| format!("Basic realm=\"{}\"", quotable(&passwords.realm)))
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

/// User and password of a Basic header (RFC 7617). The password may contain colons and any UTF-8.
fn basic(authorization: &str) -> Option<(String, String)> {
    let (scheme, encoded) = authorization.trim().split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > CREDENTIALS_MAX {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[async_trait]
impl Verify for Issuer {
    async fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        Self::verify(self, token).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn credentials_are_read_as_clients_write_them() {
        let encoded = |text: &str| format!("Basic {}", STANDARD.encode(text));
        let some = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        for (header, expected) in [
            (encoded("ann:secret"), some("ann", "secret")),
            (encoded("ann:a:b:"), some("ann", "a:b:")),
            (encoded("änn:pässword"), some("änn", "pässword")),
            (encoded("ann:"), some("ann", "")),
            (encoded("ann:x").replace("Basic", "bAsIc"), some("ann", "x")),
            (encoded("ann"), None),
            ("Basic".into(), None),
            ("Basic !!!".into(), None),
            ("Bearer YW5uOng=".into(), None),
            (encoded(&format!("ann:{}", "x".repeat(CREDENTIALS_MAX))), None),
        ] {
            assert_eq!(basic(&header), expected, "{header}");
        }
    }
}
