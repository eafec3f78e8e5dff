//! Finds out which side has changed a tag last, when a foreign registry does not tell the push time.
//!
//! The rule records each tag as it last saw it at both sides (`SyncedTag`). If the target is as recorded and the source is not, the
//! source is newer. So it is if the target is this registry, and its tag was set by the rule. Otherwise Harbor's API or the history
//! of the source's tag may tell. If nothing does, the rule holds the tag.
//!
//! Attachments are exempt: signatures are merged, and lists of referrers are rewritten by the target's clients.

use super::{
    decision::{Newer, subject_of},
    link::Metadata,
    local::failed,
    selection::Selection as _,
    sync::{Facts, Pair, digest_of},
};
use flotilla_client::transfer::Error;
use flotilla_metadata::View;
use flotilla_proto::{
    metadata::{CONTENT_LEVEL, HISTORY_MAX, WORK_MAX},
    oci::{Reference, RepositoryName, Tag},
    wire::{
        metadata::{self as wire, SyncedTag},
        site::Content,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// The record for a tag that both sides have.
pub(super) fn as_seen(facts: &Facts) -> Option<SyncedTag> {
    let (source, target) = facts.source.content.as_ref().zip(facts.target.content.as_ref())?;
    Some(SyncedTag {
        source_digest: source.digest.clone(),
        target_digest: target.digest.clone(),
        source_wall: source.set_wall,
    })
}

/// True if the target has an earlier image of the source's tag. The rule has then copied it, perhaps without recording that. An
/// image from before the record does not count, because somebody has rolled the target back to it.
fn is_earlier_image(source: &Content, target: &Content, synced: Option<&SyncedTag>) -> bool {
    let history = &source.needs;
    let newest_first = [&source.digest].into_iter().chain(history);
    let mut since_record = newest_first.take_while(|digest| synced.is_none_or(|it| it.source_digest != *digest));
    since_record.any(|digest| *digest == target.digest)
}

impl Pair<'_> {
    fn view(&self) -> Result<View, Error> {
        self.course.link.sites.registry().metadata().view().map_err(failed)
    }

    /// The name of the repository in this registry.
    fn local_name(&self) -> &RepositoryName {
        if self.course.is_push { &self.source.name } else { &self.target.name }
    }

    fn synced_tag(&self, tag: &Tag) -> Result<Option<SyncedTag>, Error> {
        self.view()?.synced_tag(self.course.rule().name(), self.local_name().as_str(), tag.as_str()).map_err(failed)
    }

    /// The `newer` of `facts`. It is [`Newer::Source`] wherever the question does not arise.
    pub(super) async fn newer_side(&self, reference: &Reference, facts: &Facts) -> Result<Newer, Error> {
        let (Reference::Tag(tag), Some(target)) = (reference, &facts.target.content) else { return Ok(Newer::Source) };
        if !self.course.is_foreign() || subject_of(reference, &facts.target).is_some() {
            return Ok(Newer::Source);
        }
        let synced = self.synced_tag(tag)?;
        let is_target_as_recorded = synced.as_ref().is_some_and(|synced| synced.target_digest == target.digest);

        let Some(source) = &facts.source.content else {
            // The source has deleted the tag. That says nothing about an image that somebody else has pushed to the target.
            let recorded = synced.as_ref().map(|synced| &synced.source_digest);
            let own_images: Vec<_> = facts.deleted_digest.iter().chain(recorded).collect();
            let is_changed = !own_images.is_empty() && !own_images.contains(&&target.digest);
            return Ok(if is_changed && self.course.is_push { Newer::Unknown } else { Newer::Source });
        };
        let has_both_times = source.set_wall.is_some() && target.set_wall.is_some();
        if source.digest == target.digest || has_both_times {
            return Ok(Newer::Source);
        }

        let has_only_source_changed = is_target_as_recorded && synced != as_seen(facts);
        if has_only_source_changed || !self.course.is_push && self.is_own_copy(reference)? {
            return Ok(Newer::Source);
        }
        if let Some(harbor_wall) = self.push_time_at_harbor(tag).await? {
            let is_target_newer = target.set_wall.unwrap_or(harbor_wall) > source.set_wall.unwrap_or(harbor_wall);
            return Ok(if is_target_newer { Newer::Target } else { Newer::Source });
        }
        if is_earlier_image(source, target, synced.as_ref()) {
            return Ok(Newer::Source);
        }

        // A busy tag may have moved so often that its history no longer reaches back to the last copy.
        let is_history_cut = synced.is_none() && source.needs.len() >= HISTORY_MAX;
        let has_come_from_source = is_history_cut && self.source.has(digest_of(&facts.target)?).await?;
        Ok(if has_come_from_source { Newer::Source } else { Newer::Unknown })
    }

    /// `None` unless the foreign registry is a Harbor that tells it.
    async fn push_time_at_harbor(&self, tag: &Tag) -> Result<Option<u64>, Error> {
        let there = if self.course.is_push { &self.target } else { &self.source };
        let Metadata::Foreign(remote) = &there.end.metadata else { return Ok(None) };
        let Some(harbor) = remote.harbor().await? else { return Ok(None) };
        Ok(harbor.times(&there.name, tag).await?.map(|times| times.pushed))
    }

    /// Records a tag as `facts` show it.
    pub(super) async fn record_tag(&self, reference: &Reference, facts: &Facts) -> Result<(), Error> {
        let Reference::Tag(tag) = reference else { return Ok(()) };
        let synced = as_seen(facts).filter(|_| subject_of(reference, &facts.source).is_none());
        if !self.course.is_foreign() || synced == self.synced_tag(tag)? {
            return Ok(());
        }
        self.record(vec![wire::SyncedTagChange { tag: tag.to_string(), synced }]).await
    }

    /// Records the tags that a comparison has found equal, and forgets those that the target no longer has.
    pub(super) async fn record_comparison(
        &self,
        equal: BTreeMap<Tag, SyncedTag>,
        at_target: &BTreeSet<Tag>,
        recorded: &BTreeMap<String, SyncedTag>,
    ) -> Result<(), Error> {
        let new = equal.into_iter().filter(|(tag, synced)| recorded.get(tag.as_str()) != Some(synced));
        let new = new.map(|(tag, synced)| wire::SyncedTagChange { tag: tag.to_string(), synced: Some(synced) });
        let gone = recorded.keys().filter(|tag| !tag.parse().is_ok_and(|tag| at_target.contains(&tag)));
        let gone = gone.map(|tag| wire::SyncedTagChange { tag: tag.clone(), synced: None });
        self.record(new.chain(gone).collect()).await
    }

    pub(super) fn recorded_tags(&self) -> Result<BTreeMap<String, SyncedTag>, Error> {
        self.view()?.synced_tags(self.course.rule().name(), self.local_name().as_str()).map_err(failed)
    }

    async fn record(&self, changes: Vec<wire::SyncedTagChange>) -> Result<(), Error> {
        if self.view()?.cluster().map_err(failed)?.feature_level < CONTENT_LEVEL {
            return Ok(());
        }
        for some in changes.chunks(WORK_MAX) {
            let command = wire::RecordSyncedTags {
                rule: self.course.rule().name().to_owned(),
                repository: self.local_name().to_string(),
                changes: some.to_vec(),
            };
            self.course.link.sites.registry().metadata().change(command).await.map_err(failed)?;
        }
        Ok(())
    }
}
