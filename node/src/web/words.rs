//! Numbers, sizes and times in a page.

pub(super) use flotilla_client::words::{command_line, count, duration, number, short, size};

use crate::clock;
use flotilla_client::words;
use flotilla_proto::browse::{Stamp, Time};
use maud::{Markup, html};

pub(super) fn by(stamp: &Stamp) -> String {
    stamp.author().unwrap_or_else(|| "unknown".to_owned())
}

/// Time from now until a moment.
pub(super) fn until(time: Time) -> Markup {
    html! { span title=(clock::rfc3339(time.0)) { (duration(time.0.saturating_sub(clock::wall_ms()))) } }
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
