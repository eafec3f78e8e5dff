//! The work for one tag or manifest: it reads both sides again, and carries out the `decision`.
//!
//! Scan results keep their timestamps, so `newfindings` expires at the same time at both sites. A replica keeps its own
//! result if its vulnerability database was newer. A rule that filters tags also copies the images in the history of
//! those tags.

use super::{
    decision::{Action, Case, Newer, subject_of},
    link::{Course, Metadata, Place},
    order::Turn,
    selection::Selection as _,
    site::Site,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_client::transfer::{Attachments, Error, NO_PLATFORM, Tagging, signatures};
use flotilla_proto::{
    metadata::PushTime,
    oci::{
        Digest, Reference, RepositoryName, Tag,
        attachment::{digest_in_referrers_tag, named_after},
    },
    wire::{
        metadata as wire,
        site::{self, Item, request::Kind},
    },
};

const BLOCKED: &str = "the trust rules of the source block this image; the right `scan` there lets the rule copy it";
/// Number of decisions about a tag that keeps changing at the target, before its job fails and comes again later.
const DECISIONS_MAX: u32 = 3;
const LOST: &str = "both sites lack a blob of this image: push it again";
const STILL_DIFFERS: &str = "it still differs at the target after it was copied";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    Deleted,
    /// The source has deleted it at this time, and the limit on deletions has not allowed that yet.
    Deferred(u64),
    Held(String),
    Reported(&'static str),
}

/// A repository at both ends.
pub(super) struct Pair<'a> {
    pub(super) course: &'a Course,
    pub(super) source: Place<'a>,
    pub(super) target: Place<'a>,
    /// Set for a job that changes the target.
    pub(super) turn: Option<&'a Turn>,
}

/// An item as both ends have it now.
pub(super) struct Facts {
    pub(super) source: Item,
    pub(super) target: Item,
    /// The image that the tag had when the source deleted it, if the source remembers that.
    pub(super) deleted_digest: Option<Bytes>,
    has_image: bool,
    newer: Newer,
    may_scan: bool,
}

pub(super) fn digest_of(item: &Item) -> Result<Digest, Error> {
    let digest = item.content.as_ref().and_then(|content| Digest::from_bytes(&content.digest));
    digest.ok_or_else(|| Error::Invalid("the other site has named no valid digest".to_owned()))
}

fn told_push_time(item: &Item) -> Option<PushTime> {
    let content = item.content.as_ref()?;
    Some(PushTime { wall: content.set_wall?, is_unknown: content.time_unknown })
}

impl Course {
    pub(super) fn pair(&self, repository: &RepositoryName) -> Result<Pair<'_>, Error> {
        Ok(Pair {
            course: self,
            source: self.source.place(repository)?,
            target: self.target.place(repository)?,
            turn: None,
        })
    }
}

/// The copy of an image must not bring back a signature that was withdrawn at the target.
#[async_trait]
impl Attachments for Pair<'_> {
    async fn wants(&self, attachment: &Reference) -> Result<bool, Error> {
        if self.course.is_foreign() {
            return Ok(true);
        }
        let mut facts = self.facts(attachment, None).await?;
        facts.source.content.iter_mut().for_each(|content| content.leaving = false);
        Ok(self.case(attachment, &facts, false).decide() == Action::Copy)
    }
}

