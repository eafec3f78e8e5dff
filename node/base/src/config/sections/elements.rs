//! Lists of sections, like those in `health` and `notifications`, and the values in them.

use crate::config::{
    kind::{is_odd_duration, number},
    load::Loader,
    value,
};
use serde_json::Value;
use std::time::Duration;

impl Loader {
    /// Paths of the elements of a list. Keys other than `keys`, and durations without a unit, are ignored with a notice.
    pub(super) fn elements(&self, path: &'static str, keys: &[&str]) -> Vec<String> {
        let items = match self.set(path) {
            None => return Vec::new(),
            Some(Value::Array(items)) => items,
            Some(_) => {
                self.mistake(path, "expected a list", "write `- ` before each element");
                return Vec::new();
            }
        };
        let mut kept = items.clone();
        for (n, item) in kept.iter_mut().enumerate() {
            let Some(item) = item.as_object_mut() else { continue };
            item.retain(|name, value| {
                let at = format!("{path}.{n}.{name}");
                let reason = match name.as_str() {
                    name if !keys.contains(&name) => "unknown setting",
                    "interval" | "timeout" | "backoff" if is_odd_duration(value.to_string().trim_matches('"')) => {
                        "expected a duration with a unit, like `30s`"
                    }
                    _ => return true,
                };
                self.ignored(&at, reason);
                false
            });
        }
        if kept != *items {
            self.uses(path, kept, Some(path));
        }
        (0..items.len()).map(|n| format!("{path}.{n}")).collect()
    }

    /// Text or number at a path; `None` if there is none, or if it is empty.
    pub(super) fn text_at(&self, path: &str) -> Option<String> {
        match self.get(path)? {
            Value::Null => None,
            Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
            Value::Number(number) => Some(number.to_string()),
            _ => {
                self.mistake(path, "expected a single value", "write a string or a number");
                None
            }
        }
    }

    /// Like [`Loader::text_at`], for a key that an element must have.
    pub(super) fn required_at(&self, path: &str, key: &str) -> Option<String> {
        let value = self.text_at(&format!("{path}.{key}"));
        if value.is_none() {
            self.mistake(path, format!("`{key}` is missing"), format!("write `{key}`, or remove this element"));
        }
        value
    }

    /// Duration at a path; `None` if there is none.
    pub(super) fn duration_at(&self, path: &str) -> Option<Duration> {
        // The odd ones are already reported.
        let text = self.text_at(path).filter(|text| !is_odd_duration(text))?;
        let parsed = value::duration(&text);
        if parsed.is_none() {
            self.mistake(path, "expected a duration", "write it with units, like `30s`, `1h30m` or `7d`");
        }
        parsed
    }

    /// Number at a path, from 1 to `max`.
    pub(super) fn number_at(&self, path: &str, default: u32, max: u32) -> u32 {
        self.text_at(path).map_or(default, |text| self.count(path, &text, default, max))
    }

    /// Parses a number up to `max`. As in registry:2, a number below 1 means the default.
    pub(super) fn count(&self, path: &str, text: &str, default: u32, max: u32) -> u32 {
        match number(text).map(|number| u32::try_from(number.max(0))) {
            Some(Ok(0)) => default,
            Some(Ok(number)) if number <= max => number,
            _ => {
                self.mistake(path, "expected a number", format!("write a number, like `{default}`"));
                default
            }
        }
    }

    /// Reads a map of header names, each with one value or a list of values.
    pub(super) fn headers_at(&self, path: &str) -> Vec<(String, String)> {
        let map = match self.get(path) {
            None | Some(Value::Null) => return Vec::new(),
            Some(Value::Object(map)) => map,
            Some(_) => {
                self.mistake(path, "expected a map of header names", "write `Name: [value]`");
                return Vec::new();
            }
        };
        let mut headers = Vec::new();
        for (name, values) in map {
            let values = match values {
                Value::Array(values) => values.clone(),
                value => vec![value.clone()],
            };
            let token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
            let visible = |text: &str| text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
            let name_is_sound = !name.is_empty() && name.bytes().all(token);
            for value in values {
                match value.as_str().filter(|text| name_is_sound && visible(text)) {
                    Some(text) => headers.push((name.clone(), text.to_owned())),
                    None => self.mistake(path, "invalid header", "write `Name: [value]`"),
                }
            }
        }
        headers
    }
}
