//! The keys of the policy about what is kept.

use super::{Item, Reader, Template, is_pattern, list};
use crate::retention;
use flotilla_base::config;
use flotilla_proto::{
    admin::namespaces::EACH_NAMESPACE, metadata::UNDO_MS, oci::RepositoryName, pattern::sample_name, tag_pattern, time,
    wire::metadata as wire,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) const KEYS: &[&str] = &["immutable", "retention", "quotas", "undo", "ignorepulls"];
const SET_KEYS: [&str; 4] = ["repositories", "exceptrepositories", "tags", "except"];
const COUNT_KEYS: [&str; 3] = ["last", "lastimages", "lastpulled"];
/// Maximum number of items in each list.
const ITEMS_MAX: usize = 1_000;
const DAY_MS: u64 = 24 * 3_600_000;

const UNDO_MAX_MS: u64 = 365 * DAY_MS;
const IMMUTABLE: &str = "write `- {repositories: [\"**\"], tags: [\"v*\"]}`";
const RETENTION: &str = "write `- {repositories: [\"**\"], tags: [\"pr-*\"], last: 10, pushed: 14d, pulled: 30d}`";
const QUOTA: &str = "write `- {namespace: team, bytes: 500GiB}`";

/// A number in the largest unit that divides it.
fn in_unit(number: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().find(|(size, _)| number.is_multiple_of(*size)).unwrap_or(&(1, ""));
    format!("{}{unit}", number / size)
}

