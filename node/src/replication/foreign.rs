//! The comparison with a foreign registry, tag by tag. It changes no image, and records the tags that are equal.
//!
//! A full sync runs every `interval`, when the rule is new or changed, after a restore of this cluster, and when events
//! were dropped before the rule read them.

use super::{
    compare::{Differences, task_for},
    decision::{Action, SURPLUS, SURPLUS_SIGNATURE, subject_of},
    link::{Course, Metadata, Place},
    local::{self, failed},
    selection::Selection as _,
    sync::{Pair, digest_of},
    synced_tags::as_seen,
};
use flotilla_client::transfer::{Error, Source as _};
use flotilla_proto::{
    oci::{
        Digest, Reference, RepositoryName, Tag,
        attachment::{digest_in_referrers_tag, named_after},
    },
    wire::metadata as wire,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use tokio::task::spawn_blocking;

/// Number of tags of a repository that are compared at once.
const PARALLEL: usize = 4;

impl Course {
    /// The repositories to compare, except those that the rule names without a star.
    pub(super) async fn list(&self) -> Result<BTreeSet<RepositoryName>, Error> {
        let rule = self.rule();
        let has_wildcard = rule.repositories.iter().any(|pattern| pattern.contains('*'));
        let mut all = Vec::new();
        if let Metadata::Foreign(remote) = &self.source.metadata
            && has_wildcard
        {
            let names = if rule.untagged {
                self.link.harbor_repositories(remote).await?
            } else {
                remote.repositories().await?
            };
            all.extend(names.iter().filter_map(|name| self.source.naming.local(name)));
        }

        // A repository that the source has deleted is only known here.
        if self.is_push || rule.follows_source_deletions() {
            let view = self.link.sites.registry().metadata().view().map_err(failed)?;
            let listed = spawn_blocking(move || local::repositories(&view)).await;
            all.extend(listed.map_err(|error| Error::Other(error.into()))?.map_err(failed)?);
        }

        let named = rule.named_repositories();
        Ok(all.into_iter().filter(|name| rule.has_repository(name.as_str()) && !named.contains(name)).collect())
    }
}

impl Place<'_> {
    /// True if the registry has the referrers API. `sample` is one of the tags here.
    async fn lists_referrers(&self, sample: Option<&Tag>) -> Result<bool, Error> {
        let Metadata::Foreign(remote) = &self.end.metadata else { return Ok(true) };
        let Some(tag) = sample else { return Ok(false) };

        // Quay answers only for an image that it has.
        match remote.resolve(&self.name, &Reference::Tag(tag.clone())).await {
            Ok(Some(image)) => remote.lists_referrers(&self.name, image.digest).await,
            Err(error) if error.is_transient() => Err(error),
            // In doubt, each image is asked for its referrers.
            Ok(None) | Err(_) => Ok(true),
        }
    }

    /// `None` if a foreign registry lacks the repository.
    async fn tags(&self) -> Result<Option<BTreeSet<Tag>>, Error> {
        Ok(match &self.end.metadata {
            Metadata::Foreign(remote) => remote.tags(&self.name).await?.map(BTreeSet::from_iter),
            Metadata::Site(_) => {
                Some(self.inventory(&[]).await?.items.iter().filter_map(|item| item.reference.parse().ok()).collect())
            }
        })
    }
}

