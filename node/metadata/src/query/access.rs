//! Queries of the policy, robots, accounts and logins.

use super::{Error, Table, View, damaged, decode, get, key, keys::after, prefix_end, scan, split_timed, state};
use crate::state::levels;
use bytes::Bytes;
use flotilla_proto::{browse::Stamp, metadata::WORK_MAX, wire::metadata as wire};

/// The account of a person.
#[derive(Clone, Debug, Default)]
pub struct Account {
    /// Its id, or its name while no id is known.
    pub key: String,
    /// The stored groups, logins and status. Its `name` is empty if the key is the name.
    pub record: wire::Person,
}

impl Account {
    /// The id from the directory or the identity provider; `None` while the account is known only by name.
    pub fn id(&self) -> Option<&str> {
        if self.record.name.is_empty() { None } else { Some(&self.key) }
    }

    /// Its present name, or its last one if that was released.
    pub fn name(&self) -> &str {
        if self.record.name.is_empty() { &self.key } else { &self.record.name }
    }
}

impl View {
    /// The policy, if one was applied.
    pub fn policy(&self) -> Result<Option<wire::Policy>, Error> {
        Ok(get(self.tables(), &key(Table::Policy, &[]))?)
    }

    /// One of the last versions of the policy.
    pub fn policy_version(&self, version: u64) -> Result<Option<wire::PolicyVersion>, Error> {
        Ok(get(self.tables(), &key(Table::PolicyVersion, &[&version.to_be_bytes()]))?)
    }

    /// A robot.
    pub fn robot(&self, name: &str) -> Result<Option<wire::Robot>, Error> {
        Ok(get(self.tables(), &key(Table::Robot, &[name.as_bytes()]))?)
    }

    /// All robots, by name. Apply limits their number.
    pub fn robots(&self) -> Result<Vec<(String, wire::Robot)>, Error> {
        let all = scan(self.tables(), Table::Robot, &[], usize::MAX)?.into_iter();
        all.map(|(entry, value)| Ok((String::from_utf8_lossy(&entry[1..]).into_owned(), decode(&entry, value)?)))
            .collect()
    }

    /// True if the robot's team was warned that the secret with this hash expires.
    pub fn has_expiry_warning(&self, robot: &str, secret_hash: &[u8]) -> Result<bool, Error> {
        let warned = self.tables().get(&key(Table::RobotWarning, &[robot.as_bytes()]))?;
        Ok(warned.is_some_and(|warned| warned[..] == *secret_hash))
    }

    /// A local user.
    pub fn local_user(&self, name: &str) -> Result<Option<wire::LocalUser>, Error> {
        Ok(get(self.tables(), &state::local_users::user_key(name))?)
    }

    /// All local users, by name.
    pub fn local_users(&self) -> Result<Vec<(String, wire::LocalUser)>, Error> {
        let all = scan(self.tables(), Table::LocalUser, &[], usize::MAX)?.into_iter();
        all.map(|(entry, value)| Ok((String::from_utf8_lossy(&entry[1..]).into_owned(), decode(&entry, value)?)))
            .collect()
    }

    /// A login. It may have ended.
    pub fn login(&self, id: &wire::LoginId) -> Result<Option<wire::Login>, Error> {
        Ok(get(self.tables(), &state::login_key(id))?)
    }

    /// The name of the team's robot that has a secret with this hash.
    pub fn robot_with_secret(&self, hash: &[u8]) -> Result<Option<String>, Error> {
        Ok(self
            .tables()
            .get(&key(Table::RobotSecret, &[hash]))?
            .map(|name| String::from_utf8_lossy(&name).into_owned()))
    }

    /// True if accounts have ids. Only the state of an old backup lacks them.
    pub fn has_accounts(&self) -> Result<bool, Error> {
        Ok(levels::ACCOUNTS.applies(&self.cluster()?))
    }

    /// The record of the person with this name or id.
    pub fn person(&self, name: &str) -> Result<Option<wire::Person>, Error> {
        Ok(self.account(name)?.map(|account| account.record))
    }

    /// The account with this id, or the one that this name is bound to.
    pub fn account(&self, name: &str) -> Result<Option<Account>, Error> {
        let key = state::accounts::account_key(self.tables(), name)?;
        Ok(get(self.tables(), &state::person_key(&key))?.map(|record| Account { key, record }))
    }

    /// At most `limit` accounts whose keys come after `last`.
    pub fn accounts(&self, last: &str, limit: usize) -> Result<Vec<Account>, Error> {
        Ok(self.people("", last, limit)?.into_iter().map(|(key, record)| Account { key, record }).collect())
    }

    /// Visits all accounts, without holding them in memory.
    pub fn each_account(&self, mut visit: impl FnMut(Account) -> Result<(), Error>) -> Result<(), Error> {
        let mut last = String::new();
        loop {
            let page = self.accounts(&last, WORK_MAX)?;
            let Some(end) = page.last() else { return Ok(()) };
            last.clone_from(&end.key);
            page.into_iter().try_for_each(&mut visit)?;
        }
    }

    /// True if the account `id` cannot get `name`.
    pub fn is_name_taken(&self, id: &str, name: &str, password_stamp: &str) -> Result<bool, Error> {
        Ok(state::accounts::is_name_taken(self.tables(), id, name, password_stamp)?)
    }

    /// The refresh token of an account. After a restore, its secret is erased.
    pub fn refresh_token(&self, id: &str) -> Result<Option<wire::RefreshToken>, Error> {
        Ok(get(self.tables(), &state::accounts::refresh_token_key(id))?)
    }

    /// The time and the author of a change, with the display name of the author's account.
    pub fn stamp(&self, at_wall: u64, by: Option<wire::Actor>) -> Stamp {
        let mut stamp = Stamp::new(at_wall, by);
        // A list is of use without these names, too.
        if let Some(name) = &stamp.by
            && stamp.is_user
            && let Ok(Some(person)) = self.person(name)
        {
            stamp.display_name = Some(person.display_name).filter(|name| !name.is_empty());
        }
        stamp
    }

    /// At most `limit` people whose keys begin with `prefix` and come after `last`.
    pub fn people(&self, prefix: &str, last: &str, limit: usize) -> Result<Vec<(String, wire::Person)>, Error> {
        let (start, end) = (after(state::person_key(last.max(prefix))), prefix_end(&state::person_key(prefix)));
        let all = self.tables().scan(&start, &end, limit)?.into_iter();
        all.map(|(entry, value)| Ok((String::from_utf8_lossy(&entry[1..]).into_owned(), decode(&entry, value)?)))
            .collect()
    }

    /// All logins, the oldest first. Apply limits their number.
    pub fn logins(&self) -> Result<Vec<(wire::LoginId, wire::Login)>, Error> {
        let mut all = Vec::new();
        for (entry, value) in scan(self.tables(), Table::Login, &[], usize::MAX)? {
            let (until_mono, random) = split_timed(&entry).ok_or_else(|| damaged("a login", &entry))?;
            all.push((wire::LoginId { random: Bytes::copy_from_slice(random), until_mono }, decode(&entry, value)?));
        }
        Ok(all)
    }
}
