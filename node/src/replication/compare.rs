//! The comparison of a repository between two Flotilla clusters, by their inventories.

use super::{
    decision::{Action, Case, Newer, subject_of},
    link::Place,
    selection::Selection as _,
    sync::{Pair, digest_of},
};
use flotilla_base::config::ReplicationRule;
use flotilla_client::transfer::Error;
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{Digest, Reference},
    wire::{
        metadata::{self as wire, TaskState},
        site::{Item, request::Kind},
    },
};
use std::collections::{BTreeMap, BTreeSet};

type Items = BTreeMap<Reference, Item>;

/// The result of a comparison: a task for each item that differs, in the order in which they should begin.
pub(super) type Differences = Vec<(Reference, wire::Task)>;

/// A change of the way in which the target keeps an item.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    /// The target's own retention decides.
    Released,
    /// The home decides.
    Kept,
    /// The tag was restored at the home, so it also stays after a failover.
    Spared,
}

/// The task that leads to an action. `deleted_wall` is the time of the source's removal.
pub(super) fn task_for(action: Action, deleted_wall: Option<u64>) -> Option<wire::Task> {
    let bulk = wire::Task { bulk: true, ..Default::default() };
    let settled = |state: TaskState, reason: &str| wire::Task {
        state: state.into(),
        reason: reason.to_owned(),
        ..Default::default()
    };
    Some(match action {
        Action::Nothing => return None,
        Action::Hold(reason) => settled(TaskState::Held, reason),
        Action::Report(reason) => settled(TaskState::Reported, reason),
        Action::Remove => wire::Task { deleted_wall, ..bulk },
        Action::Expire => wire::Task { deleted_wall, confirmed: true, ..bulk },
        Action::Withdraw => wire::Task::default(),
        Action::Copy | Action::Merge | Action::CopyScan | Action::CopyBack | Action::CopyScanBack | Action::Repair => {
            bulk
        }
    })
}

fn by_reference(items: Vec<Item>) -> Items {
    items.into_iter().filter_map(|item| Some((item.reference.parse().ok()?, item))).collect()
}

fn has(items: &Items, digest: Digest) -> bool {
    items.get(&Reference::Digest(digest)).is_some_and(|item| item.content.is_some())
}

fn needs(item: &Item) -> impl Iterator<Item = Digest> {
    item.content.iter().flat_map(|content| &content.needs).filter_map(|digest| Digest::from_bytes(digest))
}

/// The items of the source that the rule means: its tags, the images that they have and had, and all that belongs to these.
fn chosen(rule: &ReplicationRule, source: &Items) -> BTreeSet<Reference> {
    if rule.has_all_images() {
        return source.keys().cloned().collect();
    }
    let mut attachments = BTreeMap::<Reference, Vec<Reference>>::new();
    let mut tags = Vec::new();
    let mut open = Vec::new();
    for (reference, item) in source {
        match (subject_of(reference, item).filter(|image| has(source, *image)), reference) {
            (Some(image), _) => attachments.entry(Reference::Digest(image)).or_default().push(reference.clone()),
            (None, Reference::Tag(tag)) => tags.push(tag),
            (None, _) if rule.selects_detached_referrer(reference, item) => open.push(reference.clone()),
            (None, Reference::Digest(_)) => {}
        }
    }
    open.extend(rule.choose(tags).into_iter().cloned().map(Reference::Tag));
    let mut chosen = BTreeSet::new();
    while let Some(reference) = open.pop() {
        if let Some(item) = source.get(&reference)
            && chosen.insert(reference.clone())
        {
            open.extend(needs(item).chain(digest_of(item).ok()).map(Reference::Digest));
            open.extend(attachments.remove(&reference).unwrap_or_default());
        }
    }
    chosen
}

/// The copies that a comparison has found necessary.
#[derive(Default)]
struct Copies {
    /// For each copy, the manifests that it brings to the target: the image of a tag, or the entries of an index.
    parts: BTreeMap<Reference, Vec<Reference>>,
    /// The attachments of the images that the target lacks.
    attachments: BTreeMap<Reference, Vec<Reference>>,
}

impl Copies {
    fn brought_by<'a>(&'a self, copy: &Reference) -> impl Iterator<Item = &'a Reference> + use<'a> {
        self.parts.get(copy).into_iter().chain(self.attachments.get(copy)).flatten()
    }

    /// The items that need no task of their own, because they come with another copy or wait for an image that is not copied.
    /// Items that only bring each other, like an index and a subject that it lists, keep their tasks.
    fn without_own_task(&self) -> BTreeSet<&Reference> {
        let brought: BTreeSet<&Reference> = self.parts.values().chain(self.attachments.values()).flatten().collect();
        let own_tasks = self.parts.keys().filter(|copy| !brought.contains(copy));
        let images_not_copied = self.attachments.keys().filter(|image| !self.parts.contains_key(image));

        let mut open: Vec<&Reference> = own_tasks.chain(images_not_copied).collect();
        let mut included = BTreeSet::new();
        while let Some(copy) = open.pop() {
            open.extend(self.brought_by(copy).filter(|item| included.insert(*item)));
        }
        included
    }
}

