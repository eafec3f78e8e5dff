//! Section `auth.ldap`.

use super::sso::Secret;
use crate::config::{
    address,
    key::{Key, always, keys, refused},
    kind::{Kind, Wrong, choice},
    load::Loader,
};
use serde_json::Value;
use std::{path::PathBuf, time::Duration};

/// Section `auth.ldap`: a directory of users.
#[derive(Clone, Debug)]
pub struct Ldap {
    /// `name`: the start of all names and groups from this source
    pub name: String,
    /// `urls`
    pub urls: Vec<String>,
    /// `starttls`
    pub starts_tls: bool,
    /// `ca`
    pub ca: Option<PathBuf>,
    /// `binddn` with `password` or `passwordfile`; `None` for anonymous searches
    pub account: Option<(String, Secret)>,
    /// `userbase`
    pub user_base: String,
    /// `userfilter`
    pub user_filter: String,
    /// `nameattribute`
    pub name_attribute: String,
    /// `groups`
    pub groups: GroupSearch,
    /// `nested`
    pub is_nested: bool,
    /// `groupbase`
    pub group_base: String,
    /// `groupfilter`
    pub group_filter: String,
    /// `groupattribute`
    pub group_attribute: Option<String>,
    /// `distributiongroups`
    pub has_distribution_groups: bool,
    /// `oldpassword`
    pub old_password: Duration,
    /// `attempts`
    pub attempts: Option<usize>,
    /// `life`
    pub life: Duration,
    /// `interval`
    pub interval: Duration,
    /// `outage`
    pub outage: Duration,
    /// `timeout`
    pub timeout: Duration,
}

/// Way to find the groups of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupSearch {
    /// The entry lists them.
    MemberOf,
    /// They list the entry.
    Member,
    /// Active Directory follows all levels itself.
    Chain,
    /// Users have no groups.
    None,
}

const URLS: &str = "auth.ldap.urls";
const FILTER: &str = "auth.ldap.userfilter";
const URLS_MAX: usize = 8;

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Required for [LDAP authentication](people.md). A list of up to 8 server URLs, such as `ldaps://dc1.example.com`.
    /// All servers must serve the same directory.
    key(URLS);
    /// Prefix for the user and group names from this directory, as in `ldap:ann`.
    key("auth.ldap.name", "ldap");
    /// Upgrades `ldap://` connections to TLS with StartTLS.
    key("auth.ldap.starttls", "false");
    /// Allows unencrypted `ldap://` connections to other hosts. Passwords are then sent over the network in clear text.
    key("auth.ldap.insecure", "false");
    /// PEM file with the CA certificates used to verify the LDAP servers. Defaults to the system trust store.
    key("auth.ldap.ca");
    /// Bind DN of the service account that searches for users and groups. If it is not set, searches are anonymous.
    key("auth.ldap.binddn");
    /// Password for `binddn`.
    key("auth.ldap.password");
    /// File that contains the password for `binddn`. It is read for each new connection.
    key("auth.ldap.passwordfile");
    /// Required. Base DN for user searches.
    key("auth.ldap.userbase");
    /// Search filter that finds a single user. `{user}` is replaced with the username entered at login.
    key(FILTER, "(uid={user})");
    /// Attribute that contains the username. Defaults to the first attribute that `userfilter` compares with `{user}`.
    key("auth.ldap.nameattribute");
    /// How a user's groups are found. `memberof` reads the user's `memberOf` attribute, `member` searches for groups
    /// that list the user as a member, `chain` uses Active Directory's recursive membership search, and `none` disables
    /// groups.
    key("auth.ldap.groups", "memberof");
    /// Resolves nested groups, so that users also belong to the parent groups of their groups.
    key("auth.ldap.nested", "true");
    /// Base DN for groups. Groups outside it are ignored. Defaults to the trailing `dc=…` components of `userbase`.
    key("auth.ldap.groupbase");
    /// Search filter used with `groups: member`. `{dn}` is replaced with the member's DN, and `{user}` with the
    /// username. The default filter matches `member`, `uniqueMember` and `memberUid`.
    key("auth.ldap.groupfilter");
    /// Attribute that contains the group name, such as `sAMAccountName`. Defaults to the first component of the group's
    /// DN.
    key("auth.ldap.groupattribute");
    /// Includes Active Directory distribution groups (mailing lists) in a user's groups.
    key("auth.ldap.distributiongroups", "false");
    /// How long Active Directory continues to accept the old password after a password change. A login created during
    /// this period expires after this duration instead of `life`.
    key("auth.ldap.oldpassword", "1h");
    /// Maximum number of wrong passwords per user that each node forwards to the directory, to avoid account lockouts.
    /// At the limit, the node rejects further attempts for that user until 15 minutes have passed since the last wrong
    /// password. By default there is no limit, and failed attempts are only throttled.
    key("auth.ldap.attempts");
    /// How long a login is valid. A login is the revocable token that `docker login` stores instead of the user's
    /// password.
    key("auth.ldap.life", "30d");
    /// How often each account is checked against the directory, to detect disabled users and changed groups.
    key("auth.ldap.interval", "10m");
    /// How long existing logins continue to work while the directory is unreachable.
    key("auth.ldap.outage", "24h");
    /// Timeout for each response from an LDAP server.
    key("auth.ldap.timeout", "5s");
    [refused("auth.ldap.*", always, "unknown setting", "correct or remove it; see docs/config.md")]
};

