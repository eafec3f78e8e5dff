//! Indexes of repositories and tags by their last push, newest first. They exist from feature level 3 on. After the upgrade to it,
//! each tick adds some of the older records: first the repositories, then the tags.

use super::apply::Machine;
use super::keys::{Table, key, prefix_end};
use super::levels;
use super::records::{damaged, decode};
use super::tables::TablesError;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;

/// Number of older records that a tick adds to each index. All other changes wait for it.
pub(super) const INDEXED_PER_TICK: usize = 2_000;

/// Time of the last push in Unix milliseconds. Until there is a manifest, the first blob counts.
pub(crate) fn last_push(repository: &wire::Repository) -> u64 {
    repository.pushed_wall.max(repository.created_wall)
}

/// Key of a repository in its index.
pub(super) fn repository_entry(repository: &wire::Repository) -> Vec<u8> {
    key(Table::RepositoryPushed, &[&(!last_push(repository)).to_be_bytes(), repository.name.as_bytes()])
}

/// Key of a tag in its index.
pub(super) fn tag_entry(repository: &[u8], name: &[u8], tag: &wire::Tag) -> Vec<u8> {
    key(Table::TagPushed, &[repository, &(!tag.at_wall).to_be_bytes(), name])
}

impl Machine<'_> {
    /// Below this level, even the removal of an absent entry would change the history that nodes compare.
    pub(super) fn has_push_index(&self) -> bool {
        levels::PUSH_INDEX.applies(&self.cluster)
    }

    /// Writes a tag. `before` is its present record.
    pub(super) fn put_tag(
        &mut self,
        repository: &[u8],
        name: &[u8],
        before: Option<&wire::Tag>,
        tag: &wire::Tag,
    ) -> Result<(), TablesError> {
        if self.has_push_index() {
            if let Some(before) = before {
                self.delete(&tag_entry(repository, name, before))?;
            }
            self.mark(&tag_entry(repository, name, tag))?;
        }
        self.put(&key(Table::Tag, &[repository, name]), tag)
    }

    /// Removes the record of a tag.
    pub(super) fn drop_tag(&mut self, repository: &[u8], name: &[u8]) -> Result<(), TablesError> {
        let record = key(Table::Tag, &[repository, name]);
        if self.has_push_index()
            && let Some(tag) = self.get(&record)?
        {
            self.delete(&tag_entry(repository, name, &tag))?;
        }
        self.delete(&record)?;
        self.prune_history(repository, name)
    }

    /// Sets the last push of a repository. The caller writes its record.
    pub(super) fn record_push(
        &mut self,
        repository: &mut wire::Repository,
        at_wall: u64,
        by: Option<wire::Actor>,
    ) -> Result<(), TablesError> {
        if self.has_push_index() {
            self.delete(&repository_entry(repository))?;
            (repository.pushed_wall, repository.pushed_by) = (at_wall, by);
            self.mark(&repository_entry(repository))?;
        }
        Ok(())
    }

    /// Adds some of the records from before the upgrade to the indexes.
    pub(super) fn index_older_pushes(&mut self) -> Result<(), TablesError> {
        for (table, following) in [(Table::Repository, key(Table::Tag, &[])), (Table::Tag, Vec::new())] {
            if self.cluster.unindexed.first() != Some(&(table as u8)) {
                continue;
            }
            let end = prefix_end(&key(table, &[]));
            let mut records = self.tables.scan(&self.cluster.unindexed, &end, INDEXED_PER_TICK + 1)?.into_iter();
            for (entry, value) in records.by_ref().take(INDEXED_PER_TICK) {
                match table {
                    Table::Tag => self.index_tag(&entry, decode(&entry, value)?)?,
                    _ => self.mark(&repository_entry(&decode(&entry, value)?))?,
                }
            }
            self.cluster.unindexed = Bytes::from(records.next().map_or(following, |(entry, _)| entry));
        }
        Ok(())
    }

    /// An older repository takes its last push from its newest tag.
    fn index_tag(&mut self, entry: &[u8], tag: wire::Tag) -> Result<(), TablesError> {
        let (id, name) = entry[1..].split_at_checked(16).ok_or_else(|| damaged("key of a tag", entry))?;
        self.mark(&tag_entry(id, name, &tag))?;
        let mut repository = self.repository_by_id(id)?;
        if !repository.draining && tag.at_wall > repository.pushed_wall {
            self.record_push(&mut repository, tag.at_wall, tag.by)?;
            self.put_repository(&repository)?;
        }
        Ok(())
    }
}
