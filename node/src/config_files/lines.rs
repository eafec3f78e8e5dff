//! Finds the line of a key or a list item in a YAML text.
//!
//! The parser tells positions only in its errors. So the text is parsed once more, by a visitor that fails at the wanted place.

use flotilla_proto::admin::access::ValidationError;
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// The keys of lists, by the words with which a mistake names one of their items.
const LISTS: [(&str, &str); 8] = [
    ("rule", "rules"),
    ("immutable rule", "immutable"),
    ("retention rule", "retention"),
    ("quota", "quotas"),
    ("rate", "rates"),
    ("trust rule", "trust"),
    ("exception", "exceptions"),
    ("blocked digest", "blocked"),
];
/// The same for maps.
const MAPS: [(&str, &str); 3] = [("group", "groups"), ("key", "keys"), ("root", "roots")];

/// One step from a map or a list to a part of it.
#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    Key(&'a str),
    /// From 0.
    Item(usize),
}

/// The path to the place of a mistake in the policy or in the settings of a team. If the problem quotes a word, that may be a key.
pub(super) fn path_of(mistake: &ValidationError) -> Vec<Part<'_>> {
    let find =
        |table: &[(&str, &'static str)], noun: &str| table.iter().find(|row| row.0 == noun).map(|row| Part::Key(row.1));
    let item = || {
        let (noun, number) = mistake.place.rsplit_once(' ')?;
        Some(vec![find(&LISTS, noun)?, Part::Item(number.parse::<usize>().ok()?.checked_sub(1)?)])
    };
    let entry = || {
        let (noun, name) = mistake.place.split_once(' ')?;
        Some(vec![find(&MAPS, noun)?, Part::Key(name)])
    };
    let key = || if mistake.place.contains(' ') { Vec::new() } else { vec![Part::Key(&mistake.place)] };

    let mut path = item().or_else(entry).unwrap_or_else(key);
    path.extend(mistake.problem.split('`').nth(1).map(Part::Key));
    path
}

/// The line of the longest start of `path` that exists, from 1. For a text that is not valid YAML, the line of that error.
pub(super) fn line_of(text: &str, path: &[Part<'_>]) -> usize {
    let syntax_error = serde_yaml_ng::from_str::<serde_yaml_ng::Value>(text).err();
    let mut starts = (1..=path.len()).rev().map(|length| Search(&path[..length]));
    let found = || starts.find_map(|search| search.deserialize(serde_yaml_ng::Deserializer::from_str(text)).err());
    syntax_error.or_else(found).and_then(|error| error.location()).map_or(1, |location| location.line())
}

/// Fails at the end of its path, and at a plain value on the way there.
struct Search<'a>(&'a [Part<'a>]);

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map or a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Some((first, rest)) = self.0.split_first() else { return Err(A::Error::custom("found")) };
        for position in 0.. {
            let has_item = match first {
                Part::Item(wanted) if *wanted == position => items.next_element_seed(Search(rest))?.is_some(),
                _ => items.next_element::<IgnoredAny>()?.is_some(),
            };
            if !has_item {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let Some((first, rest)) = self.0.split_first() else { return Err(A::Error::custom("found")) };
        let wanted = if let Part::Key(key) = first { Some(*key) } else { None };
        while let Some(is_wanted) = entries.next_key_seed(KeySearch { wanted, is_last: rest.is_empty() })? {
            if is_wanted {
                entries.next_value_seed(Search(rest))?;
            } else {
                entries.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// Yields true for the wanted key. If the path ends there, it fails at the key, whose value may begin on a later line.
struct KeySearch<'a> {
    wanted: Option<&'a str>,
    is_last: bool,
}

impl<'de> DeserializeSeed<'de> for KeySearch<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for KeySearch<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: serde::de::Error>(self, key: &str) -> Result<bool, E> {
        let is_wanted = self.wanted == Some(key);
        if is_wanted && self.is_last { Err(E::custom("found")) } else { Ok(is_wanted) }
    }
}
