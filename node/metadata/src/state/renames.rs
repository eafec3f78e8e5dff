//! New names for repositories and namespaces. The content of a repository is stored under its id, so only the records that are keyed
//! by a name move. For readers of events and for other sites, the old name is deleted, and the new one is restored from the trash.
//!
//! These steps can fail after their first write, which is safe only within a `ChangeTogether`.

use super::access::done;
use super::apply::{Applied, Machine};
use super::keys::{Table, key};
use super::pushes::repository_entry;
use super::records::{decode, scan};
use super::repositories::is_name;
use super::repository_trash::{trash_entry, trashed_id};
use super::tables::TablesError;
use flotilla_proto::{
    metadata::RENAMED_MAX,
    wire::metadata::{self as wire, EventKind},
};

impl Machine<'_> {
    pub(super) fn rename_repository(&mut self, command: &wire::Rename) -> Applied {
        let wire::Rename { from, to, forward_ms } = command;
        let Some(repository) = self.repository(from)? else { return done(0) };
        if !self.move_repository(repository, to)? {
            return done(0);
        }

        self.forward(from, to, *forward_ms)?;
        let detail = format!("renamed the repository {from} to {to}");
        self.record_about(EventKind::ChangeSettings, from, detail.clone())?;
        if from.split('/').next() != to.split('/').next() {
            self.record_about(EventKind::ChangeSettings, to, detail)?;
        }
        done(1)
    }

    pub(super) fn rename_namespace(&mut self, command: &wire::Rename) -> Applied {
        let wire::Rename { from, to, forward_ms } = command;
        let (old_folder, new_folder) = (format!("{from}/"), format!("{to}/"));
        let new_name = |name: &str| name.replacen(&old_folder, &new_folder, 1);

        let repositories = scan(&*self.tables, Table::Repository, &[old_folder.as_bytes()], RENAMED_MAX + 1)?;
        let is_taken = !scan(&*self.tables, Table::Repository, &[new_folder.as_bytes()], 1)?.is_empty()
            || !scan(&*self.tables, Table::Webhook, &[to.as_bytes(), &[0]], 1)?.is_empty();
        if is_taken || repositories.len() > RENAMED_MAX {
            return done(0);
        }
        for (entry, value) in repositories {
            let repository: wire::Repository = decode(&entry, value)?;
            let name = new_name(&repository.name);
            if !self.move_repository(repository, &name)? {
                return done(0);
            }
        }

        // The trash of an earlier namespace with the old name is not for this team.
        let first_tag_write = self.namespace_of(&old_folder)?.first_tag_write;
        for (entry, _) in scan(&*self.tables, Table::TrashRepository, &[old_folder.as_bytes()], RENAMED_MAX)? {
            let mut repository = self.repository_by_id(trashed_id(&entry))?;
            repository.name = new_name(&repository.name);
            if repository.tag_write >= first_tag_write && is_name(&repository.name) {
                self.delete(&entry)?;
                self.mark(&trash_entry(&repository))?;
                self.put_repository(&repository)?;
            }
        }

        self.delete_records_of(to, Table::Activity)?;
        for table in [Table::Activity, Table::Webhook] {
            for (entry, value) in scan(&*self.tables, table, &[from.as_bytes(), &[0]], usize::MAX)? {
                self.tables.put(&key(table, &[to.as_bytes(), &entry[1 + from.len()..]]), &value)?;
                self.delete(&entry)?;
            }
        }
        self.forward(&old_folder, &new_folder, *forward_ms)?;
        done(1)
    }

    /// Returns false if the name cannot be used.
    fn move_repository(&mut self, mut repository: wire::Repository, name: &str) -> Result<bool, TablesError> {
        if !is_name(name) || repository.cached || self.repository(name)?.is_some() {
            return Ok(false);
        }
        let usage = self.usage(&repository.name)?;
        self.add_tombstone(&repository.id, &[], &[])?;
        self.drop_usage(&repository)?;
        self.delete(&key(Table::Repository, &[repository.name.as_bytes()]))?;
        self.delete(&repository_entry(&repository))?;
        self.add_to_feed(EventKind::DeleteRepository, &repository, wire::Event::default())?;
        self.move_reports(&repository.name, name)?;

        name.clone_into(&mut repository.name);
        self.wake_retention(&mut repository);
        self.put_repository(&repository)?;
        self.tables.put(&key(Table::RepositoryName, &[&repository.id]), name.as_bytes())?;
        self.mark(&repository_entry(&repository))?;
        self.give_usage(name, usage)?;
        self.add_to_feed(EventKind::UndeleteRepository, &repository, wire::Event::default())?;
        Ok(true)
    }

    /// Also deletes the forwards that have ended, and that of the new name.
    fn forward(&mut self, from: &str, to: &str, forward_ms: u64) -> Result<(), TablesError> {
        let mono = self.cluster.mono;
        let mut until_mono = mono.saturating_add(forward_ms);
        let contains = |outer: &str, inner: &str| outer == inner || outer.ends_with('/') && inner.starts_with(outer);
        for (entry, value) in scan(&*self.tables, Table::Forward, &[], usize::MAX)? {
            let earlier: wire::Forward = decode(&entry, value)?;
            if entry[1..] == *to.as_bytes() || earlier.until_mono <= mono {
                self.delete(&entry)?;
            } else if contains(&earlier.to, from) || contains(from, &earlier.to) {
                // Otherwise the earlier forward would end at a free name, where anybody could push other images.
                until_mono = until_mono.max(earlier.until_mono);
            }
        }
        self.put(&key(Table::Forward, &[from.as_bytes()]), &wire::Forward { to: to.to_owned(), until_mono })
    }
}
