//! The confirmation of retention rules. A risky removal that would begin at once needs it. Without it, the breaker counts what
//! goes later.

use super::{Obstacle, records::Error};
use flotilla_client::words::count;
use flotilla_proto::admin::retention::Removals;
use flotilla_proto::{metadata::CONTENT_LEVEL, wire::metadata as wire};

pub(super) fn retention(policy: &wire::Policy) -> &[wire::RetentionRule] {
    policy.keep.as_ref().map_or(&[], |keep| &keep.retention)
}

/// The `retention_matches_digest_tags` of the next policy or document. It is only turned on with a change of the retention rules,
/// because then their author sees the plan.
pub(super) fn matches_digest_tags(next: &wire::Policy, in_force: &wire::Policy, level: u32) -> bool {
    if retention(next) == retention(in_force) { in_force.retention_matches_digest_tags } else { level >= CONTENT_LEVEL }
}

/// Gives the next policy what it inherits from the one in force.
pub(super) fn succeed(next: &mut wire::Policy, in_force: &wire::Policy, cluster: &wire::Cluster) {
    next.retention_matches_digest_tags = matches_digest_tags(next, in_force, cluster.feature_level);
    next.retention_version = next.version;
    if in_force.version > 0 && retention(next) == retention(in_force) {
        next.retention_version =
            if in_force.retention_version > 0 { in_force.retention_version } else { in_force.version };
        next.confirmed = cluster.retention.as_ref().is_some_and(|retention| retention.confirmed);
    }
}

/// Adds the confirmation that the removals of a policy need. A policy from below feature level 5 has no `retention_version`.
pub(super) fn weigh(mut removals: Removals, next: &wire::Policy) -> Removals {
    let is_changed = next.retention_version == next.version;
    removals.needs_number |= is_changed && (removals.recently_pulled > 0 || !removals.emptied.is_empty());
    let all = removals.now() + removals.later;
    let is_risky_later = all * 10 > removals.all_tags || !removals.emptied_later.is_empty();
    removals.number = match removals.needs_number {
        true => Some(removals.now()),
        false => (is_risky_later && next.retention_version > 0 && !next.confirmed).then_some(all),
    };
    removals
}

/// The record to store if the operator has stated the number `removes`.
pub(super) fn confirm(
    mut record: wire::Policy,
    removals: Option<&Removals>,
    removes: Option<u64>,
) -> Result<wire::Policy, Error> {
    let Some(removals) = removals else { return Ok(record) };
    let now = removals.now();
    if removals.needs_number && removes != Some(now) {
        let untagged = (removals.untagged > 0).then(|| format!(" and {}", count(removals.untagged, "untagged image")));
        let tags = format!("{} of {}", removals.tags, count(removals.all_tags, "tag"));
        return Err(Obstacle::UnconfirmedPolicyRemovals { removals: tags + &untagged.unwrap_or_default() }.into());
    }
    record.admitted = removes.filter(|removes| *removes == now).unwrap_or(0);
    record.confirmed = record.retention_version > 0 && removals.number.is_none_or(|number| removes == Some(number));
    Ok(record)
}
