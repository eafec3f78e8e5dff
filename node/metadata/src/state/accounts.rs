//! Accounts of people: the answers of their sources, the names that are bound to them, blocks, and refresh tokens.

use super::access::done;
use super::apply::{Applied, Machine};
use super::keys::{Table, key};
use super::levels;
use super::records::{get, put, scan};
use super::recovery::change_cluster;
use super::tables::{Tables, TablesError, TablesMut};
use flotilla_proto::{
    metadata::{ACCOUNT_NAMES_MAX, NAMES_MAX, WORK_MAX},
    wire::metadata::{self as wire, Standing},
};

/// Key of the record of the account with this id, or with this name and no id.
pub(crate) fn person_key(account: &str) -> Vec<u8> {
    key(Table::Person, &[account.as_bytes()])
}

pub(crate) fn refresh_token_key(account: &str) -> Vec<u8> {
    key(Table::RefreshToken, &[account.as_bytes()])
}

fn name_key(name: &str) -> Vec<u8> {
    key(Table::AccountName, &[name.as_bytes()])
}

/// The id that a name is bound to, or else the name.
pub(crate) fn account_key(tables: &(impl Tables + ?Sized), name: &str) -> Result<String, TablesError> {
    Ok(tables.get(&name_key(name))?.map_or_else(|| name.to_owned(), |id| String::from_utf8_lossy(&id).into_owned()))
}

/// False if the source has shown another password than the one with this stamp.
pub fn has_present_password(person: &wire::Person, stamp: &str) -> bool {
    person.password_stamp.is_empty() || person.password_stamp == stamp
}

/// True if the account `id` cannot get `name`.
pub(crate) fn is_name_taken(
    tables: &(impl Tables + ?Sized),
    id: &str,
    name: &str,
    password_stamp: &str,
) -> Result<bool, TablesError> {
    let holder = account_key(tables, name)?;
    if holder != name {
        return Ok(holder != id);
    }
    // A record without an id holds its name, too.
    let Some(unidentified) = get::<wire::Person>(tables, &person_key(name))? else { return Ok(false) };
    let was_used = !unidentified.account.is_empty() && unidentified.standing() != Standing::Released;
    if tables.get(&person_key(id))?.is_some() {
        return Ok(was_used || unidentified.block.is_some());
    }
    // For a user who is still in the directory, another stamp usually means a new password.
    let may_have_new_password = !unidentified.lookup.is_empty() && unidentified.standing() != Standing::Absent;
    Ok(was_used && unidentified.account != password_stamp && !may_have_new_password)
}

/// Replaces the accounts of a restored state by those of a later moment, without their logins.
pub fn replace_accounts(tables: &mut dyn TablesMut, later: &[(String, wire::Person)]) -> Result<(), TablesError> {
    for table in [Table::Person, Table::AccountName, Table::RefreshToken] {
        for (entry, _) in scan(&*tables, table, &[], usize::MAX)? {
            tables.delete(&entry)?;
        }
    }
    for (account, person) in later {
        put(tables, &person_key(account), &wire::Person { logins: Vec::new(), ..person.clone() })?;
        for name in &person.names {
            tables.put(&name_key(name), account.as_bytes())?;
        }
    }
    change_cluster(tables, |cluster| {
        let access = cluster.access.get_or_insert_default();
        access.names = later.iter().map(|(_, person)| person.names.len() as u64).sum();
        access.revision = later.iter().map(|(_, person)| person.revision).fold(access.revision, u64::max);
    })
}

fn set_standing(person: &mut wire::Person, standing: Standing, mono: u64) {
    if standing == Standing::Good {
        person.confirmed_mono = person.confirmed_mono.max(mono);
    } else if person.standing() == Standing::Good {
        person.refused_mono = mono;
    }
    person.set_standing(standing);
}

