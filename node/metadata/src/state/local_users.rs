//! Local users: names with the hashes of their passwords. Blocks and the end of sessions are part of their accounts (`accounts`).

use super::access::done;
use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::records::{put, scan};
use super::recovery::change_cluster;
use super::tables::{TablesError, TablesMut};
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use std::collections::BTreeSet;

pub(crate) fn user_key(name: &str) -> Vec<u8> {
    key(Table::LocalUser, &[name.as_bytes()])
}

/// Replaces the local users of a restored state with those of a later time.
pub fn replace_local_users(tables: &mut dyn TablesMut, later: &[(String, wire::LocalUser)]) -> Result<(), TablesError> {
    for (entry, _) in scan(&*tables, Table::LocalUser, &[], usize::MAX)? {
        tables.delete(&entry)?;
    }
    for (name, user) in later {
        put(tables, &user_key(name), user)?;
    }
    if later.is_empty() {
        return Ok(());
    }
    change_cluster(tables, |cluster| {
        cluster.access.get_or_insert_default();
    })
}

impl Machine<'_> {
    pub(super) fn set_users(&mut self, command: &wire::SetUsers) -> Applied {
        if command.changes.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let is_checked = |change: &wire::UserChange| command.skips_lookalikes && change.expected_hash.is_empty();
        let mut taken = BTreeSet::new();
        if command.changes.iter().any(is_checked) {
            let users = scan(&*self.tables, Table::LocalUser, &[], usize::MAX)?;
            taken.extend(users.into_iter().map(|(record, _)| record.to_ascii_lowercase()));
        }

        let mut count = 0;
        for change in &command.changes {
            if is_checked(change) && !taken.insert(user_key(&change.name).to_ascii_lowercase()) {
                continue;
            }
            count += u64::from(self.change_user(change)?);
        }
        done(count)
    }

    fn change_user(&mut self, change: &wire::UserChange) -> Result<bool, TablesError> {
        let record = user_key(&change.name);
        let before: wire::LocalUser = self.get(&record)?.unwrap_or_default();
        if before.password_hash != change.expected_hash {
            return Ok(false);
        }

        match &change.user {
            Some(user) => self.put(&record, user)?,
            None => self.delete(&record)?,
        }
        if change.block.is_some() {
            // An earlier block is lifted first, because it would keep its reason.
            for block in [None, change.block.clone()] {
                self.block_account(&wire::BlockAccount { account: change.name.clone(), block })?;
            }
        }

        // From now on the registry is never open to everybody, even on a node whose configuration has no `auth`.
        self.cluster.access.get_or_insert_default();
        Ok(true)
    }
}
