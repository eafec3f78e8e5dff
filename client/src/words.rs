//! Numbers, sizes and times as people read them, and words as a shell reads them.

use std::borrow::Cow;

/// For example `1,284`.
pub fn number(n: u64) -> String {
    if n < 1_000 { n.to_string() } else { format!("{},{:03}", number(n / 1_000), n % 1_000) }
}

/// For example `1 tag` or `2 repositories`.
pub fn count(n: u64, noun: &str) -> String {
    match noun.strip_suffix("ry") {
        _ if n == 1 => format!("1 {noun}"),
        Some(stem) => format!("{} {stem}ries", number(n)),
        None => format!("{} {noun}s", number(n)),
    }
}

/// With decimal units, as docker prints sizes.
pub fn size(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= 999.5 {
        (value, unit) = (value / 1_000.0, unit + 1);
    }
    let digits = usize::from(unit > 0 && value < 99.95);
    format!("{value:.digits$} {}", ["B", "kB", "MB", "GB", "TB", "PB", "EB"][unit])
}

/// Milliseconds in the largest unit that fits.
pub fn duration(ms: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    let (length, unit) = units.into_iter().find(|(length, _)| ms >= length * 3 / 2).unwrap_or((1_000, "second"));
    count(ms.saturating_add(length / 2) / length, unit)
}

/// The first twelve digits of a digest.
pub fn short(digest: &str) -> &str {
    digest.split_once(':').and_then(|(_, digits)| digits.get(..12)).unwrap_or(digest)
}

/// A moment in the past: its age, or after a month its date. Both times are Unix milliseconds.
pub fn ago(at: u64, now: u64) -> String {
    const MONTH_MS: u64 = 30 * 86_400_000;
    match now.saturating_sub(at) {
        ..90_000 => "just now".to_owned(),
        age @ ..MONTH_MS => format!("{} ago", duration(age)),
        _ => flotilla_proto::time::rfc3339(at)[..10].to_owned(),
    }
}

/// A name or a path as one argument of a command that people copy into a shell.
pub fn shell_word(word: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:=@%+,".contains(letter);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.into(),
        false => format!("'{}'", word.replace('\'', r"'\''")).into(),
    }
}

/// Arguments of a program as a shell would read them.
pub fn command_line(words: &[String]) -> String {
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_a_unit() {
        assert_eq!(
            [0, 999, 1_000, 84_120_000, 999_600, u64::MAX].map(size),
            ["0 B", "999 B", "1.0 kB", "84.1 MB", "1.0 MB", "18.4 EB"]
        );
        assert_eq!([1_000, 86_399_990, 172_799_000].map(duration), ["1 second", "24 hours", "2 days"]);
        assert_eq!(count(1_000_002, "repository"), "1,000,002 repositories");
        assert_eq!([0, 7_200_000, 9_000_000_000].map(|now| ago(0, now)), ["just now", "2 hours ago", "1970-01-01"]);
    }

    #[test]
    fn arguments_keep_their_boundaries() {
        let words = ["/bin/app", "--config=a.yml", "my file", "", "it's"].map(str::to_owned);
        assert_eq!(command_line(&words), r"/bin/app --config=a.yml 'my file' '' 'it'\''s'");
    }
}
