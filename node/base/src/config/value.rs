//! Values in the notation of registry:2.

use super::{
    key::{first, join},
    size::{self, Size},
};
use flotilla_proto::units::parse_duration;
use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_json::{Map, Value};
use std::{cell::RefCell, collections::BTreeSet, fmt, time::Duration};

/// Parses a duration up to Go's limit of 292 years. Larger ones could overflow when added to a point in time.
pub(super) fn duration(text: &str) -> Option<Duration> {
    parse_duration(text).filter(|duration| i64::try_from(duration.as_nanos()).is_ok())
}

/// Like [`duration`], for keys that also accept a huge number of days in the sense of "forever".
pub(super) fn long_duration(text: &str) -> Option<Duration> {
    parse_duration(text).filter(|duration| u32::try_from(duration.as_secs() / 86_400).is_ok())
}

/// True for a duration that uses only Go's units, from `ns` to `h`, and no spaces.
pub(super) fn is_go_duration(text: &str) -> bool {
    let mut units = text.split(|character: char| character.is_ascii_digit() || character == '.');
    units.all(|unit| ["", "ns", "us", "µs", "ms", "s", "m", "h"].contains(&unit)) && duration(text).is_some()
}

/// Formats a duration so that [`duration`] can parse it.
pub(super) fn printed(time: Duration) -> String {
    match (time.as_secs(), time.subsec_nanos()) {
        (seconds, 0) if seconds > 0 && seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        (seconds, 0) if seconds > 60 && seconds % 60 == 0 => format!("{}m", seconds / 60),
        (seconds, 0) => format!("{seconds}s"),
        (_, nanos) => format!("{}s{nanos}ns", time.as_secs()),
    }
}

/// Formats a value as one line of ASCII YAML. Strings are quoted if YAML could read them as another type.
pub(super) fn yaml(value: &Value) -> String {
    match value {
        Value::String(text) => {
            let safe = |c: char| c.is_ascii_alphanumeric() || "/._-:".contains(c);
            let plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || "/:".contains(c) || text.contains(':'))
                && !text.starts_with(['-', '.', '_'])
                && text.chars().all(safe)
                && !text.ends_with(':')
                && parse(text).is_ok_and(|read| read == *value)
                && boolean(value).is_none();
            if plain || is_go_duration(text) && text != "0" { text.clone() } else { quoted(text) }
        }
        Value::Array(items) => format!("[{}]", items.iter().map(inner).collect::<Vec<_>>().join(", ")),
        Value::Object(map) => {
            let entry = |(key, value): (&String, &Value)| format!("{}: {}", quoted(key), inner(value));
            format!("{{{}}}", map.iter().map(entry).collect::<Vec<_>>().join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn inner(value: &Value) -> String {
    value.as_str().map_or_else(|| yaml(value), quoted)
}

/// Formats a double-quoted string with all special characters escaped.
fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            ' '..='~' => out.push(c),
            _ => out.push_str(&format!("\\U{:08x}", u32::from(c))),
        }
    }
    out + "\""
}

/// Parses a YAML 1.1 boolean like Go's parser.
pub(super) fn boolean(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(b) => Some(*b),
        Value::String(text) => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Some(true),
            "false" | "no" | "off" | "n" => Some(false),
            _ => None,
        },
        _ => None,
    }
}

/// True if the value could have an effect: it contains anything except null, false, zero and empty values.
pub(super) fn effective(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::Array(items) => items.iter().any(effective),
        Value::Object(map) => map.values().any(effective),
        Value::Bool(_) | Value::String(_) => boolean(value).unwrap_or(value.as_str() != Some("")),
    }
}

/// A parsed YAML text.
pub(super) struct Document {
    pub(super) value: Value,
    /// Paths of the keys that are there more than once.
    pub(super) repeated: BTreeSet<String>,
    /// True if there are more documents. As in registry:2, they are not read.
    pub(super) more: bool,
}

