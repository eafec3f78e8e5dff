//! Patterns of repository names, and templates with parts like `{team}`.

use flotilla_proto::oci::RepositoryName;
pub(crate) use flotilla_proto::pattern::matches;
use std::borrow::Cow;

/// Characters that no part contains. So a name fits a template in one way at most.
const SEPARATORS: [char; 2] = ['/', ':'];

/// True if a pattern can match any name of a repository.
pub(crate) fn is_pattern(text: &str) -> bool {
    text.replace('*', "x").parse::<RepositoryName>().is_ok()
}

/// True if `wide` matches every name that `narrow` matches. Each star of `narrow` must lie within a star of `wide`.
pub(crate) fn covers(wide: &str, narrow: &str) -> bool {
    fn tokens(pattern: &str) -> Vec<&[u8]> {
        let runs = pattern.as_bytes().chunk_by(|a, b| *a == b'*' && *b == b'*');
        runs.map(|run| &run[..run.len().min(2)]).collect()
    }
    // Most pairs are about different namespaces.
    if !narrow.starts_with(wide.split('*').next().unwrap_or_default()) {
        return false;
    }

    // Each letter of `wide` needs one of its own in `narrow`. So a long pattern costs little beside short ones.
    if wide.bytes().filter(|byte| *byte != b'*').nth(narrow.len()).is_some() {
        return false;
    }

    let narrow = tokens(narrow);
    // For each length of a start of `narrow`: true if the tokens so far cover it.
    let mut covered = vec![false; narrow.len() + 1];
    covered[0] = true;
    let mut next = Vec::with_capacity(covered.len());
    for token in tokens(wide) {
        next.clear();
        next.push(covered[0] && token[0] == b'*');
        for (at, inner) in narrow.iter().enumerate() {
            next.push(match token {
                b"**" => covered[at + 1] || next[at],
                b"*" => covered[at + 1] || next[at] && !matches!(*inner, b"/" | b"**"),
                _ => covered[at] && token == *inner,
            });
        }
        std::mem::swap(&mut covered, &mut next);
    }
    covered[narrow.len()]
}

/// Values of the parts of a template, each with its name.
pub(super) type Parts<'a> = Vec<(&'a str, &'a str)>;

/// Replaces these parts in a text, and leaves its other ones.
pub(super) fn fill_some(text: &str, parts: &Parts<'_>) -> String {
    parts.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
}

/// A text with named parts.
#[derive(Clone, Debug)]
pub(super) struct Template {
    start: String,
    /// Each part with the text after it.
    parts: Vec<(String, String)>,
    /// True if further text without a colon must follow, like the name of a branch.
    is_open: bool,
}

impl Template {
    /// A text in which braces mean nothing.
    pub(super) fn literal(text: &str) -> Self {
        Self { start: text.to_owned(), parts: Vec::new(), is_open: false }
    }