/// Adds the removals of those references that a side lacks.
async fn add_absent<'a>(
    place: &Place<'_>,
    items: &mut Items,
    references: impl Iterator<Item = &'a Reference>,
) -> Result<(), Error> {
    let absent: Vec<_> = references.filter(|reference| !items.contains_key(reference)).collect();
    for some in absent.chunks(WORK_MAX) {
        items.extend(by_reference(place.inventory(some).await?.items));
    }
    Ok(())
}

impl Pair<'_> {
    /// Also tells the target which of its items the source does not keep.
    pub(super) async fn compare_sites(&self) -> Result<Differences, Error> {
        let rule = self.course.rule();
        // In this order, an item that is copied meanwhile never looks as if only the target had it.
        let target = self.target.inventory(&[]).await?;
        let source = self.source.inventory(&[]).await?;
        if source.items.is_empty() && rule.named_repositories().contains(&self.target.name) {
            return Err(Error::Missing(format!("the repository {}", self.source.name)));
        }
        let terms = self.course.terms_with(source.may_scan && target.may_scan);
        let mut targets = by_reference(target.items);
        let mut sources = by_reference(source.items);
        let chosen = chosen(rule, &sources);
        add_absent(&self.source, &mut sources, targets.keys()).await?;
        add_absent(&self.target, &mut targets, chosen.iter()).await?;

        let mut differences = Differences::new();
        let mut marks = Vec::new();
        let mut copies = Copies::default();
        for (reference, target) in &targets {
            let Some(source) = sources.get(reference) else { continue };
            let subject = subject_of(reference, if source.content.is_some() { source } else { target });
            let has_image = subject.is_some_and(|image| has(&sources, image));
            let is_meant = match reference {
                _ if source.content.is_some() => chosen.contains(reference),
                Reference::Tag(tag) => subject.is_some() || rule.has_tag(tag.as_str()),
                Reference::Digest(_) => true,
            };
            let case = Case { terms, reference, source, target, has_image, newer: Newer::Source, is_confirmed: false };
            let action = if is_meant { case.decide() } else { Action::Nothing };
            if let Some(content) = &target.content {
                let waits_for_limit = action == Action::Remove;
                let is_released =
                    !chosen.contains(reference) && !waits_for_limit && (!rule.failover || content.leaving);
                if is_released != content.released {
                    marks.push((reference, if is_released { Mark::Released } else { Mark::Kept }));
                }
                let is_spared =
                    source.content.as_ref().is_some_and(|home| home.spared && home.digest == content.digest);
                if is_spared && !content.spared && !is_released {
                    marks.push((reference, Mark::Spared));
                }
            }
            if action == Action::Copy {
                let parts: Vec<Digest> = match reference {
                    Reference::Tag(_) => digest_of(source).into_iter().collect(),
                    Reference::Digest(_) => needs(source).collect(),
                };
                let absent = parts.into_iter().filter(|part| !has(&targets, *part)).map(Reference::Digest);
                copies.parts.insert(reference.clone(), absent.collect());
                if let Some(image) = subject.filter(|image| has_image && !has(&targets, *image)) {
                    copies.attachments.entry(Reference::Digest(image)).or_default().push(reference.clone());
                }
            }
            let deleted_wall = source.tombstone.as_ref().map(|removal| removal.at_wall);
            if let Some(mut task) = task_for(action, deleted_wall) {
                if let Action::Hold(reason) = action {
                    task.reason = case.explain(reason);
                }
                differences.push((reference.clone(), task));
            }
        }
        let included = copies.without_own_task();
        differences.retain(|(reference, _)| !included.contains(reference));
        self.mark(&marks).await?;
        Ok(differences)
    }

    async fn mark(&self, changes: &[(&Reference, Mark)]) -> Result<(), Error> {
        let site = self.target.end.site()?;
        for some in changes.chunks(WORK_MAX) {
            let names = |wanted: Mark| {
                some.iter().filter(|(_, mark)| *mark == wanted).map(|(reference, _)| reference.to_string()).collect()
            };
            let pairing = site.replicated.clone().unwrap_or_default().pairing;
            site.ask::<()>(Kind::Release(wire::ReleaseCopies {
                pairing,
                repository: self.target.name.to_string(),
                released: names(Mark::Released),
                kept: names(Mark::Kept),
                spared: names(Mark::Spared),
            }))
            .await?;
        }
        Ok(())
    }
}