impl Kind for GroupSearch {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        choice(
            value,
            &[("memberof", Self::MemberOf), ("member", Self::Member), ("chain", Self::Chain), ("none", Self::None)],
        )
    }
}

impl Ldap {
    /// The comparisons of `userfilter` that contain `{user}`: each attribute with its value.
    pub fn comparisons(&self) -> impl Iterator<Item = (&str, &str)> {
        comparisons(&self.user_filter)
    }
}

fn comparisons(filter: &str) -> impl Iterator<Item = (&str, &str)> {
    let all = filter.split(['(', ')']).filter_map(|term| term.split_once('='));
    let all = all.filter(|(_, value)| value.contains("{user}"));
    all.map(|(attribute, value)| (attribute.split(':').next().unwrap_or_default(), value))
}

/// The parts `dc=…` at the end of a name, or else its last part.
fn domain(base: &str) -> String {
    let parts: Vec<&str> = base.split(',').map(str::trim).collect();
    let count = parts.iter().rev().take_while(|part| part.to_ascii_lowercase().starts_with("dc=")).count();
    parts[parts.len() - count.max(1)..].join(",")
}

impl Loader {
    pub(super) fn ldap(&self) -> Option<Ldap> {
        let [bind_dn, name_attribute, group_base, group_filter]: [Option<String>; 4] =
            ["auth.ldap.binddn", "auth.ldap.nameattribute", "auth.ldap.groupbase", "auth.ldap.groupfilter"]
                .map(|path| self.read(path));
        let password = self.secret("auth.ldap.password", "auth.ldap.passwordfile");
        if bind_dn.is_some() != password.is_some() {
            let fix = "set `binddn` and `password` or `passwordfile`; without all of them, searches are anonymous";
            self.mistake("auth.ldap.binddn", "an account needs a name and a password", fix);
        }
        let user_base =
            self.required("auth.ldap.userbase", "name the entry above all users, like `ou=people,dc=example,dc=com`");
        let user_filter: String = self.read(FILTER);
        let compared = comparisons(&user_filter).next().map(|(attribute, _)| attribute.to_owned());
        if compared.is_none() {
            self.mistake(
                FILTER,
                "it compares no attribute with `{user}`",
                "write it in quotes, like `\"(uid={user})\"`",
            );
        }
        if group_filter.as_ref().is_some_and(|filter| !filter.contains("{dn}") && !filter.contains("{user}")) {
            let fix = "write it in quotes, like `\"(member={dn})\"`";
            self.mistake("auth.ldap.groupfilter", "without `{dn}` or `{user}`, everybody would be in all groups", fix);
        }
        let [life, interval, outage, timeout] =
            ["auth.ldap.life", "auth.ldap.interval", "auth.ldap.outage", "auth.ldap.timeout"]
                .map(|path| self.span(path));
        self.check_outage("auth.ldap", interval, outage);
        let ldap = Ldap {
            name: self.read("auth.ldap.name"),
            urls: self.read::<Vec<String>>(URLS).iter().map(|url| url.trim_end_matches('/').to_owned()).collect(),
            starts_tls: self.read("auth.ldap.starttls"),
            ca: self.read("auth.ldap.ca"),
            account: bind_dn.zip(password),
            name_attribute: name_attribute.or(compared).unwrap_or_default(),
            groups: self.read("auth.ldap.groups"),
            is_nested: self.read("auth.ldap.nested"),
            group_base: group_base.unwrap_or_else(|| domain(&user_base)),
            group_filter: group_filter
                .unwrap_or_else(|| "(|(member={dn})(uniqueMember={dn})(memberUid={user}))".to_owned()),
            group_attribute: self.read("auth.ldap.groupattribute"),
            has_distribution_groups: self.read("auth.ldap.distributiongroups"),
            old_password: self.read("auth.ldap.oldpassword"),
            attempts: self.read("auth.ldap.attempts"),
            user_base,
            user_filter,
            life,
            interval,
            outage,
            timeout,
        };
        let is_insecure = self.read("auth.ldap.insecure");
        self.get("auth.ldap")?;
        self.check_servers(&ldap, is_insecure);
        Some(ldap)
    }

    fn check_servers(&self, ldap: &Ldap, is_insecure: bool) {
        let form = "write a list like `[ldaps://dc1.example.com, 'ldaps://dc2.example.com:636']`";
        if !(1..=URLS_MAX).contains(&ldap.urls.len()) {
            self.mistake(URLS, format!("expected 1 to {URLS_MAX} servers"), form);
        }
        for url in &ldap.urls {
            let is_host = |host: &str| host.parse::<::http::uri::Authority>().is_ok() && !host.contains('@');
            let is_local = |host: &str| address::is_loopback(host) || address::is_loopback(&format!("{host}:389"));
            match url.split_once("://").filter(|(_, host)| is_host(host)) {
                Some(("ldaps", _)) => {}
                Some(("ldap", host)) if ldap.starts_tls || is_local(host) => {}
                Some(("ldap", host)) if is_insecure => {
                    self.warn("auth.ldap.insecure", format!("sends the passwords of users to {host} in clear text"));
                }
                Some(("ldap", host)) => self.mistake(
                    URLS,
                    format!("passwords would go to {host} in clear text"),
                    "write `ldaps://`, or set `starttls: true`; `insecure: true` allows it",
                ),
                _ => self.mistake(URLS, "expected `ldaps://` or `ldap://` with a host, and no path", form),
            }
        }
    }
}
