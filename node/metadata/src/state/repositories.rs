//! Repositories, created by the first push or mount. A deleted repository loses its name immediately. Its record stays under
//! its id until its content is removed (drained).

use super::access::done;
use super::apply::{Applied, Machine};
use super::keys::{Table, key};
use super::mutant::Mutant;
use super::pushes::repository_entry;
use super::records::{damaged, decode, scan};
use super::tables::TablesError;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, oci::RepositoryName, wire::metadata as wire};

/// True if the length of the name is valid. The proposer checks the grammar, because the grammar may change between versions,
/// but the result of a log entry must not.
pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= RepositoryName::MAX
}

/// Number of records that a drain step may still remove.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, records: usize) {
        self.0 = self.0.saturating_sub(records);
    }

    fn spent(&self) -> bool {
        self.0 == 0
    }
}

impl Machine<'_> {
    pub(super) fn repository(&self, name: &str) -> Result<Option<wire::Repository>, TablesError> {
        self.get(&key(Table::Repository, &[name.as_bytes()]))
    }

    /// A repository by its id, also if it is deleted. It must exist, because the caller has just read one of its records.
    pub(super) fn repository_by_id(&self, id: &[u8]) -> Result<wire::Repository, TablesError> {
        let index = key(Table::RepositoryName, &[id]);
        let record = match self.tables.get(&index)? {
            Some(name) => key(Table::Repository, &[&name]),
            None => key(Table::Draining, &[id]),
        };
        self.get(&record)?.ok_or_else(|| damaged("repository of an id", &index))
    }

    pub(super) fn put_repository(&mut self, repository: &wire::Repository) -> Result<(), TablesError> {
        let record = match repository.draining {
            true => key(Table::Draining, &[&repository.id]),
            false => key(Table::Repository, &[repository.name.as_bytes()]),
        };
        self.put(&record, repository)
    }

    /// The existing repository, or a new one. The caller writes the record.
    pub(super) fn repository_or_new(&mut self, name: &str, new_id: &Bytes) -> Result<wire::Repository, TablesError> {
        if let Some(repository) = self.repository(name)? {
            return Ok(repository);
        }
        self.cluster.repositories += 1;
        let created_wall = self.cluster.wall;
        self.tables.put(&key(Table::RepositoryName, &[new_id]), name.as_bytes())?;
        let repository =
            wire::Repository { id: new_id.clone(), name: name.to_owned(), created_wall, ..Default::default() };
        if self.has_push_index() {
            self.mark(&repository_entry(&repository))?;
        }
        Ok(repository)
    }

    pub(super) fn set_description(&mut self, command: &wire::SetDescription) -> Applied {
        let Some(repository) = self.repository(&command.repository)? else { return done(0) };
        let record = key(Table::Description, &[&repository.id]);
        let next = self.get::<wire::Description>(&record)?.unwrap_or_default().version + 1;
        let Some(description) = command.description.as_ref().filter(|description| description.version == next) else {
            return done(0);
        };
        self.put(&record, description)?;
        self.record_about(
            wire::EventKind::ChangeSettings,
            &repository.name,
            format!("changed the description of {}", repository.name),
        )?;
        done(1)
    }

    pub(super) fn count_pulls(&mut self, counts: &[wire::PullCount]) -> Result<(), TablesError> {
        for wire::PullCount { repository, count } in counts {
            let Some(mut repository) = self.repository(repository)? else { continue };
            repository.pulls = repository.pulls.saturating_add(*count);
            self.record_traffic(&repository.name, 0, *count)?;
            self.put_repository(&repository)?;
        }
        Ok(())
    }

    pub(super) fn delete_repository(&mut self, command: &wire::DeleteRepository) -> Applied {
        let Some(mut repository) = self.repository(&command.repository)? else {
            return self.purge_trashed(&command.repository);
        };
        if command.guard.as_ref().and_then(|guard| guard.tag_writes).is_some_and(|seen| repository.tag_write > seen) {
            return Ok(super::guards::OUTDATED);
        }
        self.add_tombstone(&repository.id, &[], &[])?;
        self.drop_usage(&repository)?;
        self.delete(&key(Table::Repository, &[repository.name.as_bytes()]))?;
        self.delete(&key(Table::RepositoryName, &[&repository.id]))?;
        if self.has_push_index() {
            self.delete(&repository_entry(&repository))?;
        }
        self.cluster.repositories = self.cluster.repositories.saturating_sub(1);
        self.add_event(wire::EventKind::DeleteRepository, &repository, wire::Event::default())?;
        repository.draining = true;
        self.put_repository(&repository)?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Removes tags first, then manifests, then links, so that no record refers to a removed one.
    pub(super) fn drain_repository(&mut self, command: &wire::DrainRepository) -> Applied {
        if !self.collects() {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }
        let record = key(Table::Draining, &[&command.repository_id]);
        let Some(mut repository) = self.get::<wire::Repository>(&record)? else {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        };
        match repository.trashed {
            Some(trashed) if trashed.until_mono > self.cluster.mono => {
                return Ok(Outcome::Done(wire::Done { count: 0 }));
            }
            Some(_) => {
                self.leave_trash(&mut repository)?;
                self.put_repository(&repository)?;
            }
            None => {}
        }
        let limit = usize::try_from(command.limit).unwrap_or(WORK_MAX).clamp(1, WORK_MAX);
        let mut budget = Budget(limit);
        self.drain_tags(&mut repository, &mut budget)?;
        self.drain_manifests(&mut repository, &mut budget)?;
        self.drain_links(&mut repository, &mut budget)?;
        self.drain_trash(&repository.id, &mut budget)?;
        match budget.spent() && !self.broken(Mutant::DrainOnce) {
            true => self.put_repository(&repository)?,
            false => {
                self.delete(&record)?;
                let description = key(Table::Description, &[&repository.id]);
                if self.tables.get(&description)?.is_some() {
                    self.delete(&description)?;
                }
            }
        }
        Ok(Outcome::Done(wire::Done { count: (limit - budget.0) as u64 }))
    }

    fn drain_tags(&mut self, repository: &mut wire::Repository, budget: &mut Budget) -> Result<(), TablesError> {
        let id = repository.id.clone();
        let prefix = key(Table::Tag, &[&id]).len();
        while !budget.spent() {
            let Some((entry, value)) = scan(&*self.tables, Table::Tag, &[&id], 1)?.pop() else { break };
            let tag: wire::Tag = decode(&entry, value)?;
            self.untag(&id, &tag.digest, &entry[prefix..])?;
            self.drop_tag(&id, &entry[prefix..])?;
            repository.tags = repository.tags.saturating_sub(1);
            budget.spend(4);
        }
        Ok(())
    }

    fn drain_manifests(&mut self, repository: &mut wire::Repository, budget: &mut Budget) -> Result<(), TablesError> {
        let id = repository.id.clone();
        let prefix = key(Table::Manifest, &[&id]).len();
        while !budget.spent() {
            let Some((entry, value)) = scan(&*self.tables, Table::Manifest, &[&id], 1)?.pop() else { break };
            let mut manifest: wire::Manifest = decode(&entry, value)?;
            self.remember_manifest(&id, &entry[prefix..], &manifest, false)?;
            self.drop_manifest(repository, &entry[prefix..], &mut manifest)?;
            budget.spend(4 + 2 * manifest.blobs.len() + manifest.children.len());
        }
        Ok(())
    }

    fn drain_links(&mut self, repository: &mut wire::Repository, budget: &mut Budget) -> Result<(), TablesError> {
        let id = repository.id.clone();
        let prefix = key(Table::Link, &[&id]).len();
        while !budget.spent() {
            let Some((entry, value)) = scan(&*self.tables, Table::Link, &[&id], 1)?.pop() else { break };
            let link: wire::Link = decode(&entry, value)?;
            self.drop_link(repository, &entry[prefix..], link)?;
            budget.spend(4);
        }
        Ok(())
    }

    fn drain_trash(&mut self, id: &[u8], budget: &mut Budget) -> Result<(), TablesError> {
        let prefix = 1 + id.len();
        while !budget.spent() {
            let Some((entry, value)) = scan(&*self.tables, Table::Trash, &[id], 1)?.pop() else { break };
            let trashed: wire::Trashed = decode(&entry, value)?;
            let index_entries = self.forget_manifest(id, &entry[prefix..], trashed.until_mono)?;
            budget.spend(3 + index_entries);
        }
        while !budget.spent() {
            let Some((entry, value)) = scan(&*self.tables, Table::TrashTag, &[id], 1)?.pop() else { break };
            let trashed: wire::TrashedTag = decode(&entry, value)?;
            self.forget_tag(id, &entry[prefix..], &trashed)?;
            self.prune_history(id, &entry[prefix..])?;
            budget.spend(3);
        }
        while !budget.spent() {
            let Some((entry, _)) = scan(&*self.tables, Table::LostSubjects, &[id], 1)?.pop() else { break };
            self.delete(&entry)?;
            budget.spend(1);
        }
        Ok(())
    }
}
