//! Near misses of sections. Like registry:2, a node ignores keys that it does not know. So a typo or a wrong indentation would
//! leave the registry open, or turn off a feature like the second store.

use super::{
    Config,
    error::{Notice, Typo},
    key::{self, Rule, is_below, join},
    load::Loader,
};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Maximum number of keys that are reported.
const SLIPS_MAX: usize = 20;
/// Too many other words are one typo away from a name of this length, like `gc` or `api`.
const SHORT_NAME_MAX: usize = 3;

/// A section that protects the registry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Door {
    Access,
    Auth,
    Tls,
    /// The key of a source below `auth`.
    Source(&'static str),
}

impl Loader {
    /// Reports the keys in `tree` that were probably meant to protect the registry, but do not.
    pub(super) fn find_slips(&self, tree: &Value, config: &Config) {
        let has_auth = config.has_users();
        let (has_rules, has_tls) = (config.access.rules.is_some(), config.http.tls.is_some());
        let has_client_cas = config.http.tls.as_ref().is_some_and(|tls| tls.clients.is_some());
        let mut slips = Vec::new();
        search("", tree, &mut slips);
        for (path, door) in slips.iter().filter(|(path, _)| !self.has_mistake(path)) {
            let meant = |section: &str, effect: &str| self.warn_of_slip(path, section, effect);
            let refuse = |section: &str, effect: &str| {
                let problem = format!("this looks like `{section}`, but would be ignored, and {effect}");
                self.mistake(
                    path,
                    problem,
                    format!("correct the spelling and indentation of `{section}`, or remove this key"),
                );
            };
            match door {
                // registry:2 does not have this section, so no file of it has to start.
                Door::Access if !has_rules && !self.has_mistake("access.rules") => self.mistake(
                    path,
                    "this looks like `access` or its `rules`, but would be ignored, and every client that gets in would have \
                     full access",
                    "write `access:` at the start of a line, and `rules:` indented below it; or remove this key",
                ),
                // The rules in force may be an alias of it.
                Door::Access if self.get(path).is_some_and(|value| self.is_in_force(value)) => {}
                Door::Access => meant("access", "and its rules do not apply"),
                Door::Source(key) if !has_auth => self.mistake(
                    path,
                    format!("this looks like `auth.{key}`, but would be ignored, and clients would need no password"),
                    format!("write `auth:` at the start of a line, and `{key}:` indented below it; or remove this key"),
                ),
                Door::Source(key) if self.get(&format!("auth.{key}")).is_none() => {
                    meant(&format!("auth.{key}"), if *key == "workloads" { "so its jobs cannot log in" } else { "so its users cannot log in" });
                }
                Door::Auth if !has_auth => refuse("auth", "clients would need no password"),
                Door::Tls if !has_tls => refuse("http.tls", "connections would not be encrypted"),
                Door::Tls if is_below("http.tls", path) => refuse("http.tls.clientcas", "it would protect nothing"),
                Door::Auth | Door::Tls | Door::Source(_) => {}
            }
        }
        for (section, is_in_force, effect) in [
            ("access", has_rules, "every client that gets in has full access"),
            ("auth", has_auth, "clients need no password"),
            ("http.tls", has_tls, "connections are not encrypted"),
            ("http.tls.clientcas", has_client_cas, "clients need no certificate"),
        ] {
            if !is_in_force && self.get(section).is_some_and(is_empty) {
                self.warn(section, format!("is empty, so {effect}"));
            }
        }
    }

    /// Warns of the unknown keys that resemble a section which the configuration lacks. Call it after [`Self::find_slips`].
    pub(super) fn find_misspelt_sections(&self) {
        let honoured = key::all().filter(|key| matches!(key.rule, Rule::Honoured));
        let sections = honoured.map(|key| key::first(key.path)).filter(|name| key::is_section(name));
        // `find_slips` has judged these by their content, which tells `log.access` from a slip.
        let sections = sections.filter(|name| !["access", "auth"].contains(name));
        let absent: BTreeSet<&str> = sections.filter(|name| self.get(name).is_none_or(is_empty)).collect();
        let has_keys = |path: &String| self.get(path).is_some_and(|value| value.is_object() && !is_empty(value));
        for path in self.unknown_keys().into_iter().filter(has_keys) {
            let name = letters(path.rsplit('.').next().unwrap_or(&path));
            let is_meant =
                |section: &str| name == section || section.len() > SHORT_NAME_MAX && resembles(&name, section);
            if let Some(section) = absent.iter().find(|section| is_meant(section)) {
                self.warn_of_slip(&path, section, "so its settings do not apply");
            }
        }
    }

    fn warn_of_slip(&self, path: &str, section: &str, effect: &str) {
        let text = format!("is ignored, {effect}: if it means `{section}`, correct its spelling or indentation");
        self.replace_notices(Notice::new(path, text).about(Typo::MisspeltSection).warning());
    }

