//! The intersection of two records of one robot.

use super::rules::select_rights;
use crate::auth::{
    Right,
    pattern::covers,
    robots::{Allowed, end_after, has_ended, revoke, time_left},
    rules::include,
};
use flotilla_proto::{metadata::REVOCATION_LEVEL, wire::metadata as wire};

/// Reduces `robot` to what `other` allows as well. Each record has its own replicated time: that in `cluster`, and `other_mono`.
/// Returns what the robot has lost, as the rest of a sentence.
pub(crate) fn intersect_robot(
    robot: &mut wire::Robot,
    cluster: &wire::Cluster,
    other: &wire::Robot,
    other_mono: u64,
) -> Vec<String> {
    let mut losses = Vec::new();

    for (is_newest, secret) in [(true, &mut robot.secret), (false, &mut robot.former)] {
        let Some(secret) = secret.as_mut().filter(|secret| !has_ended(secret, cluster.mono)) else { continue };
        let same = other.secret.iter().chain(&other.former).find(|theirs| theirs.hash == secret.hash);
        let Some(same) = same.filter(|same| !has_ended(same, other_mono)) else {
            revoke(secret);
            losses.push(format!("its {}secret no longer works", if is_newest { "" } else { "previous " }));
            continue;
        };

        if is_newest && other.former.as_ref() == Some(same) {
            losses.push("it was rotated, so its secret only works until the end of the overlap".to_owned());
        }

        // The grace period of a person who has left stays one that their return cancels.
        if cluster.feature_level >= REVOCATION_LEVEL {
            secret.grace_until_wall = same.grace_until_wall;
        }
        let has_other_end = (same.until_mono, same.until_wall) != (secret.until_mono, secret.until_wall);
        let left = time_left(&wire::RobotSecret { grace_until_wall: None, ..same.clone() }, other_mono);
        if let Some(left) = left.filter(|_| has_other_end) {
            end_after(secret, left, cluster);
        }
    }

    let (own, theirs) = (Allowed::of(robot), Allowed::of(other));
    let allows_all = own.iter().all(|entry| entry.rights.iter().all(|right| allows(&theirs, &entry.pattern, *right)));
    if !allows_all {
        robot.allow = common_entries(&own, &theirs).iter().map(ToString::to_string).collect();
        losses.push(format!("its permissions are reduced to [{}]", robot.allow.join(" ")));
    }

    if let (Some(team), Some(theirs)) = (&mut robot.team, &other.team) {
        let before = team.clone();
        team.groups.retain(|group| theirs.groups.contains(group));
        team.users.retain(|user| theirs.users.contains(user));
        losses.extend((*team != before).then(|| "it has lost the permissions of its former team".to_owned()));
    }
    losses
}

fn allows(entries: &[Allowed], pattern: &str, right: Right) -> bool {
    entries.iter().any(|entry| covers(&entry.pattern, pattern) && include(&entry.rights, right))
}

fn common_entries(own: &[Allowed], theirs: &[Allowed]) -> Vec<Allowed> {
    let mut common: Vec<Allowed> = Vec::new();
    for (entries, limits) in [(own, theirs), (theirs, own)] {
        for Allowed { pattern, rights } in entries {
            // `own` includes `manage`, which no robot can have.
            let is_missing =
                |right| right != Right::Manage && allows(limits, pattern, right) && !allows(&common, pattern, right);
            let rights = select_rights(rights, is_missing);
            if !rights.is_empty() {
                common.push(Allowed { pattern: pattern.clone(), rights });
            }
        }
    }
    common
}
