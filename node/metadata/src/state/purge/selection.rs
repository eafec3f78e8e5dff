//! Decides which manifests a purge removes.
//!
//! The operator names *images*. Their *parts* are the platforms that they list and the attachments that refer to them, at any
//! depth. Images and parts together are the *candidates*. A candidate stays if it is held in its own right, or by a manifest that is
//! no candidate. Everything that it holds then stays, too. Candidates that only hold each other go together.

use super::RunningTags;
use crate::state::{
    apply::{Machine, offline},
    holds::Holds,
    keys::Table,
    records::key_suffixes,
    removed,
    tables::{TablesError, TablesMut},
    trash_index::{TrashUse, TrashUses},
};
use bytes::Bytes;
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{attachment, cosign},
    wire::metadata as wire,
};
use std::collections::{BTreeMap, BTreeSet};
use wire::manifest::Waits;

/// The reason why a manifest stays. Times are replicated ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeepReason {
    /// These sources report that it runs.
    Runs(Vec<String>),
    /// It has this tag.
    Tag(String),
    /// An undelete of this tag needs it.
    DeletedTag(String),
    /// This live or deleted index lists it, and stays.
    Index(Bytes),
    /// It is attached to this live or deleted manifest, which stays.
    Subject(Bytes),
    /// It was pulled after its index or subject was deleted, which keeps it until this time.
    Pulled(u64),
    /// A tag can be rolled back to it until this time.
    Rollback(u64),
    /// A client has pushed it, and may push its index until this time.
    Push(u64),
}

/// The decision for one repository.
#[derive(Default)]
pub(crate) struct Selection {
    /// The manifests that go, each index before the manifests that it lists.
    pub(crate) going: Vec<(Bytes, wire::Manifest)>,
    pub(crate) staying: BTreeMap<Bytes, (wire::Manifest, KeepReason)>,
    /// The blobs of those images and parts that have left the repository before.
    pub(crate) former_blobs: BTreeSet<Bytes>,
}

/// Decides about `images` and all their parts. An image that the repository does not have may still have parts there. `tables` must
/// be a scratch copy of the state.
pub(crate) fn select_with_parts(
    tables: &mut dyn TablesMut,
    repository: &wire::Repository,
    images: &BTreeSet<Bytes>,
) -> Result<Selection, TablesError> {
    offline(tables, |machine| {
        let id = repository.id.as_ref();
        let trash = TrashUses::open(&*machine.tables, &machine.cluster, id)?;
        let mut seen = BTreeSet::new();
        let mut former_blobs = BTreeSet::new();
        let mut next = Vec::from_iter(images.iter().cloned());
        while let Some(digest) = next.pop() {
            if !seen.insert(digest.clone()) {
                continue;
            }
            next.extend(machine.live_or_deleted(id, &digest)?.unwrap_or_default().children);
            next.extend(machine.attachments(id, &digest, &trash, usize::MAX)?);
            let lost = removed::attachments_of(&*machine.tables, &digest)?.into_iter();
            next.extend(lost.filter(|lost| lost.repository == repository.name).map(|lost| lost.digest));
            for former in removed::manifests_of(&*machine.tables, &digest)? {
                if former.repository == repository.name {
                    next.extend(former.parts);
                    former_blobs.extend(former.blobs);
                }
            }
        }
        Ok(Selection { former_blobs, ..machine.select(repository, &trash, images, &seen)? })
    })
}

/// The inputs of one decision.
struct Selector<'a, 'm> {
    machine: &'a Machine<'m>,
    id: &'a [u8],
    trash: &'a TrashUses,
    holds: Holds<'a>,
    running: RunningTags,
    images: &'a BTreeSet<Bytes>,
    candidates: &'a BTreeMap<Bytes, wire::Manifest>,
}

