//! The last step of a log line: control characters are escaped, and the fields of `log.fields` are added.

use crate::config::{Formatter, Log};
use flotilla_client::text::visible;
use std::{
    borrow::Cow,
    fmt::Write as _,
    io::{self, Write},
    sync::Arc,
};
use tracing_subscriber::fmt::MakeWriter;

/// Writer that adds the fields to each line. Cheap to clone.
#[derive(Clone)]
pub(super) struct Labelled<W> {
    to: W,
    formatter: Formatter,
    /// Inserted after the opening brace of a JSON line, or before the line break of a text line.
    fields: Arc<str>,
}

impl<W> Labelled<W> {
    pub(super) fn new(to: W, log: &Log) -> Self {
        let mut fields = String::new();
        for (name, value) in &log.fields {
            // Writing to a string cannot fail.
            let _ = match (log.formatter, value.as_str()) {
                (Formatter::Json, _) => write!(fields, "{}:{value},", serde_json::Value::from(name.as_str())),
                (Formatter::Text, Some(text)) if plain(text) => write!(fields, " {name}={text}"),
                (Formatter::Text, _) => write!(fields, " {name}={value}"),
            };
        }
        Self { to, formatter: log.formatter, fields: fields.into() }
    }
}

fn plain(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic() && c != '"' && c != '=')
}

impl<W: Write> Write for Labelled<W> {
    /// `line` must be a whole line.
    fn write(&mut self, whole: &[u8]) -> io::Result<usize> {
        // Names and reasons of other people must neither begin a line nor control a terminal.
        let text = String::from_utf8_lossy(whole.strip_suffix(b"\n").unwrap_or(whole));
        let escaped = match visible(&text) {
            Cow::Borrowed(_) => None,
            Cow::Owned(text) => Some(text + "\n"),
        };
        let line = escaped.as_ref().map_or(whole, String::as_bytes);
        let fields = self.fields.as_bytes();
        let labelled = match self.formatter {
            _ if fields.is_empty() => None,
            Formatter::Json => line.strip_prefix(b"{").map(|rest| [b"{".as_slice(), fields, rest].concat()),
            Formatter::Text => line.strip_suffix(b"\n").map(|text| [text, fields, b"\n".as_slice()].concat()),
        };
        self.to.write_all(labelled.as_deref().unwrap_or(line))?;
        Ok(whole.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

impl<'a, W: Write + Clone + 'a> MakeWriter<'a> for Labelled<W> {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::AccessLog;
    use serde_json::json;

    fn written(formatter: Formatter, fields: &[(&str, serde_json::Value)], line: &str) -> String {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        let log = Log { level: crate::config::Level::Info, formatter, access_log: AccessLog::Off, fields };
        let mut to = Labelled::new(Vec::new(), &log);
        assert_eq!(to.write(line.as_bytes()).unwrap(), line.len());
        String::from_utf8(to.to).unwrap()
    }

    #[test]
    fn every_line_carries_the_fields_and_json_stays_json() {
        let fields = [("service", json!("registry")), ("zone", json!("a \"b\"")), ("rack", json!({"row": 1}))];
        let line = written(Formatter::Json, &fields, "{\"message\":\"x\"}\n");
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read, json!({"service": "registry", "zone": "a \"b\"", "rack": {"row": 1}, "message": "x"}));
        assert!(line.ends_with("}\n"));
        let line = written(Formatter::Text, &fields, "INFO {x}\n");
        assert_eq!(line, "INFO {x} service=registry zone=\"a \\\"b\\\"\" rack={\"row\":1}\n");
    }

    #[test]
    fn one_event_is_one_line() {
        assert_eq!(written(Formatter::Text, &[], "INFO a\nb\x1b[2K\n"), "INFO a\\nb\\u001b[2K\n");
    }

    #[test]
    fn without_fields_a_line_is_what_it_was() {
        for formatter in [Formatter::Json, Formatter::Text] {
            assert_eq!(written(formatter, &[], "{\"message\":\"x\"}\n"), "{\"message\":\"x\"}\n");
        }
    }
}
