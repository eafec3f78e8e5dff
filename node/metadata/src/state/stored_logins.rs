//! Logins of people and workloads, and their limits. The record of a revoked login stays, so that its client learns the reason.

use super::access::done;
use super::accounts::{account_key, has_present_password, person_key, refresh_token_key};
use super::apply::{Applied, Machine, is_id};
use super::keys::{Table, key, prefix_end, timed};
use super::tables::TablesError;
use flotilla_proto::{
    metadata::{LOGINS_MAX, PERSON_LOGINS_MAX, SHARED_LOGINS_MAX, WORK_MAX, WORKLOAD_LOGINS_MAX},
    wire::metadata as wire,
};

/// Key of a login's record.
pub(crate) fn login_key(id: &wire::LoginId) -> Vec<u8> {
    timed(Table::Login, id.until_mono, &id.random)
}

/// Key under which a login counts for the limit of its workload.
fn workload_key(name: &str, login_key: &[u8]) -> Vec<u8> {
    key(Table::WorkloadLogin, &[name.as_bytes(), &[0], login_key])
}

impl Machine<'_> {
    pub(super) fn begin_login(&mut self, command: &wire::BeginLogin) -> Applied {
        let (Some(id), Some(login)) = (&command.id, &command.login) else { return done(0) };
        if !is_id(&id.random) || self.tables.get(&login_key(id))?.is_some() {
            return done(0);
        }
        let is_added = match &command.person {
            Some(person) if !command.account_key.is_empty() => {
                self.add_to_account(&command.account_key, &login.name, person, id)?
            }
            None if self.has_accounts() => self.add_to_workload(&login.name, id)?,
            _ if self.access().logins >= LOGINS_MAX => false,
            Some(person) => self.replace_person(&login.name, person, id)?,
            None => true,
        };
        if !is_added {
            return done(0);
        }
        self.put(&login_key(id), &wire::Login { era: self.access().era, ..login.clone() })?;
        self.cluster.access.get_or_insert_default().logins += 1;
        done(1)
    }

    /// False if there is no room.
    fn add_to_workload(&mut self, name: &str, id: &wire::LoginId) -> Result<bool, TablesError> {
        let prefix = workload_key(name, &[]);
        let own = self.tables.scan(&prefix, &prefix_end(&prefix), WORKLOAD_LOGINS_MAX)?;
        if own.len() >= WORKLOAD_LOGINS_MAX {
            self.forget_login(&own[0].0[prefix.len()..])?;
        } else if self.access().logins >= SHARED_LOGINS_MAX {
            return Ok(false);
        }
        self.mark(&workload_key(name, &login_key(id)))?;
        Ok(true)
    }

    /// False if there is no room, or if the account may not log in with what the proposer has `verified`.
    fn add_to_account(
        &mut self,
        account: &str,
        name: &str,
        verified: &wire::Person,
        id: &wire::LoginId,
    ) -> Result<bool, TablesError> {
        let Some(mut person) = self.get::<wire::Person>(&person_key(account))? else { return Ok(false) };
        let is_allowed = person.standing() == wire::Standing::Good
            && person.block.is_none()
            && has_present_password(&person, &verified.account)
            && (person.name == name || account == name);
        let is_repeated = person.logins.iter().any(|earlier| earlier.random == id.random);
        let is_full = self.access().logins >= LOGINS_MAX;
        if !is_allowed || is_repeated || is_full && person.logins.is_empty() {
            return Ok(false);
        }
        if person.account != verified.account {
            self.revoke(&person.logins)?;
            person.account.clone_from(&verified.account);
        }
        if is_full || person.logins.len() >= PERSON_LOGINS_MAX {
            let replaced = self.first_revoked(&person.logins)?.unwrap_or(0);
            self.remove_login(&login_key(&person.logins.remove(replaced)))?;
        }
        person.logins.push(id.clone());
        person.confirmed_mono = person.confirmed_mono.max(verified.confirmed_mono);
        self.put(&person_key(account), &person)?;
        Ok(true)
    }

    fn first_revoked(&self, ids: &[wire::LoginId]) -> Result<Option<usize>, TablesError> {
        for (position, id) in ids.iter().enumerate() {
            if self.get::<wire::Login>(&login_key(id))?.is_some_and(|login| login.revoked) {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// For a command that was proposed below feature level 5: writes the record of a person with one more login. False if the
    /// person has had that login already, or if a later command has taken over the record.
    fn replace_person(&mut self, name: &str, person: &wire::Person, id: &wire::LoginId) -> Result<bool, TablesError> {
        let before: wire::Person = self.get(&person_key(name))?.unwrap_or_default();
        let is_taken_over = before.block.is_some() || account_key(&*self.tables, name)? != name;
        if is_taken_over || before.logins.iter().any(|earlier| earlier.random == id.random) {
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

    pub(super) fn revoke(&mut self, ids: &[wire::LoginId]) -> Result<u64, TablesError> {
        let mut count = 0;
        for record in ids.iter().take(WORK_MAX).map(login_key) {
            if let Some(login) = self.get::<wire::Login>(&record)?.filter(|login| !login.revoked) {
                self.unlist(&login, &record)?;
                self.put(&record, &wire::Login { revoked: true, ..login })?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Gives logins the new name of their account.
    pub(super) fn rename_logins(&mut self, ids: &[wire::LoginId], name: &str) -> Result<(), TablesError> {
        for record in ids.iter().map(login_key) {
            if let Some(login) = self.get::<wire::Login>(&record)? {
                self.put(&record, &wire::Login { name: name.to_owned(), ..login })?;
            }
        }
        Ok(())
    }

    pub(super) fn forget_logins(&mut self, command: &wire::ForgetLogins) -> Applied {
        let mut count = 0;
        for id in command.ids.iter().take(WORK_MAX) {
            count += u64::from(self.forget_login(&login_key(id))?);
        }
        done(count)
    }

    /// Removes at most `limit` logins that have expired.
    pub(super) fn drop_expired_logins(&mut self, limit: usize) -> Result<(), TablesError> {
        for record in self.due(Table::Login, self.cluster.mono, limit)? {
            self.forget_login(&record)?;
        }
        Ok(())
    }

    /// Removes a login, also from its owner. False if there is none.
    fn forget_login(&mut self, record: &[u8]) -> Result<bool, TablesError> {
        let Some(login) = self.get::<wire::Login>(record)? else { return Ok(false) };
        let account = account_key(&*self.tables, &login.name)?;
        if let Some(mut person) = self.get::<wire::Person>(&person_key(&account))? {
            person.logins.retain(|id| login_key(id) != record);
            match (person.logins.is_empty(), self.has_accounts()) {
                (true, false) => self.delete(&person_key(&account))?,
                (true, true) => {
                    self.delete(&refresh_token_key(&account))?;
                    self.put(&person_key(&account), &person)?;
                }
                (false, _) => self.put(&person_key(&account), &person)?,
            }
        }
        self.unlist(&login, record)?;
        self.remove_login(record)?;
        Ok(true)
    }

    /// Stops counting a login for the limit of its workload.
    fn unlist(&mut self, login: &wire::Login, record: &[u8]) -> Result<(), TablesError> {
        if self.has_accounts() { self.delete(&workload_key(&login.name, record)) } else { Ok(()) }
    }

    fn remove_login(&mut self, record: &[u8]) -> Result<(), TablesError> {
        self.cluster.access = Some(wire::Access { logins: self.access().logins.saturating_sub(1), ..self.access() });
        self.delete(record)
    }
}
