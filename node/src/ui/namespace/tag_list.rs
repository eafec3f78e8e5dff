//! A list of tag patterns in one text field. Commas and spaces separate patterns, but also the bounds of a version range like
//! `>=1.2, <2`. Such bounds stay together, because each alone matches far more tags. A semicolon always ends a pattern.

use flotilla_proto::tag_pattern::is_range;

pub(super) fn read(text: &str) -> Vec<String> {
    let is_bound = |word: &str| word.starts_with(['<', '>']);
    let mut all = Vec::new();
    for part in text.split(';') {
        let mut patterns: Vec<String> = Vec::new();
        for word in part.replace(',', " ").split_whitespace() {
            match patterns.last_mut().filter(|last| is_range(last)) {
                Some(range) if range.ends_with(['^', '~', '=', '<', '>']) => range.push_str(word),
                Some(range) if is_bound(word) || is_bound(range) && is_range(word) => {
                    *range = format!("{range}, {word}")
                }
                _ => patterns.push(word.to_owned()),
            }
        }
        all.extend(patterns);
    }
    all
}

pub(in crate::ui) fn write(patterns: &[String]) -> String {
    patterns.join(if patterns.iter().any(|pattern| is_range(pattern)) { "; " } else { ", " })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bounds_of_a_range_stay_together() {
        for (typed, expected) in [
            ("latest, v* pr-*", &["latest", "v*", "pr-*"][..]),
            (">=1.2, <2", &[">=1.2, <2"]),
            ("latest >= 1.2 < 2, v*", &["latest", ">=1.2, <2", "v*"]),
            ("^1, ^2", &["^1", "^2"]),
            ("<1; >=3", &["<1", ">=3"]),
            (" ; ", &[]),
        ] {
            let patterns = read(typed);
            assert_eq!(patterns, expected, "{typed}");
            assert_eq!(read(&write(&patterns)), expected, "{typed}");
        }
    }
}
