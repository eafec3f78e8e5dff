//! Repositories in the trash. Such a repository is deleted, but its draining waits. Its usage is counted apart from all namespaces.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::pushes::repository_entry;
use super::records::scan;
use super::repositories::is_name;
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};

const UNKNOWN: Outcome = Outcome::RepositoryUnknown(wire::RepositoryUnknown {});

/// Key of a repository in the index of the trash.
pub(super) fn trash_entry(repository: &wire::Repository) -> Vec<u8> {
    key(
        Table::TrashRepository,
        &[repository.name.as_bytes(), b"\0", &(!repository.tag_write).to_be_bytes(), &repository.id],
    )
}

/// The id in such a key.
pub(crate) fn trashed_id(entry: &[u8]) -> &[u8] {
    &entry[entry.len().saturating_sub(16)..]
}

/// The path that has the usage of a repository in the trash. No name looks like this.
pub(super) fn trash_path(id: &[u8]) -> String {
    format!("#{}", hex::encode(id))
}

impl Machine<'_> {
    pub(super) fn trash_repository(&mut self, command: &wire::TrashRepository) -> Applied {
        let Some(wire::Repository { id, name, bytes, .. }) = self.repository(&command.repository)? else {
            return Ok(UNKNOWN);
        };
        let usage = self.usage(&name)?;
        let outcome =
            self.delete_repository(&wire::DeleteRepository { repository: name, guard: command.guard.clone() })?;
        if !matches!(outcome, Outcome::Done(_)) {
            return Ok(outcome);
        }
        let mut repository = self.repository_by_id(&id)?;
        repository.trashed = Some(self.undo_period());
        repository.admitted = true;
        // The new number also orders the repositories of one name.
        self.wake_retention(&mut repository);
        self.put_repository(&repository)?;
        self.mark(&trash_entry(&repository))?;
        self.give_usage(&trash_path(&id), usage)?;
        self.count_trashed(bytes)?;
        Ok(outcome)
    }

    pub(super) fn undelete_repository(&mut self, command: &wire::UndeleteRepository) -> Applied {
        if !is_name(&command.new_name) {
            return Ok(UNSUPPORTED);
        }
        let can_return = |it: &wire::Repository| it.trashed.is_some_and(|trashed| self.can_return(trashed.until_mono));
        let Some(mut repository) = self.trashed_named(&command.repository)?.into_iter().find(can_return) else {
            return Ok(UNKNOWN);
        };
        if self.repository(&command.new_name)?.is_some() {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }
        let usage = self.usage(&trash_path(&repository.id))?;
        self.leave_trash(&mut repository)?;
        self.delete(&key(Table::Draining, &[&repository.id]))?;
        let mut repository =
            wire::Repository { name: command.new_name.clone(), draining: false, admitted: false, ..repository };
        repository.restored = Some(self.undo_period());
        self.wake_retention(&mut repository);
        self.put_repository(&repository)?;
        self.tables.put(&key(Table::RepositoryName, &[&repository.id]), repository.name.as_bytes())?;
        self.mark(&repository_entry(&repository))?;
        self.cluster.repositories += 1;
        self.give_usage(&repository.name, usage)?;
        self.add_event(wire::EventKind::UndeleteRepository, &repository, wire::Event::default())?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    fn undo_period(&self) -> wire::TrashedRepository {
        wire::TrashedRepository { until_mono: self.usual_terms().until_mono, at_wall: self.cluster.wall }
    }

    /// Ends the wait of the repositories with this name.
    pub(super) fn purge_trashed(&mut self, name: &str) -> Applied {
        let mut count = 0;
        for mut repository in self.trashed_named(name)? {
            self.leave_trash(&mut repository)?;
            self.put_repository(&repository)?;
            count += 1;
        }
        Ok(if count == 0 { UNKNOWN } else { Outcome::Done(wire::Done { count }) })
    }

    /// The last one first.
    fn trashed_named(&self, name: &str) -> Result<Vec<wire::Repository>, TablesError> {
        let found = scan(&*self.tables, Table::TrashRepository, &[name.as_bytes(), b"\0"], WORK_MAX)?;
        found.iter().map(|(entry, _)| self.repository_by_id(trashed_id(entry))).collect()
    }

    /// The caller writes the record.
    pub(super) fn leave_trash(&mut self, repository: &mut wire::Repository) -> Result<(), TablesError> {
        repository.trashed = None;
        self.delete(&trash_entry(repository))?;
        self.delete(&key(Table::Usage, &[trash_path(&repository.id).as_bytes()]))
    }
}
