//! The entries of `tags` and `except` in retention, immutable tags, permissions and replication.
//!
//! An entry is a glob like `v[0-9]*`, or a version range like `^1` or `>=1.2, <2`. No tag can begin with the operator of a range.

use crate::{
    oci::Tag,
    pattern::{as_glob, matches_with_classes, sample_name},
};
use semver::{Comparator, Version, VersionReq};

/// What an error about a pattern advises.
pub const SYNTAX: &str = "use letters, digits, `._-`, `*` for any text, `?` for one character and classes like `[0-9]`, or a \
                          version range like `^1` or `>=1.2, <2`, with a comma between bounds; regular expressions are not supported";

/// The smallest number that is a date like `260127`, a time or a commit rather than a major version.
const DATE_MIN: u64 = 100_000;

/// True if a tag matches one of `tags` and none of `except`.
pub fn is_among(tag: &str, tags: &[String], except: &[String]) -> bool {
    matches_any(tags, tag) && !matches_any(except, tag)
}

/// True if a tag matches one of the patterns.
pub fn matches_any(patterns: &[String], tag: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, tag))
}

/// True if a tag matches a pattern.
///
/// A range matches only releases, and only those with as many numbers as the range itself writes. So `^1` matches `1`, `1.2` and
/// `v1.2.3`, but `^1.0.0` leaves out `1` and `1.2`, which publishers move. Missing numbers count as 0.
pub fn matches(pattern: &str, tag: &str) -> bool {
    if !is_range(pattern) {
        return matches_with_classes(pattern, tag);
    }
    let Some(numbers) = release_numbers(tag) else { return false };
    let Some(range) = parse_range(pattern) else { return false };

    let length = |bound: &Comparator| 1 + usize::from(bound.minor.is_some()) + usize::from(bound.patch.is_some());
    let [major, minor, patch] = [0, 1, 2].map(|position| numbers.get(position).copied().unwrap_or(0));
    range.comparators.iter().all(|bound| length(bound) <= numbers.len())
        && range.matches(&Version::new(major, minor, patch))
}

/// True if a pattern is written as a version range.
pub fn is_range(pattern: &str) -> bool {
    pattern.starts_with(['^', '~', '=', '<', '>'])
}

/// True if a pattern is well-formed, and can match a tag.
pub fn is_valid(pattern: &str) -> bool {
    if is_range(pattern) {
        return parse_range(pattern).is_some();
    }
    sample_name(pattern).is_some_and(|sample| sample.parse::<Tag>().is_ok())
}

/// The one to three numbers of a tag like `17`, `24.04` or `v1.2.3`. `None` for a pre-release, a variant, a date like `20260127` or any other tag.
pub fn release_numbers(tag: &str) -> Option<Vec<u64>> {
    let parts = tag.strip_prefix(['v', 'V']).unwrap_or(tag).split('.');
    let numbers: Vec<u64> = parts.map(|part| part.parse().ok()).collect::<Option<_>>()?;
    (numbers.len() <= 3 && numbers[0] < DATE_MIN).then_some(numbers)
}

/// The glob that the author of a pattern has probably meant, if the pattern matches no tag.
pub fn suggestion(pattern: &str, matches_a_tag: impl Fn(&str) -> bool) -> Option<String> {
    as_glob(pattern).filter(|glob| !is_range(pattern) && (matches_a_tag(glob) || looks_like_regex(pattern)))
}

/// `v1.*` can be meant as a glob, for versions that do not exist yet. `v.*` and `release-.*` hardly can.
fn looks_like_regex(pattern: &str) -> bool {
    let follows_no_number =
        |(at, _)| !pattern[..at].ends_with(|last: char| last.is_ascii_digit() || matches!(last, '*' | '?' | ']'));
    pattern.match_indices(".*").any(follows_no_number)
}

/// `None` also for a bound like `>=1.0.0-rc1`, because no range matches a pre-release.
fn parse_range(pattern: &str) -> Option<VersionReq> {
    VersionReq::parse(pattern).ok().filter(|range| range.comparators.iter().all(|bound| bound.pre.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_matches_releases_and_nothing_else() {
        let tags = "1 1.2 1.2.3 v1.10.0 1.2.3.4 1.2.3-rc1 1.2.3-alpine 1beta1 1. 2.0.0 24.04 20260127 latest v";
        for (range, expected) in [
            ("^1", "1 1.2 1.2.3 v1.10.0"),
            ("^1.0.0", "1.2.3 v1.10.0"),
            ("~1.2", "1.2 1.2.3"),
            ("=1.2.3", "1.2.3"),
            (">=1.3, <3", "v1.10.0 2.0.0"),
            (">=2", "2.0.0 24.04"),
        ] {
            assert!(is_valid(range), "{range}");
            assert_eq!(
                Vec::from_iter(tags.split(' ').filter(|tag| matches(range, tag))).join(" "),
                expected,
                "{range}"
            );
        }
    }

    #[test]
    fn a_malformed_pattern_is_invalid_and_matches_nothing() {
        for pattern in ["", "^", "^v.*$", ">=1 <2", ">=1.0.0-rc1", "^1 || ^2", "v[0-9", "1.+", "a/b"] {
            assert!(!is_valid(pattern) && !matches(pattern, "1.0.0"), "{pattern}");
        }
    }

    #[test]
    fn only_a_regular_expression_gets_a_suggestion() {
        assert_eq!(suggestion("v.*", |_| false).as_deref(), Some("v*"));
        for pattern in ["v1.*", "[0-9].*", "*.*", "=1.*", "latest"] {
            assert_eq!(suggestion(pattern, |_| false), None, "{pattern}");
        }
    }
}
