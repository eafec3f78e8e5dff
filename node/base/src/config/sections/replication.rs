//! Section `replication`.

use super::{
    access::is_pattern,
    proxy::{Upstream, fields, remote, text},
};
use crate::config::{
    Config,
    key::{Key, keys},
    kind::{Kind as _, size},
    load::Loader,
    value::{boolean, long_duration},
};
use flotilla_proto::{
    oci::{RepositoryName, platform},
    tag_pattern,
};
use http::HeaderValue;
use serde_json::{Map, Value};
use std::time::Duration;

/// One element of `replication.rules`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationRule {
    /// The other registry, without a path in its URL. Its `name` is that of the rule.
    pub remote: Upstream,
    /// Start of the names of its repositories: empty, or with a slash at its end.
    pub prefix: String,
    /// True for `to`, false for `from`.
    pub is_push: bool,
    /// `into`, the start of the names here: empty, or with a slash at its end.
    pub local_prefix: String,
    /// Patterns of the names here: `repositories`, each after `local_prefix`.
    pub repositories: Vec<String>,
    /// `tags`
    pub tags: Vec<String>,
    /// `interval`
    pub interval: Option<Duration>,
    /// `rate` in bytes per second
    pub rate: Option<u64>,
    /// `overwrite`
    pub overwrite: bool,
    /// `deletes`
    pub deletes: bool,
    /// `except`
    pub except: Vec<String>,
    /// `newest`
    pub newest: Option<usize>,
    /// `platforms`; empty for all
    pub platforms: Vec<platform::Wanted>,
    /// `scans`
    pub scans: bool,
    /// `failover`
    pub failover: bool,
    /// `access`
    pub access: bool,
    /// `untagged`
    pub untagged: bool,
    /// `useragent`
    pub user_agent: Option<String>,
}

const RULES: &str = "replication.rules";
const FIELDS: [&str; 18] = [
    "name",
    "to",
    "from",
    "into",
    "repositories",
    "tags",
    "interval",
    "rate",
    "overwrite",
    "deletes",
    "except",
    "newest",
    "platforms",
    "scans",
    "failover",
    "access",
    "untagged",
    "useragent",
];
const RULES_MAX: usize = 32;
const RATE_MIN: u64 = 64 << 10;
/// Default of `interval` for `from`.
const INTERVAL: Duration = Duration::from_secs(600);

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Rules that copy images to or from other registries. A list of up to 32 entries of the form `{name, to or from,
    /// into, repositories, tags, except, newest, platforms, interval, rate, overwrite, deletes, untagged, useragent, scans,
    /// failover, access}`. See [replication](replication.md) for these fields. Each rule also accepts `username`,
    /// `password`, `passwordfile`, `exec`, `trustedhosts` and `ca`, which work as in `proxy`.
    key(RULES);
};

impl Loader {
    pub(super) fn replication(&self) -> Vec<ReplicationRule> {
        let form = "write a list like `[{name: west, to: 'https://west.example.com', repositories: ['prod/**']}]`";
        let Some(written) = self.set(RULES) else { return Vec::new() };
        let Some(items) = written.as_array().filter(|items| items.len() <= RULES_MAX) else {
            self.mistake(RULES, format!("expected a list of at most {RULES_MAX} rules"), form);
            return Vec::new();
        };
        let mut rules: Vec<ReplicationRule> = Vec::new();
        for (number, item) in items.iter().enumerate() {
            let path = format!("{RULES}.{number}");
            match rule(item) {
                Ok(rule) if rules.iter().any(|earlier| earlier.remote.name == rule.remote.name) => {
                    self.mistake(&path, "another rule has this name", "give each its own `name`");
                }
                Ok(rule) => {
                    for warning in rule.warnings() {
                        self.add_warning(&path, warning);
                    }
                    rules.push(rule);
                }
                Err(problem) => self.mistake(&path, problem, "see docs/replication.md"),
            }
        }
        rules
    }
}

impl ReplicationRule {
    /// Reads an entry of `replication.rules`. Fails with the problem.
    pub fn read(item: &Value) -> Result<Self, String> {
        rule(item)
    }

    /// The probable mistakes in its tag patterns. Each is the rest of a sentence about the rule.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |pattern: &String| {
            let glob = tag_pattern::suggestion(pattern, |_| false)?;
            Some(format!("has `{pattern}`, which is not read as a regular expression; did you mean `{glob}`?"))
        };
        self.tags.iter().chain(&self.except).filter_map(warning).collect()
    }
}

impl Config {
    /// Adds a replication rule that is not from the file. Fails with the problem.
    pub fn add_replication_rule(&mut self, rule: ReplicationRule) -> Result<(), String> {
        if self.replication.iter().any(|other| other.remote.name == rule.remote.name) {
            return Err("the configuration file has a rule with this name: keep only one of the two".to_owned());
        }
        if self.replication.len() >= RULES_MAX {
            return Err(format!("there can be at most {RULES_MAX} replication rules"));
        }
        self.events.enabled |= rule.is_push;
        self.replication.push(rule);
        Ok(())
    }
}

