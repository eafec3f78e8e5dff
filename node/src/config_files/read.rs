//! Parses and checks a directory of files, as far as that is possible without the state of a registry.

use super::{
    POLICY_FILE, ROBOTS_FILE, TEAMS_FOLDER,
    lines::{Part, line_of, path_of},
    remotes_file,
    webhooks::DeclaredWebhook,
};
use crate::{
    auth::{
        declared::DeclaredPolicy,
        document::Document,
        robots::{DeclaredRobot, NAMESPACE_ROBOTS_MAX},
    },
    remotes::{self, CheckedRemote},
};
use flotilla_base::config::whole_yaml;
use flotilla_proto::{
    admin::{
        access::ValidationError,
        configuration::{FileMistake, Files},
    },
    metadata::WEBHOOKS_MAX,
    oci::RepositoryName,
    wire::metadata::RemoteKind,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Maximum number of mistakes that are named. Each needs another pass over its file.
const MISTAKES_MAX: usize = 100;

/// The content of a directory without mistakes.
pub(crate) struct Declared {
    pub(super) policy: DeclaredPolicy,
    pub(super) teams: BTreeMap<String, Team>,
    /// Those of all teams and of the registry, by their full names.
    pub(super) robots: BTreeMap<String, DeclaredRobot>,
    /// Each with its position in its file.
    pub(super) remotes: Vec<(usize, CheckedRemote)>,
}

pub(super) struct Team {
    pub(super) settings: Document,
    pub(super) webhooks: BTreeMap<String, DeclaredWebhook>,
    /// True if the file has robots or webhooks.
    pub(super) has_accounts: bool,
}

impl Declared {
    pub(crate) fn teams(&self) -> usize {
        self.teams.len()
    }
}

/// Collects the mistakes of a directory, each with its line.
pub(super) struct Mistakes<'a> {
    files: &'a Files,
    pub(super) found: Vec<FileMistake>,
}

impl<'a> Mistakes<'a> {
    pub(super) fn new(files: &'a Files) -> Self {
        Self { files, found: Vec::new() }
    }

    /// `file` may end in `.yml` where the directory has `.yaml`.
    pub(super) fn add(&mut self, file: &str, path: &[Part<'_>], message: impl ToString) {
        if self.found.len() >= MISTAKES_MAX {
            return;
        }
        let other_ending = || self.files.get_key_value(&format!("{}.yaml", file.strip_suffix(".yml")?));
        let (file, line) = match self.files.get_key_value(file).or_else(other_ending) {
            Some((file, text)) => (file.clone(), line_of(text, path)),
            None => (file.to_owned(), 1),
        };
        self.found.push(FileMistake { file, line, message: message.to_string() });
    }

    pub(super) fn add_all(&mut self, file: &str, mistakes: &[ValidationError]) {
        for mistake in mistakes {
            self.add(file, &path_of(mistake), format!("{}; {}", mistake.problem, mistake.fix));
        }
    }
}

/// Reads all files, or names their mistakes.
pub(crate) fn read(files: &Files) -> Result<Declared, Vec<FileMistake>> {
    let mut reader =
        Reader { mistakes: Mistakes::new(files), teams: BTreeMap::new(), robots: BTreeMap::new(), remotes: Vec::new() };
    let mut policy = None;
    for (written, text) in files {
        let file = written.strip_suffix(".yaml").map_or_else(|| written.clone(), |stem| format!("{stem}.yml"));
        if file != *written && files.contains_key(&file) {
            reader.mistakes.add(written, &[], format!("{file} exists, too: keep only one of them"));
        } else if file == POLICY_FILE {
            let document = Document::read(text).map_err(|mistakes| reader.mistakes.add_all(&file, &mistakes));
            policy = Some(document.map(|document| DeclaredPolicy { document, text: text.clone() }));
        } else {
            reader.other_file(&file, text);
        }
    }

    // With `--prune`, a wrong directory would remove everything.
    let Reader { mut mistakes, teams, robots, remotes } = reader;
    if policy.is_none() {
        mistakes.add(POLICY_FILE, &[], "this file is missing: `flotillactl config export DIR` writes it");
    }
    match policy {
        Some(Ok(policy)) if mistakes.found.is_empty() => Ok(Declared { policy, teams, robots, remotes }),
        _ => Err(mistakes.found),
    }
}

struct Reader<'a> {
    mistakes: Mistakes<'a>,
    teams: BTreeMap<String, Team>,
    robots: BTreeMap<String, DeclaredRobot>,
    remotes: Vec<(usize, CheckedRemote)>,
}

