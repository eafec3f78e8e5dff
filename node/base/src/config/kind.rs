//! Types of settings, and their parsers for values of the file or of variables.

use super::{Host, Network, value};
use regex_lite::Regex;
use serde_json::Value;
use std::{borrow::Cow, path::PathBuf, time::Duration};

pub use flotilla_proto::units::parse_size as size;

/// Problem of an invalid value, and a suggestion to fix it.
pub(super) struct Wrong {
    pub(super) problem: Cow<'static, str>,
    pub(super) fix: Cow<'static, str>,
}

pub(super) fn wrong(problem: impl Into<Cow<'static, str>>, fix: impl Into<Cow<'static, str>>) -> Wrong {
    Wrong { problem: problem.into(), fix: fix.into() }
}

/// A type of settings. [`super::load::Loader::read`] reads them.
pub(super) trait Kind: Sized {
    /// Parses a value. Numbers and booleans are passed as the text that was written; a missing value without a default is `Null`.
    fn parse(value: &Value) -> Result<Self, Wrong>;

    /// Value for `config check`; `None` to print it as written.
    fn effective(&self) -> Option<Value> {
        None
    }
}

fn text(value: &Value) -> Result<&str, Wrong> {
    match value {
        Value::Null => Ok(""),
        Value::String(text) => Ok(text),
        _ => Err(wrong("expected a string", "write a single value")),
    }
}

impl Kind for String {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        text(value).map(str::to_owned)
    }
}

impl Kind for PathBuf {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        text(value).map(Self::from)
    }
}

impl Kind for bool {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        value::boolean(value).ok_or_else(|| wrong("expected true or false", "write `true` or `false`"))
    }

    fn effective(&self) -> Option<Value> {
        Some((*self).into())
    }
}

impl Kind for Duration {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let parsed = value::duration(text(value)?);
        parsed.ok_or_else(|| wrong("expected a duration", "write it with units, like `30s`, `1h30m` or `7d`"))
    }
}

/// Parses a whole number as Go's YAML parser does: also `1_000` and `1e3`.
pub(super) fn number(text: &str) -> Option<i64> {
    let text = text.replace('_', "");
    let float = || text.parse::<f64>().ok().filter(|number| number.fract() == 0.0 && number.abs() < 1e15);
    text.parse().ok().or_else(|| float().map(|number| number as i64))
}

/// True for a duration that registry:2 accepts although nobody means it: a negative one, or a number without a unit, which Go reads
/// as nanoseconds.
pub(super) fn is_odd_duration(text: &str) -> bool {
    let is_negative = || text.strip_prefix('-').is_some_and(value::is_go_duration);
    value::duration(text).is_none() && (number(text).is_some() || is_negative())
}

/// Elements of a list, or a single value. A text like `[*]` also stands for a list: the value of a variable may be no valid YAML,
/// or it may have two pairs of quotes.
pub(super) fn list(value: &Value) -> Vec<Value> {
    let text = match value {
        Value::Null => return Vec::new(),
        Value::Array(items) => return items.clone(),
        value => value.as_str().unwrap_or_default().trim(),
    };
    let Some(inner) = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')) else {
        return vec![value.clone()];
    };
    match value::parse(text) {
        Ok(Value::Array(items)) => items,
        _ => inner.split(',').map(|item| item.trim().trim_matches(['"', '\'']).into()).collect(),
    }
}

/// A number from 1 to a million.
impl Kind for usize {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let parsed = number(text(value)?).and_then(|count| Self::try_from(count).ok());
        let parsed = parsed.filter(|count| (1..=1_000_000).contains(count));
        parsed.ok_or_else(|| wrong("expected a number from 1 to 1000000", "write a number, like `100`"))
    }
}

/// A list, or a single string.
impl Kind for Vec<String> {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let items: Option<Self> = list(value).iter().map(|item| item.as_str().map(str::to_owned)).collect();
        let items = items.ok_or_else(|| wrong("expected a list of strings", "write `[first, second]`"))?;
        Ok(items.into_iter().filter(|item| !item.is_empty()).collect())
    }
}

impl Kind for Vec<Regex> {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let pattern = |item: &Value| Regex::new(item.as_str().filter(|text| !text.is_empty())?).ok();
        let patterns: Option<Self> = list(value).iter().map(pattern).collect();
        patterns.ok_or_else(|| wrong("expected a list of regular expressions", "write `[^https://example\\.com/]`"))
    }
}

/// A list, or a single string separated by commas or spaces.
impl Kind for Vec<Network> {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let items = list(value);
        let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
        let texts = texts.map(|texts| texts.join(" "));
        let networks: Option<Self> = texts.and_then(|texts| {
            texts.split([',', ' ']).filter(|text| !text.is_empty()).map(|text| text.parse().ok()).collect()
        });
        let fix = "write a list like `[10.0.0.5, 172.16.0.0/12, 'fd00::/8']`";
        networks.ok_or_else(|| wrong("expected IP addresses or networks", fix))
    }
}

/// `None` if the key is absent or empty.
macro_rules! optional {
    ($($kind:ty),+) => {$(
        impl Kind for Option<$kind> {
            fn parse(value: &Value) -> Result<Self, Wrong> {
                if value.is_null() { Ok(None) } else { <$kind>::parse(value).map(Some) }
            }

            fn effective(&self) -> Option<Value> {
                self.as_ref()?.effective()
            }
        }
    )+};
}
optional!(super::Room, super::sections::storage::ByteCount, String, PathBuf, bool, usize, Host, Vec<Network>);

/// `None` for `off`.
impl Kind for Option<Duration> {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if is_off(value) { Ok(None) } else { Duration::parse(value).map(Some) }
    }
}

pub(super) fn is_off(value: &Value) -> bool {
    value::boolean(value) == Some(false)
}

/// Finds the choice for a word, ignoring case.
pub(super) fn choice<T: Copy>(value: &Value, words: &[(&str, T)]) -> Result<T, Wrong> {
    let text = text(value)?;
    let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let known: Vec<String> = words.iter().map(|(word, _)| format!("`{word}`")).collect();
        wrong("unknown value", format!("use one of {}", known.join(", ")))
    })
}
