//! `deletes` with `from`: the rule removes its own copies of what the source no longer has.
//!
//! The source sends no events, so a comparison has to notice that something is missing. A list can be incomplete, so it only names
//! candidates. For each, the source must itself answer that it does not exist: once in the comparison, and again just before the
//! removal. Removals pass the deletion limit (`runner`), and go to the trash. An image takes its platforms and attachments with it,
//! and these parts do not count for the limit.

use super::{
    compare::Differences,
    link::Metadata,
    local::failed,
    selection::Selection as _,
    sync::{Facts, Outcome, Pair, digest_of},
};
use flotilla_client::transfer::Error;
use flotilla_metadata::clock;
use flotilla_proto::{
    oci::{Digest, Reference, attachment, cosign},
    wire::metadata as wire,
};
use std::collections::HashSet;
use tracing::warn;

impl Pair<'_> {
    /// True if this rule has made the item here, and nobody has pushed it since.
    pub(super) fn is_own_copy(&self, reference: &Reference) -> Result<bool, Error> {
        let view = self.course.link.sites.registry().metadata().view().map_err(failed)?;
        let Some(repository) = view.repository(&self.target.name).map_err(failed)? else { return Ok(false) };
        let author = match reference {
            Reference::Tag(tag) => view.tag_record(repository.id, tag.as_str()).map_err(failed)?.and_then(|tag| tag.by),
            Reference::Digest(digest) => {
                view.manifest(repository.id, digest).map_err(failed)?.and_then(|image| image.by)
            }
        };
        Ok(author.is_some_and(|author| author.name.strip_prefix("replication:") == Some(self.course.rule().name())))
    }

    /// True if the rule follows deletions, has copied this item, and the source confirms that it is gone.
    async fn is_deleted_at_source(&self, reference: &Reference) -> Result<bool, Error> {
        let Metadata::Foreign(source) = &self.source.end.metadata else { return Ok(false) };
        let is_candidate = self.course.rule().follows_source_deletions() && self.is_own_copy(reference)?;
        Ok(is_candidate && source.confirms_absence(&self.source.name, reference).await?)
    }

    /// The task that removes an item which the source does not list; `None` if the item stays.
    pub(super) async fn deletion_of(&self, reference: &Reference) -> Result<Option<wire::Task>, Error> {
        let task = wire::Task { deleted_wall: Some(clock::wall_ms()), bulk: true, ..Default::default() };
        Ok(self.is_deleted_at_source(reference).await?.then_some(task))
    }

    /// The deletions of untagged images. Those in `listed` are known to exist at the source.
    pub(super) async fn deleted_images(&self, listed: &HashSet<Digest>) -> Result<Differences, Error> {
        let mut deletions = Differences::new();
        if !self.course.rule().follows_source_deletions() {
            return Ok(deletions);
        }

        for item in self.target.inventory(&[]).await?.items {
            let (Ok(digest), Some(content)) = (item.reference.parse::<Digest>(), item.content) else { continue };
            // `held` means that a tag or an index refers to it. Platforms and signatures are deleted with their image.
            let belongs_to_other = content.held || content.has_subject;
            if belongs_to_other || listed.contains(&digest) {
                continue;
            }

            let reference = Reference::Digest(digest);
            if let Some(task) = self.deletion_of(&reference).await? {
                // `leaving` means that it is a part of an image that is gone, and only that image counts for the limit.
                deletions.push((reference, wire::Task { confirmed: content.leaving, ..task }));
            }
        }
        Ok(deletions)
    }

    /// Carries out a deletion, if it is still due.
    pub(super) async fn remove_own_copy(
        &self,
        reference: &Reference,
        facts: Facts,
        is_withdrawal: bool,
    ) -> Result<Outcome, Error> {
        if !self.is_deleted_at_source(reference).await? {
            return Ok(Outcome::Done);
        }

        // The image goes with its last tag. Otherwise it could still be pulled by digest, and would count for the limit again.
        let released = match reference {
            Reference::Tag(_) => vec![digest_of(&facts.target)?],
            Reference::Digest(image) => self.parts_of(*image).await?,
        };
        self.remove(reference, facts, is_withdrawal).await?;

        // The deletion has happened, and must be counted. The next comparison finds what is left.
        if let Err(error) = self.remove_released(released, is_withdrawal).await {
            let (rule, repository) = (self.course.rule().name(), &self.target.name);
            warn!("replication {rule} has deleted {reference} of {repository}, but not yet all its parts: {error}");
        }
        Ok(Outcome::Deleted)
    }

    /// Removes those of these manifests, and of their parts, that nothing here refers to and that the source has deleted.
    async fn remove_released(&self, mut released: Vec<Digest>, is_withdrawal: bool) -> Result<(), Error> {
        while let Some(digest) = released.pop() {
            let reference = Reference::Digest(digest);
            if !self.is_deleted_at_source(&reference).await? {
                continue;
            }

            let facts = self.facts(&reference, None).await?;
            if facts.target.content.as_ref().is_some_and(|content| !content.held) {
                released.extend(self.parts_of(digest).await?);
                self.remove(&reference, facts, is_withdrawal).await?;
            }
        }
        Ok(())
    }

    /// The platforms and attachments of an image here. Ask before its removal, which also removes the tags of its attachments.
    async fn parts_of(&self, image: Digest) -> Result<Vec<Digest>, Error> {
        let mut parts = self.target.end.images.referrers(&self.target.name, image).await?;

        let tags = cosign::tags(&image).map(|(tag, _)| tag).chain(attachment::exact_referrers_tag(&image));
        let references: Vec<Reference> = tags.map(Reference::Tag).chain([Reference::Digest(image)]).collect();
        let inventory = self.target.inventory(&Vec::from_iter(&references)).await?;

        // `needs` has the platforms of an index, and the earlier signatures of a tag. `is_image` marks a tag that attaches nothing.
        for content in inventory.items.into_iter().filter_map(|item| item.content).filter(|content| !content.is_image) {
            let digests = content.needs.iter().chain([&content.digest]).filter_map(|bytes| Digest::from_bytes(bytes));
            parts.extend(digests.filter(|part| *part != image));
        }
        Ok(parts)
    }
}
