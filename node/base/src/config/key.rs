//! Keys of the configuration file: those of registry:2 and our own. Each key is one row, next to the code that reads its section:
//! path, default and documentation. `docs/config.md` and `config check` use these rows.

use super::{
    sections,
    value::{boolean, effective},
};
use serde_json::Value;

/// The effect of a key, and of all keys below it that have no row of their own.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The loader reads the key.
    Honoured,
    /// The key has no effect, and causes a notice if present.
    Ignored,
    /// The key is not supported. It is a mistake if the function returns true (the value would take effect), else a notice.
    Refused(fn(&Value) -> bool),
}

/// A key and its documentation.
pub(super) struct Key {
    /// Dotted path; `*` matches any name.
    pub(super) path: &'static str,
    pub(super) rule: Rule,
    /// The default as YAML; empty if there is none.
    pub(super) default: &'static str,
    /// Honoured: the effect. Ignored: the reason. Refused: the unsupported feature.
    pub(super) text: &'static str,
    /// Refused: the alternative.
    pub(super) fix: &'static str,
}

/// A key that the loader reads. `default` is written as in the file, `text` documents the effect.
pub(super) const fn key(path: &'static str, default: &'static str, text: &'static str) -> Key {
    Key { path, rule: Rule::Honoured, default, text, fix: "" }
}
pub(super) const fn ignored(path: &'static str, text: &'static str) -> Key {
    Key { path, rule: Rule::Ignored, default: "", text, fix: "" }
}
pub(super) const fn refused(
    path: &'static str,
    takes_effect: fn(&Value) -> bool,
    text: &'static str,
    fix: &'static str,
) -> Key {
    Key { path, rule: Rule::Refused(takes_effect), default: "", text, fix }
}

/// Declares a section. Each row has documentation, field, type, path and default of a key. Rows without a field are for keys
/// that need a conversion; the fields with converted values follow in `fn(loader)`.
macro_rules! section {
    ($(#[$attribute:meta])* pub struct $name:ident {
        $($(#[doc = $text:literal])+ $($field:ident: $kind:ty =)? $path:literal $(, $default:literal)?;)+
        $(fn($loader:ident) { $($(#[doc = $about:literal])+ $other:ident: $type:ty = $value:expr;)+ })?
    }) => {
        $(#[$attribute])*
        pub struct $name {
            $($(#[doc = concat!("`", $path, "`")] pub $field: $kind,)?)+
            $($($(#[doc = $about])+ pub $other: $type,)+)?
        }

        impl $name {
            pub(in crate::config) const KEYS: &[crate::config::key::Key] =
                &[$(crate::config::key::key($path, concat!($($default)?), concat!($($text),+))),+];

            pub(in crate::config) fn read(from: &crate::config::load::Loader) -> Self {
                $(let $loader = from;)?
                Self { $($($field: from.read($path),)?)+ $($($other: $value,)+)? }
            }
        }
    };
}
pub(super) use section;

/// Declares the keys of other sections in the same way. Keys without effect or support follow in brackets.
macro_rules! keys {
    ($($(#[doc = $text:literal])+ key($path:expr $(, $default:literal)?);)+ $([$($other:expr),+ $(,)?])?) => {
        &[
            $(crate::config::key::key($path, concat!($($default)?), concat!($($text),+)),)+
            $($($other),+)?
        ]
    };
}
pub(super) use keys;

pub(super) fn always(_: &Value) -> bool {
    true
}

/// True if an element of a list is not empty and does not have `disabled: true`.
pub(super) fn is_enabled(item: &Value) -> bool {
    effective(item) && !item.get("disabled").and_then(boolean).unwrap_or(false)
}

/// True if a list, or a map of lists, has an enabled element.
pub(super) fn enabled_elements(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(is_enabled),
        Value::Object(map) => map.values().any(enabled_elements),
        other => effective(other),
    }
}

/// Alternative spellings, and the settings that they are read as.
pub(super) const MAPPED: &[(&str, &str)] = &[
    (
        "`storage: s3`, `auth: htpasswd`",
        "Read as a section that contains only this key. In an environment variable, this form also replaces the \
         storage driver or authentication method set in the file.",
    ),
    ("`storage.s3aws`", "Same as `storage.s3`."),
    ("`storage.s3.storageclass: NONE`", "Uses the bucket's storage class, which is the default."),
    ("`loglevel`", "Same as `log.level`. The node logs a notice."),
    ("`log.level: warning`", "Same as `warn`."),
    ("`log.level: fatal`, `log.level: panic`", "Same as `error`."),
    ("`log.formatter: logstash`", "Same as `json`."),
    ("A value below 1 for `catalog.maxentries`, `tags.maxtags` or `threshold`", "The default is used."),
    (
        "A number without a unit for `http.draintimeout`, or for `interval` or `timeout` in `health`",
        "The default is used, and the node logs a notice.",
    ),
    (
        "An `http.host` that is not a URL, such as `registry.example.com`",
        "The key is ignored, and the node logs a notice.",
    ),
    (
        "A duplicate key",
        "The last value is used, and the node logs a notice. Duplicate sections are merged, except in `storage` and \
         `auth`.",
    ),
    ("`yes`, `on`, `y`", "Same as `true`."),
    ("`no`, `off`, `n`", "Same as `false`."),
];

/// All rows, in the order of the manual.
pub(super) fn all() -> impl Iterator<Item = &'static Key> {
    sections::ALL.iter().copied().flatten()
}

/// Path of `name` below `outer`. An empty name or one with dots is quoted, so that each path is unambiguous.
pub(super) fn join(outer: &str, name: &str) -> String {
    let quoted = if name.is_empty() || name.contains('.') { format!("{name:?}") } else { name.to_owned() };
    if outer.is_empty() { quoted } else { format!("{outer}.{quoted}") }
}

/// The top-level section of `path`.
pub(super) fn first(path: &str) -> &str {
    path.trim_start_matches('"').split('.').next().unwrap_or_default()
}

/// Row that applies to `path`: its own, or the nearest one above it.
pub(super) fn find(path: &str) -> Option<&'static Key> {
    let mut path = path;
    loop {
        if let Some(key) = exact(path) {
            return Some(key);
        }
        path = path.rsplit_once('.')?.0;
    }
}

/// Row of exactly this path, or of the wildcard next to it.
pub(super) fn exact(path: &str) -> Option<&'static Key> {
    all().find(|key| key.path == path).or_else(|| {
        let wildcard = format!("{}.*", path.rsplit_once('.')?.0);
        (!is_section(path)).then(|| all().find(|key| key.path == wildcard)).flatten()
    })
}

/// True if there are keys below `path`.
pub(super) fn is_section(path: &str) -> bool {
    all().any(|key| is_below(path, key.path))
}

/// True if `inner` is a key below `outer`.
pub(super) fn is_below(outer: &str, inner: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('.'))
}