impl Pair<'_> {
    /// Fails if the source lacks a repository that the rule names without a star.
    pub(super) async fn source_tags(&self) -> Result<BTreeSet<Tag>, Error> {
        let tags = self.source.tags().await?;
        if tags.is_none() && self.course.rule().named_repositories().contains(&self.target.name) {
            return Err(Error::Missing(format!("the repository {}", self.source.name)));
        }
        Ok(tags.unwrap_or_default())
    }

    /// The tags that the rule chooses, and after them all that may be attachments.
    pub(super) fn candidates(&self, source: &BTreeSet<Tag>) -> Vec<Tag> {
        let (named_after_digests, others): (Vec<&Tag>, Vec<&Tag>) =
            source.iter().partition(|tag| named_after(tag.as_str()).is_some());
        self.course.rule().choose(others).into_iter().chain(named_after_digests).cloned().collect()
    }

    /// `task` has the time at which the source has deleted the repository, and an operator's wish to fetch removed tags again.
    pub(super) async fn compare_foreign(&self, task: &wire::Task) -> Result<Differences, Error> {
        let rule = self.course.rule();
        let recorded = self.recorded_tags()?;
        let target = &self.target.tags().await?.unwrap_or_default();
        let source = self.source_tags().await?;
        let tags = self.candidates(&source);
        // Without the API, a new referrer shows as a new fallback tag.
        let lists_referrers = self.source.lists_referrers(tags.iter().find(|tag| rule.selects(tag.as_str()))).await?;
        let confirmed = task.confirmed && !self.course.is_push;
        let artifacts = self.harbor_artifacts().await?;
        let times = &self.source_times(&artifacts).await?;
        let compared = stream::iter((0..).zip(tags)).map(move |(rank, tag): (u64, Tag)| async move {
            let mut found = Differences::new();
            let mut equal = None;
            let differs = match self.differs(&tag, target.contains(&tag), confirmed).await {
                Ok(Tagged::Current(digest, synced)) => {
                    equal = synced.map(|synced| (tag.clone(), synced));
                    self.lacks_parts(digest, lists_referrers, &mut found).await
                }
                tagged => tagged.map(|tagged| tagged == Tagged::Differs),
            };
            // The job for this tag reports a lasting error, and the other tags go on.
            if differs.or_else(|error| if error.is_transient() { Err(error) } else { Ok(true) })? {
                let task = wire::Task { confirmed, ..times.task_for(&tag, rank) };
                found.push((Reference::Tag(tag), task));
            }
            Ok::<_, Error>((found, equal))
        });
        let mut compared = compared.buffered(PARALLEL);
        let mut differences = Differences::new();
        let mut equal_tags = BTreeMap::new();
        while let Some((found, equal)) = compared.try_next().await? {
            differences.extend(found);
            equal_tags.extend(equal);
        }
        self.record_comparison(equal_tags, target, &recorded).await?;

        for tag in target.difference(&source) {
            let reference = Reference::Tag(tag.clone());
            let may_be_list = digest_in_referrers_tag(tag.as_str()).is_some();
            let is_attachment = match may_be_list && rule.has_tag(tag.as_str()) {
                true => subject_of(&reference, &self.target.item(&reference).await?.0).is_some(),
                false => named_after(tag.as_str()).is_some(),
            };
            if (is_attachment || rule.has_tag(tag.as_str()))
                && let Some(deletion) = self.deletion_of(&reference).await?
            {
                differences.push((reference, deletion));
                continue;
            }
            // A target without the referrers API has fallback tags that the source never had.
            if may_be_list && is_attachment {
                continue;
            }

            let action = match rule.has_tag(tag.as_str()) {
                true if rule.deletes && task.deleted_wall.is_some() => Action::Remove,
                _ if is_attachment => Action::Report(SURPLUS_SIGNATURE),
                true => Action::Report(SURPLUS),
                false => Action::Nothing,
            };
            differences.extend(task_for(action, task.deleted_wall).map(|task| (reference, task)));
        }

        differences.extend(self.missing_detached_referrers().await?);
        differences.extend(self.missing_images(&artifacts, confirmed).await?);
        let listed = artifacts.iter().filter_map(|artifact| artifact.digest.parse().ok()).collect();
        differences.extend(self.deleted_images(&listed).await?);
        Ok(differences)
    }

    async fn differs(&self, tag: &Tag, is_at_target: bool, is_confirmed: bool) -> Result<Tagged, Error> {
        let reference = Reference::Tag(tag.clone());
        if !self.wants_tag(tag).await? {
            return Ok(Tagged::AtRest);
        }
        if !is_at_target && (self.course.is_push || self.target.item(&reference).await?.0.tombstone.is_none()) {
            return Ok(Tagged::Differs);
        }
        let facts = self.facts(&reference, None).await?;
        Ok(match self.case(&reference, &facts, is_confirmed).decide() {
            Action::Nothing => {
                let synced = as_seen(&facts).filter(|_| subject_of(&reference, &facts.source).is_none());
                digest_of(&facts.target).map_or(Tagged::AtRest, |digest| Tagged::Current(digest, synced))
            }
            Action::Merge if self.is_merged(&facts).await? => Tagged::AtRest,
            _ => Tagged::Differs,
        })
    }

    /// The tasks for the untagged referrers whose subject is in another repository. A foreign source cannot list these.
    async fn missing_detached_referrers(&self) -> Result<Differences, Error> {
        let mut missing = Differences::new();
        if !self.course.is_push {
            return Ok(missing);
        }
        for item in self.source.inventory(&[]).await?.items {
            let Ok(digest) = item.reference.parse::<Digest>() else { continue };
            let reference = Reference::Digest(digest);
            if self.course.rule().selects_detached_referrer(&reference, &item) && !self.target.has(digest).await? {
                missing.extend(task_for(Action::Copy, None).map(|task| (reference, task)));
            }
        }
        Ok(missing)
    }

    /// True if the target lacks a platform or a foreign layer that the source has. Both can be pushed after their image.
    async fn lacks_content(&self, image: Digest) -> Result<bool, Error> {
        let route = self.source.route_to(&self.target);
        let here = if self.course.is_push { &self.source } else { &self.target };
        // If this registry accepts only complete indexes, the copy of one was complete, too.
        let checks_target = self.course.is_push && self.course.link.sites.registry().accepts_sparse_indexes();

        let mut open = vec![image];
        let mut seen = HashSet::from([image]);
        while let Some(digest) = open.pop() {
            let document = match here.end.images.manifest(&here.name, digest).await {
                Err(Error::Missing(_)) if self.source.has(digest).await? => return Ok(true),
                Err(Error::Missing(_)) => continue,
                document => document?,
            };
            if checks_target && digest != image && !self.target.has(digest).await? {
                return Ok(true);
            }
            for layer in document.manifest.foreign_layers().collect::<Vec<_>>() {
                let is_at_target = route.target.size(route.to, layer).await?.is_some();
                if !is_at_target && route.source.size(route.from, layer).await?.is_some() {
                    return Ok(true);
                }
            }
            let children = document.children_for(&self.course.rule().platforms);
            open.extend(children.into_iter().filter(|child| seen.insert(*child)));
        }
        Ok(false)
    }

    /// True if the target lacks a referrer, a platform or a layer. Adds the referrers that only a mirror has to `found`. Only manifests of
    /// this registry are read, because others count each read.
    pub(super) async fn lacks_parts(
        &self,
        digest: Digest,
        lists_referrers: bool,
        found: &mut Differences,
    ) -> Result<bool, Error> {
        let route = self.source.route_to(&self.target);
        if self.lacks_content(digest).await? {
            return Ok(true);
        }
        if !self.course.is_push {
            let ours = route.target.referrers(route.to, digest).await?;
            if !lists_referrers && ours.is_empty() {
                return Ok(false);
            }
            let theirs = route.source.referrers(route.from, digest).await?;
            for surplus in ours.iter().filter(|referrer| !theirs.contains(referrer)) {
                let reference = Reference::Digest(*surplus);
                // The source still has the image, so this is a withdrawal, which the deletion limit does not hold up.
                let deletion = self.deletion_of(&reference).await?.map(|task| wire::Task { confirmed: true, ..task });
                let task = deletion.or_else(|| task_for(Action::Report(SURPLUS_SIGNATURE), None));
                found.extend(task.map(|task| (reference, task)));
            }
            // Harbor also lists the manifests under cosign's tags, which have no subject, and so are no referrers here.
            for unlisted in theirs.iter().filter(|referrer| !ours.contains(referrer)) {
                if !self.target.has(*unlisted).await? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        let mut open = vec![digest];
        let mut seen = HashSet::from([digest]);
        while let Some(digest) = open.pop() {
            let referrers = route.referrers(digest).await?;
            if referrers.iter().any(|(_, is_listed)| !is_listed) {
                return Ok(true);
            }
            let children = match route.source.manifest(route.from, digest).await {
                // An entry of a sparse index.
                Err(Error::Missing(_)) => continue,
                document => document?.manifest.children,
            };
            let next = children.iter().map(|child| child.digest).chain(referrers.iter().map(|(digest, _)| *digest));
            open.extend(next.filter(|digest| seen.insert(*digest)));
        }
        Ok(false)
    }
}

/// The state of one tag at the target.
#[derive(PartialEq, Eq)]
enum Tagged {
    /// It has this digest at both sides. The tag of an image comes with its record.
    Current(Digest, Option<wire::SyncedTag>),
    Differs,
    /// It is not as at the source, and should not be.
    AtRest,
}
