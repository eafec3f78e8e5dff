//! Section `auth.workloads`.

use crate::config::{
    key::{Key, keys},
    load::Loader,
};
use serde_json::Value;
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

/// One element of `auth.workloads`: an issuer of identity tokens, and the tokens of it that are accepted.
#[derive(Clone, Debug)]
pub struct WorkloadSource {
    /// `name`: the start of all names and groups from this source
    pub name: String,
    /// `issuer`
    pub issuer: String,
    /// `audience`
    pub audience: String,
    /// `claims`: the allowed values by the path of the claim. A star at the end of a value stands for any text
    pub claims: BTreeMap<String, Vec<String>>,
    /// `user`
    pub user: ClaimTemplate,
    /// `groups`
    pub groups: Vec<ClaimTemplate>,
    /// Place of the issuer's public keys.
    pub keys: KeySource,
}

/// Place of an issuer's public keys.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// `jwks`
    File(PathBuf),
    /// OpenID Connect discovery.
    Discovery {
        /// `discovery`
        url: String,
        /// `ca`
        ca: Option<PathBuf>,
        /// `tokenfile`
        token_file: Option<PathBuf>,
    },
}

/// A text with claims in it, like `{repository}:{ref}`.
#[derive(Clone, Debug)]
pub struct ClaimTemplate {
    /// The claims, each with the text before it.
    pub slots: Vec<Slot>,
    /// The text after the last claim.
    pub end: String,
    /// The whole template.
    pub written: String,
}

/// A claim in a template.
#[derive(Clone, Debug)]
pub struct Slot {
    /// The text before it.
    pub before: String,
    /// Its path.
    pub claim: String,
    /// True if its value is used in lower case.
    pub is_lowered: bool,
}

const WORKLOADS: &str = "auth.workloads";
const FIELDS: [&str; 10] =
    ["name", "issuer", "audience", "claims", "user", "groups", "jwks", "discovery", "ca", "tokenfile"];
/// Maximum number of sources, and of templates for groups in each.
const ITEMS_MAX: usize = 64;
/// Claims that say nothing about whose job it is.
const EMPTY_CLAIMS: [&str; 6] = ["iss", "aud", "exp", "iat", "nbf", "jti"];
/// Issuers that sign for anybody, with the claims that name an owner.
const PUBLIC: [(&str, &[&str]); 6] = [
    (
        "https://token.actions.githubusercontent.com",
        &[
            "repository_owner_id",
            "repository_owner",
            "repository_id",
            "repository",
            "enterprise_id",
            "enterprise",
            "sub",
        ],
    ),
    ("https://gitlab.com", &["namespace_id", "namespace_path", "project_id", "project_path", "sub"]),
    ("https://agent.buildkite.com", &["organization_id", "organization_slug", "pipeline_id", "cluster_id", "sub"]),
    (
        "https://app.terraform.io",
        &[
            "terraform_organization_id",
            "terraform_organization_name",
            "terraform_project_id",
            "terraform_workspace_id",
            "terraform_full_workspace",
            "sub",
        ],
    ),
    ("https://oidc.codefresh.io", &["account_id", "account_name", "pipeline_id", "sub"]),
    (
        "https://accounts.google.com",
        &["sub", "azp", "email", "hd", "google/compute_engine/project_id", "google/compute_engine/project_number"],
    ),
];

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// CI systems and Kubernetes clusters whose OIDC identity tokens are accepted as passwords. A list of up to 64
    /// entries of the form `{name, issuer, audience, claims, user, groups, jwks, discovery, ca, tokenfile}`. See
    /// [workload identity](workloads.md) for these fields.
    key(WORKLOADS);
};

