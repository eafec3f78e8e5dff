//! Output for people, and errors.

pub(crate) use flotilla_client::words::{count, short, size};

use crate::connection;
use flotilla_client::{admin, text::visible, words};
use flotilla_proto::{
    admin::{Actor, Change, Refused},
    browse::Stamp,
    oci::ErrorCode,
    time,
};
use serde_json::json;
use std::{
    io::Write,
    process::ExitCode,
    sync::OnceLock,
    time::{SystemTime, UNIX_EPOCH},
};

/// Exit code for wrong arguments, as in clap.
const USAGE: u8 = 2;
/// A wider cell of a table moves only the rest of its own row.
const WIDTH_MAX: usize = 80;

static WANTS_JSON: OnceLock<()> = OnceLock::new();

/// Arguments that do not fit together.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Usage(pub(crate) String);

/// Failure to write to standard output.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output")]
struct Unwritten(#[source] std::io::Error);

/// Prints a line. Control characters and line breaks in it are escaped, because it may contain names and reasons of other people.
pub(crate) fn line(text: &str) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{}", visible(text)).map_err(Unwritten)?)
}

/// Prints a document that people save, unchanged.
pub(crate) fn raw(text: &str) -> anyhow::Result<()> {
    Ok(std::io::stdout().write_all(text.as_bytes()).map_err(Unwritten)?)
}

/// Prints several lines that this program has made.
pub(crate) fn page(text: &str) -> anyhow::Result<()> {
    text.lines().try_for_each(line)
}

/// Prints a line on standard error, escaped as by [`line()`].
pub(crate) fn complain(text: &str) {
    // If standard error fails, there is no other way to report it.
    let _ = writeln!(std::io::stderr(), "flotillactl: {}", visible(text));
}

/// Prints a line for each item, with `before` in front of it.
pub(crate) fn lines(before: &str, items: &[String]) -> anyhow::Result<()> {
    items.iter().try_for_each(|item| line(&format!("{before}{item}")))
}

/// True if a reader like `head` has all that it wants.
pub(crate) fn is_unread(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|Unwritten(cause)| cause.kind() == std::io::ErrorKind::BrokenPipe)
}

/// Prints an error on standard error, and returns its exit code: usually `code`.
pub(crate) fn failed(error: &anyhow::Error, code: ExitCode) -> ExitCode {
    if is_unread(error) {
        return ExitCode::SUCCESS;
    }
    if WANTS_JSON.get().is_some() {
        let json = json!({"errors": [{"code": code_of(error), "message": describe(error)}]});
        let _ = writeln!(std::io::stderr(), "{}", visible(&json.to_string()));
    } else {
        complain(&describe(error));
    }
    if error.is::<Usage>() { ExitCode::from(USAGE) } else { code }
}

/// The code of an error for `--json`: that of the registry, if it has answered.
fn code_of(error: &anyhow::Error) -> &str {
    match error.chain().find_map(|cause| cause.downcast_ref()) {
        Some(admin::Error::Refused { code, .. }) => code,
        Some(admin::Error::Unreachable { .. } | admin::Error::Port { .. } | admin::Error::Broken(_)) => {
            ErrorCode::Unavailable.as_str()
        }
        _ if error.is::<Usage>() => ErrorCode::Invalid.as_str(),
        _ => match error.downcast_ref::<Refused>() {
            Some(refusal) => refusal.status_and_code().1.as_str(),
            None => ErrorCode::Unknown.as_str(),
        },
    }
}

/// Makes [`failed`] print JSON.
pub(crate) fn use_json_for_errors() {
    WANTS_JSON.get_or_init(|| ());
}

/// An error with its causes.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    let mut parts = Vec::new();
    for cause in error.chain() {
        let explained = cause.downcast_ref().and_then(connection::explain);
        let is_last = explained.is_some();
        parts.push(explained.unwrap_or_else(|| cause.to_string()));
        if is_last {
            break;
        }
    }
    parts.join(": ")
}

/// A table that is printed in parts. Its columns are as wide as their widest cell so far.
pub(crate) struct Table<const N: usize> {
    head: Option<[&'static str; N]>,
    widths: [usize; N],
}

impl<const N: usize> Table<N> {
    pub(crate) fn new(head: [&'static str; N]) -> Self {
        Self { head: Some(head), widths: [0; N] }
    }

    /// Prints rows, and the head before the first one.
    pub(crate) fn print(&mut self, rows: impl IntoIterator<Item = [String; N]>) -> anyhow::Result<()> {
        let mut rows = Vec::from_iter(rows);
        if let Some(head) = self.head.take_if(|_| !rows.is_empty()) {
            rows.insert(0, head.map(str::to_owned));
        }
        for (column, width) in self.widths.iter_mut().enumerate() {
            *width = rows
                .iter()
                .map(|row| row[column].chars().count())
                .filter(|cell| *cell <= WIDTH_MAX)
                .fold(*width, usize::max);
        }
        rows.iter().try_for_each(|row| {
            let cells: String = row.iter().zip(self.widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
            line(cells.trim_end())
        })
    }
}

/// Formats the person or component that made a change.
pub(crate) fn actor(Actor { kind, name }: &Actor) -> String {
    match kind.as_str() {
        "user" => name.clone(),
        "anonymous" => "an anonymous client".to_owned(),
        "operator" => format!("an operator ({name})"),
        "collection" => "garbage collection".to_owned(),
        "adoption" => "a client of registry:2".to_owned(),
        "retention" => "retention".to_owned(),
        "cache" => "the pull-through cache".to_owned(),
        _ => "an unknown client".to_owned(),
    }
}

/// For example `2 hours ago by ann`.
pub(crate) fn change(Change { by, time }: &Change) -> String {
    format!("{} by {}", time::parse(time).map_or_else(|| time.clone(), ago), actor(by))
}

/// For example `2 hours ago by ann`.
pub(crate) fn stamp(stamp: &Stamp) -> String {
    format!("{}{}", ago(stamp.at.0), stamp.author().map(|by| format!(" by {by}")).unwrap_or_default())
}

/// Formats Unix milliseconds as an age.
pub(crate) fn ago(at: u64) -> String {
    words::ago(at, now())
}

/// Formats Unix milliseconds as the time that is left until then.
pub(crate) fn left(until: u64) -> String {
    words::duration(until.saturating_sub(now()))
}

/// The time in Unix milliseconds.
#[expect(clippy::disallowed_methods, reason = "only for display")]
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX)
}

/// Formats milliseconds as a duration.
pub(crate) fn duration(ms: u64) -> String {
    if (1..1_000).contains(&ms) { format!("{ms} ms") } else { words::duration(ms) }
}