impl Machine<'_> {
    pub(super) fn has_accounts(&self) -> bool {
        levels::ACCOUNTS.applies(&self.cluster)
    }

    fn next_revision(&mut self) -> u64 {
        let access = self.cluster.access.get_or_insert_default();
        access.revision += 1;
        access.revision
    }

    pub(super) fn update_accounts(&mut self, command: &wire::UpdateAccounts) -> Applied {
        let mut count = 0;
        for update in command.updates.iter().take(WORK_MAX) {
            count += u64::from(self.update_account(update)?);
        }
        done(count)
    }

    fn update_account(&mut self, update: &wire::AccountUpdate) -> Result<bool, TablesError> {
        let own: Option<wire::Person> = self.get(&person_key(&update.key))?;
        let is_new = own.is_none();
        let mut person = match (own, &update.profile) {
            (Some(own), _) => own,
            (None, Some(profile)) => self.get(&person_key(&profile.name))?.unwrap_or_default(),
            (None, None) => return Ok(false),
        };
        // A blocked account must not take back the name that was released for its successor.
        let may_return = is_new || person.block.is_none() && update.profile.is_some();
        if person.revision > update.revision || person.standing() == Standing::Released && !may_return {
            return Ok(false);
        }
        let mut standing = update.standing();
        if let Some(profile) = &update.profile {
            if self.bind_name(&update.key, &mut person, profile)? {
                self.set_profile(&update.key, &mut person, profile)?;
            } else if is_new {
                return Ok(false);
            } else if person.standing() == Standing::Released {
                standing = Standing::Released;
            } else {
                standing = Standing::NameTaken;
            }
        }
        if update.ends_logins {
            self.end_logins_of(&update.key, &person)?;
        }
        set_standing(&mut person, standing, update.mono);
        person.revision = self.next_revision();
        self.put(&person_key(&update.key), &person)?;
        Ok(true)
    }

    /// False if the name is taken, or if there is no room for it.
    fn bind_name(&mut self, id: &str, person: &mut wire::Person, profile: &wire::Profile) -> Result<bool, TablesError> {
        if person.names.contains(&profile.name) {
            return Ok(true);
        }
        let is_full = person.names.len() >= ACCOUNT_NAMES_MAX || self.access().names >= NAMES_MAX;
        if is_full || is_name_taken(&*self.tables, id, &profile.name, &profile.password_stamp)? {
            return Ok(false);
        }
        self.delete(&person_key(&profile.name))?;
        self.tables.put(&name_key(&profile.name), id.as_bytes())?;
        self.cluster.access.get_or_insert_default().names += 1;
        person.names.push(profile.name.clone());
        Ok(true)
    }

    fn set_profile(&mut self, id: &str, person: &mut wire::Person, profile: &wire::Profile) -> Result<(), TablesError> {
        if person.source != profile.source {
            self.end_logins_of(id, person)?;
        }
        if person.name != profile.name {
            self.rename_logins(&person.logins, &profile.name)?;
        }
        let wire::Profile { name, display_name, groups, source, password_stamp, lookup } = profile.clone();
        *person = wire::Person { name, display_name, groups, source, password_stamp, lookup, ..std::mem::take(person) };
        Ok(())
    }

    fn end_logins_of(&mut self, account: &str, person: &wire::Person) -> Result<(), TablesError> {
        self.revoke(&person.logins)?;
        self.delete(&refresh_token_key(account))
    }

    pub(super) fn block_account(&mut self, command: &wire::BlockAccount) -> Applied {
        let account = account_key(&*self.tables, &command.account)?;
        let mut person: wire::Person = self.get(&person_key(&account))?.unwrap_or_default();
        if person.block.is_some() == command.block.is_some() {
            return done(0);
        }
        if command.block.is_some() {
            self.end_logins_of(&account, &person)?;
            person.generation += 1;
        }
        person.block.clone_from(&command.block);
        self.cluster.access.get_or_insert_default();
        self.put(&person_key(&account), &person)?;
        done(1)
    }

    pub(super) fn release_names(&mut self, command: &wire::ReleaseNames) -> Applied {
        let mut count = 0;
        for name in command.names.iter().take(WORK_MAX) {
            let account = account_key(&*self.tables, name)?;
            let Some(mut person) = self.get::<wire::Person>(&person_key(&account))? else { continue };
            if account == *name {
                // Without an id, the block belongs to the name.
                person.block = None;
            } else {
                self.delete(&name_key(name))?;
                person.names.retain(|own| own != name);
                let access = self.cluster.access.get_or_insert_default();
                access.names = access.names.saturating_sub(1);
            }
            if account == *name || person.name == *name {
                self.end_logins_of(&account, &person)?;
                person.logins.clear();
                set_standing(&mut person, Standing::Released, self.cluster.mono);
                person.generation += 1;
                person.revision = self.next_revision();
            }
            self.put(&person_key(&account), &person)?;
            count += 1;
        }
        done(count)
    }

    pub(super) fn set_refresh_token(&mut self, command: &wire::SetRefreshToken) -> Applied {
        let record = refresh_token_key(&command.account_key);
        let before: wire::RefreshToken = self.get(&record)?.unwrap_or_default();
        let Some(person) = self.get::<wire::Person>(&person_key(&command.account_key))? else { return done(0) };
        if person.block.is_some() || command.expected_version.is_some_and(|expected| expected != before.version) {
            return done(0);
        }
        let version = self.next_revision();
        if command.expected_version.is_none() {
            // A refusal of the former token may be under way. It must not end the new sign-in.
            self.put(&person_key(&command.account_key), &wire::Person { revision: version, ..person })?;
        }
        if command.removes {
            self.delete(&record)?;
        } else {
            let token = if command.token.is_empty() { before.token } else { command.token.clone() };
            let leased_until_mono = self.cluster.mono.saturating_add(command.lease_ms);
            self.put(
                &record,
                &wire::RefreshToken { token, version, leased_until_mono, may_be_spent: command.may_be_spent },
            )?;
        }
        done(version)
    }

    /// Stores answers that were proposed below feature level 5.
    pub(super) fn review_people(&mut self, command: &wire::ReviewPeople) -> Applied {
        let mut count = 0;
        for review in command.reviews.iter().take(WORK_MAX) {
            let record = person_key(&review.name);
            let person = self.get::<wire::Person>(&record)?;
            let Some(mut person) = person.filter(|person| person.confirmed_mono <= command.mono) else { continue };
            set_standing(&mut person, review.standing(), command.mono);
            if let Some(groups) = &review.groups {
                person.groups.clone_from(&groups.names);
            }
            self.put(&record, &person)?;
            count += 1;
        }
        done(count)
    }
}
