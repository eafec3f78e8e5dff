//! Upstreams and replication rules that are set through the API, and stored in the replicated state.
//!
//! They have the same keys as in the configuration file, and each node adds them to the configuration that it has read from its file
//! ([`merge`]). Admins are not root on the nodes, so they cannot name a file or a program. A record has one password,
//! which is for its own URL, so the alternatives of an upstream are anonymous.

use crate::proxy;
use flotilla_base::config::{Config, ReplicationRule, Upstream};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{
    admin::remotes::RemoteSettings,
    metadata::secret::is_erased,
    wire::metadata::{self as wire, RemoteKind},
};
use serde_json::{Value, json};
use std::fmt;

pub(crate) const KINDS: [RemoteKind; 2] = [RemoteKind::Upstream, RemoteKind::ReplicationRule];

/// Largest settings, and longest password, in bytes.
const BYTES_MAX: usize = 16 << 10;
/// The keys that decide who receives the password. Whoever chooses the CA can pose as the server.
const RECEIVER_KEYS: [&str; 6] = ["remoteurl", "to", "from", "username", "trustedhosts", "ca"];
const LOGIN_KEYS: [&str; 4] = ["username", "password", "passwordfile", "exec"];

pub(crate) fn noun(kind: RemoteKind) -> &'static str {
    match kind {
        RemoteKind::Upstream => "upstream",
        RemoteKind::ReplicationRule => "replication rule",
    }
}

/// Valid settings of an upstream or a replication rule.
pub(crate) struct CheckedRemote {
    pub(crate) kind: RemoteKind,
    pub(crate) name: String,
    pub(crate) settings: RemoteSettings,
}

/// The reason why a change cannot be stored.
pub(crate) enum PasswordProblem {
    Missing,
    Invalid(&'static str),
}

impl CheckedRemote {
    /// Fails with the problem.
    pub(crate) fn new(kind: RemoteKind, mut settings: RemoteSettings) -> Result<Self, String> {
        if settings.contains_key("password") {
            return Err("a password does not belong in the settings: pass it as a secret".to_owned());
        }
        if let Some(key) = ["passwordfile", "exec"].into_iter().find(|key| settings.contains_key(*key)) {
            return Err(format!("only the configuration file of a node can have `{key}`"));
        }
        let alternatives = settings.get("alternatives").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        if alternatives.iter().any(|alternative| LOGIN_KEYS.iter().any(|key| alternative.get(*key).is_some())) {
            return Err("only the configuration file of a node can have credentials for an alternative".to_owned());
        }
        let entry = json!(settings);
        if entry.to_string().len() > BYTES_MAX {
            return Err("the settings are larger than 16 KiB".to_owned());
        }

        let remote = match kind {
            RemoteKind::Upstream => Upstream::read(&entry)?,
            RemoteKind::ReplicationRule => ReplicationRule::read(&entry)?.remote,
        };
        if remote.endpoints().any(|endpoint| endpoint.ca_file().is_some()) {
            return Err("only the configuration file of a node can name a file in `ca`: use the PEM text".to_owned());
        }

        let name = remote.name;
        settings.insert("name".to_owned(), name.clone().into());
        Ok(Self { kind, name, settings })
    }

    /// The step that stores it in place of the record `before`; `None` if nothing would change.
    pub(crate) fn step(
        &self,
        password: Option<&str>,
        before: Option<&wire::Remote>,
    ) -> Result<Option<wire::SetRemote>, PasswordProblem> {
        let password = match (self.settings.contains_key("username"), password) {
            (false, None) => Vec::new().into(),
            (false, Some(_)) => return Err(PasswordProblem::Invalid("a password needs `username`")),
            (true, Some(password)) if password.is_empty() || password.len() > BYTES_MAX => {
                return Err(PasswordProblem::Invalid("a password has 1 to 16,384 bytes"));
            }
            (true, Some(password)) => password.to_owned().into(),
            // Otherwise an admin could read a stored password by sending it to another host.
            (true, None) => {
                match before.filter(|before| self.has_same_receiver(before) && !is_erased(&before.password)) {
                    Some(before) => before.password.clone(),
                    None => return Err(PasswordProblem::Missing),
                }
            }
        };

        let expected_revision = before.map_or(0, |before| before.revision);
        let remote = wire::Remote { revision: expected_revision, settings: json!(self.settings).to_string(), password };
        Ok((before != Some(&remote)).then(|| wire::SetRemote {
            kind: self.kind.into(),
            name: self.name.clone(),
            expected_revision,
            remote: Some(remote),
        }))
    }

