//! Signatures and attestations that cosign attaches to an image by a tag (`oci::cosign`). From feature level 4 on, they follow
//! their image as referrers do. When it is removed, the tags go to the trash, and their manifests are `lost` (`roots`). When it
//! is undeleted or pushed again within the grace period, they return. A tag that was deleted by itself stays deleted.
//! From feature level 5 on, the same holds for the tag that lists the referrers of an image (`oci::attachment`).

use super::apply::Machine;
use super::keys::{Table, key};
use super::levels;
use super::tables::TablesError;
use super::trash::GoesWith;
use flotilla_proto::oci::{Digest, Tag, attachment, cosign};
use flotilla_proto::wire::metadata as wire;

impl Machine<'_> {
    pub(super) fn signature_tags(&self, repository: &wire::Repository, image: &[u8]) -> Vec<Tag> {
        if !levels::COSIGN_TAGS_FOLLOW_IMAGE.applies(&self.cluster) || repository.draining {
            return Vec::new();
        }
        self.tags_named_after(image)
    }

    /// The names that the tags of an image's attachments can have.
    pub(super) fn tags_named_after(&self, image: &[u8]) -> Vec<Tag> {
        let Some(image) = Digest::from_bytes(image) else { return Vec::new() };
        let referrers = attachment::exact_referrers_tag(&image).filter(|_| self.has_removal_level());
        cosign::tags(&image).map(|(tag, _)| tag).chain(referrers).collect()
    }

    /// True if a manifest is an index that lists nothing but referrers of the image.
    pub(super) fn lists_referrers(&self, id: &[u8], index: &wire::Manifest, image: &[u8]) -> Result<bool, TablesError> {
        for child in &index.children {
            if self.manifest(id, child)?.is_some_and(|child| child.subject.as_deref() != Some(image)) {
                return Ok(false);
            }
        }
        Ok(index.blobs.is_empty())
    }

    /// Deletes the tags that belong to a removed image.
    pub(super) fn remove_signatures(
        &mut self,
        repository: &mut wire::Repository,
        image: &[u8],
    ) -> Result<(), TablesError> {
        for name in self.signature_tags(repository, image) {
            // Somebody may have named another image after this one.
            if let Some(tag) = self.tag(&repository.id, name.as_str())?
                && (cosign::subject(name.as_str()).is_some()
                    || self.lists_referrers(
                        &repository.id,
                        &self.manifest(&repository.id, &tag.digest)?.unwrap_or_default(),
                        image,
                    )?)
            {
                self.remove_tag(repository, name.as_str(), &tag, GoesWith::Subject)?;
                self.lose(&repository.id, &tag.digest)?;
            }
        }
        Ok(())
    }

    /// The tags that were deleted with an image and can return, because they do not exist again.
    pub(super) fn deleted_signature_tags(
        &self,
        repository: &wire::Repository,
        image: &[u8],
    ) -> Result<Vec<(Tag, wire::TrashedTag)>, TablesError> {
        let mut deleted = Vec::new();
        for name in self.signature_tags(repository, image) {
            let record = key(Table::TrashTag, &[&repository.id, name.as_str().as_bytes()]);
            let trashed = self.get::<wire::TrashedTag>(&record)?;
            if let Some(trashed) = trashed.filter(|trashed| trashed.with_subject && self.can_return(trashed.until_mono))
                && self.tag(&repository.id, name.as_str())?.is_none()
            {
                deleted.push((name, trashed));
            }
        }
        Ok(deleted)
    }

    /// Restores the tags that were deleted with an image, except those that exist again.
    pub(super) fn restore_signatures(
        &mut self,
        repository: &mut wire::Repository,
        image: &[u8],
    ) -> Result<(), TablesError> {
        for (name, trashed) in self.deleted_signature_tags(repository, image)? {
            self.return_tag(repository, name.as_str().as_bytes(), &trashed)?;
        }
        Ok(())
    }
}
