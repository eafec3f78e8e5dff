//! Fingerprints of the settings that must be the same on all nodes of a cluster. Nodes exchange them, so no secret goes into them.

use super::{
    error::masked,
    key::{self, Rule, is_below},
    kind::Kind as _,
    load::Loader,
    value::is_go_duration,
};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeMap, time::Duration};

/// Sections and keys that decide who gets in.
const AUTHENTICATION: &[&str] = &["auth", "access", "http.tls.clientcas"];
/// Further ones that clients would notice, or that would change with the leader.
const SHARED: &[&str] = &[
    "audit.enabled",
    "backup",
    "cluster.autoupgrade",
    "cluster.deadafter",
    "cluster.forgetafter",
    "cluster.stricttags",
    "cluster.voters",
    "events",
    "gc",
    "http.prefix",
    "http.tls.letsencrypt",
    "notifications",
    "proxy",
    "replication",
    "storage.delete",
    "storage.maintenance",
    "validation",
];
/// Names of keys whose values may differ between machines. Only their presence counts.
const LOCAL: &[&str] =
    &["ca", "clientcas", "command", "jwks", "path", "rootcertbundle", "store", "tokenfile", "username"];

/// A fingerprint for each key that must be the same on all nodes, also for those that are not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprints {
    pub keys: BTreeMap<String, u64>,
    /// One fingerprint of all keys.
    pub all: u64,
}

impl Fingerprints {
    /// Stands for the content of the password file. It is no key of the configuration, and changes while the node runs.
    pub const PASSWORD_FILE: &str = "auth.htpasswd.users";

    /// These fingerprints, with another one for the content of the password file.
    pub fn with_password_file(&self, content: Option<u64>) -> Self {
        let mut keys = self.keys.clone();
        keys.extend(content.map(|content| (Self::PASSWORD_FILE.to_owned(), content)));
        Self::of(keys)
    }

    fn of(keys: BTreeMap<String, u64>) -> Self {
        Self { all: fingerprint(&keys.clone().into_iter().collect()), keys }
    }

    /// These fingerprints, with those of `other` for some sections.
    pub(super) fn with(&self, other: &Self, sections: &[&str]) -> Self {
        let mut keys = self.keys.clone();
        keys.extend(other.keys.clone().into_iter().filter(|(key, _)| is_in(sections, key)));
        Self::of(keys)
    }

    /// True if `key` decides who gets in.
    pub fn is_authentication(key: &str) -> bool {
        is_in(AUTHENTICATION, key)
    }
}

pub(super) fn is_in(sections: &[&str], key: &str) -> bool {
    sections.iter().any(|section| *section == key || is_below(section, key))
}

impl Loader {
    /// Call it after all sections were read.
    pub(super) fn fingerprints(&self) -> Fingerprints {
        let honoured = key::all().filter(|key| matches!(key.rule, Rule::Honoured)).map(|key| key.path);
        let mut keys = BTreeMap::new();
        for path in honoured.filter(|path| Fingerprints::is_authentication(path) || is_in(SHARED, path)) {
            let name = path.rsplit('.').next().unwrap_or(path);
            keys.insert(path.to_owned(), fingerprint(&normal(name, masked(path, &self.effective(path)))));
        }
        Fingerprints::of(keys)
    }
}

/// The value of the key `name` in a form that does not depend on its spelling.
fn normal(name: &str, value: Value) -> Value {
    match value {
        Value::Null => Value::Null,
        _ if LOCAL.contains(&name) => Value::Bool(true),
        Value::Array(items) => items.into_iter().map(|item| normal(name, item)).collect(),
        Value::Object(map) => {
            let sorted: BTreeMap<_, _> =
                map.into_iter().map(|(name, value)| (name.clone(), normal(&name, value))).collect();
            sorted.into_iter().collect()
        }
        // The previous release hashes `30d` as text. Converting it here would report a difference during every rolling upgrade.
        Value::String(ref text) if !is_go_duration(text) => value,
        Value::String(_) => Duration::parse(&value).map_or(value, |time| format!("{}ms", time.as_millis()).into()),
        Value::Bool(_) | Value::Number(_) => value.to_string().into(),
    }
}

/// The first 64 bits of a SHA-256.
fn fingerprint(value: &Value) -> u64 {
    let hash = Sha256::digest(value.to_string());
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

#[cfg(test)]
mod tests {
    use crate::config::from_yaml;

    fn differences(left: &str, right: &str) -> Vec<String> {
        let [left, right] = [left, right].map(|sections| {
            let text = format!("version: 0.1\nstorage: {{filesystem: {{rootdirectory: /r}}}}\n{sections}");
            from_yaml(&text, []).unwrap().config.fingerprints
        });
        assert_eq!(left.all == right.all, left.keys == right.keys);
        left.keys.into_iter().filter(|(key, value)| right.keys[key] != *value).map(|(key, _)| key).collect()
    }

    #[test]
    fn durations_are_hashed_as_in_earlier_releases() {
        for (written, hashed) in [("1h30m", "5400000ms"), ("0", "0ms"), ("30d", "30d"), ("1w", "1w")] {
            assert_eq!(super::normal("life", written.into()), hashed);
        }
    }

    #[test]
    fn a_difference_names_its_keys() {
        assert_eq!(differences("gc: {grace: 72h}", "gc: {grace: 96h}"), ["gc.grace"]);
        assert!(differences("auth: {htpasswd: {realm: r, path: /a}}", "").contains(&"auth.htpasswd.path".to_owned()));
        let upstream = |name| format!("proxy: {{upstreams: [{{name: {name}, remoteurl: 'https://{name}'}}]}}");
        assert_eq!(differences(&upstream("a.test"), &upstream("b.test")), ["proxy.upstreams"]);
    }

    #[test]
    fn secrets_paths_and_spellings_change_no_fingerprint() {
        for (sections, left, right) in [
            ("auth: {htpasswd: {realm: r, path: /X}}", "a", "b"),
            ("proxy: {remoteurl: 'https://a.test', username: u, password: X}", "a", "b"),
            ("proxy: {upstreams: [{name: a.test, remoteurl: 'https://a.test', username: u, password: X}]}", "a", "b"),
            ("notifications: {endpoints: [{name: n, url: 'https://a.test/X', headers: {Key: [X]}}]}", "a", "b"),
            ("gc: {grace: X}", "72h", "4320m"),
            ("backup: {X}", "enabled: yes", ""),
            ("http: {addr: ':X'}", "5000", "6000"),
        ] {
            assert_eq!(differences(&sections.replace('X', left), &sections.replace('X', right)), [""; 0], "{sections}");
        }
    }
}