    fn has_same_receiver(&self, stored: &wire::Remote) -> bool {
        let stored = settings_of(stored);
        RECEIVER_KEYS.into_iter().all(|key| stored.get(key) == self.settings.get(key))
    }
}

pub(crate) fn settings_of(record: &wire::Remote) -> RemoteSettings {
    serde_json::from_str(&record.settings).unwrap_or_default()
}

pub(crate) fn deletion(kind: RemoteKind, name: &str, record: &wire::Remote) -> wire::SetRemote {
    wire::SetRemote { kind: kind.into(), name: name.to_owned(), expected_revision: record.revision, remote: None }
}

/// A stored upstream or rule that does not work as it was set.
#[derive(Clone, PartialEq)]
pub(crate) struct RemoteProblem {
    pub(crate) kind: RemoteKind,
    pub(crate) name: String,
    pub(crate) text: String,
}

impl fmt::Display for RemoteProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", noun(self.kind), self.name, self.text)
    }
}

/// The configuration of the file with the upstreams and rules of the state. If both have a name, the file counts.
pub(crate) fn merge(file: &Config, view: &View) -> Result<(Config, Vec<RemoteProblem>), metadata::Error> {
    let mut config = file.clone();
    let mut problems = Vec::new();
    for kind in KINDS {
        for (name, record) in view.remotes(kind)? {
            let mut report = |text: String| problems.push(RemoteProblem { kind, name: name.clone(), text });
            let mut settings = settings_of(&record);
            if !is_erased(&record.password) {
                settings.insert("password".to_owned(), String::from_utf8_lossy(&record.password).into());
            } else if settings.remove("username").is_some() {
                // It goes on without a login, so that nobody can push under the name of an upstream.
                report("the metadata backup has no passwords, so a restore has lost this one: set it again".to_owned());
            }
            add(&mut config, kind, &json!(settings)).unwrap_or_else(report);
        }
    }
    Ok((config, problems))
}

fn add(config: &mut Config, kind: RemoteKind, entry: &Value) -> Result<(), String> {
    match kind {
        RemoteKind::Upstream => config.add_upstream(Upstream::read(entry)?),
        RemoteKind::ReplicationRule => config.add_replication_rule(ReplicationRule::read(entry)?),
    }
}

/// The problems that a change of the state would cause on a node with this file. Blocks.
pub(crate) fn new_problems(file: &Config, before: &View, after: &View) -> Result<Vec<RemoteProblem>, metadata::Error> {
    let (present, known) = merge(file, before)?;
    let (next, mut problems) = merge(file, after)?;
    problems.retain(|problem| !known.contains(problem));

    // Each new upstream is tried alone, to learn which of them takes the names of pushed repositories.
    for upstream in next.proxy.iter().flat_map(|proxy| &proxy.upstreams) {
        let mut with_it = present.clone();
        if with_it.add_upstream(upstream.clone()).is_ok()
            && let Err(error) = proxy::check_reload(present.proxy.as_ref(), with_it.proxy.as_ref(), before)
        {
            problems.push(RemoteProblem {
                kind: RemoteKind::Upstream,
                name: upstream.name.clone(),
                text: format!("{error:#}"),
            });
        }
    }
    Ok(problems)
}
