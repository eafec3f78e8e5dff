//! Access log. Every response is logged as a structured event, or as a line in Apache's combined format that other programs can
//! read. Only the path of a request target is logged, because the query can contain secrets.

use flotilla_base::{config, telemetry::LogWriter};
use flotilla_metadata::clock;
use http::{HeaderName, Version, header, request::Parts};
use std::{borrow::Cow, fmt::Write as _, io::Write as _, net::IpAddr, time::Duration};
use tracing::{Level, event};

/// Status of requests whose client disconnected before the response.
pub(super) const CLIENT_GONE: u16 = 499;

/// Destination of the access log.
#[derive(Clone)]
pub(crate) enum AccessLog {
    /// No access log.
    Off,
    /// Events in the process's log, with the target `access`.
    Structured,
    /// Lines in the combined format.
    Combined(LogWriter),
}

impl AccessLog {
    /// Opens the configured log. Lines go to stdout, as in registry:2.
    ///
    /// # Errors
    /// If the thread that writes lines cannot be started.
    pub(crate) fn open(config: config::AccessLog) -> std::io::Result<Self> {
        Ok(match config {
            config::AccessLog::Off => Self::Off,
            config::AccessLog::Structured => Self::Structured,
            config::AccessLog::Combined => Self::Combined(LogWriter::start(std::io::stdout())?),
        })
    }

    /// Waits until all logged lines are written, but not longer than `limit`.
    pub(crate) fn flush(&self, limit: Duration) {
        if let Self::Combined(writer) = self {
            writer.flush(limit);
        }
    }

    pub(super) fn note(&self, entry: &Entry<'_>) {
        match self {
            Self::Off => {}
            Self::Structured => entry.event(),
            Self::Combined(writer) => {
                // If the writer's queue is full, the line is dropped and counted.
                let _ = writer.clone().write_all(entry.combined(clock::wall_ms()).as_bytes());
            }
        }
    }
}

/// A response with its request.
pub(super) struct Entry<'a> {
    pub(super) id: &'a str,
    pub(super) head: &'a Parts,
    pub(super) client: Option<IpAddr>,
    pub(super) user: Option<&'a str>,
    pub(super) status: u16,
    pub(super) bytes: u64,
    pub(super) took: Duration,
}

impl Entry<'_> {
    fn event(&self) {
        let agent = self.head.headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
        let micros = u64::try_from(self.took.as_micros()).unwrap_or(u64::MAX);
        event!(
            target: "access",
            Level::INFO,
            request.id = %self.id,
            client.address = self.client.map(tracing::field::display),
            user.name = self.user,
            http.method = %self.head.method,
            http.path = %shown(self.head.uri.path()),
            http.status = self.status,
            http.bytes = self.bytes,
            http.agent = agent,
            micros,
            "answered"
        );
    }

    fn combined(&self, now_ms: u64) -> String {
        let mut line = String::with_capacity(256);
        match self.client {
            Some(client) => line.push_str(&client.to_string()),
            None => line.push('-'),
        }
        line.push_str(" - ");
        match self.user.filter(|user| !user.is_empty()) {
            // The user is one word in this format, so spaces are escaped.
            Some(user) => push_escaped(&mut line, user.as_bytes(), b' '),
            None => line.push('-'),
        }
        push_time(&mut line, now_ms);
        push_escaped(&mut line, self.head.method.as_str().as_bytes(), b' ');
        line.push(' ');
        push_escaped(&mut line, self.head.uri.path().as_bytes(), b' ');
        let version = match self.head.version {
            Version::HTTP_10 => "HTTP/1.0",
            Version::HTTP_2 => "HTTP/2.0",
            _ => "HTTP/1.1",
        };
        // Writing to a `String` cannot fail.
        let _ = write!(line, " {version}\" {} {}", self.status, self.bytes);
        for name in [header::REFERER, header::USER_AGENT] {
            line.push_str(" \"");
            push_escaped(&mut line, self.field(&name), 0);
            line.push('"');
        }
        line.push('\n');
        line
    }

    fn field(&self, name: &HeaderName) -> &[u8] {
        let value = self.head.headers.get(name).map(|value| value.as_bytes()).filter(|value| !value.is_empty());
        // The query of the referring page is not logged either.
        let end = |value: &[u8]| value.iter().position(|byte| *name == header::REFERER && *byte == b'?');
        value.map_or(b"-", |value| &value[..end(value).unwrap_or(value.len())])
    }
}

