//! Finds the images that a tag can mean in a purge. People correct a leak by pushing the tag again, so its present image may be the
//! clean one.

use crate::{
    Error, View,
    query::RepositoryId,
    state::{
        keys::{Table, key},
        records::get,
    },
};
use flotilla_proto::{
    browse::Time,
    oci::{Digest, Tag},
    wire::metadata as wire,
};

/// An image that a tag points to, or has pointed to.
#[derive(Debug, PartialEq, Eq)]
pub struct TagTarget {
    /// Digest of its manifest.
    pub digest: Digest,
    /// Time at which the tag was last set to it.
    pub pushed: Time,
    /// True if the tag points to it now.
    pub is_current: bool,
    /// True if the image is in the trash.
    pub is_deleted: bool,
}

impl View {
    /// The present and earlier images of a live or deleted tag, the newest first. Images that are gone for good are left out.
    pub fn tag_targets(&self, repository: RepositoryId, tag: &Tag) -> Result<Vec<TagTarget>, Error> {
        let id = repository.as_bytes().as_slice();
        let current = self.tag_record(repository, tag.as_str())?;
        let deleted: Option<wire::TrashedTag> =
            get(self.tables(), &key(Table::TrashTag, &[id, tag.as_str().as_bytes()]))?;

        // Before feature level 4, a deleted tag did not keep its push time.
        let deleted = deleted.map(|wire::TrashedTag { former, digest, at_wall, .. }| {
            former.unwrap_or_else(|| wire::Tag { digest, at_wall, ..wire::Tag::default() })
        });

        let mut targets: Vec<TagTarget> = Vec::new();
        for record in current.iter().chain(&deleted).chain(&self.history(repository, tag)?) {
            let Some(digest) = Digest::from_bytes(&record.digest) else { continue };
            let is_listed = targets.iter().any(|target| target.digest == digest);
            if is_listed || self.live_or_deleted(id, &record.digest)?.is_none() {
                continue;
            }
            targets.push(TagTarget {
                digest,
                pushed: Time(record.at_wall),
                is_current: current.as_ref() == Some(record),
                is_deleted: self.manifest(repository, &digest)?.is_none(),
            });
        }
        targets.sort_by_key(|target| std::cmp::Reverse(target.pushed));
        Ok(targets)
    }
}
