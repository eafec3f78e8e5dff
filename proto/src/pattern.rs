//! Patterns of repositories and tags: `*` matches any text without a slash, and `**` any text.

/// Number of tokens whose states fit into one word, beside the state after the last one.
const TOKENS_PER_PASS: usize = 63;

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
        several_stars => matches_by_automaton(several_stars.as_bytes(), middle.as_bytes()),
    }
}

fn matches_by_automaton(pattern: &[u8], name: &[u8]) -> bool {
    // A token is one byte, or a run of stars.
    let tokens: Vec<&[u8]> = pattern.chunk_by(|left, right| *left == b'*' && *right == b'*').collect();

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
fn extend_matches(tokens: &[&[u8]], name: &[u8], matched: &mut [bool]) {
    let mut literals = [0_u64; 256];
    let mut single_stars = 0_u64;
    let mut double_stars = 0_u64;
    for (position, token) in tokens.iter().enumerate() {
        match token {
            [b'*'] => single_stars |= 1 << position,
            [byte] => literals[usize::from(*byte)] |= 1 << position,
            _ => double_stars |= 1 << position,
        }
    }
    let stars = single_stars | double_stars;

    let mut states = 0_u64;
    for (length, is_matched) in matched.iter_mut().enumerate() {
        states |= u64::from(*is_matched);
        // A star may match nothing.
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
