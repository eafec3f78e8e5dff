//! Patterns of repositories and tags: `*` matches any text without a slash, and `**` any text.
//!
//! Patterns of tags, and the repositories of retention and immutable tags, can also use `?` and character classes
//! ([`matches_with_classes`]).

use crate::wire::metadata::TagSet;

/// Number of tokens whose states fit into one word, beside the state after the last one.
const TOKENS_PER_PASS: usize = 63;

/// What `?` matches: bit N stands for the ASCII character N.
const ALL_BUT_SLASH: u128 = !(1 << b'/');

#[derive(Clone, Copy)]
enum Token {
    Byte(u8),
    /// One of the ASCII characters whose bits are set.
    Class(u128),
    Star,
    DoubleStar,
}

/// True if a name matches a pattern.
///
/// Owners of namespaces write patterns, so this never backtracks. It reads the name once for each 63 bytes of the pattern.
pub fn matches(pattern: &str, name: &str) -> bool {
    let Some((first_star, last_star)) = pattern.find('*').zip(pattern.rfind('*')) else {
        return pattern == name;
    };
    let prefix = &pattern[..first_star];
    let suffix = &pattern[last_star + 1..];
    let Some(middle) = name.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix)) else {
        return false;
    };

    match &pattern[first_star..=last_star] {
        "**" => true,
        "*" => !middle.contains('/'),
        several_stars => {
            let runs = several_stars.as_bytes().chunk_by(|left, right| *left == b'*' && *right == b'*');
            matches_by_automaton(&Vec::from_iter(runs.map(plain_token)), middle.as_bytes())
        }
    }
}

/// Like [`matches()`], but `?` matches one character, and a class like `[0-9a-f]` or `[^0-9]` one of its members. Neither matches a
/// slash. A pattern with a malformed class matches nothing.
pub fn matches_with_classes(pattern: &str, name: &str) -> bool {
    if !has_classes(pattern) {
        return matches(pattern, name);
    }
    tokens_with_classes(pattern).is_some_and(|tokens| matches_by_automaton(&tokens, name.as_bytes()))
}

/// True if a pattern has `?` or a class.
fn has_classes(pattern: &str) -> bool {
    pattern.contains(['?', '['])
}

/// The pattern with `x` in place of each wildcard and class, so that it can be checked like a name. `None` if a class is malformed.
pub fn sample_name(pattern: &str) -> Option<String> {
    let letter = |token: Token| if let Token::Byte(byte) = token { char::from(byte) } else { 'x' };
    Some(tokens_with_classes(pattern)?.into_iter().map(letter).collect())
}

/// The glob that a pattern would mean as a regular expression.
pub fn as_glob(pattern: &str) -> Option<String> {
    pattern.contains(".*").then(|| pattern.replace(".*", "*"))
}

/// The warning about a pattern that matches nothing. `kind` is `tag` or `repository`.
pub fn unmatched_warning(pattern: &str, kind: &str, suggestion: Option<String>) -> String {
    let advice = suggestion.map(|suggestion| format!("; did you mean `{suggestion}`?")).unwrap_or_default();
    format!("`{pattern}` matches no existing {kind}{advice}")
}

impl TagSet {
    /// True if a repository matches one of `repositories`, and none of `except_repositories`.
    pub fn has_repository(&self, name: &str) -> bool {
        let is_match = |pattern: &String| matches_with_classes(pattern, name);
        self.repositories.iter().any(is_match) && !self.except_repositories.iter().any(is_match)
    }
}

/// `text` is one byte, or a run of stars.
fn plain_token(text: &[u8]) -> Token {
    match text {
        [b'*'] => Token::Star,
        [byte] => Token::Byte(*byte),
        _ => Token::DoubleStar,
    }
}

fn tokens_with_classes(pattern: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = pattern.as_bytes();
    while let Some(first) = rest.first() {
        let length = match first {
            b'*' => rest.iter().take_while(|byte| **byte == b'*').count(),
            b'[' => rest.iter().position(|byte| *byte == b']')? + 1,
            _ => 1,
        };
        let (text, after) = rest.split_at(length);
        tokens.push(match text {
            [b'?'] => Token::Class(ALL_BUT_SLASH),
            [b'[', b'^' | b'!', members @ .., b']'] => Token::Class(ALL_BUT_SLASH & !class(members)?),
            [b'[', members @ .., b']'] => Token::Class(class(members)?),
            plain => plain_token(plain),
        });
        rest = after;
    }
    Some(tokens)
}

/// The characters of a text like `a-f0-9_`. `None` if it is empty, or has one that no name can contain.
fn class(mut members: &[u8]) -> Option<u128> {
    let mut bits = 0;
    loop {
        let range;
        (range, members) = match members {
            [] => return (bits != 0).then_some(bits),
            [from, b'-', to, rest @ ..] if from.is_ascii_alphanumeric() && to.is_ascii_alphanumeric() && from <= to => {
                (*from..=*to, rest)
            }
            [_, b'-', _, ..] => return None,
            [single, rest @ ..] if single.is_ascii_alphanumeric() || b"._-".contains(single) => {
                (*single..=*single, rest)
            }
            _ => return None,
        };
        range.for_each(|member| bits |= 1 << member);
    }
}

