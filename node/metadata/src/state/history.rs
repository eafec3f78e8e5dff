//! The push times of tags, and their earlier targets. The push time is the moment at which a client has set the tag, here or in
//! another registry. An undelete, an adoption and a copy keep it.

use super::apply::Machine;
use super::keys::{Table, key};
use super::levels;
use super::tables::TablesError;
use bytes::Bytes;
use flotilla_proto::{
    metadata::{HISTORY_MAX, UNKNOWN_PUSH_TIME},
    wire::metadata as wire,
};

impl Machine<'_> {
    /// The record of a tag that is set now. The caller writes it and the repository.
    pub(super) fn new_tag(&mut self, repository: &mut wire::Repository, digest: Bytes, version: u64) -> wire::Tag {
        let mut tag = wire::Tag { digest, version, at_wall: self.cluster.wall, by: self.actor(), ..Default::default() };
        if self.cluster.retention.is_some() {
            self.wake_retention(repository);
            tag.order = repository.tag_write;
            tag.at_mono = self.cluster.mono;
        }
        tag
    }

    /// Counts a write in a repository, so that retention reads it again. The caller writes its record.
    pub(super) fn wake_retention(&mut self, repository: &mut wire::Repository) {
        if let Some(retention) = &mut self.cluster.retention {
            retention.tag_writes += 1;
            repository.tag_write = retention.tag_writes;
        }
    }

    /// The record of a tag that returns from the trash. It keeps its push time, so it pushes no newer one out. It is spared, because
    /// retention might remove it again at once.
    pub(super) fn returned_tag(
        &mut self,
        repository: &mut wire::Repository,
        trashed: &wire::TrashedTag,
    ) -> Result<wire::Tag, TablesError> {
        let tag = self.new_tag(repository, trashed.digest.clone(), trashed.version.saturating_add(1));
        let spared_document = self.namespace_of(&repository.name)?.version;
        Ok(match trashed.former.clone().filter(|_| trashed.run > 0 || self.has_removal_level()) {
            Some(former) => {
                wire::Tag { version: tag.version, spared_version: self.policy_version(), spared_document, ..former }
            }
            None => tag,
        })
    }

    /// Gives a tag that was just set the time of its home site. It cannot be in the future, or before the cluster's own time began.
    pub(super) fn backdate(
        &mut self,
        repository: &[u8],
        name: &str,
        pushed_wall: u64,
        time_unknown: bool,
    ) -> Result<(), TablesError> {
        let Some(before) = self.tag(repository, name)? else { return Ok(()) };
        let age = before.at_wall.saturating_sub(pushed_wall);
        let tag = wire::Tag {
            at_wall: before.at_wall - age,
            at_mono: before.at_mono.saturating_sub(age),
            copied: true,
            time_unknown: pushed_wall == UNKNOWN_PUSH_TIME && levels::UNKNOWN_PUSH_TIMES.applies(&self.cluster)
                || time_unknown && levels::COPIES_KEEP_UNKNOWN_TIME.applies(&self.cluster),
            ..before.clone()
        };
        self.put_tag(repository, name.as_bytes(), Some(&before), &tag)
    }

    /// Adds to the history of a tag that now gets the target `to`. `before` is its present record; without one, the trash may have
    /// it.
    pub(super) fn record_move(
        &mut self,
        repository: &wire::Repository,
        name: &[u8],
        before: Option<&wire::Tag>,
        to: &Bytes,
    ) -> Result<(), TablesError> {
        let (id, Some(retention)) = (&repository.id, self.cluster.retention.as_ref().filter(|_| !repository.cached))
        else {
            return Ok(());
        };
        let undo_end = Some(retention.undo_ms).filter(|ms| *ms > 0).map(|ms| self.cluster.mono.saturating_add(ms));
        let deleted = || Ok(self.get::<wire::TrashedTag>(&key(Table::TrashTag, &[id, name]))?.and_then(|it| it.former));
        let left = before.cloned().map_or_else(deleted, |before| Ok::<_, TablesError>(Some(before)))?;
        let Some(left) = left.filter(|left| left.digest != to) else { return Ok(()) };
        if let Some(mut manifest) = self.manifest(id, &left.digest)? {
            if self.has_purge_plans() {
                manifest.rollback_mono = manifest.rollback_mono.max(undo_end.unwrap_or(0));
            }
            manifest.held_mono = manifest.held_mono.max(undo_end.unwrap_or(0));
            manifest.needed_mono = manifest.needed_mono.max(manifest.held_mono).max(self.lease_end());
            self.put(&key(Table::Manifest, &[id, &left.digest]), &manifest)?;
        }
        let record = key(Table::TagHistory, &[id, name]);
        let mut history: wire::TagHistory = self.get(&record)?.unwrap_or_default();
        history.former.insert(0, left);
        history.former.truncate(HISTORY_MAX);
        self.put(&record, &history)
    }

    /// Removes the history of a tag, unless the tag exists or is in the trash.
    pub(super) fn prune_history(&mut self, id: &[u8], name: &[u8]) -> Result<(), TablesError> {
        let has = |table| self.tables.get(&key(table, &[id, name])).map(|record| record.is_some());
        if self.cluster.retention.is_some() && has(Table::TagHistory)? && !has(Table::Tag)? && !has(Table::TrashTag)? {
            self.delete(&key(Table::TagHistory, &[id, name]))?;
        }
        Ok(())
    }
}