impl Machine<'_> {
    /// Decides about `images` and `parts`, as far as the repository or its trash has them.
    pub(super) fn select(
        &self,
        repository: &wire::Repository,
        trash: &TrashUses,
        images: &BTreeSet<Bytes>,
        parts: &BTreeSet<Bytes>,
    ) -> Result<Selection, TablesError> {
        let id = repository.id.as_ref();
        let mut candidates = BTreeMap::new();
        for digest in images.union(parts) {
            candidates.extend(self.live_or_deleted(id, digest)?.map(|manifest| (digest.clone(), manifest)));
        }
        if candidates.is_empty() {
            return Ok(Selection::default());
        }

        let policy = self.retention_rules()?;
        let holds = self.holds_under(repository, &*self.retention_for(&policy, &repository.name)?);
        let running = RunningTags::read(&*self.tables, repository)?;
        let reasons =
            Selector { machine: self, id, trash, holds, running, images, candidates: &candidates }.reasons()?;

        let mut selection = Selection::default();
        for (digest, reason) in reasons {
            selection
                .staying
                .extend(candidates.remove_entry(&digest).map(|(digest, manifest)| (digest, (manifest, reason))));
        }
        selection.going = in_order_of_removal(candidates, images);
        Ok(selection)
    }

    /// The live and deleted manifests that are attached to an image, as referrers or by a tag. `limit` applies to each kind.
    pub(in crate::state) fn attachments(
        &self,
        id: &[u8],
        image: &[u8],
        trash: &TrashUses,
        limit: usize,
    ) -> Result<Vec<Bytes>, TablesError> {
        let mut found = key_suffixes(&*self.tables, Table::Referrer, &[id, image], limit)?;
        found.extend(trash.of(&*self.tables, image, TrashUse::Subject, limit)?);
        for name in self.tags_named_after(image) {
            let live = self.tag(id, name.as_str())?.map(|tag| tag.digest);
            let deleted = self.deleted_tag(id, name.as_str().as_bytes())?.map(|tag| tag.digest);
            for target in live.into_iter().chain(deleted) {
                if self.image_attached_by(id, name.as_str(), &target)?.is_some() {
                    found.push(target);
                }
            }
        }
        Ok(found)
    }

    /// The image to which a tag attaches its `target`. `None` for an ordinary tag, even if it is named after a digest.
    fn image_attached_by(&self, id: &[u8], tag: &str, target: &Bytes) -> Result<Option<Bytes>, TablesError> {
        let Some(image) = attachment::named_after(tag).map(|image| Bytes::from(image.to_bytes())) else {
            return Ok(None);
        };
        let manifest = self.live_or_deleted(id, target)?.unwrap_or_default();
        let is_attachment = cosign::subject(tag).is_some() || self.lists_referrers(id, &manifest, &image)?;
        Ok((is_attachment && image != target).then_some(image))
    }
}

impl Selector<'_, '_> {
    /// The candidates that stay.
    fn reasons(&self) -> Result<BTreeMap<Bytes, KeepReason>, TablesError> {
        let mut reasons = BTreeMap::new();
        // For each candidate, those that stay if it does.
        let mut dependents: BTreeMap<Bytes, Vec<(Bytes, KeepReason)>> = BTreeMap::new();
        for (digest, manifest) in self.candidates {
            for reason in self.holders(digest, manifest)? {
                match &reason {
                    KeepReason::Index(holder) | KeepReason::Subject(holder) if self.candidates.contains_key(holder) => {
                        dependents.entry(holder.clone()).or_default().push((digest.clone(), reason));
                    }
                    _ => _ = reasons.entry(digest.clone()).or_insert(reason),
                }
            }
        }

        let mut next = Vec::from_iter(reasons.keys().cloned());
        while let Some(holder) = next.pop() {
            for (digest, reason) in dependents.remove(&holder).unwrap_or_default() {
                reasons.entry(digest.clone()).or_insert(reason);
                next.push(digest);
            }
        }
        Ok(reasons)
    }

