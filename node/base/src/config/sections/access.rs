//! Section `access`.

use crate::config::{
    key::{Key, keys},
    load::Loader,
};
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};

/// Section `access`.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// `rules`; for `None`, see `Config::users_need_rules`
    pub rules: Option<Vec<AccessRule>>,
    /// `tokens.expiration`: lifetime of the tokens that this cluster issues; `None` if it issues none
    pub tokens: Option<Duration>,
    /// `tokens.expiration` in any case: the cluster's policy can need tokens, too
    pub token_life: Duration,
}

impl Access {
    /// A warning about the users that the rules name, but that do not `exist`.
    pub fn unknown_users(&self, exists: impl Fn(&str) -> bool) -> Option<String> {
        const NAMED_MAX: usize = 20;
        let unknown = self.named_users().into_iter().filter(|user| !exists(user));
        let mut names: Vec<String> = unknown.take(NAMED_MAX + 1).map(|user| format!("{user:?}")).collect();
        if let Some(last) = names.get_mut(NAMED_MAX) {
            "and more".clone_into(last);
        }
        (!names.is_empty()).then(|| {
            format!(
                "{RULES} names users who are not in the password file: {}. Letter case counts, each name needs its own list \
                 item, and `$authenticated` means all users",
                names.join(", ")
            )
        })
    }

    /// Users that the rules name.
    pub(in crate::config) fn named_users(&self) -> BTreeSet<&str> {
        let all = self.rules.iter().flatten().flat_map(|rule| &rule.who);
        all.filter_map(|who| if let Who::User(name) = who { Some(name.as_str()) } else { None }).collect()
    }
}

/// A rule of `access.rules`: permits some rights on some repositories to some callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRule {
    /// Patterns of repository names: `*` matches any characters except a slash, `**` matches any characters.
    pub repositories: Vec<String>,
    /// `users`: callers that get the rights.
    pub who: Vec<Who>,
    /// The permitted rights.
    pub rights: Vec<Right>,
}

/// Callers to which a rule applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// `$all`: every caller, including anonymous clients.
    Anyone,
    /// `$authenticated`: every user whose credentials were verified.
    Authenticated,
    /// One user.
    User(String),
}

/// A right on a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Right {
    /// Read manifests, tags, blobs and referrers.
    Pull,
    /// Write manifests, tags and blobs; see and cancel uploads.
    Push,
    /// Delete manifests, tags and blobs.
    Delete,
    /// Create robots. Only the cluster's policy gives this right.
    Manage,
    /// Post the results of scans, and pull whatever the trust rules say. Only the cluster's policy and robots have it.
    Scan,
    /// Report the images that run. Only the cluster's policy and robots have it.
    Report,
    /// Change the document and the webhooks of a namespace. It includes `push`, `delete` and `manage`.
    Own,
}

impl Right {
    /// Actions that a token must allow for this right. Clients and token servers use `pull,push` to push, but only `delete` to
    /// delete.
    pub const fn needs(self) -> &'static [Self] {
        match self {
            Self::Pull => &[Self::Pull],
            Self::Push => &[Self::Pull, Self::Push],
            Self::Delete => &[Self::Delete],
            Self::Manage => &[Self::Manage],
            Self::Scan => &[Self::Scan],
            Self::Report => &[Self::Report],
            Self::Own => &[Self::Own],
        }
    }

    /// All rights that clients of the registry use.
    pub const ALL: [Self; 3] = [Self::Pull, Self::Push, Self::Delete];

    /// The right with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::Manage, Self::Scan, Self::Report, Self::Own])
            .find(|right| right.as_str() == name)
    }

    /// Its name in tokens and configuration files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pull => "pull",
            Self::Push => "push",
            Self::Delete => "delete",
            Self::Manage => "manage",
            Self::Scan => "scan",
            Self::Report => "report",
            Self::Own => "own",
        }
    }
}

/// Maximum number of rules. It is limited because every request evaluates them.
const RULES_MAX: usize = 1_000;
const RULES: &str = "access.rules";
const ENABLED: &str = "access.tokens.enabled";
const EXPIRATION: &str = "access.tokens.expiration";

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Access rules, as a list of `{repositories: [patterns], users: [names, $authenticated or $all], rights: [pull,
    /// push, delete]}`. In a pattern, `*` matches any characters except `/`, and `**` also matches `/`. The `push` and
    /// `delete` permissions include `pull`. Anything that no rule allows is denied, so an empty list denies everything.
    /// If this key is not set, every client has full access without `auth`, and so has every user with only
    /// `auth.htpasswd`. With `auth.local`, `auth.ldap` or `auth.oidc`, users have no access until a rule grants it. These
    /// rules are ignored once you apply a [policy](policy.md) with `flotillactl policy apply`.
    key(RULES);
    /// Enables the built-in token service: clients exchange their password for a short-lived token at `/v2/token`. It
    /// is required, and enabled by default, if there are users with passwords and `access.rules` also allows anonymous
    /// access (`$all`). It is also enabled by default with `auth.ldap`, `auth.oidc` or `auth.workloads`. Regardless of
    /// this key, tokens are used whenever the [policy](policy.md) has a rule for `$all` and users can log in.
    key(ENABLED, "false");
    /// How long a token from the built-in token service is valid.
    key(EXPIRATION, "5m");
};

