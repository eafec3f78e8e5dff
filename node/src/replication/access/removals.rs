//! While the copy of access is held, the standby still loses what its home has removed.
//!
//! A record that differs at the standby may be outdated, or may be a change of its operator, which the hold protects. The time of
//! the last complete copy tells them apart.

use crate::auth::intersection::{Permissions, Reduced, intersect_robot, source_of};
use flotilla_proto::{
    metadata::REVOCATION_LEVEL,
    wire::{
        metadata as wire,
        site::{AccessCopy, NamedDocument},
    },
};
use std::collections::BTreeMap;

/// The state of the standby without what the home has removed since `synced_wall`. `None` if that changes nothing, or if the sites
/// are not known to have had the same state.
pub(super) fn apply(home: &AccessCopy, standby: AccessCopy, synced_wall: u64) -> Option<AccessCopy> {
    if synced_wall == 0 || home.policy.is_none() || standby.policy.is_none() {
        return None;
    }

    let mut reduced = standby.clone();
    reduce_permissions(&mut reduced, home, synced_wall);
    reduce_robots(&mut reduced, home, synced_wall);
    reduce_users(&mut reduced, home, synced_wall);
    (reduced != standby).then_some(reduced)
}

fn permissions(copy: &AccessCopy) -> Permissions {
    let documents = copy.documents.iter().filter_map(|named| Some((named.name.clone(), named.document.clone()?)));
    let names = copy.accounts.iter().flat_map(|account| &account.names);
    Permissions {
        policy: copy.policy.clone().unwrap_or_default(),
        documents: documents.collect(),
        sources_of_people: names.filter_map(|name| source_of(name)).collect(),
    }
}

fn reduce_permissions(standby: &mut AccessCopy, home: &AccessCopy, synced_wall: u64) {
    let own = permissions(standby);

    // Leave the records alone that only the standby has changed.
    let mut limits = permissions(home);
    let keep_own = |own: &wire::Policy, limit: &mut wire::Policy| {
        if own.applied_wall > synced_wall && limit.applied_wall <= synced_wall {
            limit.clone_from(own);
        }
    };
    keep_own(&own.policy, &mut limits.policy);
    for (name, document) in &own.documents {
        keep_own(document, limits.documents.entry(name.clone()).or_default());
    }

    for Reduced { namespace, record, .. } in own.intersect(&limits) {
        match namespace {
            Some(name) => {
                standby.documents.retain(|named| named.name != name);
                standby.documents.push(NamedDocument { name, document: Some(record) });
            }
            None => standby.policy = Some(record),
        }
    }
}

fn reduce_robots(standby: &mut AccessCopy, home: &AccessCopy, synced_wall: u64) {
    let at_home: BTreeMap<&String, &wire::Robot> =
        home.robots.iter().filter_map(|named| Some((&named.name, named.robot.as_ref()?))).collect();
    // The standby drops the fields that its feature level lacks.
    let cluster = wire::Cluster { mono: standby.mono, feature_level: REVOCATION_LEVEL, ..Default::default() };
    let is_new = |secret: &wire::RobotSecret| secret.receiver.as_ref().is_some_and(|it| it.at_wall > synced_wall);

    standby.robots.retain_mut(|named| {
        let Some(robot) = named.robot.as_mut().filter(|robot| robot.created_wall <= synced_wall) else { return true };
        let Some(limit) = at_home.get(&named.name) else { return false };

        // A secret from a rotation at the standby stays.
        let own_secret = robot.secret.clone().filter(is_new);
        intersect_robot(robot, &cluster, limit, home.mono);
        robot.secret = own_secret.or(robot.secret.take());
        true
    });
}

fn reduce_users(standby: &mut AccessCopy, home: &AccessCopy, synced_wall: u64) {
    let at_home: BTreeMap<&String, &wire::LocalUser> =
        home.users.iter().filter_map(|named| Some((&named.name, named.user.as_ref()?))).collect();

    standby.users.retain_mut(|named| {
        let Some(user) = named.user.as_mut().filter(|user| user.created_wall <= synced_wall) else { return true };
        let Some(&latest) = at_home.get(&named.name) else { return false };

        // A new password ends the old one. If both sites have set one, the later one counts.
        if user.changed_wall <= synced_wall.max(latest.changed_wall) {
            user.clone_from(latest);
        }
        true
    });
}