    /// Everything that holds a candidate, including other candidates.
    fn holders(&self, digest: &Bytes, manifest: &wire::Manifest) -> Result<Vec<KeepReason>, TablesError> {
        let Self { machine, id, trash, .. } = *self;
        let tables = &*machine.tables;
        let sources = self.running.sources(&self.holds, digest, manifest)?;
        let mut holders = Vec::from_iter((!sources.is_empty()).then_some(KeepReason::Runs(sources)));

        // One more than the candidates, so that an index that is no candidate is found.
        let limit = self.candidates.len() + 1;
        let mut indexes = key_suffixes(tables, Table::Parent, &[id, digest], limit)?;
        indexes.extend(trash.of(tables, digest, TrashUse::Child, limit)?);
        let indexes = indexes.into_iter().map(KeepReason::Index);

        // Tags, subjects and pulls do not keep an image that the operator has named.
        if self.images.contains(digest) {
            holders.extend(indexes);
            return Ok(holders);
        }

        for name in key_suffixes(tables, Table::TagOf, &[id, digest], WORK_MAX)? {
            holders.extend(self.holder_by_tag(&name, digest, KeepReason::Tag)?);
        }
        for name in trash.of(tables, digest, TrashUse::Tag, WORK_MAX)? {
            holders.extend(self.holder_by_tag(&name, digest, KeepReason::DeletedTag)?);
        }
        holders.extend(indexes);
        if let Some(subject) = &manifest.subject {
            holders.extend(self.holder_by_subject(subject.clone())?);
        }
        if machine.manifest(id, digest)?.is_some() {
            holders.extend(self.hold_by_use(digest, manifest)?);
        }
        Ok(holders)
    }

    /// The tag of an attachment holds nothing itself: it stands for the image that it is named after.
    fn holder_by_tag(
        &self,
        name: &[u8],
        target: &Bytes,
        by_tag: fn(String) -> KeepReason,
    ) -> Result<Option<KeepReason>, TablesError> {
        let name = String::from_utf8_lossy(name).into_owned();
        match self.machine.image_attached_by(self.id, &name, target)? {
            Some(image) => self.holder_by_subject(image),
            None => Ok(Some(by_tag(name))),
        }
    }

    fn holder_by_subject(&self, subject: Bytes) -> Result<Option<KeepReason>, TablesError> {
        Ok(self.machine.live_or_deleted(self.id, &subject)?.map(|_| KeepReason::Subject(subject)))
    }

    /// The holds that collection would respect once the image has left the trash.
    fn hold_by_use(&self, digest: &Bytes, part: &wire::Manifest) -> Result<Option<KeepReason>, TablesError> {
        // While a part has its index or subject, its pulls cannot be told from those of the whole image.
        let is_queued_alone = match part.waits {
            Some(Waits::LostMono(_)) => true,
            Some(Waits::UntaggedMono(_)) => part.subject.is_none(),
            Some(Waits::UsedMono(_)) | None => false,
        };
        let has_own_pulls = is_queued_alone && !self.machine.has_holder(self.id, digest, part)?;
        let pulled_until = if has_own_pulls { self.holds.used_until(part)?.unwrap_or(0) } else { 0 };

        let lasts = |until: u64| (until > self.machine.cluster.mono).then_some(until);
        Ok(lasts(part.awaits_index_mono)
            .map(KeepReason::Push)
            .or(lasts(pulled_until).map(KeepReason::Pulled))
            .or(lasts(part.rollback_mono).map(KeepReason::Rollback)))
    }
}

/// Puts each index before the manifests that it lists, and otherwise the images first. Indexes cannot form a cycle, because each
/// contains the digests of its children.
fn in_order_of_removal(
    mut going: BTreeMap<Bytes, wire::Manifest>,
    images: &BTreeSet<Bytes>,
) -> Vec<(Bytes, wire::Manifest)> {
    let mut listings: BTreeMap<Bytes, usize> = BTreeMap::new();
    for child in going.values().flat_map(|manifest| &manifest.children) {
        *listings.entry(child.clone()).or_default() += 1;
    }

    let rank = |digest: &Bytes| (!images.contains(digest), digest.clone());
    let mut unlisted = BTreeSet::from_iter(going.keys().filter(|digest| !listings.contains_key(*digest)).map(rank));
    let mut ordered = Vec::new();
    while let Some((_, digest)) = unlisted.pop_first() {
        let Some(manifest) = going.remove(&digest) else { continue };
        for child in &manifest.children {
            if *listings.entry(child.clone()).and_modify(|count| *count -= 1).or_default() == 0 {
                unlisted.insert(rank(child));
            }
        }
        ordered.push((digest, manifest));
    }
    ordered
}
