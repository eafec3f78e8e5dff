//! One rule with its two ends, and the work for a single tag or manifest.

use super::local::Local;
use crate::{auth::matches, config::ReplicationRule, proxy::client_for, registry::Registry};
use flotilla_client::{
    http::Settings,
    transfer::{Copier, Error, Head, Remote, Route, Source, Tagging, Target},
};
use flotilla_proto::{
    oci::{
        Digest, Reference, RepositoryName, Tag,
        content::{referrers_subject, subject},
    },
    wire::metadata as wire,
};

pub(super) const SURPLUS: &str = "only the target has this tag";
const KEPT: &str = "the target has this tag with another digest, and `overwrite` is off";
const NEWER: &str = "the target's tag was set later than the source's";
const RESTORED: &str = "the source was restored since it set this tag, so the target's may be newer";

/// A rule, ready to copy.
pub(super) struct Link {
    pub(super) rule: ReplicationRule,
    pub(super) local: Local,
    pub(super) remote: Remote,
    pub(super) copier: Copier,
}

/// A repository under its names in this registry and in the other one.
pub(super) struct Pair {
    pub(super) here: RepositoryName,
    pub(super) there: RepositoryName,
}

/// Result of a look at a tag or a manifest.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing is left to do.
    Done,
    /// The same, after a tag was deleted.
    Deleted,
    /// An operator must decide, for this reason.
    Held(&'static str),
    /// This difference stays.
    Reported(&'static str),
}

/// True if the target's tag is as it should be. A push of the same digest renews the time.
pub(super) fn is_current(source: Head, target: Head) -> bool {
    source.digest == target.digest && source.pushed.zip(target.pushed).is_none_or(|(source, target)| source <= target)
}

/// The reason why a change from the time `changed` must not replace the target's tag without an operator. Because a copy keeps its
/// time, this also brings two rules that overlap to rest.
fn doubt(changed: Option<u64>, target: Head, restored_wall: u64) -> Option<&'static str> {
    match (changed?, target.pushed) {
        (changed, Some(there)) => (there > changed).then_some(NEWER),
        (changed, None) => (changed <= restored_wall).then_some(RESTORED),
    }
}

impl Link {
    pub(super) fn open(rule: ReplicationRule, registry: Registry) -> anyhow::Result<Self> {
        let remote = Remote::new(client_for(&rule.remote, Settings::default())?, &rule.remote.url);
        Ok(Self { local: Local::new(registry, &rule.remote.name), remote, copier: Copier::new(rule.rate), rule })
    }

    pub(super) fn name(&self) -> &str {
        &self.rule.remote.name
    }

    pub(super) fn has_repository(&self, name: &str) -> bool {
        self.rule.repositories.iter().any(|pattern| matches(pattern, name))
    }

    pub(super) fn has_tag(&self, tag: &str) -> bool {
        self.rule.tags.iter().any(|pattern| matches(pattern, tag))
    }

    pub(super) fn pair(&self, repository: &str) -> Result<Pair, Error> {
        let name = |text: &str| text.parse().map_err(|error| Error::Invalid(format!("{text}: {error}")));
        Ok(Pair { here: name(repository)?, there: name(&format!("{}{repository}", self.rule.prefix))? })
    }

    pub(super) fn route<'a>(&'a self, Pair { here, there }: &'a Pair) -> Route<'a> {
        let ((source, from), (target, to)): ((&dyn Source, _), (&dyn Target, _)) = match self.rule.is_push {
            true => ((&self.local, here), (&self.remote, there)),
            false => ((&self.remote, there), (&self.local, here)),
        };
        Route { source, from, target, to, is_within: false, keeps_time: true }
    }

    /// True if the rule names the tag, or the tag is attached to an image that the target has.
    pub(super) async fn wants(&self, route: Route<'_>, tag: &Tag) -> Result<bool, Error> {
        match subject(tag.as_str()).filter(|_| !self.has_tag(tag.as_str())) {
            Some(subject) => Ok(route.target.resolve(route.to, &Reference::Digest(subject)).await?.is_some()),
            None => Ok(self.has_tag(tag.as_str())),
        }
    }

