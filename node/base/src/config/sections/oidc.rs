//! Section `auth.oidc`.

use super::sso::Secret;
use crate::config::{
    ClaimTemplate, KeySource, WorkloadSource, is_safe_url,
    key::{Key, always, keys, refused},
    load::Loader,
};
use std::time::Duration;

/// Section `auth.oidc`: the OpenID provider at which people sign in.
#[derive(Clone, Debug)]
pub struct Oidc {
    /// Its identity tokens, in the terms of workloads. The audience is `clientid`.
    pub source: WorkloadSource,
    /// `clientsecret` or `clientsecretfile`; `None` for a public client
    pub secret: Option<Secret>,
    /// `scopes`
    pub scopes: Vec<String>,
    /// `title`
    pub title: String,
    /// `life`
    pub life: Duration,
    /// `displayclaim`
    pub display_claim: String,
    /// `parameters`
    pub parameters: Vec<(String, String)>,
    /// `userinfo`
    pub asks_userinfo: bool,
    /// `refresh`
    pub refreshes: bool,
    /// `interval`
    pub interval: Duration,
    /// `outage`
    pub outage: Duration,
}

const ISSUER: &str = "auth.oidc.issuer";
const CLAIMS: &str = "auth.oidc.claims";
/// Issuers at which anybody can get an account.
const PUBLIC: [&str; 6] = [
    "https://accounts.google.com",
    "https://appleid.apple.com",
    "https://codeberg.org",
    "https://gitlab.com",
    // Personal accounts of Microsoft.
    "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0",
    "https://slack.com",
];
const PARAMETERS: &str = "auth.oidc.parameters";
/// Parameters of a sign-in that the registry decides.
const OWN_PARAMETERS: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Required for [single sign-on with OpenID Connect (OIDC)](people.md). The provider's issuer URL, which must
    /// exactly match the `iss` claim of its tokens.
    key(ISSUER);
    /// Prefix for the user and group names from this provider, as in `oidc:ann`.
    key("auth.oidc.name", "oidc");
    /// Text shown after "Sign in with" in the web UI.
    key("auth.oidc.title", "your company account");
    /// Required. The client ID that the provider assigned to this registry.
    key("auth.oidc.clientid");
    /// The client secret. Omit it for a public client.
    key("auth.oidc.clientsecret");
    /// File that contains the client secret. It is read for each sign-in.
    key("auth.oidc.clientsecretfile");
    /// PEM file with the CA certificates used to verify the provider. Defaults to the system trust store.
    key("auth.oidc.ca");
    /// Scopes to request in addition to `openid`, such as `[profile, groups, offline_access]`.
    key("auth.oidc.scopes");
    /// Claim that contains the username. Choose a claim that users cannot change themselves. Append `\|lower` to
    /// convert the value to lowercase.
    key("auth.oidc.userclaim", "sub");
    /// Claim that contains the user's groups. Use dots for a nested claim, as in `realm_access.roles`. Append `\|lower`
    /// to convert the values to lowercase.
    key("auth.oidc.groupsclaim", "groups");
    /// Restricts who can sign in. Maps claim names to allowed values, such as `{hd: example.com}`. For each claim, the
    /// user must have one of the listed values.
    key(CLAIMS);
    /// Claim that contains the display name shown next to the username in lists. It is not used in access rules.
    key("auth.oidc.displayclaim", "name");
    /// Additional parameters for the authorization request, such as `[prompt=consent]`.
    key(PARAMETERS);
    /// Queries the provider's `userinfo` endpoint for claims that are missing from the ID token.
    key("auth.oidc.userinfo", "true");
    /// How long a login is valid. A login is a personal access token that a user creates for a client such as Docker.
    key("auth.oidc.life", "7d");
    /// Stores the provider's refresh tokens and uses them to check periodically that each account is still valid.
    key("auth.oidc.refresh", "true");
    /// How often each account that has a login and a refresh token is checked with the provider.
    key("auth.oidc.interval", "10m");
    /// How long the logins of accounts with a refresh token continue to work while the provider is unreachable.
    key("auth.oidc.outage", "24h");
    [refused("auth.oidc.*", always, "unknown setting", "correct or remove it, or indent it below `claims`; see docs/config.md")]
};

impl Loader {
    pub(super) fn oidc(&self, has_page: bool) -> Option<Oidc> {
        let issuer = self.required(ISSUER, "write the URL before `/.well-known/openid-configuration`");
        let audience = self.required("auth.oidc.clientid", "register this registry at the provider, and write its id");
        let [user, groups] = ["auth.oidc.userclaim", "auth.oidc.groupsclaim"].map(|path| {
            let template = ClaimTemplate::parse(&format!("{{{}}}", self.read::<String>(path)));
            if template.is_none() {
                self.mistake(path, "expected the name of a claim", "write it without braces, like `email|lower`");
            }
            template
        });
        // Without its content, the key would let everybody in.
        if self
            .set(CLAIMS)
            .or(self.get(CLAIMS))
            .is_some_and(|claims| claims.as_object().is_none_or(|map| map.is_empty()))
        {
            self.mistake(CLAIMS, "expected a map with claims", "write it like `{hd: example.com}`");
        }
        let claims = self.claims(CLAIMS);
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        if !issuer.is_empty() && !is_safe_url(&url) {
            self.mistake(ISSUER, "expected an https URL", "write the URL before `/.well-known/openid-configuration`");
        }
        if claims.is_empty() && PUBLIC.contains(&issuer.trim_end_matches('/')) {
            let fix = "name your organisation, like `claims: {hd: example.com}`";
            self.mistake(CLAIMS, "anybody can get an account at this provider, and could sign in", fix);
        }
        let keys = KeySource::Discovery { url, ca: self.read("auth.oidc.ca"), token_file: None };
        let (name, title, life) =
            (self.read("auth.oidc.name"), self.read("auth.oidc.title"), self.span("auth.oidc.life"));
        let secret = self.secret("auth.oidc.clientsecret", "auth.oidc.clientsecretfile");
        let scopes = self.read("auth.oidc.scopes");
        let display_claim = self.read("auth.oidc.displayclaim");
        let parameters = self.sign_in_parameters();
        let asks_userinfo = self.read("auth.oidc.userinfo");
        let refreshes = self.read("auth.oidc.refresh");
        let interval = self.span("auth.oidc.interval");
        let outage = self.span("auth.oidc.outage");
        self.check_outage("auth.oidc", interval, outage);
        self.get("auth.oidc")?;
        if !has_page {
            self.mistake(
                "auth.oidc",
                "its users sign in through the web UI, which is disabled",
                "remove `ui.enabled: false`",
            );
        }
        let source = WorkloadSource { name, issuer, audience, claims, user: user?, groups: vec![groups?], keys };
        Some(Oidc {
            source,
            secret,
            scopes,
            title,
            life,
            display_claim,
            parameters,
            asks_userinfo,
            refreshes,
            interval,
            outage,
        })
    }

    fn sign_in_parameters(&self) -> Vec<(String, String)> {
        let mut parameters = Vec::new();
        for text in self.read::<Vec<String>>(PARAMETERS) {
            match text.split_once('=') {
                Some((name, _)) if OWN_PARAMETERS.contains(&name) => {
                    self.mistake(PARAMETERS, format!("the registry sets `{name}` itself"), "remove it")
                }
                Some((name, value)) if !name.is_empty() => parameters.push((name.to_owned(), value.to_owned())),
                _ => self.mistake(
                    PARAMETERS,
                    format!("`{text}` is not a valid parameter"),
                    "write a list like `[prompt=consent]`",
                ),
            }
        }
        parameters
    }
}
