//! Lists of the deleted manifests and tags of a repository.

use super::{Deleted, Error, RepositoryId, View, damaged, text};
use crate::state::{
    keys::{Table, key},
    records::get,
    trash_index::{TrashUse, TrashUses},
};
use flotilla_proto::{
    oci::{Digest, Tag},
    wire::metadata as wire,
};

/// The entries of a list of the trash. Platforms and attachments that went with their image never have one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TrashRows {
    /// One for each tag, and one for each manifest.
    All,
    /// Without those that return with another entry: the tags that went with an image, and an image that went after its tags.
    OnePerRestore,
}

impl View {
    /// At most `limit` deleted manifests after `after`, in digest order.
    pub fn deleted_manifests(
        &self,
        repository: RepositoryId,
        rows: TrashRows,
        after: Option<&Digest>,
        limit: usize,
    ) -> Result<Vec<Deleted<Digest>>, Error> {
        let open = || Ok::<_, Error>(TrashUses::open(self.tables(), &self.cluster()?, &repository.0)?);
        let trash = (rows == TrashRows::OnePerRestore && limit > 0).then(open).transpose()?;

        let mut deleted = Vec::new();
        let mut after = after.map(Digest::to_bytes);
        while deleted.len() < limit {
            let wanted = limit - deleted.len();
            let digests = self.page(Table::Trash, &[&repository.0], after.as_deref(), wanted, Digest::from_bytes)?;
            let Some(last) = digests.last() else { break };
            after = Some(last.to_bytes());
            for digest in digests {
                let wire::Trashed { until_mono: until, at_wall, by, is_part, .. } =
                    self.trash_record(repository, &digest)?.unwrap_or_default();
                let is_folded = match &trash {
                    Some(trash) => self.returns_with_a_tag(repository, trash, &digest)?,
                    None => false,
                };
                deleted.extend((!is_part && !is_folded).then_some(Deleted {
                    item: digest,
                    digest,
                    until,
                    at_wall,
                    by,
                }));
            }
        }
        Ok(deleted)
    }

    /// True if a deleted manifest took no tag with it, but the entry of a tag would restore it.
    fn returns_with_a_tag(&self, repository: RepositoryId, trash: &TrashUses, digest: &Digest) -> Result<bool, Error> {
        let Some(tag) = trash.of(self.tables(), &digest.to_bytes(), TrashUse::Tag, 1)?.pop() else { return Ok(false) };
        let deleted: Option<wire::TrashedTag> = get(self.tables(), &key(Table::TrashTag, &[&repository.0, &tag]))?;
        let is_free = self.tables().get(&key(Table::Tag, &[&repository.0, &tag]))?.is_none();
        Ok(is_free
            && deleted.is_some_and(|it| !it.with_subject)
            && self.tags_deleted_with(repository, digest, 1)?.is_empty())
    }

    /// At most `limit` of the tags that went to the trash with a manifest.
    pub fn tags_deleted_with(
        &self,
        repository: RepositoryId,
        digest: &Digest,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        self.page(Table::TrashTagOf, &[&repository.0, &digest.to_bytes()], None, limit, |tag| {
            Some(text(tag)?.to_owned())
        })
    }

    /// At most `limit` deleted tags after `after`, in byte order. Signatures that went with their image are left out.
    pub fn deleted_tags(
        &self,
        repository: RepositoryId,
        rows: TrashRows,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Deleted<Tag>>, Error> {
        let parse = |tag: &[u8]| text(tag)?.parse::<Tag>().ok();
        let mut deleted = Vec::new();
        let mut after = after.map(str::to_owned);
        while deleted.len() < limit {
            let last = after.as_deref().map(str::as_bytes);
            let wanted = limit - deleted.len();
            let tags = self.page(Table::TrashTag, &[&repository.0], last, wanted, parse)?;
            let Some(last) = tags.last() else { break };
            after = Some(last.to_string());
            for item in tags {
                let record = key(Table::TrashTag, &[&repository.0, item.as_str().as_bytes()]);
                let trashed: wire::TrashedTag = get(self.tables(), &record)?.unwrap_or_default();
                let digest = Digest::from_bytes(&trashed.digest).ok_or_else(|| damaged("deleted tag", &record))?;
                let wire::TrashedTag { until_mono: until, at_wall, by, with_subject, with_manifest, .. } = trashed;
                let is_folded = rows == TrashRows::OnePerRestore
                    && with_manifest
                    && self.trash_record(repository, &digest)?.is_some_and(|image| !image.is_part);
                deleted.extend((!with_subject && !is_folded).then_some(Deleted { item, digest, until, at_wall, by }));
            }
        }
        Ok(deleted)
    }
}