impl Reader<'_> {
    fn other_file(&mut self, file: &str, text: &str) {
        let is_namespace = |name: &&str| !name.contains('/') && name.parse::<RepositoryName>().is_ok();
        let team = file.strip_prefix(TEAMS_FOLDER).and_then(|name| name.strip_suffix(".yml")).filter(is_namespace);
        let remote_kind = remotes::KINDS.into_iter().find(|kind| remotes_file(*kind) == file);
        if team.is_none() && remote_kind.is_none() && file != ROBOTS_FILE {
            let known = "policy.yml, robots.yml, upstreams.yml, replication.yml, and teams/NAMESPACE.yml in lower case";
            return self.mistakes.add(file, &[], format!("unknown file; the directory can have {known}"));
        }

        match (whole_yaml(text), team, remote_kind) {
            (Err((problem, fix)), ..) => self.mistakes.add(file, &[], format!("{problem}; {fix}")),
            (Ok(value), Some(name), _) => self.team(file, name, value),
            (Ok(value), _, Some(kind)) => self.remotes(file, kind, value),
            (Ok(value), None, None) => drop(self.robots(file, None, value)),
        }
    }

    fn team(&mut self, file: &str, name: &str, mut value: Value) {
        let mut take = |key: &str| value.as_object_mut().and_then(|fields| fields.remove(key));
        let (robots, webhooks) = (take("robots"), take("webhooks"));
        if (robots.is_some() || webhooks.is_some()) && value.get("rules").is_none() {
            value["rules"] = json!([]);
        }

        let robot_count = self.robots(file, Some(name), robots.unwrap_or_default());
        let check = |name: &str, webhook: DeclaredWebhook| webhook.checked(name);
        let webhooks = self.entries(file, Some("webhooks"), webhooks.unwrap_or_default(), check);
        for (key, count, limit) in
            [("robots", robot_count, NAMESPACE_ROBOTS_MAX), ("webhooks", webhooks.len(), WEBHOOKS_MAX)]
        {
            if count > limit {
                self.mistakes.add(file, &[Part::Key(key)], format!("a namespace has at most {limit} {key}"));
            }
        }

        match Document::read_value(name, value) {
            Ok(settings) => {
                let has_accounts = robot_count > 0 || !webhooks.is_empty();
                self.teams.insert(name.to_owned(), Team { settings, webhooks, has_accounts });
            }
            Err(mistakes) => self.mistakes.add_all(file, &mistakes),
        }
    }

    /// Returns their number.
    fn robots(&mut self, file: &str, namespace: Option<&str>, value: Value) -> usize {
        let full_name =
            |name: &str| namespace.map_or_else(|| name.to_owned(), |namespace| format!("{namespace}/{name}"));
        let check = |name: &str, robot: DeclaredRobot| {
            if namespace.is_none() && name.contains('/') {
                return Err("the robot of a team belongs in that team's file".to_owned());
            }
            robot.checked(&full_name(name)).map_err(|error| error.to_string())
        };

        let robots = self.entries(file, namespace.map(|_| "robots"), value, check);
        let count = robots.len();
        self.robots.extend(robots.into_iter().map(|(name, robot)| (full_name(&name), robot)));
        count
    }

    /// Reads a map of named entries. It is the value of `key`, or else the whole file.
    fn entries<T: DeserializeOwned>(
        &mut self,
        file: &str,
        key: Option<&str>,
        value: Value,
        check: impl Fn(&str, T) -> Result<T, String>,
    ) -> BTreeMap<String, T> {
        let start = Vec::from_iter(key.map(Part::Key));
        let mut entries = BTreeMap::new();
        match value {
            Value::Null => {}
            Value::Object(fields) => {
                for (name, entry) in fields {
                    let parsed = serde_json::from_value(entry).map_err(|error| error.to_string());
                    match parsed.and_then(|entry| check(&name, entry)) {
                        Ok(entry) => drop(entries.insert(name, entry)),
                        Err(problem) => self.mistakes.add(file, &[&start[..], &[Part::Key(&name)]].concat(), problem),
                    }
                }
            }
            _ => self.mistakes.add(file, &start, "expected a map with the names as its keys"),
        }
        entries
    }

    fn remotes(&mut self, file: &str, kind: RemoteKind, value: Value) {
        let entries = match value {
            Value::Null => Vec::new(),
            Value::Array(entries) => entries,
            _ => return self.mistakes.add(file, &[], "expected a list whose items begin with `- name:`"),
        };
        for (position, entry) in entries.into_iter().enumerate() {
            let settings = serde_json::from_value(entry).map_err(|_| "expected a map".to_owned());
            match settings.and_then(|settings| CheckedRemote::new(kind, settings)) {
                Ok(remote) if self.remotes.iter().any(|(_, other)| other.kind == kind && other.name == remote.name) => {
                    self.mistakes.add(file, &[Part::Item(position)], "an earlier entry has the same name");
                }
                Ok(remote) => self.remotes.push((position, remote)),
                Err(problem) => self.mistakes.add(file, &[Part::Item(position)], problem),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistakes(file: &str, text: &str) -> Vec<String> {
        let files = [("policy.yml", "rules: []"), (file, text)].map(|(file, text)| (file.to_owned(), text.to_owned()));
        read(&files.into()).err().unwrap_or_default().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_mistake_names_its_file_and_its_line() {
        let rule = "  - {repositories: [pay/api], users: [ann], rights: [pull]}\n";
        let wrong_right = format!("# Pay\nrules:\n{rule}{}", rule.replace("pull", "pul"));
        for (file, text, expected) in [
            ("teams/pay.yml", wrong_right.as_str(), "teams/pay.yml:4: unknown right `pul`; did you mean `pull`?"),
            (
                "teams/pay.yaml",
                "owners: [ann]\nqouta: 1GiB\n",
                "teams/pay.yaml:2: unknown key `qouta`; did you mean `quota`?",
            ),
            ("teams/pay.yml", "owners: [ann]\n\nquota: 500\n", "teams/pay.yml:3: expected a size"),
            ("teams/pay.yml", "owners: [ann]\nrobots:\n\tci: {}\n", "teams/pay.yml:3: "),
            (
                "teams/pay.yml",
                "robots:\n  a: {allow: ['pay/**:pull']}\n  b:\n    alow: []\n",
                "teams/pay.yml:3: unknown field `alow`",
            ),
            (
                "teams/pay.yml",
                "robots:\n  a: {allow: ['pay/**:own']}\n",
                "teams/pay.yml:2: only an operator or an admin",
            ),
            (
                "teams/pay.yml",
                "webhooks:\n  a: {origin: 'https://h.test/secret'}\n",
                "teams/pay.yml:2: write only scheme and host",
            ),
            ("teams/pay.yml", "", "teams/pay.yml:1: it has no settings"),
            ("teams/Pay.yml", "owners: [ann]", "teams/Pay.yml:1: unknown file"),
            ("robot.yml", "", "robot.yml:1: unknown file"),
            ("policy.yml", "rules: []\ngroups:\n  a: [ann]\n  b: [$all]\n", "policy.yml:4: `$all` is not a user"),
            (
                "upstreams.yml",
                "- {name: a.test, remoteurl: 'https://a.test'}\n- name: b.test\n  exec: {command: sh}\n",
                "upstreams.yml:2: only the configuration file",
            ),
            ("replication.yml", "\n- {name: a, password: secret}\n", "replication.yml:2: a password does not belong"),
        ] {
            let found = mistakes(file, text);
            assert!(found.len() == 1 && found[0].starts_with(expected), "{text}: {found:?}");
        }
    }
}
