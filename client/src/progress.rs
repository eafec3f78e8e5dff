//! Progress of long work on standard error: a bar on a terminal, and a plain line from time to time elsewhere.

use crate::words;
use flotilla_proto::admin::Verification;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use parking_lot::Mutex;
use std::{
    io::Write as _,
    sync::Arc,
    time::{Duration, Instant},
};

/// Time between two plain lines.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two drawings of the bar.
const TICK: Duration = Duration::from_millis(200);

/// Work that is done, and all of it. A total of 0 is unknown.
#[derive(Clone, Copy, Debug)]
pub enum Done {
    /// In bytes.
    Bytes(u64, u64),
    /// In items, with their noun in the singular.
    Items(u64, u64, &'static str),
    /// It cannot be measured.
    Unknown,
}

/// The display. The default one shows nothing. The bar disappears with the last clone.
#[derive(Clone, Default)]
pub struct Progress(Option<Arc<Mutex<Shown>>>);

struct Shown {
    bar: ProgressBar,
    step: &'static str,
    began: Instant,
    last_line: Instant,
}

impl Progress {
    /// A display on standard error.
    pub fn shown() -> Self {
        let (bar, now) = (ProgressBar::no_length().with_finish(ProgressFinish::AndClear), Instant::now());
        Self(Some(Arc::new(Mutex::new(Shown { bar, step: "", began: now, last_line: now }))))
    }

    /// Reports the present step, like `reading blobs`, and how far it is.
    pub fn set(&self, step: &'static str, done: Done) {
        let Some(shown) = &self.0 else { return };
        let (position, total) = done.numbers();
        let mut shown = shown.lock();
        if shown.step != step {
            (shown.step, shown.began) = (step, Instant::now());
        }
        let (bar, text) = (shown.bar.clone(), describe(done, shown.began.elapsed()));
        let is_due = shown.last_line.elapsed() >= LINE_INTERVAL;
        if is_due {
            shown.last_line = Instant::now();
        }
        drop(shown);
        if bar.is_hidden() {
            // Progress is only informative, so errors are ignored.
            _ = is_due.then(|| writeln!(std::io::stderr(), "{step}{}{text}", if text.is_empty() { "" } else { ": " }));
            return;
        }
        let template = if total > 0 { "{prefix} [{wide_bar}] {msg}" } else { "{spinner} {prefix} {msg}" };
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
        bar.set_style(style.progress_chars("=> ").tick_chars(r"-\|/ "));
        if bar.prefix() != step {
            bar.set_message("");
            bar.set_prefix(step);
            bar.enable_steady_tick(TICK);
        }
        bar.update(|state| {
            state.set_len(total);
            state.set_pos(position);
        });
        bar.set_message(text);
    }

    /// Reports the state of a verification.
    pub fn verification(&self, seen: &Verification) {
        match seen.phase.as_str() {
            "blobs" if seen.hash => self.set("reading blobs", Done::Bytes(seen.bytes, seen.bytes_all)),
            "blobs" => self.set("looking for blobs", Done::Items(seen.blobs, seen.blobs_all, "blob")),
            "store" => self.set("listing the store", Done::Items(seen.keys, 0, "object")),
            "backups" => self.set("reading the metadata backups", Done::Unknown),
            "copy" => self.set("checking the second store", Done::Unknown),
            _ => self.set("checking the metadata", Done::Unknown),
        }
    }
}

impl Done {
    /// Content that is added during the work raises the total.
    fn numbers(self) -> (u64, u64) {
        match self {
            Self::Bytes(done, 0) | Self::Items(done, 0, _) => (done, 0),
            Self::Bytes(done, total) | Self::Items(done, total, _) => (done, total.max(done)),
            Self::Unknown => (0, 0),
        }
    }
}

/// For example `25%, 1.0 GB of 4.0 GB, 3 minutes left`.
fn describe(done: Done, elapsed: Duration) -> String {
    let (position, total) = done.numbers();
    let amount = match done {
        Done::Bytes(..) if total == 0 => return words::size(position),
        Done::Items(.., noun) if total == 0 => return words::count(position, noun),
        Done::Bytes(..) => format!("{} of {}", words::size(position), words::size(total)),
        Done::Items(.., noun) => format!("{} of {}", words::number(position), words::count(total, noun)),
        Done::Unknown => return String::new(),
    };
    let left = (elapsed.as_millis() * u128::from(total - position)).checked_div(position.into());
    let left = left.filter(|_| elapsed >= Duration::from_secs(1)).and_then(|ms| u64::try_from(ms).ok());
    let left = left.map(|ms| format!(", {} left", words::duration(ms))).unwrap_or_default();
    format!("{}%, {amount}{left}", u128::from(position) * 100 / u128::from(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_speed_so_far() {
        for (done, seconds, text) in [
            (Done::Bytes(1_000_000, 4_000_000), 60, "25%, 1.0 MB of 4.0 MB, 3 minutes left"),
            (Done::Bytes(0, 4_000), 60, "0%, 0 B of 4.0 kB"),
            (Done::Items(1, 2, "blob"), 0, "50%, 1 of 2 blobs"),
            (Done::Items(3, 2, "blob"), 9, "100%, 3 of 3 blobs, 0 seconds left"),
            (Done::Items(1_200, 0, "object"), 9, "1,200 objects"),
        ] {
            assert_eq!(describe(done, Duration::from_secs(seconds)), text);
        }
    }
}
