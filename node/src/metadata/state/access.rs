//! The policy, robots, and the logins of workloads. Proposers decide their content; apply keeps two of them from overwriting each
//! other, and counts the records.

use super::apply::{Applied, Machine, apply, is_id};
use super::keys::{Table, key, timed};
use super::records::put;
use super::recovery::change_cluster;
use super::tables::{TablesError, TablesMut};
use crate::metadata::{Command, Outcome};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{ACCESS_LEVEL, LOGINS_MAX, ROBOTS_MAX, WORK_MAX, batch_of, operation},
    wire::metadata as wire,
};

/// Key of a login's record.
pub(crate) fn login_key(id: &wire::LoginId) -> Vec<u8> {
    timed(Table::Login, id.until_mono, &id.random)
}

/// Closes a restored state without a policy, because a later moment was closed, and gives it the policy of that moment. `index` is
/// the last applied entry.
pub(crate) fn keep_closed(
    tables: &mut dyn TablesMut,
    index: u64,
    policy: Option<&wire::Policy>,
) -> Result<(), TablesError> {
    let raise = Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: ACCESS_LEVEL });
    apply(tables, index, &batch_of(operation(Bytes::new(), 0, raise)))?;
    policy.into_iter().try_for_each(|policy| put(tables, &key(Table::Policy, &[]), policy))?;
    let version = policy.map_or(0, |policy| policy.version);
    change_cluster(tables, |cluster| cluster.access.get_or_insert_default().policy_version = version)
}

fn done(count: u64) -> Applied {
    Ok(Outcome::Done(wire::Done { count }))
}

impl Machine<'_> {
    fn access(&self) -> wire::Access {
        self.cluster.access.unwrap_or_default()
    }

    pub(super) fn set_policy(&mut self, command: &wire::SetPolicy) -> Applied {
        let next = self.access().policy_version + 1;
        let Some(policy) = command.policy.as_ref().filter(|policy| policy.version == next) else { return done(0) };
        self.put(&key(Table::Policy, &[]), policy)?;
        self.cluster.access = Some(wire::Access { policy_version: next, ..self.access() });
        done(1)
    }

    pub(super) fn set_robot(&mut self, command: &wire::SetRobot) -> Applied {
        let record = key(Table::Robot, &[command.name.as_bytes()]);
        let before: Option<wire::Robot> = self.get(&record)?;
        let present = before.as_ref().and_then(|robot| robot.secret.as_ref()).map(|secret| secret.hash.clone());
        let others = self.access().robots.saturating_sub(u64::from(before.is_some()));
        if present.unwrap_or_default() != command.expected || others >= ROBOTS_MAX {
            return done(0);
        }
        match (&command.robot, before) {
            (None, None) => return done(0),
            (None, Some(_)) => self.delete(&record)?,
            (Some(robot), before) => {
                let used_day = before.map_or(0, |before| before.used_day);
                self.put(&record, &wire::Robot { used_day, ..robot.clone() })?;
            }
        }
        self.cluster.access =
            Some(wire::Access { robots: others + u64::from(command.robot.is_some()), ..self.access() });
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

    pub(super) fn begin_login(&mut self, command: &wire::BeginLogin) -> Applied {
        let (Some(id), Some(login), access) = (&command.id, &command.login, self.access()) else { return done(0) };
        if !is_id(&id.random) || access.logins >= LOGINS_MAX || self.tables.get(&login_key(id))?.is_some() {
            return done(0);
        }
        self.put(&login_key(id), &wire::Login { era: access.era, ..login.clone() })?;
        self.cluster.access = Some(wire::Access { logins: access.logins + 1, ..access });
        done(1)
    }

    pub(super) fn revoke_logins(&mut self, command: &wire::RevokeLogins) -> Applied {
        let mut count = 0;
        for record in command.ids.iter().take(WORK_MAX).map(login_key) {
            if let Some(login) = self.get::<wire::Login>(&record)?.filter(|login| !login.revoked) {
                self.put(&record, &wire::Login { revoked: true, ..login })?;
                count += 1;
            }
        }
        done(count)
    }

    /// Removes at most `limit` logins that have expired.
    pub(super) fn drop_expired_logins(&mut self, limit: usize) -> Result<(), TablesError> {
        for record in self.due(Table::Login, self.cluster.mono, limit)? {
            self.delete(&record)?;
            self.cluster.access =
                Some(wire::Access { logins: self.access().logins.saturating_sub(1), ..self.access() });
        }
        Ok(())
    }
}
