//! The steps that move the settings and the robots of a namespace to its new name.

use super::{
    OwnershipChange,
    namespaces::{exists, is_in_use},
};
use crate::{
    auth::{
        Obstacle,
        document::Document,
        plan::{Change, OwnershipEffects},
        records::Error,
        robots::has_ended,
        rules::Rules,
        suspension,
    },
    warning::Warning,
};
use flotilla_metadata::{View, clock};
use flotilla_proto::{
    refuse,
    wire::metadata::{self as wire, change_step::Kind},
};

/// Adds what changes to `effects`. The steps must follow the one that moves the activity and the webhooks.
pub(crate) fn access_steps(
    view: &View,
    from: &str,
    to: &str,
    effects: &mut OwnershipEffects,
) -> Result<Vec<Kind>, Error> {
    if !is_in_use(view, from)? {
        return Err(Obstacle::UnknownNamespace(from.to_owned()).into());
    }
    if is_in_use(view, to)? {
        refuse!(AlreadyExists, "the namespace {to} is in use: choose another name");
    }
    // The policy lists suspensions by name, so a rename would end this one.
    if let Some(reason) = suspension::explain(view, from)? {
        refuse!(Conflict, "{reason}");
    }

    let policy = view.policy()?.unwrap_or_default();
    let mut steps = robot_steps(view, from, to, effects)?;
    steps.extend(settings_steps(view, from, to, policy.version)?.into_iter().map(Kind::SetNamespace));

    let rules = Rules::of_policy(policy);
    let [before, after] = [from, to].map(|name| Vec::from_iter(rules.owners(name, &[]).all).join(", "));
    if before != after {
        effects.warnings.push(format!("the policy gives {from} to [{before}], but {to} to [{after}]").into());
    }
    Ok(steps)
}

/// Warnings about the parts of the policy that name the old repository or namespace. A rename does not change the policy.
pub(crate) fn mentions_in_policy(view: &View, name: &str) -> Result<Vec<Warning>, Error> {
    let items = Document::of_record(view.policy()?.unwrap_or_default()).items().into_keys();
    let forms = [format!("\"{name}\""), format!("\"{name}/"), format!("robot:{name}/")];
    let mentions = items.filter(|item| forms.iter().any(|form| item.contains(form)));
    Ok(mentions.map(|item| format!("the policy still names {name}: {item}").into()).collect())
}

fn settings_steps(view: &View, from: &str, to: &str, policy_version: u64) -> Result<Vec<wire::SetNamespace>, Error> {
    let old = view.document(from)?;
    if !exists(&old) {
        return Ok(Vec::new());
    }

    // The new name may have belonged to a namespace that was deleted. Its versions and epochs go on.
    let former = view.document(to)?;
    let former_assignment = former.assignment.unwrap_or_default();
    let wire::Assignment { owners, quota_bytes, .. } = old.assignment.clone().unwrap_or_default();
    let epoch = former_assignment.epoch + 1;
    let new = wire::Policy {
        assignment: Some(wire::Assignment { owners, quota_bytes, epoch, deleted: false, ..former_assignment }),
        // Restored tags stay spared: they name this version or a later one.
        retention_version: old.retention_version.min(former.version + 1),
        retention_matches_digest_tags: old.retention_matches_digest_tags,
        applied_wall: clock::wall_ms(),
        ..Document::of_record(old.clone()).renamed(from, to).record("", former.version + 1)
    };
    let deleted = OwnershipChange::Delete.next_document(from, &old, view.cluster()?.wall);

    let step = |(name, document): (&str, wire::Policy)| wire::SetNamespace {
        name: name.to_owned(),
        document: Some(document),
        policy_version,
        summary: format!("renamed the namespace {from} to {to}"),
    };
    Ok([(to, new), (from, deleted)].map(step).into())
}

/// The robots of the namespace get new names, and all robots keep their permissions on its repositories. Secrets stay.
fn robot_steps(view: &View, from: &str, to: &str, effects: &mut OwnershipEffects) -> Result<Vec<Kind>, Error> {
    let folder = format!("{from}/");
    let moved = |text: &str| text.strip_prefix(&folder).map_or_else(|| text.to_owned(), |rest| format!("{to}/{rest}"));

    let mono = view.mono()?;
    let mut steps = Vec::new();
    for (name, before) in view.robots()? {
        let mut robot = before.clone();
        let patterns = robot.allow.iter_mut().chain(robot.team.iter_mut().flat_map(|team| &mut team.repositories));
        patterns.for_each(|pattern| *pattern = moved(pattern));
        let expected = before.secret.clone().unwrap_or_default().hash;
        let new_name = moved(&name);

        if new_name != name {
            effects.changes.push(Change::adds(format!("robot {name} becomes {new_name}")));
            // The first step fails if its permissions or its newest secret have changed meanwhile. It would miss a revocation of the
            // previous secret, so that one does not move.
            if robot.former.take().is_some_and(|former| !has_ended(&former, mono)) {
                effects.warnings.push(format!("the previous secret of the robot {name} stops working now").into());
            }
            let change = Some(wire::SetRobot { name, expected, robot: None });
            steps.push(Kind::UpdateRobot(wire::UpdateRobot { change, expected_allow: before.allow }));
            steps.push(Kind::SetRobot(wire::SetRobot { name: new_name, robot: Some(robot), ..Default::default() }));
        } else if robot.allow != before.allow {
            effects.changes.push(Change::adds(format!("robot {name}: {}", robot.allow.join(" "))));
            let change = Some(wire::SetRobot { name, expected, robot: Some(robot) });
            steps.push(Kind::UpdateRobot(wire::UpdateRobot { change, expected_allow: before.allow }));
        }
    }
    Ok(steps)
}