/// Appends `text`. Escapes the byte `also` and everything that could end a quoted string or a line, or control a terminal.
fn push_escaped(line: &mut String, text: &[u8], also: u8) {
    for &byte in text {
        match byte {
            b'"' | b'\\' => {
                line.push('\\');
                line.push(char::from(byte));
            }
            b' '..=b'~' if byte != also => line.push(char::from(byte)),
            _ => {
                let _ = write!(line, "\\x{byte:02x}");
            }
        }
    }
}

/// Appends the time, for example ` [21/Nov/2026:10:55:27 +0000] "`.
fn push_time(line: &mut String, unix_ms: u64) {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let time = clock::rfc3339(unix_ms);
    let month = time[5..7].parse().map_or("", |month: usize| MONTHS[month - 1]);
    let _ = write!(line, " [{}/{month}/{}:{} +0000] \"", &time[8..10], &time[..4], &time[11..19]);
}

/// A path for the log. Characters that could control a terminal are escaped.
fn shown(path: &str) -> Cow<'_, str> {
    match path.is_ascii() {
        true => Cow::Borrowed(path),
        false => Cow::Owned(path.escape_default().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn line(request: http::request::Builder, user: Option<&str>) -> String {
        let (head, ()) = request.body(()).unwrap().into_parts();
        let client = Some("2001:db8::1".parse().unwrap());
        let entry = Entry { id: "1", head: &head, client, user, status: 200, bytes: 17, took: Duration::ZERO };
        entry.combined(1_795_258_527_000)
    }

    #[test]
    fn a_line_is_apaches_and_has_no_query() {
        let request = Request::get("/v2/a/tags/list?_state=hush&n=1")
            .header("user-agent", "docker/27.0")
            .header("referer", "https://ui/?token=hush");
        let expected = "2001:db8::1 - ann [21/Nov/2026:10:55:27 +0000] \"GET /v2/a/tags/list HTTP/1.1\" 200 17 \
                        \"https://ui/\" \"docker/27.0\"\n";
        assert_eq!(line(request, Some("ann")), expected);
        let bare = line(Request::get("/"), None);
        assert_eq!(bare, "2001:db8::1 - - [21/Nov/2026:10:55:27 +0000] \"GET / HTTP/1.1\" 200 17 \"-\" \"-\"\n");
    }

    #[test]
    fn no_header_and_no_name_makes_a_line_of_its_own() {
        let agent = http::HeaderValue::from_bytes(b"x\" 200 1\xff\t\\\x1b")
            .unwrap_or_else(|_| http::HeaderValue::from_bytes(b"x\" 200 1\xff\t\\").unwrap());
        let request = Request::get("/a\"b\\c").header("user-agent", agent).header("referer", "\"\"");
        let line = line(request, Some("a b\"\n\u{e9}\u{1b}[2J"));
        assert!(line.contains(" - a\\x20b\\\"\\x0a\\xc3\\xa9\\x1b[2J ["), "{line}");
        assert!(line.contains("\"x\\\" 200 1\\xff\\x09\\\\\"\n"), "{line}");
        assert!(line.contains(" \"\\\"\\\"\" "), "{line}");
        assert_eq!(line.matches('\n').count(), 1);
        assert!(line.trim_end().bytes().all(|byte| matches!(byte, b' '..=b'~')), "{line}");
    }

    #[test]
    fn days_are_counted_through_leap_years() {
        for (seconds, expected) in [
            (0_u64, " [01/Jan/1970:00:00:00 +0000] \""),
            (951_782_400, " [29/Feb/2000:00:00:00 +0000] \""),
            (951_868_800, " [01/Mar/2000:00:00:00 +0000] \""),
            (1_709_164_800, " [29/Feb/2024:00:00:00 +0000] \""),
            (1_767_225_599, " [31/Dec/2025:23:59:59 +0000] \""),
            (4_107_542_400, " [01/Mar/2100:00:00:00 +0000] \""),
        ] {
            let mut text = String::new();
            push_time(&mut text, seconds * 1_000);
            assert_eq!(text, expected);
        }
    }
}
