//! Finds the images that a tag can mean in a purge. People correct a leak by pushing the tag again, so its present image may be the
//! clean one.

use crate::{
    Error, View,
    state::{
        keys::{Table, key},
        records::get,
        removed,
    },
};
use flotilla_proto::{
    browse::Time,
    oci::{Digest, RepositoryName, Tag},
    wire::metadata as wire,
};

/// An image that a tag points to, or has pointed to.
#[derive(Debug, PartialEq, Eq)]
pub struct TagTarget {
    /// Digest of its manifest.
    pub digest: Digest,
    /// Time at which the tag was last set to it.
    pub pushed: Time,
    /// Its present state.
    pub state: TargetState,
}

/// The state of a [`TagTarget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    /// The tag points to it now.
    Tagged,
    /// It is in the repository without this tag.
    Untagged,
    /// It is in the trash.
    Deleted,
    /// It has left the trash, and was not purged. Copies of its layers may still exist.
    Collected,
}

impl View {
    /// The present and earlier images of a live or deleted tag, the newest first. Deleted repositories of that name count, too. Purged
    /// and forgotten images are left out.
    pub fn tag_targets(&self, name: &RepositoryName, tag: &Tag) -> Result<Vec<TagTarget>, Error> {
        let live = get(self.tables(), &key(Table::Repository, &[name.as_str().as_bytes()]))?;
        let mut targets = Vec::new();
        for repository in live.into_iter().chain(self.trashed_repositories(Some(name), usize::MAX)?) {
            self.add_tag_targets(&repository, tag, &mut targets)?;
        }
        targets.sort_by_key(|target| std::cmp::Reverse(target.pushed));
        Ok(targets)
    }

    fn add_tag_targets(
        &self,
        repository: &wire::Repository,
        tag: &Tag,
        targets: &mut Vec<TagTarget>,
    ) -> Result<(), Error> {
        let id = repository.id.as_ref();
        let record_in = |table: Table| key(table, &[id, tag.as_str().as_bytes()]);
        let current: Option<wire::Tag> = get(self.tables(), &record_in(Table::Tag))?;
        let history: wire::TagHistory = get(self.tables(), &record_in(Table::TagHistory))?.unwrap_or_default();
        let deleted: Option<wire::TrashedTag> = get(self.tables(), &record_in(Table::TrashTag))?;

        // Before feature level 4, a deleted tag did not keep its push time.
        let deleted = deleted.map(|wire::TrashedTag { former, digest, at_wall, .. }| {
            former.unwrap_or_else(|| wire::Tag { digest, at_wall, ..wire::Tag::default() })
        });

        for record in current.iter().chain(&deleted).chain(&history.former) {
            let Some(digest) = Digest::from_bytes(&record.digest) else { continue };
            if targets.iter().any(|target| target.digest == digest) {
                continue;
            }
            let is_live =
                !repository.draining && self.tables().get(&key(Table::Manifest, &[id, &record.digest]))?.is_some();
            let state = if is_live && current.as_ref() == Some(record) {
                TargetState::Tagged
            } else if is_live {
                TargetState::Untagged
            } else if self.live_or_deleted(id, &record.digest)?.is_some() {
                TargetState::Deleted
            } else if removed::manifests_of(self.tables(), &record.digest)?.last().is_some_and(|last| !last.is_purged) {
                TargetState::Collected
            } else {
                continue;
            };
            targets.push(TagTarget { digest, pushed: Time(record.at_wall), state });
        }
        Ok(())
    }
}
