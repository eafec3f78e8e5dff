//! The order of tags for `newest`, by the numbers in them: `v1.9`, `v1.10-rc1`, `v1.10`.

use flotilla_proto::{oci::Tag, pattern::matches_with_classes, tag_pattern::release_numbers};
use std::collections::HashSet;

/// Starts of tags like `20260127`, `260127` and `2026-01-27`.
const DATES: [&str; 2] = ["[0-9][0-9][0-9][0-9][0-9][0-9]*", "[12][09][0-9][0-9][_-][01][0-9]*"];
/// The start of a tag like `2026.01.27`, which is a date or a version.
const DOTTED_DATE: &str = "[12][09][0-9][0-9].[01][0-9].[0-3][0-9]*";
const DOTTED_YEAR: &str = "[12][09][0-9][0-9].*";

/// Tags of a later kind rank above all tags of an earlier one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// Like `s390x` or `nightly-0131`.
    Name,
    Date,
    /// Like `1.2` or `v1.2-rc1`.
    Version,
}

/// Tags are compared by these fields, in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    kind: Kind,
    numbers: Vec<u64>,
    is_release: bool,
    suffix: String,
    suffix_numbers: Vec<u64>,
}

impl Rank {
    /// `None` for a tag without a digit.
    fn of(tag: &str, has_dotted_dates: bool) -> Option<Self> {
        let is_digit = |letter: char| letter.is_ascii_digit();
        let numbers =
            |text: &str| text.split(|letter| !is_digit(letter)).filter_map(|digits| digits.parse().ok()).collect();
        let rest = &tag[tag.find(is_digit)?..];
        let (version, suffix) =
            rest.split_at(rest.find(|letter: char| letter.is_ascii_alphabetic()).unwrap_or(rest.len()));

        let mut dates = DATES.into_iter().chain(has_dotted_dates.then_some(DOTTED_DATE));
        let kind = if without_v(tag) != rest {
            Kind::Name
        } else if dates.any(|date| matches_with_classes(date, rest)) {
            Kind::Date
        } else {
            Kind::Version
        };
        Some(Self {
            kind,
            numbers: numbers(version),
            is_release: suffix.is_empty(),
            suffix: suffix.replace(is_digit, ""),
            suffix_numbers: numbers(suffix),
        })
    }
}

fn without_v(tag: &str) -> &str {
    tag.trim_start_matches(['v', 'V'])
}

/// The tags that have a digit, in order, and the others, like `latest`.
pub(super) fn newest_first(tags: Vec<&Tag>) -> (Vec<&Tag>, Vec<&Tag>) {
    // Beside `2026.1.5`, the tag `2025.12.10` is a version.
    let texts = tags.iter().map(|tag| without_v(tag.as_str()));
    let mut with_year = texts.filter(|text| matches_with_classes(DOTTED_YEAR, text));
    let has_dotted_dates = with_year.all(|text| matches_with_classes(DOTTED_DATE, text));

    let ranked = tags.into_iter().map(|tag| (Rank::of(tag.as_str(), has_dotted_dates), tag));
    let (mut versions, others): (Vec<_>, Vec<_>) = ranked.partition(|(rank, _)| rank.is_some());
    versions.sort_unstable();
    (versions.into_iter().rev().map(|(_, tag)| tag).collect(), others.into_iter().map(|(_, tag)| tag).collect())
}

/// Removes `3` and `3.23` if there is `3.23.2`. They are further names of a release, and no releases of their own.
pub(super) fn remove_short_forms(tags: &mut Vec<&Tag>) {
    let mut short_forms = HashSet::new();
    for numbers in tags.iter().filter_map(|tag| release_numbers(tag.as_str())) {
        short_forms.extend((1..numbers.len()).map(|length| numbers[..length].to_vec()));
    }
    tags.retain(|tag| release_numbers(tag.as_str()).is_none_or(|numbers| !short_forms.contains(&numbers)));
}
