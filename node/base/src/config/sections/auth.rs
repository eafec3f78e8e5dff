//! Section `auth`.

use crate::config::{
    SigningAlgorithm,
    key::{Key, always, ignored, keys, refused},
    kind::{Kind, Wrong, list, wrong},
    load::Loader,
};
use serde_json::Value;
use std::path::PathBuf;

/// Section `auth.local`.
#[derive(Clone, Debug)]
pub struct LocalUsers {
    /// `enabled`
    pub enabled: bool,
}

/// Section `auth.htpasswd`.
#[derive(Clone, Debug)]
pub struct Htpasswd {
    /// `realm`
    pub realm: String,
    /// `path`
    pub path: PathBuf,
}

/// Section `auth.token`: bearer tokens of an external token server.
#[derive(Clone, Debug)]
pub struct TokenAuth {
    /// `realm`: URL from which clients get tokens
    pub realm: String,
    /// `service`: name of this registry at the token server, the audience of tokens
    pub service: String,
    /// `issuer`: name of the token server, the issuer of tokens
    pub issuer: String,
    /// `rootcertbundle`: PEM certificates and public keys
    pub root_certificates: Option<PathBuf>,
    /// `jwks`: JSON Web Key Set
    pub jwks: Option<PathBuf>,
    /// `signingalgorithms`
    pub algorithms: Vec<SigningAlgorithm>,
    /// `autoredirectpath`, if `autoredirect` is set: clients get tokens at this path of the requested host
    pub redirect_path: Option<String>,
}

const AUTH: &str = "use `auth.local`, `auth.htpasswd`, `auth.ldap`, `auth.oidc` or `auth.token`, authenticate clients at a proxy, or set `auth: none`";

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Enables local users, whose accounts and password hashes are stored in the cluster. Manage them with `flotillactl
    /// user` or in the web UI. A local user takes precedence over a user with the same name in `auth.htpasswd.path`.
    key("auth.local.enabled", "false");
    /// Authentication realm, which some clients show in their password prompt.
    key("auth.htpasswd.realm", "registry");
    /// Password file created with `htpasswd -B`. Only bcrypt hashes are supported. The file is reloaded when it
    /// changes. Use `access.rules` to set the permissions of its users.
    key("auth.htpasswd.path");
    /// Required for an external token server. The URL from which clients request tokens.
    key("auth.token.realm");
    /// Required. The name by which the token server knows this registry. It must match the `aud` claim.
    key("auth.token.service");
    /// Required. The name of the token server. It must match the `iss` claim.
    key("auth.token.issuer");
    /// PEM file with the certificates and public keys used to verify tokens. A token must either be signed with one of
    /// these keys, identified by a `kid` in libtrust or RFC 7638 format, or include a certificate chain (`x5c`) that
    /// leads to one of the certificates. The file is reloaded when it changes. Required unless `jwks` is set.
    key("auth.token.rootcertbundle");
    /// JSON Web Key Set (JWKS) file with the public keys used to verify tokens. The token's `kid` selects the key. The
    /// file is reloaded when it changes. Required unless `rootcertbundle` is set.
    key("auth.token.jwks");
    /// Accepted token signing algorithms. Defaults to all supported algorithms: `EdDSA`, `ES256`, `ES384`, `PS256`,
    /// `PS384`, `PS512`, `RS256`, `RS384` and `RS512`.
    key("auth.token.signingalgorithms");
    /// Tells clients to request tokens from `autoredirectpath` on the host that they connected to, instead of from
    /// `realm`.
    key("auth.token.autoredirect", "false");
    /// Path of the token endpoint when `autoredirect` is enabled.
    key("auth.token.autoredirectpath", "/auth/token/");
    [
        refused("auth.silly", always, "it would accept every client", AUTH),
        ignored("auth.none", "clients are not authenticated, as by default"),
        refused("auth.*", always, "unknown authentication method", AUTH),
    ]
};

impl Kind for Vec<SigningAlgorithm> {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if value.is_null() {
            return Ok(SigningAlgorithm::ALL.to_vec());
        }
        let items = list(value);
        let names: Vec<&str> = items.iter().map(|item| item.as_str().unwrap_or_default()).collect();
        let known: Option<Self> = names.iter().map(|name| SigningAlgorithm::named(name)).collect();
        known.filter(|known| !known.is_empty()).ok_or_else(|| {
            let problem = match names.contains(&"ES512") {
                true => "ES512 is not supported",
                false => "expected names of public-key signature algorithms",
            };
            let all = SigningAlgorithm::ALL.map(SigningAlgorithm::name).join(", ");
            wrong(problem, format!("list some of {all}, or remove the key"))
        })
    }
}

impl Loader {
    pub(super) fn local_users(&self) -> LocalUsers {
        LocalUsers { enabled: self.read("auth.local.enabled") }
    }

    pub(super) fn htpasswd(&self) -> Option<Htpasswd> {
        let realm: String = self.read("auth.htpasswd.realm");
        let path: Option<PathBuf> = self.read("auth.htpasswd.path");
        let methods = self.get("auth").and_then(Value::as_object);
        if methods.is_some_and(|methods| methods.len() > 1 && methods.contains_key("none")) {
            let fix =
                "keep `none` or the others; with variables, REGISTRY_AUTH=<method> replaces the methods of the file";
            self.mistake("auth", "`none` cannot be combined with another method", fix);
        }
        self.get("auth.htpasswd")?;
        if path.is_none() {
            self.mistake("auth.htpasswd.path", "the password file is missing", "set a file created by `htpasswd -B`");
        }
        Some(Htpasswd { realm, path: path? })
    }

    pub(super) fn token(&self) -> Option<TokenAuth> {
        let required = ["auth.token.realm", "auth.token.service", "auth.token.issuer"];
        let [realm, service, issuer]: [Option<String>; 3] = required.map(|path| self.read(path));
        let sources = ["auth.token.rootcertbundle", "auth.token.jwks"];
        let [root_certificates, jwks]: [Option<PathBuf>; 2] = sources.map(|path| self.read(path));
        let algorithms = self.read("auth.token.signingalgorithms");
        let redirect: bool = self.read("auth.token.autoredirect");
        let path: String = self.read("auth.token.autoredirectpath");
        self.get("auth.token")?;
        for (path, _) in required.iter().zip([&realm, &service, &issuer]).filter(|(_, value)| value.is_none()) {
            self.mistake(path, "this key is required with `auth.token`", "use the value that the token server uses");
        }
        if root_certificates.is_none() && jwks.is_none() {
            let fix = "set `rootcertbundle` to the token server's certificates, or `jwks` to its keys";
            self.mistake(sources[0], "the keys of the token server are missing", fix);
        }
        if realm.as_ref().is_some_and(|realm| !redirect && !is_url(realm)) {
            self.mistake(required[0], "expected a URL", "write `https://host/path`");
        }
        if redirect && !(path.starts_with('/') && is_quotable(&path)) {
            self.mistake("auth.token.autoredirectpath", "expected an absolute path", "write `/auth/token/`");
        }
        let redirect_path = redirect.then_some(path);
        let (realm, service, issuer) = (realm?, service?, issuer?);
        Some(TokenAuth { realm, service, issuer, root_certificates, jwks, algorithms, redirect_path })
    }
}

/// True for an http(s) URL that can be used as a realm.
fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/')) && is_quotable(text)
}

/// True if the text can be used in a quoted string of a header.
fn is_quotable(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"' && byte != b'\\')
}