    /// True for a fallback tag at a target without the referrers API. Its index there is written as the referrers arrive.
    async fn is_kept_by_copies(&self, pair: &Pair, tag: &Tag) -> Result<bool, Error> {
        match referrers_subject(tag.as_str()).filter(|_| self.rule.is_push) {
            Some(subject) => Ok(!self.remote.lists_referrers(&pair.there, subject).await?),
            None => Ok(false),
        }
    }

    /// Makes a tag of the target as it is at the source now.
    pub(super) async fn look_at_tag(
        &self,
        pair: &Pair,
        tag: &Tag,
        task: &wire::Task,
        restored_wall: u64,
    ) -> Result<Outcome, Error> {
        let (route, reference) = (self.route(pair), Reference::Tag(tag.clone()));
        let Some(head) = route.source.resolve(route.from, &reference).await? else {
            return self.follow_deletion(pair, tag, task, restored_wall).await;
        };
        if !self.wants(route, tag).await? {
            return Ok(Outcome::Done);
        }
        // A signature is of no use without its image, which may have no tag.
        if let Some(subject) = subject(tag.as_str())
            && route.source.resolve(route.from, &Reference::Digest(subject)).await?.is_some()
        {
            self.copier.copy(route, subject, None).await?;
        }
        // Some tools tag an image with its own digest.
        if referrers_subject(tag.as_str()) != Some(head.digest) && self.is_kept_by_copies(pair, tag).await? {
            return Ok(Outcome::Done);
        }
        let present = route.target.resolve(route.to, &reference).await?;
        // A second signature moves its tag.
        let may_move = self.rule.overwrite || subject(tag.as_str()).is_some();
        if let Some(other) = present.filter(|present| present.digest != head.digest) {
            if !may_move {
                return Ok(Outcome::Reported(KEPT));
            }
            if let Some(reason) = doubt(head.pushed, other, restored_wall).filter(|_| !task.confirmed) {
                return Ok(Outcome::Held(reason));
            }
        }
        let tagging = Tagging { tag, if_absent: !may_move && present.is_none(), pushed: head.pushed };
        let tagging = present.is_none_or(|present| !is_current(head, present)).then_some(tagging);
        match self.copier.copy(route, head.digest, tagging).await {
            Err(Error::Taken) => Ok(Outcome::Reported(KEPT)),
            copied => copied.map(|_| Outcome::Done),
        }
    }

    async fn follow_deletion(
        &self,
        pair: &Pair,
        tag: &Tag,
        task: &wire::Task,
        restored_wall: u64,
    ) -> Result<Outcome, Error> {
        let route = self.route(pair);
        // A copy that has not begun before the deletion is not needed any more.
        let Some(present) = route.target.resolve(route.to, &Reference::Tag(tag.clone())).await? else {
            return Ok(Outcome::Done);
        };
        if task.deleted_wall.is_none()
            || !self.rule.deletes
            || doubt(task.deleted_wall, present, restored_wall).is_some()
        {
            return Ok(Outcome::Reported(SURPLUS));
        }
        self.remote.delete_tag(&pair.there, tag).await?;
        Ok(Outcome::Deleted)
    }

    /// Copies what is attached to a manifest, if the target has it. A deleted manifest follows only if it is a referrer: an image
    /// leaves with its tags, by the target's own collection.
    pub(super) async fn look_at_manifest(
        &self,
        pair: &Pair,
        digest: Digest,
        task: &wire::Task,
        restored_wall: u64,
    ) -> Result<Outcome, Error> {
        let route = self.route(pair);
        let exists = match route.source.manifest(route.from, digest).await {
            Err(Error::Missing(_)) => false,
            document => document.map(|_| true)?,
        };
        if exists && route.target.resolve(route.to, &Reference::Digest(digest)).await?.is_some() {
            self.copier.copy(route, digest, None).await?;
        } else if !exists && self.rule.deletes && task.deleted_wall.is_some_and(|deleted| deleted > restored_wall) {
            self.remote.delete_referrer(&pair.there, digest).await?;
        }
        Ok(Outcome::Done)
    }
}