impl Pair<'_> {
    pub(super) async fn facts(&self, reference: &Reference, deleted_wall: Option<u64>) -> Result<Facts, Error> {
        // In this order, a target that has just got a change never looks newer than its source.
        let (mut target, may_write_scans) = self.target.item(reference).await?;
        let (mut source, may_read_scans) = self.source.item(reference).await?;
        let deleted_digest =
            source.tombstone.as_ref().map(|removal| removal.digest.clone()).filter(|it| !it.is_empty());
        let mut has_image = false;
        if source.content.is_none()
            && let Some(content) = &mut target.content
        {
            let event = deleted_wall.map(|at_wall| wire::Tombstone {
                at_wall,
                digest: content.digest.clone(),
                ..Default::default()
            });
            if self.course.is_foreign()
                && let Reference::Digest(digest) = reference
            {
                let document = self.target.end.images.manifest(&self.target.name, *digest).await?;
                content.subject = document.manifest.subject.map(|subject| subject.digest.to_bytes().into());
            }
            let subject = subject_of(reference, &target);
            if let Some(subject) = subject {
                has_image = self.source.has(subject).await?;
            }
            // A removal from before the pairing has only its event. A replica removes a signature together with its image.
            if self.course.is_foreign() || source.tombstone.is_none() && (subject.is_none() || has_image) {
                source.tombstone = event;
            }
        }
        let may_scan = may_read_scans && may_write_scans;
        let facts = Facts { source, target, deleted_digest, has_image, newer: Newer::Source, may_scan };
        Ok(Facts { newer: self.newer_side(reference, &facts).await?, ..facts })
    }

    pub(super) fn case<'a>(&self, reference: &'a Reference, facts: &'a Facts, is_confirmed: bool) -> Case<'a> {
        Case {
            terms: self.course.terms_with(facts.may_scan),
            reference,
            source: &facts.source,
            target: &facts.target,
            has_image: facts.has_image,
            newer: facts.newer,
            is_confirmed,
        }
    }

    /// `stops_deletes` is true while the limit on deletions is reached.
    pub(super) async fn sync(
        &self,
        reference: &Reference,
        task: &wire::Task,
        stops_deletes: bool,
    ) -> Result<Outcome, Error> {
        // What a deletion or the tag of an attachment does depends on the changes before it. An image can be copied in the meantime.
        let may_be_attachment = matches!(reference, Reference::Tag(tag) if named_after(tag.as_str()).is_some());
        if task.deleted_wall.is_some() || may_be_attachment {
            self.wait_for_turn().await;
        }

        for _ in 0..DECISIONS_MAX {
            match self.decide_and_act(reference, task, stops_deletes).await {
                // A client has set the tag at the target while the image was on its way.
                Err(Error::Taken) => {}
                result => return result,
            }
        }
        Err(Error::Taken)
    }

    async fn wait_for_turn(&self) {
        if let Some(turn) = self.turn {
            turn.wait().await;
        }
    }

    async fn decide_and_act(
        &self,
        reference: &Reference,
        task: &wire::Task,
        stops_deletes: bool,
    ) -> Result<Outcome, Error> {
        let facts = self.facts(reference, task.deleted_wall).await?;
        let case = self.case(reference, &facts, task.confirmed && task.deleted_wall.is_none());
        let mut action = case.decide();
        if let Reference::Tag(tag) = reference {
            let item = if facts.source.content.is_some() { &facts.source } else { &facts.target };
            let is_wanted = match subject_of(reference, item) {
                Some(image) => facts.source.content.is_none() || self.prepare_attachment(tag, image).await?,
                None => self.course.rule().selects(tag.as_str()),
            };
            if !is_wanted {
                return Ok(Outcome::Done);
            }
            if action == Action::Merge && !self.merge(tag, &facts).await? {
                action = case.replacement();
            }
        }
        let may_delete = task.deleted_wall.is_some() && (task.confirmed || !stops_deletes);
        match action {
            Action::Hold(reason) => {
                // With this record, the next push to the source resolves the conflict.
                self.record_tag(reference, &facts).await?;
                return Ok(Outcome::Held(case.explain(reason)));
            }
            Action::Report(reason) => return Ok(Outcome::Reported(reason)),
            Action::Remove if !may_delete => {
                return Ok(Outcome::Deferred(facts.source.tombstone.unwrap_or_default().at_wall));
            }
            Action::Remove | Action::Withdraw if self.course.rule().follows_source_deletions() => {
                return self.remove_own_copy(reference, facts, action == Action::Withdraw).await;
            }
            Action::Remove | Action::Expire | Action::Withdraw => {
                return self.remove(reference, facts, action == Action::Withdraw).await.map(|()| Outcome::Deleted);
            }
            Action::Copy => return self.copy(reference, facts, task).await,
            Action::Repair => return self.repair(digest_of(&facts.source)?).await,
            Action::CopyScan => self.copy_scan(digest_of(&facts.source)?).await?,
            Action::CopyBack => self.reversed().copy_image(digest_of(&facts.target)?).await?,
            Action::CopyScanBack => self.reversed().copy_scan(digest_of(&facts.target)?).await?,
            // A foreign registry has no inventory, so only a copy finds the attachments and platforms that it lacks.
            Action::Nothing
                if self.course.is_foreign() && facts.source.content.is_some() && facts.target.content.is_some() =>
            {
                self.record_tag(reference, &facts).await?;
                self.copy_image(digest_of(&facts.source)?).await?;
            }
            Action::Nothing | Action::Merge => {}
        }
        Ok(Outcome::Done)
    }

    fn reversed(&self) -> Self {
        Self {
            course: self.course,
            turn: None,
            source: Place { name: self.target.name.clone(), ..self.target },
            target: Place { name: self.source.name.clone(), ..self.source },
        }
    }

    /// Gives each site the blobs of a manifest that only the other one has. Nothing else travels back, so a replica cannot add to
    /// its home by this.
    async fn repair(&self, digest: Digest) -> Result<Outcome, Error> {
        // Trust rules may keep the rule's account from reading the manifest at the other site.
        let here = if self.course.is_push { &self.source } else { &self.target };
        let document = here.end.images.manifest(&here.name, digest).await?;

        let mut outcome = Outcome::Done;
        for blob in &document.manifest.blobs {
            for route in [self.target.route_to(&self.source), self.source.route_to(&self.target)] {
                match self.course.copier.copy_blob(route, blob.digest).await {
                    Err(Error::Missing(_)) => outcome = Outcome::Reported(LOST),
                    copied => copied?,
                }
            }
        }
        Ok(outcome)
    }

    /// False for a tag that the rule leaves out. The source is only asked what the tag points to if that makes a difference.
    pub(super) async fn wants_tag(&self, tag: &Tag) -> Result<bool, Error> {
        let Some(image) = named_after(tag.as_str()) else { return Ok(true) };
        let as_attachment = self.wants_attachment(tag, image).await?;
        let as_image = digest_in_referrers_tag(tag.as_str()).map(|_| self.course.rule().selects(tag.as_str()));
        let Some(as_image) = as_image.filter(|as_image| *as_image != as_attachment) else { return Ok(as_attachment) };

        let reference = Reference::Tag(tag.clone());
        let (item, _) = self.source.item(&reference).await?;
        Ok(if subject_of(&reference, &item).is_some() { as_attachment } else { as_image })
    }

    /// An attachment follows its image. If that is in another repository, the rule's patterns decide.
    async fn wants_attachment(&self, tag: &Tag, image: Digest) -> Result<bool, Error> {
        let (at_target, _) = self.target.item(&Reference::Digest(image)).await?;
        if at_target.content.is_some() {
            return Ok(true);
        }
        let rule = self.course.rule();
        if !rule.selects(tag.as_str()) || at_target.tombstone.is_some() {
            return Ok(false);
        }
        let takes_any_image = rule.except.is_empty() && rule.platforms.is_empty();
        Ok(takes_any_image || !self.source.has(image).await?)
    }

    /// Copies the image that a tag is attached to, which may have no tag itself. False if the tag is not copied.
    async fn prepare_attachment(&self, tag: &Tag, image: Digest) -> Result<bool, Error> {
        if !self.wants_attachment(tag, image).await? {
            return Ok(false);
        }
        if !self.course.is_foreign() || !self.source.has(image).await? {
            return Ok(true);
        }

        self.copy_image(image).await?;
        match &self.target.end.metadata {
            // Without the referrers API, the index under this tag is written as the referrers arrive.
            Metadata::Foreign(remote) if digest_in_referrers_tag(tag.as_str()).is_some() => {
                remote.lists_referrers(&self.target.name, image).await
            }
            Metadata::Foreign(_) | Metadata::Site(_) => Ok(true),
        }
    }

    async fn copy_image(&self, digest: Digest) -> Result<(), Error> {
        self.course.copier.copy(self.source.route_to(&self.target), digest, None, Some(self)).await.map(drop)
    }

    async fn copy(&self, reference: &Reference, mut facts: Facts, task: &wire::Task) -> Result<Outcome, Error> {
        let is_attachment = subject_of(reference, &facts.source).is_some();
        let tagging = match reference {
            Reference::Digest(_) if self.course.is_foreign() && !self.copies_untagged(reference, &facts.source) => {
                return Ok(Outcome::Done);
            }
            Reference::Digest(_) => None,
            Reference::Tag(tag) => Some(Tagging {
                tag,
                if_absent: !self.course.terms.overwrite && !is_attachment && facts.target.content.is_none(),
                pushed: match told_push_time(&facts.source) {
                    Some(told) => Some(told),
                    None => self.push_time(tag, task).await?.map(PushTime::from),
                },
            }),
        };
        let is_referrers_list =
            is_attachment && tagging.is_some_and(|it| digest_in_referrers_tag(it.tag.as_str()).is_some());
        let copied = self.copy_and_tag(&facts, tagging, task.pulled_wall).await;
        self.turn.inspect(|turn| turn.end());
        match copied {
            Err(Error::NoPlatform) => return Ok(Outcome::Reported(NO_PLATFORM)),
            Err(Error::Registry(error))
                if error.has_code("UNTRUSTED") && tagging.is_none() && !self.course.rule().failover =>
            {
                return Ok(Outcome::Reported(BLOCKED));
            }
            // The collector of registry:2 removes referrers, and leaves their list.
            Err(Error::Missing(_) | Error::SparseIndex(..)) if is_referrers_list => {
                return Ok(Outcome::Reported("the source lacks an attachment that this tag lists"));
            }
            copied => copied?,
        }

        // Whatever the reason, a copy without effect would otherwise be repeated for ever, or pass for a success.
        (facts.target, _) = self.target.item(reference).await?;
        if self.case(reference, &facts, false).differs_after_copy() {
            return Err(Error::Invalid(self.case(reference, &facts, false).explain(STILL_DIFFERS)));
        }
        self.record_tag(reference, &facts).await?;
        Ok(Outcome::Done)
    }

    /// True if a rule with a foreign registry copies a manifest for its own sake, and not only with a tag or a subject.
    pub(super) fn copies_untagged(&self, reference: &Reference, source: &Item) -> bool {
        self.course.rule().untagged || self.course.rule().selects_detached_referrer(reference, source)
    }

    /// Fails with [`Error::Taken`] if the target's tag is no longer as in `facts`.
    async fn copy_and_tag(
        &self,
        facts: &Facts,
        tagging: Option<Tagging<'_>>,
        pulled_wall: Option<u64>,
    ) -> Result<(), Error> {
        let route = self.source.route_to(&self.target);
        let document = self.course.copier.copy(route, digest_of(&facts.source)?, None, Some(self)).await?.document;
        // The pull comes before the tag, which retention could otherwise remove at once.
        if let Some(at_wall) = pulled_wall.filter(|_| self.course.is_foreign()) {
            self.record_pull_before_copy(document.digest, at_wall).await?;
        }

        let Some(tagging) = tagging else { return Ok(()) };
        self.wait_for_turn().await;
        let expected = digest_of(&facts.target).ok();
        if let Metadata::Site(_) = self.target.end.metadata {
            return route.target.compare_and_set_tag(route.to, &document, tagging, expected).await;
        }
        // Most registries ignore conditions, so this is the last chance to notice a push during the copy.
        let present = route.target.resolve(route.to, &Reference::Tag(tagging.tag.clone())).await?;
        if present.map(|head| head.digest) != expected {
            return Err(Error::Taken);
        }
        route.target.put_manifest(route.to, &document, Some(tagging)).await
    }

    /// True if the target's tag of cosign has the present signatures of the source beside its own.
    pub(super) async fn is_merged(&self, facts: &Facts) -> Result<bool, Error> {
        let present = self.target.end.images.manifest(&self.target.name, digest_of(&facts.target)?).await?;
        Ok(signatures::merged_from(&present) == Some(digest_of(&facts.source)?))
    }

    /// Joins the signatures of both sides. False if the target has none of its own.
    async fn merge(&self, tag: &Tag, facts: &Facts) -> Result<bool, Error> {
        let route = self.source.route_to(&self.target);
        let digest = digest_of(&facts.source)?;
        let present = route.target.manifest(route.to, digest_of(&facts.target)?).await?;
        match signatures::merged_from(&present) {
            Some(source) if source == digest => return Ok(true),
            Some(_) => {}
            // It is an earlier state of the source's tag.
            None if facts.target.content.as_ref().is_some_and(|target| target.copied)
                || self.source.has(present.digest).await? =>
            {
                return Ok(false);
            }
            None => {}
        }
        let theirs = self.course.copier.copy(route, digest, None, None).await?.document;
        let Some(merged) = signatures::merge(&theirs, &present)? else { return Ok(false) };
        let pushed = told_push_time(&facts.source);
        route.target.put_manifest(route.to, &merged, Some(Tagging { tag, if_absent: false, pushed })).await?;
        Ok(true)
    }

    async fn copy_scan(&self, digest: Digest) -> Result<(), Error> {
        let wanted = site::GetScan { repository: self.source.name.to_string(), digest: digest.to_bytes().into() };
        let copy = Some(self.source.end.site()?.ask(Kind::GetScan(wanted.clone())).await?);
        self.target
            .end
            .site()?
            .ask(Kind::PutScan(site::PutScan { repository: self.target.name.to_string(), digest: wanted.digest, copy }))
            .await
    }

    pub(super) async fn remove(&self, reference: &Reference, facts: Facts, withdrawal: bool) -> Result<(), Error> {
        let name = &self.target.name;
        match (&self.target.end.metadata, reference) {
            (Metadata::Foreign(remote), Reference::Tag(tag)) => remote.delete_tag(name, tag).await,
            (Metadata::Foreign(remote), Reference::Digest(digest)) => remote.delete_referrer(name, *digest).await,
            (Metadata::Site(site), _) => {
                let digest = facts.target.content.unwrap_or_default().digest;
                let replicated = site
                    .replicated
                    .clone()
                    .map(|replicated| wire::Replicated { follows: facts.source.tombstone, ..replicated });
                let remove =
                    site::Remove { repository: name.to_string(), reference: reference.to_string(), digest, withdrawal };
                Site { replicated, ..site.clone() }.ask(Kind::Remove(remove)).await
            }
        }
    }
}
