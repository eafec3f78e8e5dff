//! Finds the caller behind a stored account name without credentials, to tell if it still has a right.

use super::{
    Access, Caller, Person,
    robots::{self, Robot},
    rules::Identity,
};
use flotilla_base::limits::Rate;
use flotilla_metadata::{self as metadata, View, query::Account};
use flotilla_proto::wire::metadata::Standing;
use std::{collections::BTreeSet, sync::Arc};

/// The name under which a caller without credentials is stored.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// The present state of an account.
pub(crate) enum Lookup {
    Active(Caller),
    /// It was deleted or blocked, or its source no longer has it.
    Gone,
    /// Only its own request would tell: the groups of a job are in its token.
    Unknown,
}

/// True if the person is blocked, or has left their directory or provider.
pub(super) fn has_left(account: &Account) -> bool {
    let is_removed = matches!(account.record.standing(), Standing::Absent | Standing::Refused | Standing::Released);
    is_removed || account.record.block.is_some()
}

/// The name of the account with this key or name, if it has lost its access. `users` are those of the password file.
pub(super) fn leaver_name(view: &View, users: &BTreeSet<String>, key: &str) -> Result<Option<String>, metadata::Error> {
    if key.is_empty() {
        return Ok(None);
    }
    let account = view.account(key)?.unwrap_or_else(|| Account { key: key.to_owned(), ..Account::default() });
    let has_left =
        if key.contains(':') { has_left(&account) } else { !users.contains(key) || account.record.block.is_some() };
    Ok(has_left.then(|| account.name().to_owned()))
}

impl Access {
    /// True if the person with this account key or name has lost their access. Reads only the local state.
    pub(super) async fn has_left(&self, key: &str) -> Result<bool, metadata::Error> {
        let Some(records) = self.records().filter(|_| !key.is_empty()) else { return Ok(false) };
        let is_in_file = !key.contains(':') && self.is_in_file(key).await;
        let users = BTreeSet::from_iter(is_in_file.then(|| key.to_owned()));
        Ok(leaver_name(&records.metadata.view()?, &users, key)?.is_some())
    }

    /// For the robot of a user who has a rate: that user and their rate. Otherwise they could escape it by creating robots.
    pub(crate) fn rate_of_holder<'a>(&self, caller: &'a Caller) -> Option<(&'a str, Rate)> {
        let robot = caller.robot()?;
        let holder = robot.holder.as_deref()?;
        let policy = self.policy();
        if !policy.rules().has_rates() {
            return None;
        }

        let groups = self.records()?.metadata.view().ok()?.person(holder).ok()?.unwrap_or_default().groups;
        let person = Identity { name: Some(holder), groups: &groups, is_person: true, members: &[] };
        Some((holder, policy.rules().inherited_rate(&robot.name, person)?))
    }

    /// A robot whose secret has only expired is active.
    pub(crate) async fn look_up(&self, name: &str) -> Result<Lookup, metadata::Error> {
        let is_in_file = self.is_in_file(name).await;
        let Some(records) = self.records() else { return Ok(Lookup::Unknown) };
        let view = records.metadata.view()?;

        if let Some(robot) = name.strip_prefix(robots::PREFIX) {
            let record = view.robot(robot)?;
            return Ok(record.map_or(Lookup::Gone, |record| Lookup::Active(Robot::of(robot, &record, String::new()))));
        }

        let account = view.account(name)?;
        // Names from a directory, a provider or a CI system begin with that source and a colon.
        let has_source = name.contains(':');
        Ok(match account {
            Some(account) if has_source && has_left(&account) => Lookup::Gone,
            Some(account) if has_source => Lookup::Active(Caller::Person(Arc::new(Person::of(account)))),
            None if has_source => Lookup::Unknown,
            Some(account) if account.record.block.is_some() => Lookup::Gone,
            _ if is_in_file => Lookup::Active(Caller::User(name.into())),
            _ if name == ANONYMOUS => Lookup::Active(Caller::Anonymous),
            _ => Lookup::Gone,
        })
    }
}