fn matches_by_automaton(tokens: &[Token], name: &[u8]) -> bool {
    // For each length of a prefix of the name: true if the tokens so far match it.
    let mut matched = vec![false; name.len() + 1];
    matched[0] = true;
    for some in tokens.chunks(TOKENS_PER_PASS) {
        extend_matches(some, name, &mut matched);
    }
    matched[name.len()]
}

/// Replaces the prefixes in `matched` with those that also match these further tokens.
///
/// This is the Shift-And algorithm. Bit N of `states` is set if token N can take the next byte of the name.
fn extend_matches(tokens: &[Token], name: &[u8], matched: &mut [bool]) {
    let mut literals = [0_u64; 256];
    let mut single_stars = 0_u64;
    let mut double_stars = 0_u64;
    for (position, token) in tokens.iter().enumerate() {
        match *token {
            Token::Byte(byte) => literals[usize::from(byte)] |= 1 << position,
            Token::Class(members) => (0..128)
                .filter(|member| members & (1 << member) != 0)
                .for_each(|member| literals[member] |= 1 << position),
            Token::Star => single_stars |= 1 << position,
            Token::DoubleStar => double_stars |= 1 << position,
        }
    }
    let stars = single_stars | double_stars;

    let mut states = 0_u64;
    for (length, is_matched) in matched.iter_mut().enumerate() {
        states |= u64::from(*is_matched);
        // A star may match nothing. One shift is enough, because stars are never adjacent.
        states |= (states & stars) << 1;
        *is_matched = states & (1 << tokens.len()) != 0;

        if let Some(&byte) = name.get(length) {
            let staying = states & if byte == b'/' { double_stars } else { stars };
            let advancing = states & literals[usize::from(byte)];
            states = staying | (advancing << 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_definition(pattern: &[u8], name: &[u8]) -> bool {
        match pattern {
            [] => name.is_empty(),
            [b'*', b'*', rest @ ..] => (0..=name.len()).any(|at| by_definition(rest, &name[at..])),
            [b'*', rest @ ..] => {
                (0..=name.len()).any(|at| !name[..at].contains(&b'/') && by_definition(rest, &name[at..]))
            }
            [b'?', rest @ ..] => name.first().is_some_and(|first| *first != b'/') && by_definition(rest, &name[1..]),
            [byte, rest @ ..] => name.first() == Some(byte) && by_definition(rest, &name[1..]),
        }
    }

    fn all_texts(alphabet: &str, length_max: usize) -> Vec<String> {
        let mut texts = vec![String::new()];
        if length_max > 0 {
            for shorter in all_texts(alphabet, length_max - 1) {
                texts.extend(alphabet.chars().map(|letter| format!("{shorter}{letter}")));
            }
        }
        texts
    }

    #[test]
    fn all_short_patterns_follow_the_definition() {
        let names = all_texts("ab/", 5);
        for pattern in all_texts("a/*", 7) {
            for name in &names {
                assert_eq!(
                    matches(&pattern, name),
                    by_definition(pattern.as_bytes(), name.as_bytes()),
                    "{pattern} {name}"
                );
            }
        }
    }

    #[test]
    fn question_marks_and_classes_follow_the_definition() {
        let names = all_texts("ab/", 4);
        for pattern in all_texts("a/*?", 6) {
            // With only two letters, these classes mean `?` and `a`.
            let with_classes = pattern.replace('a', "[^b-z]").replace('?', "[a-b]");
            for name in &names {
                let expected = by_definition(pattern.as_bytes(), name.as_bytes());
                assert_eq!(matches_with_classes(&pattern, name), expected, "{pattern} {name}");
                assert_eq!(matches_with_classes(&with_classes, name), expected, "{with_classes} {name}");
            }
        }
    }

    #[test]
    fn a_malformed_class_is_recognized() {
        assert_eq!(sample_name("v[0-9._-]?*[!a]").as_deref(), Some("vxxxx"));
        for pattern in ["[", "a[]", "[^]", "[9-0]", "[a/]", "[.-a]", "[ä]", "[[a]"] {
            assert_eq!(sample_name(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn a_hostile_pattern_takes_linear_time() {
        // A matcher that backtracks would never finish.
        assert!(!matches_with_classes(&format!("{}b", "*?*[a-z]".repeat(60)), &"a".repeat(255)));
    }

    #[test]
    fn a_match_continues_from_one_pass_to_the_next() {
        for length in 55..135 {
            let run = "a".repeat(length);
            let pattern = format!("**{run}*b**");
            for (rest, expected) in [("b", true), ("axxb/c", true), ("/b", false), ("a", false)] {
                assert_eq!(matches(&pattern, &format!("x/{run}{rest}")), expected, "{length} {rest}");
            }
        }
    }
}
