//! Numbers, sizes and times in a page.

pub(super) use flotilla_client::words::{command_line, count, duration, number, short, size};

use flotilla_client::words;
use flotilla_metadata::clock;
use flotilla_proto::browse::{Stamp, Time};
use maud::{Markup, html};

const BINARY_UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const DECIMAL_UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

pub(super) fn by(stamp: &Stamp) -> String {
    stamp.author().unwrap_or_else(|| "unknown".to_owned())
}

/// A number of vulnerabilities. [`count`] does not know this plural.
pub(super) fn vulnerabilities(total: u64) -> String {
    format!("{} {}", number(total), if total == 1 { "vulnerability" } else { "vulnerabilities" })
}

/// A quota in the unit in which it was entered, such as `50 GiB` or `1.5 TB`.
pub(super) fn quota_size(quota: u64) -> String {
    let (value, unit) =
        if is_binary(quota) { scaled(quota, 1_024, BINARY_UNITS) } else { scaled(quota, 1_000, DECIMAL_UNITS) };
    let number = format!("{value:.2}");
    format!("{} {unit}", number.trim_end_matches('0').trim_end_matches('.'))
}

/// A size in the same family of units as its quota, so that the two can be compared.
pub(super) fn usage_size(bytes: u64, quota: Option<u64>) -> String {
    if !quota.is_some_and(is_binary) {
        return size(bytes);
    }

    let (value, unit) = scaled(bytes, 1_024, BINARY_UNITS);
    let decimals = usize::from(bytes >= 1_024);
    format!("{value:.decimals$} {unit}")
}

/// A number of bytes in the largest unit that fits.
fn scaled(bytes: u64, base: u64, units: [&'static str; 7]) -> (f64, &'static str) {
    let exponent = bytes.max(1).ilog(base);
    (bytes as f64 / base.pow(exponent) as f64, units[exponent as usize])
}

/// Only the bytes of a quota are stored. It was entered in the units that give the shorter whole number.
fn is_binary(quota: u64) -> bool {
    let in_largest_unit = |base: u64| {
        let mut number = quota;
        while number > 0 && number.is_multiple_of(base) {
            number /= base;
        }
        number
    };
    in_largest_unit(1_024) < in_largest_unit(1_000)
}

/// Time from now until a moment.
pub(super) fn until(time: Time) -> Markup {
    html! { span title=(clock::rfc3339(time.0)) { (duration(time.0.saturating_sub(clock::wall_ms()))) } }
}

/// The notice on a page whose settings `flotillactl config apply` manages from the files at `source`.
pub(super) fn managed_notice(source: Option<&str>) -> Markup {
    html! {
        @if let Some(source) = source {
            p.note.warn { "These settings are managed in " b { (source) } ". Change them there: the next apply discards changes made here." }
        }
    }
}

/// The last recorded pull.
pub(super) fn pull(time: Option<Time>) -> Markup {
    time.map_or_else(|| html! { span.soft { "none recorded" } }, ago)
}

/// A moment in the past.
pub(super) fn ago(time: Time) -> Markup {
    let exact = clock::rfc3339(time.0);
    html! { time datetime=(exact) title=(exact) { (words::ago(time.0, clock::wall_ms())) } }
}

/// A message with a capital at its start, and a full stop.
pub(super) fn sentence(message: &str) -> String {
    let mut letters = message.trim_end_matches('.').chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).chain(['.']).collect()
}

/// A message of the server, with the parts between backticks as code. A backtick without a partner stays as it is.
pub(super) fn message(text: &str) -> Markup {
    with_code(text, |prose| html! { (prose) })
}

/// Like [`message`], with another way to write the text around the code.
pub(super) fn with_code(text: &str, prose: impl Fn(&str) -> Markup) -> Markup {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, from_code)) = rest.split_once('`')
        && let Some((code, after)) = from_code.split_once('`')
    {
        parts.push((before, code));
        rest = after;
    }
    html! { @for (before, code) in parts { (prose(before)) code { (code) } } (prose(rest)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_proto::units::parse_size;

    #[test]
    fn a_quota_is_shown_as_it_was_entered() {
        for entered in ["50 GiB", "50 GB", "512 MB", "1.25 TiB", "1.5 TB", "1000 GiB", "256 TB", "100 B"] {
            assert_eq!(quota_size(parse_size(entered).unwrap()), entered);
        }
        assert_eq!(usage_size(3 << 29, Some(2 << 30)), "1.5 GiB");
    }

    #[test]
    fn a_message_shows_code_and_escapes_all_text() {
        let shown = |text| message(text).into_string();
        assert_eq!(shown("set `a` or `<b>` & retry"), "set <code>a</code> or <code>&lt;b&gt;</code> &amp; retry");
        assert_eq!(shown("<i> `a` and ` alone"), "&lt;i&gt; <code>a</code> and ` alone");
    }
}
