//! Queries of deleted repositories, and of single items in the trash.

use super::{Error, RepositoryId, Table, View, damaged, decode, get, key, keys, prefix_end, scan, state};
use flotilla_proto::oci::{Reference, RepositoryName};
use flotilla_proto::wire::metadata as wire;

/// Number of deleted repositories that are read at a time.
const PAGE: usize = 100;

/// The removal of a tag or manifest that can be undone.
pub struct Removed {
    /// The kind of actor that deleted it.
    pub by: wire::ActorKind,
    /// True if it went with its repository.
    pub with_repository: bool,
}

impl Removed {
    /// True if retention or garbage collection deleted it.
    pub fn is_automatic(&self) -> bool {
        matches!(self.by, wire::ActorKind::Retention | wire::ActorKind::Collection)
    }
}

impl View {
    /// The time for which a deleted item stays in the trash, in milliseconds.
    pub fn trash_period_ms(&self) -> Result<u64, Error> {
        Ok(self.cluster()?.retention.map_or(0, |retention| retention.undo_ms).max(self.gc()?.0.grace_ms))
    }

    /// True if a tag or manifest exists outside of the trash.
    pub fn has_image(&self, name: &RepositoryName, reference: &Reference) -> Result<bool, Error> {
        let Some(repository) = self.repository(name)? else { return Ok(false) };
        Ok(match reference {
            Reference::Tag(tag) => self.tag(repository.id, tag)?.is_some(),
            Reference::Digest(digest) => self.manifest(repository.id, digest)?.is_some(),
        })
    }

    /// At most `limit` deleted repositories that are not in the trash any more, and not drained yet.
    pub fn draining(&self, limit: usize) -> Result<Vec<RepositoryId>, Error> {
        let mono = self.mono()?;
        let mut start = key(Table::Draining, &[]);
        let end = prefix_end(&start);
        let mut due = Vec::new();
        while due.len() < limit {
            let page = self.tables.scan(&start, &end, PAGE)?;
            let Some((last, _)) = page.last() else { break };
            start = keys::after(last.clone());
            for (entry, value) in page {
                let repository: wire::Repository = decode(&entry, value)?;
                if repository.trashed.is_none_or(|trashed| trashed.until_mono <= mono) {
                    due.push(RepositoryId(entry[1..].try_into().map_err(|_| damaged("repository id", &entry))?));
                }
            }
        }
        due.truncate(limit);
        Ok(due)
    }

    /// At most `limit` repositories in the trash, by name and the last deleted one first; with `name`, only those of this name.
    pub fn trashed_repositories(
        &self,
        name: Option<&RepositoryName>,
        limit: usize,
    ) -> Result<Vec<wire::Repository>, Error> {
        let start = name.map(|name| format!("{name}\0")).unwrap_or_default();
        let mut found = Vec::new();
        for (entry, _) in scan(self.tables(), Table::TrashRepository, &[start.as_bytes()], limit)? {
            found.extend(get(self.tables(), &key(Table::Draining, &[state::trashed_id(&entry)]))?);
        }
        Ok(found)
    }

    /// `None` if the tag or manifest exists, or cannot be restored.
    pub fn removed(&self, name: &RepositoryName, reference: &Reference) -> Result<Option<Removed>, Error> {
        let (table, item) = match reference {
            Reference::Tag(tag) => (Table::Tag, tag.as_str().as_bytes().to_vec()),
            Reference::Digest(digest) => (Table::Manifest, digest.to_bytes()),
        };
        let is_in = |id: &[u8]| self.tables.get(&key(table, &[id, &item])).map(|record| record.is_some());
        if let Some(RepositoryId(id)) = self.repository(name)?.map(|repository| repository.id) {
            let trashed = match reference {
                _ if is_in(&id)? => return Ok(None),
                Reference::Tag(_) => get::<wire::TrashedTag>(self.tables(), &key(Table::TrashTag, &[&id, &item]))?
                    .filter(|tag| !tag.with_subject)
                    .map(|tag| (tag.until_mono, tag.by)),
                Reference::Digest(_) => get::<wire::Trashed>(self.tables(), &key(Table::Trash, &[&id, &item]))?
                    .map(|manifest| (manifest.until_mono, manifest.by)),
            };
            if let Some((until_mono, by)) = trashed
                && self.can_return(until_mono)?
            {
                return Ok(Some(Removed { by: by.unwrap_or_default().kind(), with_repository: false }));
            }
        }
        let Some(deleted) = self.trashed_repositories(Some(name), 1)?.pop() else { return Ok(None) };
        let can_return = is_in(&deleted.id)? && self.can_return(deleted.trashed.unwrap_or_default().until_mono)?;
        Ok(can_return.then_some(Removed { by: wire::ActorKind::Operator, with_repository: true }))
    }

    /// True if a person has deleted the image of a tag in the trash.
    pub fn has_deleted_target(&self, name: &RepositoryName, reference: &Reference) -> Result<bool, Error> {
        let (Reference::Tag(tag), Some(repository)) = (reference, self.repository(name)?) else { return Ok(false) };
        let Some(digest) = self.deleted_tag(repository.id, tag)? else { return Ok(false) };
        Ok(self.removed(name, &Reference::Digest(digest))?.is_some_and(|image| !image.is_automatic()))
    }

    /// True if an item whose time in the trash ends at `until_mono` can be restored.
    fn can_return(&self, until_mono: u64) -> Result<bool, Error> {
        Ok(until_mono > self.mono()? || self.gc()?.1.mode() != wire::GcMode::On)
    }
}
