//! Section `log`.

use crate::config::{
    key::{Key, ignored, section},
    kind::{Kind, Wrong, choice, wrong},
    load::Loader,
};
use serde_json::{Map, Value};

section! {
    /// Section `log`.
    #[derive(Clone, Debug)]
    pub struct Log {
        /// Log level: `error`, `warn`, `info` or `debug`. Except at `debug`, a repeated warning from the Raft library
        /// is logged at most once a minute.
        "log.level", "info";
        /// Log format: `text`, or `json` for one JSON object per line. `logstash` is an alias for `json`.
        formatter: Formatter = "log.formatter", "text";
        /// Disables the access log, which records HTTP requests.
        "log.accesslog.disabled", "false";
        /// Access log format. `structured` logs requests like any other log event. `combined` writes them to standard
        /// output in the Apache combined log format.
        "log.accesslog.formatter", "structured";
        /// Map of additional fields to include in every log line.
        "log.fields";
        /// Deprecated alias for `log.level`. It is used only if `log.level` is not set.
        "loglevel", "info";
        fn(loader) {
            /// `log.level`
            level: Level = loader.level();
            /// `log.accesslog`
            access_log: AccessLog = loader.access_log();
            /// `log.fields`: extra fields of every log line
            fields: Vec<(String, Value)> = loader.read::<Fields>("log.fields").0;
        }
    }
}

pub(in crate::config) const KEYS: &[Key] = &[
    ignored("log.hooks", "mail from log hooks is not supported; define alerts on the metrics"),
    ignored("log.reportcaller", "every log line contains its module"),
];

/// Lowest severity that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Level {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl Level {
    /// Name in the configuration and in log lines.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

impl Kind for Level {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let all = [Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace].map(|level| (level.name(), level));
        match value.as_str().map(str::to_ascii_lowercase).as_deref() {
            Some("warning") => Ok(Self::Warn),
            Some("fatal" | "panic") => Ok(Self::Error),
            _ => choice(value, &all),
        }
    }

    fn effective(&self) -> Option<Value> {
        Some(self.name().into())
    }
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Formatter {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Kind for Formatter {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        choice(value, &[("text", Self::Text), ("json", Self::Json), ("logstash", Self::Json)])
    }
}

/// Format of the access log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessLog {
    /// Requests are not logged.
    Off,
    /// A normal log event per request.
    Structured,
    /// A line in Apache's combined format on stdout per request.
    Combined,
}

impl Kind for AccessLog {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        choice(value, &[("structured", Self::Structured), ("combined", Self::Combined)])
    }
}

/// Fields that every log line has.
const OWN_FIELDS: [&str; 4] = ["timestamp", "level", "target", "message"];

/// Extra fields. As in registry:2, a name that every log line already uses becomes `fields.<name>`.
struct Fields(Vec<(String, Value)>);

impl Kind for Fields {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let none = Map::new();
        let map = match value {
            Value::Null => &none,
            Value::Object(map) => map,
            _ => return Err(wrong("expected a map", "write names and values below it")),
        };
        let name = |name: &String| match OWN_FIELDS.contains(&name.as_str()) {
            true => format!("fields.{name}"),
            false => name.clone(),
        };
        Ok(Self(map.iter().map(|(key, value)| (name(key), value.clone())).collect()))
    }
}

impl Loader {
    fn level(&self) -> Level {
        let is_old = !self.is_written("log.level") && self.is_written("loglevel");
        let level: Level = self.read(if is_old { "loglevel" } else { "log.level" });
        if is_old {
            self.uses("log.level", level.name(), Some("loglevel"));
        }
        if self.set("loglevel").is_some() {
            self.notice("loglevel", "is deprecated: use log.level");
        }
        self.has_no_effect("loglevel");
        level
    }

    fn access_log(&self) -> AccessLog {
        let format = self.read("log.accesslog.formatter");
        if self.read("log.accesslog.disabled") { AccessLog::Off } else { format }
    }
}