/// Parses YAML text.
pub(super) fn parse(text: &str) -> Result<Value, serde_yaml_ng::Error> {
    document(text).map(|document| document.value)
}

/// Like [`parse`]. Also finds parts of the text without effect.
pub(super) fn document(text: &str) -> Result<Document, serde_yaml_ng::Error> {
    // Some editors write a byte order mark, which the parser would treat as a separate document.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    size::check_brackets(text).map_err(<serde_yaml_ng::Error as de::Error>::custom)?;
    let mut documents = serde_yaml_ng::Deserializer::from_str(text);
    let (repeated, size) = (RefCell::default(), Size::default());
    let value = match documents.next() {
        Some(first) => Node { path: "", depth: 0, repeated: &repeated, size: &size }.deserialize(first)?,
        None => Value::Null,
    };
    let more = documents.next().is_some();
    Ok(Document { value, repeated: repeated.into_inner(), more })
}

/// Reads a part of a YAML text as JSON: keys become strings, tags are dropped. The parser's own type refuses repeated keys.
#[derive(Clone, Copy)]
struct Node<'a> {
    path: &'a str,
    depth: usize,
    size: &'a Size,
    repeated: &'a RefCell<BTreeSet<String>>,
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.size.add_value(self.path, self.depth).map_err(de::Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($visit:ident: $scalar:ty),+) => {$(
        fn $visit<E: de::Error>(self, value: $scalar) -> Result<Value, E> {
            Ok(value.into())
        }
    )+};
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any YAML value")
    }

    fn visit_none<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    scalars! { visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64 }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        self.size.add_text(text.len()).map_err(E::custom)?;
        Ok(text.into())
    }

    /// A password can be a number that is too large for JSON.
    fn visit_u128<E: de::Error>(self, number: u128) -> Result<Value, E> {
        Ok(number.to_string().into())
    }

    fn visit_i128<E: de::Error>(self, number: i128) -> Result<Value, E> {
        Ok(number.to_string().into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        loop {
            let path = join(self.path, &list.len().to_string());
            match items.next_element_seed(Node { path: &path, depth: self.depth + 1, ..self })? {
                Some(item) => list.push(item),
                None => return Ok(Value::Array(list)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let (mut map, mut merged) = (Map::new(), Vec::new());
        while let Some(name) = entries.next_key_seed(Node { path: "", depth: self.depth + 1, ..self })? {
            let name = name.as_str().map_or_else(|| name.to_string(), str::to_owned);
            let path = join(self.path, &name);
            let value = entries.next_value_seed(Node { path: &path, depth: self.depth + 1, ..self })?;
            if name == "<<" {
                match value {
                    Value::Array(sections) => merged.extend(sections),
                    section => merged.push(section),
                }
                continue;
            }
            match map.get_mut(&name) {
                None => _ = map.insert(name, value),
                Some(earlier) => {
                    overwrite(earlier, value, &path);
                    self.repeated.borrow_mut().insert(path);
                }
            }
        }
        for section in merged {
            let Value::Object(section) = section else {
                return Err(de::Error::custom("expected a section or a list of sections after `<<`"));
            };
            for (name, value) in section {
                map.entry(name).or_insert(value);
            }
        }
        Ok(Value::Object(map))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (IgnoredAny, content) = tagged.variant()?;
        content.newtype_variant_seed(self)
    }
}

/// Replaces the value of a key by a later one. As in registry:2, sections are merged, except for parts of `storage` and `auth`.
fn overwrite(earlier: &mut Value, later: Value, path: &str) {
    match (earlier, later) {
        (Value::Object(_), Value::Null) => {}
        (Value::Object(earlier), Value::Object(later)) if !["auth", "storage"].contains(&first(path)) => {
            for (name, value) in later {
                match earlier.get_mut(&name) {
                    Some(earlier) => overwrite(earlier, value, path),
                    None => _ = earlier.insert(name, value),
                }
            }
        }
        (earlier, later) => *earlier = later,
    }
}
