//! Version ranges and the order of tags. The first line of the input is a pattern, and the others are tags.

use crate::{
    node_versions::{newest_first, remove_short_forms},
    oci::Tag,
    tag_pattern::{is_range, is_valid, matches, release_numbers, suggestion},
};
use std::collections::BTreeSet;

/// Matches the pattern against the tags, and sorts them.
pub fn check(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines();
    let pattern = lines.next().unwrap_or_default();
    let tags = BTreeSet::<Tag>::from_iter(lines.filter_map(|line| line.parse().ok()));

    suggestion(pattern, |_| false);
    for tag in tags.iter().filter(|tag| matches(pattern, tag.as_str()) && is_range(pattern)) {
        assert!(is_valid(pattern) && release_numbers(tag.as_str()).is_some(), "{pattern} matches {tag}");
    }

    let (ordered, others) = newest_first(tags.iter().collect());
    assert_eq!(ordered.len() + others.len(), tags.len());
    assert_eq!(newest_first(tags.iter().rev().collect()).0, ordered, "the order depends on that of the input");
    check_releases(&ordered);

    // The longest form of each release stays.
    let mut kept = ordered.clone();
    remove_short_forms(&mut kept);
    for numbers in ordered.iter().filter_map(|tag| release_numbers(tag.as_str())) {
        let mut longer = kept.iter().filter_map(|tag| release_numbers(tag.as_str()));
        assert!(longer.any(|longer| longer.starts_with(&numbers)), "{numbers:?} is gone from {kept:?}");
    }
}

/// Releases that cannot be dates are in the order of their numbers, and ranges agree with that order.
fn check_releases(newest_first: &[&Tag]) {
    let numbered = newest_first.iter().filter_map(|tag| Some((tag.as_str(), release_numbers(tag.as_str())?)));
    let is_plain = |tag: &str, numbers: &[u64]| {
        numbers.len() == 3 && numbers[0] < 1_000 && !tag.starts_with('0') && !tag.contains("00")
    };
    let releases = Vec::from_iter(numbered.filter(|(tag, numbers)| is_plain(tag, numbers)));

    for pair in releases.windows(2) {
        let [(newer, newer_numbers), (older, older_numbers)] = pair else { unreachable!() };
        assert!(newer_numbers >= older_numbers, "{newer} before {older}");

        let bound = Vec::from_iter(older_numbers.iter().map(u64::to_string)).join(".");
        assert!(matches(&format!(">={bound}"), newer) && !matches(&format!("<{bound}"), newer), "{newer}, {older}");
    }
}
