//! The policy and robots. Proposers decide their content; apply keeps two of them from overwriting each other, and counts the
//! records.

use super::apply::{Applied, Machine, apply};
use super::keys::{Table, key};
use super::levels;
use super::records::put;
use super::recovery::change_cluster;
use super::tables::{TablesError, TablesMut};
use crate::{Command, Outcome};
use bytes::Bytes;
use flotilla_proto::metadata::POLICY_VERSIONS;
use flotilla_proto::{
    admin::namespaces::namespace_of,
    metadata::{ROBOTS_MAX, WORK_MAX, batch_of, operation},
    wire::metadata as wire,
};

/// Closes a restored state without a policy, because a later moment was closed, and gives it this policy.
pub fn keep_closed(tables: &mut dyn TablesMut, policy: Option<&wire::Policy>) -> Result<(), TablesError> {
    policy.into_iter().try_for_each(|policy| put(tables, &key(Table::Policy, &[]), policy))?;
    change_cluster(tables, |cluster| enforce(cluster, policy.unwrap_or(&wire::Policy::default())))
}

/// Applies a command to a restored state, and returns the number of changed records. `index` is the last applied entry.
pub fn apply_offline(tables: &mut dyn TablesMut, index: u64, command: Command) -> Result<u64, TablesError> {
    let outcomes = apply(tables, index, &batch_of(operation(Bytes::new(), 0, command)))?;
    Ok(match outcomes.into_iter().next().and_then(|outcome| outcome.kind) {
        Some(Outcome::Done(done)) => done.count,
        _ => 0,
    })
}

/// Copies what apply needs of a policy into the record of the cluster.
fn enforce(cluster: &mut wire::Cluster, policy: &wire::Policy) {
    cluster.access.get_or_insert_default().policy_version = policy.version;
    let has_owners = policy.rules.iter().flat_map(|rule| &rule.rights).any(|right| right == "own");
    if has_owners && levels::NAMESPACES.applies(cluster) {
        cluster.namespaces.get_or_insert_default();
    }
    let (Some(retention), keep) = (&mut cluster.retention, policy.keep.as_ref()) else { return };
    let has_limits = keep.is_some_and(|keep| !keep.immutable.is_empty() || !keep.quotas.is_empty());
    retention.guarded_version = if has_limits { policy.version } else { 0 };
    retention.undo_ms = keep.map_or(0, |keep| keep.undo_ms);
    (retention.applied_mono, retention.admitted) = (cluster.mono, policy.admitted);
    retention.confirmed = policy.confirmed;
}

/// Keys by which the robot of a team is found, whichever form of its name a client sends.
pub(super) fn secret_keys(robot: &wire::Robot) -> Vec<Vec<u8>> {
    if robot.team.is_none() && !robot.of_namespace {
        return Vec::new();
    }
    robot.secret.iter().chain(&robot.former).map(|secret| key(Table::RobotSecret, &[&secret.hash])).collect()
}

pub(super) fn done(count: u64) -> Applied {
    Ok(Outcome::Done(wire::Done { count }))
}

fn is_edit(before: &wire::Robot, after: &wire::Robot) -> bool {
    before.secret == after.secret && before.allow != after.allow
}

fn has_same_secret(one: &wire::Robot, other: &wire::Robot) -> bool {
    one.secret.as_ref().map(|secret| &secret.hash) == other.secret.as_ref().map(|secret| &secret.hash)
}

/// The number of its secrets that end because their receiver has left.
fn grace_periods(robot: &wire::Robot) -> usize {
    robot.secret.iter().chain(&robot.former).filter(|secret| secret.grace_until_wall.is_some()).count()
}

