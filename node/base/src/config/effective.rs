//! Effective values for `config check`. The loader records each value that it returns, so the output matches the configuration.

use super::{
    error::masked,
    inspect::{Setting, Source},
    key::{first, is_below},
    load::Loader,
    sections::stateless::OWN_SECTIONS,
    value,
};
use serde_json::Value;

/// Sections that take effect only if they are present. Otherwise their defaults are not printed.
const CHOICES: [&str; 9] = [
    "auth.local.",
    "auth.htpasswd.",
    "auth.ldap.",
    "auth.oidc.",
    "auth.token.",
    "storage.filesystem.",
    "storage.s3.",
    "storage.azure.",
    "storage.gcs.",
];

/// A value that the loader returned.
pub(super) struct Used {
    value: Value,
    /// The key it was read from; `None` for a default.
    from: Option<&'static str>,
}

impl Loader {
    /// Records the effective value of `path`, and the key it was read from.
    pub(super) fn uses(&self, path: &'static str, value: impl Into<Value>, from: Option<&'static str>) {
        self.used.borrow_mut().insert(path, Used { value: value.into(), from });
    }

    /// Removes the records of `path` and all keys below it, because the node does not use them.
    pub(super) fn has_no_effect(&self, path: &str) {
        self.used.borrow_mut().retain(|key, _| *key != path && !is_below(path, key));
    }

    /// All recorded values, in the order of their keys.
    pub(super) fn settings(&self) -> Vec<Setting> {
        let setting = |(key, used): (&&'static str, &Used)| Setting {
            key: (*key).to_owned(),
            value: value::yaml(&masked(key, &used.value)),
            source: used.from.map_or(Source::Default, |from| self.source(from)),
        };
        self.used.borrow().iter().filter(|(key, _)| self.is_chosen(key)).map(setting).collect()
    }

    /// The recorded value of a key; null if the key has no effect.
    pub(super) fn effective(&self, key: &str) -> Value {
        match self.used.borrow().get(key) {
            Some(used) if self.is_chosen(key) => used.value.clone(),
            _ => Value::Null,
        }
    }

    fn is_chosen(&self, key: &str) -> bool {
        if self.is_stateless() {
            return OWN_SECTIONS.contains(&first(key));
        }
        CHOICES.iter().all(|choice| !key.starts_with(choice) || self.get(choice.trim_end_matches('.')).is_some())
    }

    fn source(&self, path: &str) -> Source {
        let names = |wanted: &dyn Fn(&str) -> bool| -> Vec<&str> {
            let origins = self.origins.iter().filter(|(origin, ..)| wanted(origin));
            origins.map(|(_, name, _)| name.as_str()).collect()
        };
        // List elements can be set by one variable each. Otherwise the last variable wins.
        let parts = names(&|origin| is_below(path, origin));
        if !parts.is_empty() {
            return Source::Variable(parts.join(", "));
        }
        match names(&|origin| origin == path || is_below(origin, path)).last() {
            Some(name) => Source::Variable((*name).to_owned()),
            None => Source::File,
        }
    }
}