    /// `None` if a brace does not belong to a part. Names of parts have letters, digits and `_`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut pieces = text.split('{');
        let start = pieces.next().filter(|start| !start.contains('}'))?.to_owned();
        let part = |piece: &str| {
            let (name, after) = piece.split_once('}')?;
            let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            (is_name && !after.contains('}')).then(|| (name.to_owned(), after.to_owned()))
        };
        Some(Self { start, parts: pieces.map(part).collect::<Option<_>>()?, is_open: false })
    }

    /// The same for the name of a caller or a group, which can end with `/**`.
    pub(super) fn of_callers(text: &str) -> Option<Self> {
        match text.strip_suffix("**").filter(|start| start.ends_with('/')) {
            Some(start) => Some(Self { is_open: true, ..Self::parse(start)? }),
            None => Self::parse(text),
        }
    }

    /// Names of its parts.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|(name, _)| name.as_str())
    }

    /// The text, if it has no parts.
    pub(super) fn as_literal(&self) -> Option<&str> {
        (self.parts.is_empty() && !self.is_open).then_some(&self.start)
    }

    /// True if there is a separator between any two parts, as [`Template::bind`] needs it.
    pub(super) fn is_unambiguous(&self) -> bool {
        self.parts.iter().rev().skip(1).all(|(_, after)| after.contains(SEPARATORS))
    }

    /// The parts with which the template becomes `text`. Each must be valid as one part of a repository's name, so it cannot bring
    /// a slash or a star into a pattern.
    pub(super) fn bind<'a>(&'a self, text: &'a str) -> Option<Parts<'a>> {
        let until_separator = |text: &'a str| text.split(SEPARATORS).next().unwrap_or_default();
        let (mut rest, mut parts) = (text.strip_prefix(&self.start)?, Parts::new());
        for (name, after) in &self.parts {
            let value = until_separator(rest).strip_suffix(until_separator(after))?;
            rest = rest[value.len()..].strip_prefix(after)?;
            if value.parse::<RepositoryName>().is_err() || parts.iter().any(|part| part.0 == name && part.1 != value) {
                return None;
            }
            parts.push((name, value));
        }
        let is_whole = if self.is_open { !rest.is_empty() && !rest.contains(':') } else { rest.is_empty() };
        is_whole.then_some(parts)
    }

    /// The text with these parts; `None` if one is missing.
    pub(super) fn fill(&self, parts: &[(&str, &str)]) -> Option<Cow<'_, str>> {
        let mut text = Cow::Borrowed(self.start.as_str());
        for (name, after) in &self.parts {
            text.to_mut().extend([parts.iter().find(|part| part.0 == name)?.1, after]);
        }
        Some(text)
    }

    /// The parts that have exactly one value with which the template, as a pattern, matches the repository.
    pub(super) fn parts_decided_by<'a>(&'a self, repository: &'a str) -> Parts<'a> {
        self.names().filter_map(|name| Some((name, self.only_value(name, repository)?))).collect()
    }

    fn only_value<'a>(&self, name: &str, repository: &'a str) -> Option<&'a str> {
        let fits = |value: &&str| {
            let parts: Vec<_> = self.names().map(|part| (part, if part == name { *value } else { "*" })).collect();
            self.fill(&parts).is_some_and(|pattern| matches(&pattern, repository))
        };
        let tails = repository.split('/').flat_map(|piece| (0..piece.len()).map(move |start| &piece[start..]));
        let mut values = tails.flat_map(|tail| (1..=tail.len()).map(move |end| &tail[..end])).filter(fits);
        let first = values.next()?;
        values.all(|other| other == first).then_some(first)
    }

    /// The text with the same value in all parts.
    pub(super) fn with_all(&self, value: &str) -> String {
        self.parts.iter().fold(self.start.clone(), |text, (_, after)| text + value + after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn patterns_match_within_and_across_slashes() {
        for (pattern, name, expected) in [
            ("a/b", "a/b", true),
            ("a/b", "a/bc", false),
            ("*", "a", true),
            ("*", "a/b", false),
            ("a/*", "a/b", true),
            ("a/*", "a/b/c", false),
            ("a/*", "a", false),
            ("a/**", "a/b/c", true),
            ("a/**", "a", false),
            ("**", "a/b/c", true),
            ("**/c", "a/b/c", true),
            ("**/c", "a/b/cc", false),
            ("*/b/*", "a/b/c", true),
            ("*/b/*", "a/x/c", false),
            ("a*c", "abbc", true),
            ("a*c", "ab/c", false),
            ("a**c", "ab/c", true),
            ("**/x-*-y", "a/x-b/x-c-y", true),
            ("", "a", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} on {name}");
        }
        assert!(!matches(&"*a".repeat(60), &"a".repeat(200).replace("aa", "ab")));
    }

    #[test]
    fn a_part_is_one_part_of_a_name() {
        for (template, text, expected) in [
            ("team-{a}", "team-pay", Some("pay")),
            ("team-{a}", "team-pay-eu", Some("pay-eu")),
            ("{a}-devs", "pay-devs-devs", Some("pay-devs")),
            ("ci:{a}/{b}:refs/heads/main", "ci:acme/app:refs/heads/main", Some("acme app")),
            ("{a}/{a}", "x/x", Some("x x")),
            ("{a}/{a}", "x/y", None),
            ("ci:acme/{a}:main", "ci:acme/app:main2", None),
            ("{a}", "ci:job", None),
        ] {
            let template = Template::parse(template).unwrap();
            let values = template.bind(text).map(|parts| parts.iter().map(|part| part.1).collect::<Vec<_>>().join(" "));
            assert_eq!(values.as_deref(), expected, "{text}");
        }
        for wrong in ["a/b", "..", ".", "", "*", "**", "Pay", "-", "a b", "ä"] {
            assert_eq!(Template::parse("team-{a}").unwrap().bind(&format!("team-{wrong}")), None, "{wrong:?}");
        }
        for wrong in ["{", "}", "{}", "{a", "{a}}", "{{a}}", "{a b}"] {
            assert!(Template::parse(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn a_pattern_covers_narrower_ones() {
        for (wide, narrow, expected) in [
            ("pay/**", "pay/**", true),
            ("pay/**", "pay/eu/*", true),
            ("**", "pay/**", true),
            ("pay/*", "pay/app-*", true),
            ("pay/*", "pay/**", false),
            ("pay/*", "pay/***", false),
            ("pay/**", "pay**", false),
            ("pay/**", "*/app", false),
            ("*/*", "**", false),
        ] {
            assert_eq!(covers(wide, narrow), expected, "{wide} over {narrow}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]
        #[test]
        fn a_covered_pattern_matches_nothing_more(wide in "[a/*]{1,5}", narrow in "[ab/*]{1,5}", name in "[ab/]{1,5}") {
            prop_assert!(!covers(&wide, &narrow) || !matches(&narrow, &name) || matches(&wide, &name));
        }
    }
}