fn rule(item: &Value) -> Result<ReplicationRule, String> {
    let map = fields(item, &FIELDS)?;
    let is_name = |name: &String| {
        name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let name = text(map, "name").filter(is_name).ok_or("`name` must have up to 64 letters, digits and `-_.`")?;
    let is_push = map.contains_key("to");
    if is_push == map.contains_key("from") {
        return Err("a rule has either `to` or `from`".to_owned());
    }
    let mut remote = remote(map, name, if is_push { "to" } else { "from" })?;
    let path = remote.url.match_indices('/').nth(2).map(|(at, _)| at);
    let prefix = path.map(|at| format!("{}/", &remote.url.split_off(at)[1..])).unwrap_or_default();
    if format!("{prefix}x").parse::<RepositoryName>().is_err() || prefix.starts_with("v2/") {
        return Err("the path of the URL must be the start of the names of repositories, without `/v2`".to_owned());
    }
    let local_prefix = local_prefix(map, is_push)?;
    let repositories = patterns(map, "repositories", is_pattern)
        .map_err(|_| "`repositories` must be a list of names in quotes, in which `*` and `**` stand for any text")?
        .ok_or("`repositories` is missing; `[\"**\"]` means all")?;
    let repositories = repositories.iter().map(|pattern| format!("{local_prefix}{pattern}")).collect();
    let tag_patterns = |key: &str| {
        patterns(map, key, tag_pattern::is_valid)
            .map_err(|_| format!("`{key}` must be a list of patterns in quotes: {}", tag_pattern::SYNTAX))
    };
    let tags = tag_patterns("tags")?.unwrap_or_else(|| vec!["*".to_owned()]);
    let written = |key: &str| map.get(key).map(|_| text(map, key).unwrap_or_default());
    let interval = written("interval").map(|text| {
        long_duration(&text)
            .filter(|interval| interval.as_secs() >= 1)
            .ok_or("`interval` must be a duration from `1s` on, like `10m`")
    });
    let rate = written("rate").map(|text| {
        size(text.trim_end_matches("/s"))
            .filter(|rate| *rate >= RATE_MIN)
            .ok_or("`rate` must be bytes per second from `64KiB` on")
    });
    let switch = |key: &str, default| {
        map.get(key).map_or(Some(default), boolean).ok_or(format!("`{key}` must be true or false"))
    };
    let failover = switch("failover", false)?;
    let overwrite = switch("overwrite", true)?;
    let deletes = switch("deletes", failover)?;
    let scans = switch("scans", is_push)?;
    let access = switch("access", false)?;
    let except = tag_patterns("except")?.unwrap_or_default();
    let newest = written("newest")
        .map(|text| text.parse().ok().filter(|count| *count > 0).ok_or("`newest` must be a number from 1 on"))
        .transpose()?;
    let platforms =
        patterns(map, "platforms", |_| true).map_err(|_| "`platforms` must be a list like [linux/amd64]")?;
    let platforms = platforms.iter().flatten().map(|text| text.parse()).collect::<Result<Vec<_>, String>>()?;
    if is_push && (newest.is_some() || !platforms.is_empty()) {
        return Err("`newest` and `platforms` need `from`".to_owned());
    }
    if failover && !(is_push && overwrite && deletes && scans && tags == ["*"] && except.is_empty()) {
        return Err(
            "`failover` needs `to` and a whole copy: leave out `tags`, `except`, `overwrite`, `deletes` and `scans`"
                .to_owned(),
        );
    }
    if access && !(failover && prefix.is_empty()) {
        return Err("`access` needs `failover: true`, and a URL without a path".to_owned());
    }
    let untagged = switch("untagged", false)?;
    if untagged && is_push {
        return Err("`untagged` needs `from`".to_owned());
    }
    let is_header_value = |text: &String| !text.is_empty() && text.len() <= 256 && HeaderValue::from_str(text).is_ok();
    let user_agent = written("useragent");
    if !user_agent.iter().all(is_header_value) {
        return Err("`useragent` must be one line of up to 256 characters".to_owned());
    }
    let interval = interval.transpose()?.or((!is_push).then_some(INTERVAL));
    Ok(ReplicationRule {
        remote,
        prefix,
        is_push,
        local_prefix,
        repositories,
        tags,
        interval,
        rate: rate.transpose()?,
        overwrite,
        deletes,
        except,
        newest,
        platforms,
        scans,
        failover,
        access,
        untagged,
        user_agent,
    })
}

fn local_prefix(map: &Map<String, Value>, is_push: bool) -> Result<String, &'static str> {
    if !map.contains_key("into") {
        return Ok(String::new());
    }
    if is_push {
        return Err("`into` needs `from`; with `to`, write the prefix as the path of the URL");
    }
    let name = text(map, "into").and_then(|text| text.trim_end_matches('/').parse::<RepositoryName>().ok());
    name.map(|name| format!("{name}/")).ok_or("`into` must be the start of the names of repositories, like `vendor`")
}

/// The value is not a list of valid patterns.
struct InvalidPatterns;

fn patterns(
    map: &Map<String, Value>,
    key: &str,
    is_valid: impl Fn(&str) -> bool,
) -> Result<Option<Vec<String>>, InvalidPatterns> {
    let are_valid = |all: &Vec<String>| !all.is_empty() && all.iter().all(|pattern| is_valid(pattern));
    map.get(key).map(|value| Vec::<String>::parse(value).ok().filter(are_valid).ok_or(InvalidPatterns)).transpose()
}
