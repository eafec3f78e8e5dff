//! Harbor's patterns, which are those of Go's library doublestar, as lists of patterns that have only `*` and `**`.

use flotilla_proto::oci::{RepositoryName, Tag};

/// Braces become at most this many patterns.
const ALTERNATIVES_MAX: usize = 100;
/// The same for classes like `[0-9]`, whose lists are hard to read.
const CLASS_ALTERNATIVES_MAX: usize = 40;

/// Patterns that match at least the names that Harbor's pattern matches.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Superset {
    pub(super) patterns: Vec<String>,
    /// True if they match no other name.
    pub(super) is_exact: bool,
}

pub(super) fn of_tags(pattern: &str) -> Superset {
    let mut set = expand(pattern);
    set.patterns = set.patterns.iter().map(|pattern| pattern.replace("**", "*")).collect();
    set.drop_unless(|sample| sample.parse::<Tag>().is_ok())
}

/// Harbor's pattern is relative to the project.
pub(super) fn of_repositories(project: &str, pattern: &str) -> Superset {
    let mut set = expand(pattern);
    set.patterns = set.patterns.iter().map(|pattern| format!("{project}/{pattern}")).collect();
    set.drop_unless(|sample| sample.parse::<RepositoryName>().is_ok())
}

fn expand(pattern: &str) -> Superset {
    let everything = |is_exact: bool| Superset { patterns: vec!["**".to_owned()], is_exact };
    if pattern.is_empty() {
        return everything(true);
    }

    let mut set = Superset { patterns: vec![String::new()], is_exact: true };
    let mut rest = pattern;
    while !rest.is_empty() {
        let done = &pattern[..pattern.len() - rest.len()];
        let is_at_segment_start = done.is_empty() || done.ends_with('/');
        match set.append_token(rest, is_at_segment_start) {
            Some(after) if set.patterns.len() <= ALTERNATIVES_MAX => rest = after,
            Some(_) | None => return everything(false),
        }
    }
    set
}

impl Superset {
    /// Appends the first token of `text`, and returns the rest; `None` for a form that is not understood.
    fn append_token<'a>(&mut self, text: &'a str, is_at_segment_start: bool) -> Option<&'a str> {
        // Only as a whole segment does `**` cross slashes. Before a slash, it can also stand for no segment at all.
        if is_at_segment_start && text == "**" {
            self.patterns.iter_mut().for_each(|pattern| pattern.push_str("**"));
            return Some("");
        }
        if let Some(rest) = text.strip_prefix("**/").filter(|_| is_at_segment_start) {
            self.patterns = self.patterns.iter().flat_map(|start| [start.clone(), format!("{start}**/")]).collect();
            return Some(rest);
        }

        let first = text.chars().next()?;
        let rest = &text[first.len_utf8()..];
        match first {
            '\\' => None,
            '{' => rest.split_once('}').and_then(|(inner, rest)| self.append_braces(inner).map(|()| rest)),
            '[' => rest.split_once(']').and_then(|(inner, rest)| self.append_class(inner).map(|()| rest)),
            other => {
                self.append_one_of(&[other.to_string()]);
                Some(rest)
            }
        }
    }

    fn append_braces(&mut self, inner: &str) -> Option<()> {
        // The versions of doublestar disagree about nested braces, and about slashes within braces.
        let has_slash = inner.contains('/');
        if inner.contains(['{', '[', '\\']) || has_slash && inner.contains("**") {
            return None;
        }
        // At the end of a name, it does not try an alternative that could be empty.
        let may_be_empty = inner.split(',').any(|choice| choice.trim_matches('*').is_empty());
        self.is_exact &= !has_slash && !may_be_empty;
        self.append_one_of(&Vec::from_iter(inner.split(',').map(str::to_owned)));
        Some(())
    }

    fn append_class(&mut self, inner: &str) -> Option<()> {
        if inner.contains(['\\', '/']) {
            return None;
        }
        let members =
            class_members(inner).filter(|members| members.len() * self.patterns.len() <= CLASS_ALTERNATIVES_MAX);
        self.append_one_of(&members.unwrap_or_else(|| vec!["?".to_owned()]));
        Some(())
    }

    /// The choices are text with `*` and `?`.
    fn append_one_of(&mut self, choices: &[String]) {
        self.is_exact &= choices.iter().all(|choice| !choice.contains('?'));
        let join = |start: &str, choice: &str| {
            let mut joined = start.to_owned();
            for letter in choice.replace('?', "*").chars() {
                // Two stars in a row would cross slashes here.
                if letter != '*' || !joined.ends_with('*') {
                    joined.push(letter);
                }
            }
            joined
        };
        self.patterns =
            self.patterns.iter().flat_map(|start| choices.iter().map(|choice| join(start, choice))).collect();
    }

    /// Drops the patterns that no valid name matches, such as the second one of `{a, b}`.
    fn drop_unless(mut self, is_name: impl Fn(&str) -> bool) -> Self {
        self.patterns.retain(|pattern| is_name(&pattern.replace('*', "x")));
        self.patterns.dedup();
        self
    }
}

/// The members of a class of letters and digits, like `a-f0-9`. `None` for any other class.
fn class_members(class: &str) -> Option<Vec<String>> {
    let mut members = Vec::new();
    let mut rest = class.as_bytes();
    loop {
        rest = match rest {
            [] => break,
            [from, b'-', to, rest @ ..] => {
                members.extend(*from..=*to);
                rest
            }
            [single, rest @ ..] => {
                members.push(*single);
                rest
            }
        };
    }
    let is_plain = !members.is_empty() && members.iter().all(u8::is_ascii_alphanumeric);
    is_plain.then(|| members.into_iter().map(|member| char::from(member).to_string()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_exact_or_wider() {
        for (pattern, expected, is_exact) in [
            ("", "p/**", true),
            ("a**", "p/a*", true),
            ("a/**/b", "p/a/b p/a/**/b", true),
            ("{a*,b}*", "p/a* p/b*", true),
            ("{a, b}", "p/a", true),
            ("a,b", "", true),
            ("v[1-3]", "p/v1 p/v2 p/v3", true),
            ("v[^1]?", "p/v*", false),
            ("{a/b,c}", "p/a/b p/c", false),
            ("{a,{b,c}}", "p/**", false),
            ("*{,-dev}", "p/* p/*-dev", false),
            ("{a", "p/**", false),
        ] {
            let set = of_repositories("p", pattern);
            assert_eq!((set.patterns.join(" ").as_str(), set.is_exact), (expected, is_exact), "{pattern}");
        }
    }
}
