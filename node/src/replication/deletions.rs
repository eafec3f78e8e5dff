//! `deletes` with `from`: the rule removes its own copies of what the source no longer has.
//!
//! The source sends no events, so a comparison has to notice that something is missing. A list can be incomplete, so it only names
//! candidates. For each, the source must itself answer that it does not exist: once in the comparison, and again just before the
//! removal. Removals pass the deletion limit (`runner`), and go to the trash.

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
    oci::{Digest, Reference},
    wire::metadata as wire,
};
use std::collections::HashSet;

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
            let belongs_to_other = content.held || content.has_subject || content.leaving;
            if !belongs_to_other && !listed.contains(&digest) {
                let reference = Reference::Digest(digest);
                deletions.extend(self.deletion_of(&reference).await?.map(|task| (reference, task)));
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
        let image = Reference::Digest(digest_of(&facts.target)?);
        self.remove(reference, facts, is_withdrawal).await?;

        // The image goes with its last tag. Otherwise it could still be pulled by digest, and would count for the limit again.
        if matches!(reference, Reference::Tag(_)) && self.is_deleted_at_source(&image).await? {
            let facts = self.facts(&image, None).await?;
            if facts.target.content.as_ref().is_some_and(|content| !content.held) {
                self.remove(&image, facts, is_withdrawal).await?;
            }
        }
        Ok(Outcome::Deleted)
    }
}