impl ClaimTemplate {
    pub(super) fn parse(written: &str) -> Option<Self> {
        let (mut text, mut slots) = (written, Vec::new());
        while let Some((before, rest)) = text.split_once('{') {
            let (inside, after) = rest.split_once('}')?;
            let (claim, is_lowered) = inside.strip_suffix("|lower").map_or((inside, false), |claim| (claim, true));
            if before.contains('}') || claim.is_empty() || claim.contains(['{', '|', ' ']) {
                return None;
            }
            slots.push(Slot { before: before.to_owned(), claim: claim.to_owned(), is_lowered });
            text = after;
        }
        (!text.contains('}')).then(|| Self { slots, end: text.to_owned(), written: written.to_owned() })
    }
}

/// True if nobody on the way can change what this URL answers: it has TLS, or is on this machine.
pub fn is_safe_url(url: &str) -> bool {
    let Ok(uri) = url.parse::<::http::Uri>() else { return false };
    let Some(authority) = uri.authority().filter(|authority| !authority.as_str().contains('@')) else { return false };
    let host = authority.host().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    uri.scheme_str() == Some("https") || uri.scheme_str() == Some("http") && is_local
}

/// False for a value that fits everybody, like `repo:*`, unlike `repo:acme/*` and `organization:acme:*`.
fn is_narrow(value: &str) -> bool {
    let owner = ["organization:", "account:"].into_iter().find_map(|start| value.strip_prefix(start));
    !value.ends_with('*') || value.contains('/') || owner.is_some_and(|owner| owner != "*")
}

/// A value or a list of values, as texts.
fn texts(value: &Value) -> Option<Vec<String>> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    };
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(text).collect()
}

impl Loader {
    /// `has_tokens`: an external server issues tokens.
    pub(super) fn workloads(&self, has_tokens: bool) -> Vec<WorkloadSource> {
        let paths = self.elements(WORKLOADS, &FIELDS);
        let sources: Vec<_> = paths.iter().filter_map(|path| self.workload(path)).collect();
        // An empty list must not leave the registry open.
        if paths.len() > ITEMS_MAX || paths.is_empty() && self.get(WORKLOADS).is_some() && !self.has_mistake(WORKLOADS)
        {
            self.mistake(WORKLOADS, format!("expected 1 to {ITEMS_MAX} sources"), "list them, or remove the key");
        }
        if has_tokens && !paths.is_empty() {
            let fix = "remove `auth.token` or `auth.workloads`";
            self.mistake(WORKLOADS, "clients would send their identity tokens to the server of `auth.token`", fix);
        }
        if (1..sources.len()).any(|at| sources[..at].iter().any(|earlier| earlier.name == sources[at].name)) {
            self.mistake(WORKLOADS, "two sources have the same name", "give each its own `name`");
        }
        sources
    }

    fn workload(&self, path: &str) -> Option<WorkloadSource> {
        // A claim that is indented too little would let more jobs in.
        let keys = self.get(path).and_then(Value::as_object).into_iter().flat_map(|fields| fields.keys());
        for key in keys.filter(|key| !FIELDS.contains(&key.as_str())) {
            let fix = format!("indent a claim below `claims`; a source has the keys {}", FIELDS.join(", "));
            self.mistake(&format!("{path}.{key}"), "unknown setting", fix);
        }
        let [name, issuer, audience] = ["name", "issuer", "audience"].map(|key| self.required_at(path, key));
        name.iter().for_each(|name| self.check_source_name(&format!("{path}.name"), name));
        let claims = self.required_claims(&format!("{path}.claims"), issuer.as_deref().unwrap_or_default());
        let user = self.templates(&format!("{path}.user"), 1).pop().or_else(|| ClaimTemplate::parse("{sub}"));
        let groups = self.templates(&format!("{path}.groups"), ITEMS_MAX);
        let keys = self.key_source(path, issuer.as_ref()?);
        Some(WorkloadSource { name: name?, issuer: issuer?, audience: audience?, claims, user: user?, groups, keys })
    }

