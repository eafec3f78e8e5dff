//! The robots that end, or pass to the next owners, when a namespace changes hands.

use super::OwnershipChange;
use crate::auth::{
    records::Error,
    robots::{self, Allowed},
    rules::Rules,
    suspension,
};
use flotilla_metadata::View;
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};

/// The robots whose lists name a namespace.
#[derive(Default)]
pub(super) struct AffectedRobots {
    pub(super) ending: Vec<(String, wire::Robot)>,
    /// About those that keep rights there.
    pub(super) warnings: Vec<String>,
}

pub(super) fn affected_robots(view: &View, namespace: &str, change: &OwnershipChange) -> Result<AffectedRobots, Error> {
    let mut affected = AffectedRobots::default();
    if !change.ends_team() {
        return Ok(affected);
    }

    let deletes = matches!(change, OwnershipChange::BeginDeletion | OwnershipChange::Delete);
    let admins = view.policy()?.unwrap_or_default().admins;
    let pairings = view.pairings()?;
    let is_inside = |entry: &Allowed| namespace_of(&entry.pattern) == Some(namespace);
    for (name, robot) in view.robots()? {
        let entries = Allowed::of(&robot);
        let belongs_here = robot.of_namespace && namespace_of(&name) == Some(namespace);
        let Some(entry) = entries.iter().find(|entry| belongs_here || is_inside(entry)) else { continue };

        let is_only_here = entries.iter().all(is_inside);
        let is_of_team = !robots::is_of_operator(&robot) && (is_only_here || namespace_of(&name) == Some(namespace));
        // A site needs its robot to pass the deletion on.
        let caller = format!("{}{name}", robots::PREFIX);
        let has_other_duty = admins.contains(&caller) || pairings.iter().any(|pairing| pairing.account == caller);
        let loses_its_purpose = deletes && is_only_here && !has_other_duty;
        if is_of_team || loses_its_purpose {
            affected.ending.push((name, robot));
        } else if robot.team.is_none() {
            // The robot of another team needs no warning: it has only what rules give to that team.
            affected.warnings.push(format!("the robot {name} belongs to no team, and keeps {entry}"));
        }
    }
    Ok(affected)
}

/// A robot has only the rights of its team. So if the team stays, the robots of former owners get the next owners into theirs.
/// Returns these robots with their new records.
pub(super) fn passing_robots(
    view: &View,
    namespace: &str,
    change: &OwnershipChange,
) -> Result<Vec<(String, wire::Robot)>, Error> {
    let OwnershipChange::Transfer { owners, keep_team: true } = change else { return Ok(Vec::new()) };
    let policy = view.policy()?.unwrap_or_default();
    let document = view.document(namespace)?;

    let mut former_owners =
        suspension::find(&policy.suspensions, namespace, &document).cloned().unwrap_or_default().former_owners;
    former_owners.extend(document.assignment.unwrap_or_default().owners);
    let next_owners = Rules::of_policy(policy).owners(namespace, owners).main;
    former_owners.retain(|owner| !next_owners.contains(owner));

    let mut passing = Vec::new();
    for (name, mut robot) in view.robots()?.into_iter().filter(|(name, _)| namespace_of(name) == Some(namespace)) {
        let Some(team) = &mut robot.team else { continue };
        let mut members = team.groups.iter().map(|group| format!("@{group}")).chain(team.users.iter().cloned());
        if !members.any(|member| former_owners.contains(&member)) {
            continue;
        }

        for owner in &next_owners {
            let list = if owner.starts_with('@') { &mut team.groups } else { &mut team.users };
            let member = owner.trim_start_matches('@').to_owned();
            if !list.contains(&member) {
                list.push(member);
            }
        }
        passing.push((name, robot));
    }
    Ok(passing)
}
