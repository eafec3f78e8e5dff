//! Sections `auth.ldap` and `auth.oidc`: the parts that they share.

use crate::config::{WorkloadSource, load::Loader, value};
use std::{fmt, path::PathBuf, time::Duration};

const SPAN_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// A password with which the nodes identify themselves.
#[derive(Clone)]
pub enum Secret {
    /// Written in the configuration.
    Text(String),
    /// In a file, which is read for each use.
    File(PathBuf),
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("***"),
            Self::File(path) => path.fmt(f),
        }
    }
}

impl Loader {
    /// The secret at one of two keys.
    pub(super) fn secret(&self, text: &'static str, file: &'static str) -> Option<Secret> {
        let (written, path): (Option<String>, Option<PathBuf>) = (self.read(text), self.read(file));
        if written.is_some() && path.is_some() {
            self.mistake(file, format!("`{text}` is set, too"), "remove one of them");
        }
        written.map(Secret::Text).or(path.map(Secret::File))
    }

    /// A duration from a second to a year.
    pub(super) fn span(&self, path: &'static str) -> Duration {
        let span = value::duration(&self.read::<String>(path));
        span.filter(|span| (Duration::from_secs(1)..=SPAN_MAX).contains(span)).unwrap_or_else(|| {
            self.mistake(path, "expected a duration from 1s to 365d", "write it with a unit, like `10m` or `30d`");
            SPAN_MAX
        })
    }

    /// Checks that the `outage` of a section outlasts the time between two reviews.
    pub(super) fn check_outage(&self, section: &str, interval: Duration, outage: Duration) {
        if outage < interval * 2 && !self.has_mistake(&format!("{section}.interval")) {
            let fix = "make it at least twice as long as `interval`";
            self.mistake(&format!("{section}.outage"), "users would be locked out between two lookups", fix);
        }
    }

    /// The value of a key that its section needs, if that is there.
    pub(super) fn required(&self, path: &'static str, fix: &str) -> String {
        let (text, section): (String, _) = (self.read(path), path.rsplit_once('.').unwrap_or_default().0);
        if text.is_empty() && self.get(section).is_some() && !self.has_mistake(path) {
            self.mistake(path, format!("this key is required with `{section}`"), fix);
        }
        text
    }

    /// Checks that these sources of people, each with its section, can be used beside the other sources.
    pub(super) fn check_sources(&self, sso: &[(&str, &String)], workloads: &[WorkloadSource], has_tokens: bool) {
        let mut taken: Vec<&String> = workloads.iter().map(|source| &source.name).collect();
        for (section, name) in sso {
            let path = format!("{section}.name");
            self.check_source_name(&path, name);
            if taken.contains(name) {
                self.mistake(&path, "another source has this name", "give each source its own `name`");
            }
            taken.push(name);
            if has_tokens {
                let fix = format!("remove `auth.token` or `{section}`");
                self.mistake(section, "clients would send their passwords to the server of `auth.token`", fix);
            }
        }
    }
}
