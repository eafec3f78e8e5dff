//! The policy, robots, and logins, and the people who have them. Proposers decide their content; apply keeps two of them from overwriting each
//! other, and counts the records.

use super::apply::{Applied, Machine, apply, is_id};
use super::keys::{Table, key, timed};
use super::records::put;
use super::recovery::change_cluster;
use super::tables::{TablesError, TablesMut};
use crate::metadata::{Command, Outcome};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{ACCESS_LEVEL, LOGINS_MAX, PERSON_LOGINS_MAX, ROBOTS_MAX, WORK_MAX, batch_of, operation},
    wire::metadata as wire,
};

/// Key of a login's record.
pub(crate) fn login_key(id: &wire::LoginId) -> Vec<u8> {
    timed(Table::Login, id.until_mono, &id.random)
}

/// Key of a person's record.
pub(crate) fn person_key(name: &str) -> Vec<u8> {
    key(Table::Person, &[name.as_bytes()])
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
    change_cluster(tables, |cluster| enforce(cluster, policy.unwrap_or(&wire::Policy::default())))
}

/// Copies what apply needs of a policy into the record of the cluster.
fn enforce(cluster: &mut wire::Cluster, policy: &wire::Policy) {
    cluster.access.get_or_insert_default().policy_version = policy.version;
    let (Some(keeping), keep) = (&mut cluster.keeping, policy.keep.as_ref()) else { return };
    let has_limits = keep.is_some_and(|keep| !keep.immutable.is_empty() || !keep.quotas.is_empty());
    keeping.guarded_version = if has_limits { policy.version } else { 0 };
    keeping.undo_ms = keep.map_or(0, |keep| keep.undo_ms);
    (keeping.applied_mono, keeping.admitted) = (cluster.mono, policy.admitted);
    keeping.confirmed = policy.confirmed;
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
        enforce(&mut self.cluster, policy);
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
        if let Some(person) = &command.person
            && !self.add_login(&login.name, person, id)?
        {
            return done(0);
        }
        self.put(&login_key(id), &wire::Login { era: access.era, ..login.clone() })?;
        self.cluster.access = Some(wire::Access { logins: self.access().logins + 1, ..access });
        done(1)
    }

    /// Writes the record of a person with one more login. False if the person has had that login already.
    fn add_login(&mut self, name: &str, person: &wire::Person, id: &wire::LoginId) -> Result<bool, TablesError> {
        let before: wire::Person = self.get(&person_key(name))?.unwrap_or_default();
        if before.logins.iter().any(|earlier| earlier.random == id.random) {
            return Ok(false);
        }
        let is_same = before.account == person.account && before.source == person.source;
        if !is_same || before.standing() != wire::Standing::Good {
            self.revoke(&before.logins)?;
        }
        let mut logins = before.logins;
        if logins.len() >= PERSON_LOGINS_MAX {
            self.remove_login(&login_key(&logins.remove(0)))?;
        }
        logins.push(id.clone());
        self.put(&person_key(name), &wire::Person { logins, ..person.clone() })?;
        Ok(true)
    }

    pub(super) fn revoke_logins(&mut self, command: &wire::RevokeLogins) -> Applied {
        done(self.revoke(&command.ids)?)
    }

    fn revoke(&mut self, ids: &[wire::LoginId]) -> Result<u64, TablesError> {
        let mut count = 0;
        for record in ids.iter().take(WORK_MAX).map(login_key) {
            if let Some(login) = self.get::<wire::Login>(&record)?.filter(|login| !login.revoked) {
                self.put(&record, &wire::Login { revoked: true, ..login })?;
                count += 1;
            }
        }
        Ok(count)
    }

    pub(super) fn review_people(&mut self, command: &wire::ReviewPeople) -> Applied {
        let mut count = 0;
        for review in command.reviews.iter().take(WORK_MAX) {
            let record = person_key(&review.name);
            let person = self.get::<wire::Person>(&record)?;
            let Some(mut person) = person.filter(|person| person.confirmed_mono <= command.mono) else { continue };
            if person.standing() == wire::Standing::Good && review.standing() != wire::Standing::Good {
                person.refused_mono = command.mono;
            }
            person.standing = review.standing;
            if review.standing() == wire::Standing::Good {
                person.confirmed_mono = command.mono;
            }
            if let Some(groups) = &review.groups {
                person.groups.clone_from(&groups.names);
            }
            self.put(&record, &person)?;
            count += 1;
        }
        done(count)
    }

    /// Removes at most `limit` logins that have expired, and the people who have no other.
    pub(super) fn drop_expired_logins(&mut self, limit: usize) -> Result<(), TablesError> {
        for record in self.due(Table::Login, self.cluster.mono, limit)? {
            let owner = person_key(&self.get::<wire::Login>(&record)?.unwrap_or_default().name);
            if let Some(mut person) = self.get::<wire::Person>(&owner)? {
                person.logins.retain(|id| login_key(id) != record);
                if person.logins.is_empty() { self.delete(&owner)? } else { self.put(&owner, &person)? }
            }
            self.remove_login(&record)?;
        }
        Ok(())
    }

    fn remove_login(&mut self, record: &[u8]) -> Result<(), TablesError> {
        self.cluster.access = Some(wire::Access { logins: self.access().logins.saturating_sub(1), ..self.access() });
        self.delete(record)
    }
}