/// The sources of callers that are configured.
pub(super) struct Sources {
    /// A password file.
    pub(super) file: bool,
    /// A directory or an OpenID provider.
    pub(super) sso: bool,
    /// An external token server.
    pub(super) tokens: bool,
    pub(super) workloads: bool,
}

impl Loader {
    pub(super) fn access(&self, sources: Sources) -> Access {
        let (has_users, has_tokens) = (sources.file || sources.sso, sources.tokens);
        let has_logins = sources.sso || sources.workloads;
        let rules = self.access_rules();
        let is_for = |wanted: fn(&Who) -> bool| rules.iter().flatten().any(|rule| rule.who.iter().any(wanted));
        if !has_users && is_for(|who| *who != Who::Anyone) {
            let fix = "set a password file in `auth.htpasswd`, or write `users: [$all]`";
            self.mistake(RULES, "a rule applies to users, but no users are configured", fix);
        } else if !sources.file && is_for(|who| matches!(who, Who::User(_))) {
            let fix = "write `$authenticated`, or name users and groups in the cluster's policy (docs/people.md)";
            self.mistake(RULES, "these rules can only name users of a password file", fix);
        }
        if rules.is_some() && has_tokens && !has_users {
            let fix = "remove the rules, or use `auth.htpasswd` and `access.tokens` instead of `auth.token`";
            self.mistake(RULES, "the rules would have no effect: the token server decides about permissions", fix);
        }
        // Docker only sends its password if `/v2/` requires authentication. With anonymous pulls it does not, so Docker could
        // not push without tokens.
        let mixed = has_users && !has_tokens && is_for(|who| *who == Who::Anyone);
        let mut is_enabled: bool = self.read(ENABLED);
        if (mixed || has_logins && !has_tokens) && !self.is_written(ENABLED) {
            is_enabled = true;
            self.uses(ENABLED, true, None);
        }
        if is_enabled && !has_users && !has_logins {
            self.mistake(ENABLED, "tokens need users, but no users are configured", "also set `auth.htpasswd`");
        }
        if is_enabled && has_tokens {
            let fix = "remove `auth.token` or `access.tokens`";
            self.mistake(ENABLED, "clients already get tokens from the server of `auth.token`", fix);
        }
        let life: Duration = self.read(EXPIRATION);
        if !(Duration::from_secs(60)..=Duration::from_secs(24 * 3600)).contains(&life) {
            self.mistake(EXPIRATION, "expected a duration from 1m to 24h", "write a duration, like `5m`");
        }
        Access { rules, tokens: is_enabled.then_some(life), token_life: life }
    }

    fn access_rules(&self) -> Option<Vec<AccessRule>> {
        let form = "write a list of `{repositories: [...], users: [...], rights: [pull, push, delete]}`";
        // All rules may be commented out.
        let none = Value::Array(Vec::new());
        let written = self.set(RULES).or_else(|| self.get(RULES).map(|_| &none))?;
        if *written == none {
            self.uses(RULES, none.clone(), Some(RULES));
        }
        let Some(items) = written.as_array().filter(|items| items.len() <= RULES_MAX) else {
            self.mistake(RULES, format!("expected a list of at most {RULES_MAX} rules"), form);
            return None;
        };
        let rules = items.iter().enumerate().map(|(n, item)| {
            access_rule(item).map_err(|problem| self.mistake(RULES, format!("rule {n} (from 0): {problem}"), form)).ok()
        });
        // Collected twice: the first pass reports all mistakes, the second returns `None` if there was one.
        let rules: Vec<_> = rules.collect();
        rules.into_iter().collect()
    }
}

fn access_rule(item: &Value) -> Result<AccessRule, String> {
    let map = item.as_object().ok_or("expected a map")?;
    if let Some(key) = map.keys().find(|key| !["repositories", "users", "rights"].contains(&key.as_str())) {
        return Err(format!("unknown key `{key}`"));
    }
    Ok(AccessRule {
        repositories: texts(map.get("repositories"), "repositories", |text| is_pattern(text).then(|| text.to_owned()))?,
        who: texts(map.get("users"), "users", |text| match text {
            "$all" => Some(Who::Anyone),
            "$authenticated" => Some(Who::Authenticated),
            "" => None,
            name => (!name.starts_with('$') && !name.contains(':')).then(|| Who::User(name.to_owned())),
        })?,
        rights: texts(map.get("rights"), "rights", |text| Right::ALL.into_iter().find(|right| right.as_str() == text))?,
    })
}

/// Parses a string or a list of strings; `parse` converts each element.
fn texts<T>(value: Option<&Value>, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
    let items = match value {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items.as_slice(),
        Some(value) => std::slice::from_ref(value),
    };
    if items.is_empty() {
        return Err(format!("`{name}` is missing"));
    }
    let parsed = items.iter().map(|item| match item {
        Value::String(text) => parse(text).ok_or_else(|| format!("`{text}` is not valid in `{name}`")),
        Value::Number(number) => parse(&number.to_string()).ok_or_else(|| format!("{number} is not valid in `{name}`")),
        _ => Err(format!("`{name}` must be a list of strings")),
    });
    parsed.collect()
}

/// True if the pattern can match a repository name.
pub(super) fn is_pattern(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-/*".contains(&b);
    (1..=255).contains(&text.len()) && text.bytes().all(allowed) && !text.starts_with('/') && !text.ends_with('/')
}