impl Machine<'_> {
    pub(super) fn access(&self) -> wire::Access {
        self.cluster.access.unwrap_or_default()
    }

    pub(super) fn set_policy(&mut self, command: &wire::SetPolicy) -> Applied {
        let next = self.access().policy_version + 1;
        let Some(policy) = command.policy.as_ref().filter(|policy| policy.version == next) else { return done(0) };
        self.put(&key(Table::Policy, &[]), policy)?;
        self.keep_policy_version(policy)?;
        enforce(&mut self.cluster, policy);
        done(1)
    }

    fn keep_policy_version(&mut self, policy: &wire::Policy) -> Result<(), TablesError> {
        if !levels::POLICY_HISTORY.applies(&self.cluster) {
            return Ok(());
        }
        let record =
            wire::PolicyVersion { text: policy.text.clone(), applied_wall: policy.applied_wall, by: self.actor() };
        self.put(&key(Table::PolicyVersion, &[&policy.version.to_be_bytes()]), &record)?;

        let first_kept =
            key(Table::PolicyVersion, &[&policy.version.saturating_sub(POLICY_VERSIONS - 1).to_be_bytes()]);
        for (record, _) in self.tables.scan(&key(Table::PolicyVersion, &[]), &first_kept, usize::MAX)? {
            self.delete(&record)?;
        }
        Ok(())
    }

    pub(super) fn set_robot(&mut self, command: &wire::SetRobot) -> Applied {
        let record = key(Table::Robot, &[command.name.as_bytes()]);
        let before: Option<wire::Robot> = self.get(&record)?;
        let present = before.as_ref().and_then(|robot| robot.secret.as_ref()).map(|secret| secret.hash.clone());
        let others = self.access().robots.saturating_sub(u64::from(before.is_some()));
        if present.unwrap_or_default() != command.expected || others >= ROBOTS_MAX {
            return done(0);
        }
        for entry in before.iter().flat_map(secret_keys) {
            self.delete(&entry)?;
        }
        for entry in command.robot.iter().flat_map(secret_keys) {
            self.tables.put(&entry, command.name.as_bytes())?;
        }
        let verb = match (&command.robot, &before) {
            (None, _) => "deleted",
            (Some(_), None) => "created",
            (Some(robot), Some(before))
                if is_edit(before, robot) && levels::ROBOT_EDITS_IN_ACTIVITY.applies(&self.cluster) =>
            {
                "changed the permissions of"
            }
            (Some(robot), Some(before))
                if grace_periods(robot) > grace_periods(before) && has_same_secret(robot, before) =>
            {
                "scheduled the revocation of a secret of"
            }
            (Some(robot), Some(before))
                if grace_periods(robot) < grace_periods(before) && has_same_secret(robot, before) =>
            {
                "ended the grace period of a secret of"
            }
            (Some(_), Some(_)) => "changed the secret of",
        };
        match (&command.robot, before) {
            (None, None) => return done(0),
            (None, Some(_)) => {
                self.delete(&record)?;
                self.delete(&key(Table::RobotWarning, &[command.name.as_bytes()]))?;
            }
            (Some(robot), before) => {
                let used_day = before.map_or(0, |before| before.used_day);
                self.put(&record, &wire::Robot { used_day, ..robot.clone() })?;
            }
        }
        self.cluster.access =
            Some(wire::Access { robots: others + u64::from(command.robot.is_some()), ..self.access() });
        if let Some(namespace) = namespace_of(&command.name) {
            self.record_settings(namespace, format!("{verb} the robot {}", command.name))?;
        }
        done(1)
    }

    pub(super) fn update_robot(&mut self, command: &wire::UpdateRobot) -> Applied {
        let Some(mut change) = command.change.clone() else { return done(0) };
        let before: Option<wire::Robot> = self.get(&key(Table::Robot, &[change.name.as_bytes()]))?;
        let Some(before) = before.filter(|before| before.allow == command.expected_allow) else { return done(0) };

        // An edit must not revive a secret that was revoked after the editor read the record.
        if let Some(edited) = change.robot.as_mut().filter(|robot| robot.allow != before.allow) {
            edited.secret = before.secret;
            edited.former = before.former;
        } else if let Some(next) = change.robot.as_mut().filter(|next| has_same_secret(next, &before))
            && before.former.as_ref().is_some_and(|former| former.until_mono == Some(0))
            && levels::REVOKED_SECRETS_STAY_REVOKED.applies(&self.cluster)
        {
            // Neither must any other change. `expected` protects only the newest secret.
            next.former = before.former;
        }
        self.set_robot(&change)
    }

    pub(super) fn warn_of_expiry(&mut self, command: &wire::WarnOfExpiry) -> Applied {
        let wire::WarnOfExpiry { robot: name, secret_hash, detail } = command;
        let Some(namespace) = namespace_of(name) else { return done(0) };
        let robot: Option<wire::Robot> = self.get(&key(Table::Robot, &[name.as_bytes()]))?;
        let is_current = robot.and_then(|robot| robot.secret).is_some_and(|secret| secret.hash == secret_hash);

        let warning = key(Table::RobotWarning, &[name.as_bytes()]);
        let is_repeated = self.tables.get(&warning)?.is_some_and(|warned| warned[..] == secret_hash[..]);
        if !is_current || is_repeated {
            return done(0);
        }

        self.tables.put(&warning, secret_hash)?;
        self.record_settings(namespace, detail.clone())?;
        done(1)
    }

    pub(super) fn use_robots(&mut self, command: &wire::UseRobots) -> Applied {
        let mut count = 0;
        for name in command.names.iter().take(WORK_MAX) {
            let record = key(Table::Robot, &[name.as_bytes()]);
            if let Some(robot) = self.get::<wire::Robot>(&record)?.filter(|robot| robot.used_day < command.day) {
                self.put(&record, &wire::Robot { used_day: command.day, ..robot })?;
                count += 1;
            }
        }
        done(count)
    }
}
