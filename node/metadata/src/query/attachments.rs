//! Tells the stored tags that attach something to an image from those of images, by [`attachment::subject`], and finds the
//! parts of a deleted image.

use super::{Error, RepositoryId, View, damaged};
use crate::state::{
    keys::{Table, key},
    parts,
    records::get,
    trash_index::{TrashUse, TrashUses},
};
use bytes::Bytes;
use flotilla_proto::{
    oci::{
        Digest,
        attachment::{self, Target},
        cosign,
    },
    wire::metadata as wire,
};
use std::collections::BTreeSet;

/// True for a replication rule of this cluster.
fn is_rule(actor: Option<&wire::Actor>) -> bool {
    actor.is_some_and(|actor| actor.name.starts_with("replication:"))
}

/// True if an attachment went to the trash with its image or later. One that was deleted earlier has been withdrawn.
fn follows(attachment: &wire::Trashed, image: &wire::Trashed) -> bool {
    let by = attachment.by.as_ref();
    let is_collected = by.is_some_and(|by| by.kind() == wire::ActorKind::Collection);
    // A mirror removes the parts right after their image, often at the same recorded time.
    let is_mirrored = is_rule(by) && attachment.at_wall == image.at_wall;
    attachment.is_part || is_collected || is_mirrored || attachment.at_wall > image.at_wall
}

impl View {
    /// The image to which a tag attaches its target; `None` for the tag of an image. A tag that does not exist counts as an
    /// attachment only if it would be one with any target.
    pub fn subject_of_tag(&self, repository: RepositoryId, tag: &str) -> Result<Option<Digest>, Error> {
        if attachment::digest_in_referrers_tag(tag).is_some()
            && let Some(record) = self.tag_record(repository, tag)?
        {
            let digest =
                Digest::from_bytes(&record.digest).ok_or_else(|| damaged("digest of a tag", tag.as_bytes()))?;
            let body = self.manifest_body(repository, &digest)?.unwrap_or_default();
            return Ok(attachment::subject(tag, Target { digest, body: &body }));
        }
        Ok(cosign::subject(tag))
    }

    /// The platforms and attachments of a deleted image that went to the trash separately, and theirs in turn. Each comes after its
    /// own parts, so they can be restored in this order. Those that went with it (`state::parts`) return by themselves.
    pub fn parts_in_trash(&self, repository: RepositoryId, image: &Digest) -> Result<Vec<Digest>, Error> {
        let trash = TrashUses::open(self.tables(), &self.cluster()?, repository.as_bytes())?;

        let mut parts = Vec::new();
        let mut seen = BTreeSet::new();
        let mut open = vec![(*image, false)];
        while let Some((digest, has_its_parts)) = open.pop() {
            if has_its_parts {
                parts.push(digest);
            } else if seen.insert(digest) {
                let Some(record) = self.trash_record(repository, &digest)? else { continue };
                // It has been pushed again, so its record says nothing about the parts that it has now.
                if self.manifest(repository, &digest)?.is_some() {
                    continue;
                }
                open.extend((digest != *image && !record.is_part).then_some((digest, true)));

                let children = record.manifest.clone().unwrap_or_default().children;
                let mut optional = trash.of(self.tables(), &digest.to_bytes(), TrashUse::Subject, usize::MAX)?;
                let mut required = self.deleted_signatures(repository, &digest)?;
                if record.sparse { &mut optional } else { &mut required }.extend(children);
                open.extend(required.iter().filter_map(|part| Some((Digest::from_bytes(part)?, false))));
                for part in optional.iter().filter_map(|part| Digest::from_bytes(part)) {
                    let has_followed = self.trash_record(repository, &part)?.is_some_and(|it| follows(&it, &record));
                    open.extend(has_followed.then_some((part, false)));
                }
            }
        }
        Ok(parts)
    }

    /// The targets of the tags that went to the trash with this manifest as their subject, and do not exist again.
    fn deleted_signatures(&self, repository: RepositoryId, image: &Digest) -> Result<Vec<Bytes>, Error> {
        let mut targets = Vec::new();
        for tag in cosign::tags(image).map(|(tag, _)| tag).chain(attachment::exact_referrers_tag(image)) {
            let record = key(Table::TrashTag, &[repository.as_bytes(), tag.as_str().as_bytes()]);
            if let Some(deleted) = get::<wire::TrashedTag>(self.tables(), &record)?
                && deleted.with_subject
                && self.tag_record(repository, tag.as_str())?.is_none()
            {
                targets.push(deleted.digest);
            }
        }
        Ok(targets)
    }

    /// True if the trash has a record of the manifest, even if that was pushed again.
    pub fn is_in_trash(&self, repository: RepositoryId, digest: &Digest) -> Result<bool, Error> {
        Ok(self.trash_record(repository, digest)?.is_some())
    }

    /// True if the manifest went to the trash as a platform of an index.
    pub fn is_deleted_platform(&self, repository: RepositoryId, digest: &Digest) -> Result<bool, Error> {
        let Some(record) = self.trash_record(repository, digest)? else { return Ok(false) };
        let indexes =
            TrashUses::indexed(repository.as_bytes()).of(self.tables(), &digest.to_bytes(), TrashUse::Child, 1)?;
        Ok(record.is_part && !indexes.is_empty() && record.manifest.is_some_and(|it| it.subject.is_none()))
    }

    /// A short text that changes when the manifest gains or loses a tag. `None` if the repository does not have the manifest.
    pub fn tags_version(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<String>, Error> {
        let Some(manifest) = self.manifest(repository, digest)? else { return Ok(None) };
        Ok(Some(parts::tags_version(self.tables(), repository.as_bytes(), &digest.to_bytes(), &manifest)?))
    }

    pub(super) fn trash_record(
        &self,
        repository: RepositoryId,
        digest: &Digest,
    ) -> Result<Option<wire::Trashed>, Error> {
        let record = key(Table::Trash, &[repository.as_bytes(), &digest.to_bytes()]);
        Ok(get::<wire::Trashed>(self.tables(), &record)?)
    }

    /// True if the tag has a [`View::subject_of_tag`]. For filters that cannot fail: a tag that cannot be read counts as an image.
    pub fn is_attachment(&self, repository: &str, tag: &str) -> bool {
        if attachment::named_after(tag).is_none() {
            return false;
        }
        match repository.parse().ok().and_then(|name| self.repository(&name).ok()?) {
            Some(repository) => matches!(self.subject_of_tag(repository.id, tag), Ok(Some(_))),
            None => cosign::subject(tag).is_some(),
        }
    }
}