pub(crate) fn span(ms: u64) -> String {
    in_unit(ms, &[(DAY_MS, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")])
}

/// The fields `tags` and `except` of a rule in one line, each after a comma.
pub(super) fn tag_fields(tags: &[String], except: &[String]) -> String {
    let fields = [("tags", tags), ("except", except)].into_iter().filter(|(_, patterns)| !patterns.is_empty());
    fields.fold(String::new(), |text, (key, patterns)| format!("{text}, {key}: {}", list(patterns)))
}

/// A size as a document has it, like `500GiB`.
pub(crate) fn bytes(number: u64) -> String {
    let units = [
        (1 << 40, "TiB"),
        (1_000_000_000_000, "TB"),
        (1 << 30, "GiB"),
        (1_000_000_000, "GB"),
        (1 << 20, "MiB"),
        (1_000_000, "MB"),
        (1 << 10, "KiB"),
        (1, "B"),
    ];
    in_unit(number, &units)
}

/// True if a pattern, which may have `?` and classes, can match the name of a repository.
fn is_extended_pattern(pattern: &str) -> bool {
    sample_name(pattern).is_some_and(|sample| sample.parse::<RepositoryName>().is_ok())
}

fn set_fields(set: &wire::TagSet) -> String {
    let excluded = match set.except_repositories.as_slice() {
        [] => String::new(),
        patterns => format!(", exceptrepositories: {}", list(patterns)),
    };
    format!("repositories: {}{excluded}{}", list(&set.repositories), tag_fields(&set.tags, &set.except))
}

pub(super) fn immutable_line(set: &wire::TagSet) -> String {
    format!("{{{}}}", set_fields(set))
}

pub(super) fn retention_line(rule: &wire::RetentionRule) -> String {
    let counts = retention::counts(rule);
    let values = [
        ("last", counts.tags),
        ("lastimages", counts.images),
        ("lastpulled", counts.pulled_images),
        ("pushed", rule.pushed_ms),
        ("pulled", rule.pulled_ms),
        ("untagged", rule.untagged_ms),
    ]
    .into_iter();
    let add = |text, (key, value): (&str, u64)| match (key, value) {
        (_, 0) => text,
        (key, count) if COUNT_KEYS.contains(&key) => format!("{text}, {key}: {count}"),
        (key, ms) => format!("{text}, {key}: {}", span(ms)),
    };
    let whole_images = if counts.whole_images { ", wholeimages: true" } else { "" };
    format!("{{{}{whole_images}}}", values.fold(rule.set.as_ref().map(set_fields).unwrap_or_default(), add))
}

pub(super) fn quota_line(quota: &wire::Quota) -> String {
    format!("{{namespace: \"{}\", bytes: {}}}", quota.namespace, bytes(quota.bytes))
}

fn ignored_pulls(keep: &wire::KeepRules) -> impl Iterator<Item = String> {
    keep.ignore_pulls.iter().map(|name| Value::from(name.as_str()).to_string())
}

/// The keys that have a value, each with its items in one line.
fn sections(keep: &wire::KeepRules) -> [(&'static str, Vec<String>); 4] {
    [
        ("immutable", keep.immutable.iter().map(immutable_line).collect()),
        ("retention", keep.retention.iter().map(retention_line).collect()),
        ("quotas", keep.quotas.iter().map(quota_line).collect()),
        ("ignorepulls", ignored_pulls(keep).collect()),
    ]
}

fn undo(keep: &wire::KeepRules) -> Option<String> {
    (keep.undo_ms > 0).then(|| format!("undo: {}", span(keep.undo_ms)))
}

/// These keys as YAML.
pub(super) fn write(keep: &wire::KeepRules) -> String {
    let sections = sections(keep).into_iter().filter(|(_, items)| !items.is_empty());
    let sections = sections.map(|(key, items)| format!("{key}:\n  - {}", items.join("\n  - ")));
    sections.chain(undo(keep)).map(|text| text + "\n").collect()
}

pub(super) fn items(keep: &wire::KeepRules) -> impl Iterator<Item = Item> {
    let immutable = keep.immutable.iter().cloned().map(Item::Immutable);
    let retention = keep.retention.iter().cloned().map(Item::Retention);
    let quotas = keep.quotas.iter().cloned().map(Item::Quota);
    let others = ignored_pulls(keep).map(|name| format!("ignorepulls {name}")).chain(undo(keep));
    immutable.chain(retention).chain(quotas).chain(others.map(Item::Other))
}

impl Reader {
    pub(super) fn keep(&mut self, document: &Value) -> wire::KeepRules {
        let immutable = self.items(document, ("immutable", "immutable rule"), &SET_KEYS, IMMUTABLE, Self::tag_set);
        let keys = [&SET_KEYS[..], &COUNT_KEYS, &["pushed", "pulled", "untagged", "wholeimages"]].concat();
        let retention = self.items(document, ("retention", "retention rule"), &keys, RETENTION, Self::retention);
        let quotas = self.items(document, ("quotas", "quota"), &["namespace", "bytes"], QUOTA, Self::quota);
        let mut seen = BTreeSet::new();
        for wire::Quota { namespace, .. } in quotas.iter().filter(|quota| !seen.insert(&quota.namespace)) {
            self.note("quotas", format!("`{namespace}` has two quotas"), "remove one");
        }
        let undo_ms = self.span("undo", document, "undo").unwrap_or(if retention.is_empty() { 0 } else { UNDO_MS });
        if undo_ms > UNDO_MAX_MS {
            self.note("undo", "this is more than a year", "write at most `365d`");
        }
        let ignore_pulls = self.callers("ignorepulls", &document["ignorepulls"]);
        wire::KeepRules { immutable, retention, quotas, undo_ms, ignore_pulls }
    }

    /// A list of users, groups and robots.
    pub(super) fn callers(&mut self, place: &str, value: &Value) -> Vec<String> {
        let names = self.texts(place, value);
        for name in
            names.iter().filter(|name| name.contains('*') || name.starts_with('$') || Template::parse(name).is_none())
        {
            self.note(place, format!("`{name}` is not a valid name"), "write a user, `@group` or `robot:NAME`");
        }
        names
    }

    /// The list under `key`. Its items are maps with the keys `known`, and are called `noun`.
    pub(super) fn items<T>(
        &mut self,
        document: &Value,
        (key, noun): (&str, &str),
        known: &[&str],
        example: &str,
        read: fn(&mut Self, &str, &Value) -> T,
    ) -> Vec<T> {
        let items = document[key].as_array().filter(|items| items.len() <= ITEMS_MAX);
        if items.is_none() && !document[key].is_null() {
            self.note(key, format!("expected a list of at most {ITEMS_MAX} items"), example);
        }
        let item = |(number, item): (usize, &Value)| {
            let place = &format!("{noun} {number}");
            let Some(fields) = item.as_object() else {
                self.note(place, "expected a map", example);
                return None;
            };
            self.known_keys(place, fields, known);
            Some(read(self, place, item))
        };
        (1..).zip(items.into_iter().flatten()).filter_map(item).collect()
    }

    /// A list that must have an item.
    fn patterns(&mut self, place: &str, rule: &Value, key: &str, all: &str) -> Vec<String> {
        if rule[key].is_null() || rule[key].as_array().is_some_and(Vec::is_empty) {
            self.note(place, format!("`{key}` is missing"), format!("name some, or use the pattern `{all}` for all"));
        }
        self.texts(place, &rule[key])
    }

    /// The fields `tags` and `except` of a rule.
    pub(super) fn tags(&mut self, place: &str, rule: &Value) -> (Vec<String>, Vec<String>) {
        let (tags, except) = (self.patterns(place, rule, "tags", "*"), self.texts(place, &rule["except"]));
        for text in tags.iter().chain(&except).filter(|text| !tag_pattern::is_valid(text)) {
            self.note(place, format!("`{text}` is not a valid tag pattern"), tag_pattern::SYNTAX);
        }
        (tags, except)
    }

    /// The field `repositories` of a rule.
    pub(super) fn repositories(&mut self, place: &str, rule: &Value) -> Vec<String> {
        let repositories = self.patterns(place, rule, "repositories", "**");
        for text in repositories.iter().filter(|text| !is_pattern(text)) {
            let fix = "use lower-case letters, digits, `._-/`, `*` and `**`; no host, tag or `/` at the ends";
            self.note(place, format!("`{text}` is not a valid repository pattern"), fix);
        }
        repositories
    }

    pub(super) fn tag_set(&mut self, place: &str, rule: &Value) -> wire::TagSet {
        let set = self.repository_set(place, rule);
        let (tags, except) = self.tags(place, rule);
        wire::TagSet { tags, except, ..set }
    }

    /// The repositories of a rule for retention or immutable tags, without any tags.
    fn repository_set(&mut self, place: &str, rule: &Value) -> wire::TagSet {
        let repositories = self.patterns(place, rule, "repositories", "**");
        let except_repositories = self.texts(place, &rule["exceptrepositories"]);

        let patterns = repositories.iter().chain(&except_repositories);
        for text in patterns.filter(|text| !is_extended_pattern(text)) {
            let fix = "use lower-case letters, digits, `._-/`, `*`, `**`, `?` and classes like `[0-9]`; no host, tag or `/` at the ends";
            self.note(place, format!("`{text}` is not a valid repository pattern"), fix);
        }
        wire::TagSet { repositories, except_repositories, ..wire::TagSet::default() }
    }

    /// A length of time in milliseconds, if the key is there. An empty value is a mistake: it would keep less.
    pub(super) fn span(&mut self, place: &str, fields: &Value, key: &str) -> Option<u64> {
        let value = fields.get(key)?;
        let ms = value.as_str().and_then(time::span).filter(|ms| *ms > 0);
        if ms.is_none() {
            self.note(place, format!("`{key}` is not a duration"), "write it like `14d`, `2w` or `12h`");
        }
        ms
    }

    pub(super) fn retention(&mut self, place: &str, rule: &Value) -> wire::RetentionRule {
        let keeps_tags = ["last", "lastimages", "pushed", "pulled"].iter().any(|key| rule.get(key).is_some());
        let selects_tags = rule.get("except").is_some() || rule.get("tags").is_some_and(|tags| *tags != json!(["*"]));
        let is_only_untagged = rule.get("untagged").is_some() && !keeps_tags && !selects_tags;
        let set = Some(match is_only_untagged {
            true => self.repository_set(place, rule),
            false => self.tag_set(place, rule),
        });
        let [tags, images, pulled_images] = COUNT_KEYS.map(|key| self.count(place, rule, key));
        if !keeps_tags && pulled_images > 0 {
            self.note(
                place,
                "`lastpulled` alone would remove each new image before its first pull",
                "add `lastimages` or `pushed`",
            );
        } else if !keeps_tags && !is_only_untagged {
            self.note(
                place,
                "it keeps nothing",
                "add `last`, `lastimages`, `pushed` or `pulled`; a rule with only `untagged` has no `tags`",
            );
        }
        let [pushed_ms, pulled_ms, untagged_ms] =
            ["pushed", "pulled", "untagged"].map(|key| self.span(place, rule, key).unwrap_or(0));

        let whole_images = self.choice(place, rule, "wholeimages", &["false", "true"]) == Some(1);
        if whole_images && tags > 0 {
            self.note(place, "`last` counts single tags, so it cannot go with `wholeimages`", "use `lastimages`");
        }

        let is_about_images = images > 0 || pulled_images > 0 || whole_images;
        let counts = is_about_images.then_some(wire::KeptCounts { tags, images, pulled_images, whole_images });
        // An older standby reads only `last`, and must keep everything.
        let last = if counts.is_some() { u64::MAX } else { tags };
        wire::RetentionRule { set, last, pushed_ms, pulled_ms, untagged_ms, counts }
    }

    /// 0 if the key is not there.
    fn count(&mut self, place: &str, rule: &Value, key: &str) -> u64 {
        let count = rule[key].as_u64().unwrap_or(0);
        if count == 0 && rule.get(key).is_some() {
            self.note(
                place,
                format!("`{key}` must be a number above 0"),
                format!("write it like `{key}: 10`, or remove it"),
            );
        }
        count
    }

    pub(super) fn quota(&mut self, place: &str, quota: &Value) -> wire::Quota {
        let namespace = quota["namespace"].as_str().unwrap_or_default();
        if namespace != EACH_NAMESPACE && namespace.parse::<RepositoryName>().is_err() {
            self.note(
                place,
                "`namespace` is not a valid path",
                "write one like `team` or `team/app`, without stars or `/` at the ends; `*` alone is the default",
            );
        }
        let bytes = quota["bytes"].as_u64().or_else(|| config::size(quota["bytes"].as_str()?)).unwrap_or(0);
        if bytes == 0 {
            self.note(
                place,
                "`bytes` must be a size above 0",
                "write a number with a unit from B to TB or TiB, like `1.5TB` or `500GiB`",
            );
        }
        wire::Quota { namespace: namespace.to_owned(), bytes }
    }
}
