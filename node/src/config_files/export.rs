//! Writes the files of a state. They have no versions, times or secrets, so equal settings give equal bytes in any cluster.

use super::{POLICY_FILE, ROBOTS_FILE, remotes_file, team_file, teams_with_settings, webhooks::DeclaredWebhook};
use crate::{
    auth::{declared::policy_file, document::Document, robots::DeclaredRobot},
    remotes,
};
use flotilla_metadata::View;
use flotilla_proto::{admin::configuration::Files, wire::metadata as wire};
use serde::Serialize;
use std::collections::BTreeMap;

/// The part of a team's file that follows its settings.
#[derive(Default, Serialize)]
struct Accounts {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    robots: BTreeMap<String, DeclaredRobot>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    webhooks: BTreeMap<String, DeclaredWebhook>,
}

/// `policy` is the one in force, or else the rules of the configuration. Blocks.
pub(crate) fn export(view: &View, policy: wire::Policy) -> anyhow::Result<Files> {
    let mut teams: BTreeMap<String, Accounts> =
        teams_with_settings(view)?.into_iter().map(|name| (name, Accounts::default())).collect();
    let mut registry_robots = BTreeMap::new();
    for (full_name, record) in view.robots()? {
        let robot = DeclaredRobot::of(&record, policy.secret_life_ms)?;
        match full_name.split_once('/') {
            Some((team, name)) => teams.entry(team.to_owned()).or_default().robots.insert(name.to_owned(), robot),
            None => registry_robots.insert(full_name, robot),
        };
    }
    for (team, name, record) in view.webhooks(None)? {
        teams.entry(team).or_default().webhooks.insert(name, DeclaredWebhook::of(&record.target.unwrap_or_default()));
    }

    let mut files = Files::from([(POLICY_FILE.to_owned(), policy_file(policy))]);
    for (name, accounts) in teams {
        let mut text = Document::of_namespace(&name, view.document(&name)?).write();
        if !accounts.robots.is_empty() || !accounts.webhooks.is_empty() {
            text += &serde_yaml_ng::to_string(&accounts)?;
        }
        files.insert(team_file(&name), text);
    }
    if !registry_robots.is_empty() {
        files.insert(ROBOTS_FILE.to_owned(), serde_yaml_ng::to_string(&registry_robots)?);
    }
    for kind in remotes::KINDS {
        let entries = Vec::from_iter(view.remotes(kind)?.values().map(remotes::settings_of));
        if !entries.is_empty() {
            files.insert(remotes_file(kind).to_owned(), serde_yaml_ng::to_string(&entries)?);
        }
    }
    Ok(files)
}
