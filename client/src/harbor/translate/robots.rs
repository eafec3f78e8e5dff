//! The rights of robots. Only the permissions on the resource `repository` count for docker.

use super::Report;
use crate::harbor::settings::{Access, Robot, Settings};
use std::collections::BTreeSet;

const ACTIONS: [&str; 3] = ["pull", "push", "delete"];
const ALL_PROJECTS: &str = "*";
/// The limit for the list of an imported robot.
const ENTRIES_MAX: usize = 1_000;
const WITHOUT_PULL: &str = "robots that may push or delete but not pull, which Flotilla cannot grant; add `pull` in Harbor, and translate again";

/// In Unix milliseconds; `None` for never.
pub fn robot_expiry(robot: &Robot) -> Option<u64> {
    (robot.expires_at != -1).then(|| u64::try_from(robot.expires_at).unwrap_or(0).saturating_mul(1_000))
}

/// True if the robot is neither disabled nor expired at `now`, in Unix milliseconds.
pub fn robot_is_active(robot: &Robot, now: u64) -> bool {
    !robot.disable && robot_expiry(robot).is_none_or(|end| end > now)
}

fn is_denial(access: &Access) -> bool {
    !matches!(access.effect.as_str(), "" | "allow")
}

fn covers(access: &Access, action: &str) -> bool {
    ["repository", "*"].contains(&access.resource.as_str()) && [action, "*"].contains(&access.action.as_str())
}

/// The actions that a robot keeps in a project. Here every right includes `pull`, so a robot that may not pull keeps none.
pub fn robot_rights(robot: &Robot, project: &str) -> Vec<&'static str> {
    let rights = rights_at_harbor(robot, project);
    if rights.contains(&"pull") { rights } else { Vec::new() }
}

/// The actions that Harbor allows a robot in a project, whether or not that is public.
fn rights_at_harbor(robot: &Robot, project: &str) -> Vec<&'static str> {
    let entries: Vec<&Access> = robot
        .permissions
        .iter()
        .filter(|permission| {
            permission.kind == "project" && [project, ALL_PROJECTS].contains(&permission.namespace.as_str())
        })
        .flat_map(|permission| &permission.access)
        .collect();
    let is_given = |action: &str| entries.iter().any(|access| covers(access, action) && !is_denial(access));
    let is_denied = |action: &str| entries.iter().any(|access| covers(access, action) && is_denial(access));

    // Harbor adds `pull` to `push` only for the robots of projects.
    let is_implied = |action: &str| action == "pull" && robot.level == "project" && is_given("push");
    ACTIONS.into_iter().filter(|action| (is_given(action) || is_implied(action)) && !is_denied(action)).collect()
}

/// The resources of Harbor's own API on which a robot has a permission.
pub(super) fn api_permissions(robot: &Robot) -> BTreeSet<&str> {
    let all_access = robot.permissions.iter().flat_map(|permission| &permission.access);
    let for_api =
        all_access.filter(|access| !is_denial(access) && !ACTIONS.iter().any(|action| covers(access, action)));
    for_api.map(|access| access.resource.as_str()).collect()
}

/// Entries like `pay/**:pull,push`.
pub fn robot_allow_list(harbor: &Settings, robot: &Robot, report: &mut Report) -> Vec<String> {
    // The namespace of a system permission is `/`.
    let in_projects = || robot.permissions.iter().filter(|permission| permission.kind == "project");
    let mut projects: BTreeSet<&str> = in_projects().map(|permission| permission.namespace.as_str()).collect();
    let has_denial = in_projects().flat_map(|permission| &permission.access).any(is_denial);

    // No entry here can take a right away, so "all but some" becomes a list.
    if has_denial && projects.remove(ALL_PROJECTS) {
        projects.extend(harbor.projects.iter().map(|project| project.name.as_str()));
        report.note(&robot.name, "Robots for all projects with exceptions reach only the present projects");
    }

    let mut list = Vec::new();
    for project in projects {
        let rights = robot_rights(robot, project);
        if !rights.is_empty() {
            list.push(format!("{project}/**:{}", rights.join(",")));
        } else if !rights_at_harbor(robot, project).is_empty() {
            report.loss(&format!("{} (in {project})", robot.name), WITHOUT_PULL);
        }
    }

    if list.iter().any(|entry| entry.starts_with(ALL_PROJECTS)) {
        report.note(&robot.name, "Robots for all projects reach every namespace, also those that are not from Harbor");
    }
    if list.len() > ENTRIES_MAX {
        list.truncate(ENTRIES_MAX);
        report.warn(&robot.name, &format!("a robot keeps only its first {ENTRIES_MAX} projects"));
    }
    list
}