    /// True if `value` is the section `access` or its rules.
    fn is_in_force(&self, value: &Value) -> bool {
        ["access", "access.rules"].into_iter().any(|path| self.get(path) == Some(value))
    }
}

/// Adds the slips below `path`. Does not look into a slip, or into `access` and `backup.store`, where every unknown key is a mistake.
fn search(path: &str, node: &Value, slips: &mut Vec<(String, Door)>) {
    let inner: Vec<(String, &Value)> = match node {
        Value::Object(map) => map.iter().map(|(name, value)| (name.clone(), value)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(number, item)| (number.to_string(), item)).collect(),
        _ => return,
    };
    for (name, value) in inner {
        let inner = join(path, &name);
        if inner == "access" || inner == "backup.store" || slips.len() >= SLIPS_MAX {
            continue;
        }
        match door(path, &name, value).filter(|_| !is_known(&inner)) {
            Some(door) => slips.push((inner, door)),
            None => search(&inner, value, slips),
        }
    }
}

/// True for a key or a section of the manual.
fn is_known(path: &str) -> bool {
    // Other TLS settings, like `redis.tls`, have no rows for their keys.
    let is_theirs = || path.contains(".tls") && key::find(path).is_some_and(|key| !matches!(key.rule, Rule::Honoured));
    key::all().any(|key| key.path == path) || key::is_section(path) || is_theirs() || path.starts_with("http.debug.tls")
}

/// The section that the key `name` below `outer` resembles. Its name alone is not enough: variables like `REGISTRY_AWS_ACCESS_KEY`
/// and headers like `Auth` are no slips.
fn door(outer: &str, name: &str, value: &Value) -> Option<Door> {
    // Of `auth.htpasswd.path: …` or `http.tls: …`, each word counts.
    let words: Vec<String> = name.split('.').map(letters).collect();
    let is_near = |wanted: &[&str]| words.iter().any(|word| wanted.iter().any(|wanted| resembles(word, wanted)));
    let mentions = |wanted: &[&str]| {
        let text = letters(&format!("{name} {value}"));
        value.is_null() || wanted.iter().any(|wanted| text.contains(wanted))
    };
    let is_rule = |item: &Value| field(item, "rights").is_some() && field(item, "repositories").is_some();
    let (is_top, is_section) = (outer.is_empty(), value.is_object() || value.is_array() || value.is_null());
    let is_access = value.as_array().is_some_and(|items| items.iter().any(is_rule))
        || is_near(&["access", "accesscontrol"]) && (is_top && is_section || mentions(&["rules", "repositories"]))
        || is_near(&["rules"]) && (is_top && is_section || value.is_null())
        || is_top && field(value, "rules").is_some_and(is_empty);
    let is_auth = is_near(&["auth", "authentication"]) && mentions(&["htpass", "realm", "path"])
        || is_near(&["htpasswd", "htpassword", "authhtpasswd"])
        || field(value, "realm").is_some();
    let is_tls = is_near(&["tls", "ssl", "https"]) && mentions(&["cert"]) && letters(name) != "http"
        || ["", "http"].contains(&outer) && (letters(name).contains("cert") || is_near(&["clientcas"]))
        || outer == "http.tls";
    let is_source = |item: &Value| field(item, "issuer").is_some() && field(item, "audience").is_some();
    let has_sources = |list: &Value| list.as_array().is_some_and(|items| items.iter().any(is_source));
    let is_workloads =
        has_sources(value) || is_source(value) && !is_below("auth", outer) || is_near(&["workloads"]) && is_section;
    // Also one level down, below a misspelt `auth`.
    let has = |keys: &[&str]| {
        let mut sections = value.as_object().into_iter().flat_map(|map| map.values()).chain([value]);
        !is_below("auth", outer) && sections.any(|section| keys.iter().all(|key| field(section, key).is_some()))
    };
    let (is_ldap, is_oidc) = (has(&["userbase"]), has(&["issuer", "clientid"]));
    [
        (is_access, Door::Access),
        (is_workloads, Door::Source("workloads")),
        (is_ldap, Door::Source("ldap")),
        (is_oidc, Door::Source("oidc")),
        (is_auth, Door::Auth),
        (is_tls, Door::Tls),
    ]
    .into_iter()
    .find_map(|(is, door)| is.then_some(door))
}

/// True if one typo at most lies between the words.
fn resembles(word: &str, wanted: &str) -> bool {
    word.len() <= wanted.len() + 1 && strsim::osa_distance(word, wanted) <= 1
}

/// The value of a key of `section`, in any spelling.
fn field<'a>(section: &'a Value, key: &str) -> Option<&'a Value> {
    section.as_object()?.iter().find_map(|(name, value)| (letters(name) == key).then_some(value))
}

fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value == ""
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(Map::is_empty)
}

/// A name in lower case, without spaces of any kind and other punctuation.
fn letters(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