    pub(super) fn check_source_name(&self, path: &str, name: &str) {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if name == "robot" || name.len() > 32 || !name.bytes().all(is_letter) {
            let fix = "use up to 32 lower-case letters, digits and `-`, like `ci`; `robot` is taken";
            self.mistake(path, "this cannot be the name of a source", fix);
        }
    }

    /// The allowed values of claims.
    pub(super) fn claims(&self, path: &str) -> BTreeMap<String, Vec<String>> {
        let mut claims = BTreeMap::new();
        for (claim, value) in self.get(path).and_then(Value::as_object).into_iter().flatten() {
            let is_sound = |value: &String| {
                let start = value.strip_suffix('*').filter(|start| start.len() > 1 && start.ends_with(['/', ':']));
                !start.unwrap_or(value).contains('*')
            };
            let Some(values) = texts(value).filter(|values| !values.is_empty() && values.iter().all(is_sound)) else {
                let fix = "write a value or a list of values; `*` may only end a value, after `/` or `:`. Write a nested claim \
                           as `kubernetes.io/namespace`";
                self.mistake(path, format!("`{claim}` has no usable value"), fix);
                continue;
            };
            claims.insert(claim.clone(), values);
        }
        claims
    }

    fn required_claims(&self, path: &str, issuer: &str) -> BTreeMap<String, Vec<String>> {
        let owners = PUBLIC.iter().find(|(url, _)| *url == issuer.trim_end_matches('/')).map(|(_, owners)| *owners);
        let claims = self.claims(path);
        let names_owner = claims.iter().any(|(claim, values)| {
            let is_narrow = values.iter().all(|value| is_narrow(value));
            owners.map_or(!EMPTY_CLAIMS.contains(&claim.as_str()), |owners| {
                is_narrow && owners.contains(&claim.replace('.', "/").as_str())
            })
        });
        let are_all_usable =
            self.get(path).and_then(Value::as_object).map_or(0, |written| written.len()) == claims.len();
        if !names_owner && are_all_usable {
            let example = owners.map_or("namespace_path: acme".to_owned(), |owners| format!("{}: \"1234\"", owners[0]));
            self.mistake(
                path,
                "no claim says whose jobs may log in, so anybody who gets a token of this issuer could",
                format!("name your organisation, project or namespace, like `claims: {{{example}}}`"),
            );
        }
        claims
    }

    fn templates(&self, path: &str, most: usize) -> Vec<ClaimTemplate> {
        let Some(value) = self.get(path).filter(|value| !value.is_null()) else { return Vec::new() };
        let texts = texts(value).filter(|texts| texts.len() <= most);
        texts.and_then(|texts| texts.iter().map(|text| ClaimTemplate::parse(text)).collect()).unwrap_or_else(|| {
            let fix = "write claims in braces, and the whole in quotes, like `\"{repository|lower}:{ref}\"`";
            self.mistake(path, format!("expected templates, at most {most}"), fix);
            Vec::new()
        })
    }

    fn key_source(&self, path: &str, issuer: &str) -> KeySource {
        let [jwks, url, ca, token_file] =
            ["jwks", "discovery", "ca", "tokenfile"].map(|key| self.text_at(&format!("{path}.{key}")));
        if let Some(file) = jwks {
            if url.is_some() || ca.is_some() || token_file.is_some() {
                self.mistake(
                    path,
                    "with `jwks`, no keys are fetched",
                    "remove `jwks`, or `discovery`, `ca` and `tokenfile`",
                );
            }
            return KeySource::File(file.into());
        }
        let url = url.unwrap_or_else(|| format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')));
        if !is_safe_url(&url) {
            let fix = "write an https URL in `issuer` or `discovery`, or name a file with the keys in `jwks`";
            self.mistake(path, "the keys of this issuer cannot be fetched safely", fix);
        }
        KeySource::Discovery { url, ca: ca.map(PathBuf::from), token_file: token_file.map(PathBuf::from) }
    }
}
