//! The directory of files behind `flotillactl config`: the policy, one file for each team, robots, upstreams and replication rules.
//!
//! `read` parses and checks the files without any state, and `lines` finds the line of a mistake. `plan` compares them with the
//! state, and yields the steps of one log entry, so an apply takes effect as a whole or not at all. `export` writes the files of a
//! state. No file has a secret.

mod export;
mod lines;
mod plan;
mod read;
mod webhooks;

pub(crate) use export::export;
pub(crate) use plan::{PlanInput, Planned, plan};
pub(crate) use read::read;

use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata::RemoteKind};

const POLICY_FILE: &str = "policy.yml";
/// The robots that belong to no namespace.
const ROBOTS_FILE: &str = "robots.yml";
const TEAMS_FOLDER: &str = "teams/";

fn team_file(namespace: &str) -> String {
    format!("{TEAMS_FOLDER}{namespace}.yml")
}

/// The file for the robot with this full name.
fn robot_file(name: &str) -> String {
    namespace_of(name).map_or_else(|| ROBOTS_FILE.to_owned(), team_file)
}

fn remotes_file(kind: RemoteKind) -> &'static str {
    match kind {
        RemoteKind::Upstream => "upstreams.yml",
        RemoteKind::ReplicationRule => "replication.yml",
    }
}

/// The names of the namespaces that have settings.
fn teams_with_settings(view: &View) -> Result<Vec<String>, metadata::Error> {
    let existing = view.namespaces()?.into_iter().filter(|(_, record)| record.version > 0 && !record.deleted);
    Ok(existing.map(|(name, _)| name).collect())
}
