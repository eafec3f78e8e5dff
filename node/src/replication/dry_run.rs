//! What a rule would copy now. It reads both registries as an ordinary client does, and changes neither.

use super::{
    decision::Action,
    link::{Link, Pairings},
    selection::Selection as _,
    sites::Sites,
    sync::{Pair, digest_of},
};
use crate::registry::Registry;
use flotilla_base::config::ReplicationRule;
use flotilla_client::transfer::Error;
use flotilla_proto::{
    admin::replication::{PLANNED_MAX, PlannedCopy, ReplicationPlan},
    oci::{Digest, Reference, Tag, attachment::named_after},
    pattern::{as_glob, unmatched_warning},
    tag_pattern,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

/// Number of images that are read at once.
const PARALLEL: usize = 8;

/// Fails if one of the registries does.
pub(crate) async fn dry_run(rule: ReplicationRule, registry: &Registry) -> anyhow::Result<ReplicationPlan> {
    anyhow::ensure!(
        !rule.failover,
        "a rule with `failover` copies everything, in either direction, and has no dry run"
    );
    let link = Arc::new(Link::open(rule, Sites::new(registry.clone()), String::new())?);
    let course = link.course(Pairings::default(), 0)?;
    let rule = course.rule();

    let mut repositories = course.list().await?;
    repositories.extend(rule.named_repositories());
    let mut tally = Tally::default();
    let mut source_tags = BTreeSet::new();
    for repository in &repositories {
        if !rule.is_push {
            registry.check_local(repository)?;
        }
        let pair = course.pair(repository)?;
        let tags = pair.source_tags().await?;
        tally.add_repository(&pair, &tags).await?;
        source_tags.extend(tags);
    }

    for pattern in &rule.repositories {
        if !repositories.iter().any(|name| crate::auth::matches(pattern, name.as_str())) {
            let pattern = course.source.naming.there(pattern);
            tally.plan.warnings.push(unmatched_warning(&pattern, "repository", as_glob(&pattern)));
        }
    }
    let matches_a_tag = |pattern: &str| source_tags.iter().any(|tag| tag_pattern::matches(pattern, tag.as_str()));
    for pattern in rule.tags.iter().chain(&rule.except).filter(|pattern| *pattern != "*" && !matches_a_tag(pattern)) {
        tally.plan.warnings.push(unmatched_warning(pattern, "tag", tag_pattern::suggestion(pattern, matches_a_tag)));
    }
    if rule.deletes {
        tally.plan.warnings.push("the rule also deletes at the target, which this plan does not list".to_owned());
    }
    Ok(tally.plan)
}

#[derive(Default)]
struct Tally {
    plan: ReplicationPlan,
    /// The manifests and blobs whose sizes are in the plan. Images share them, and each is sent once.
    counted: HashSet<Digest>,
}

/// What the rule would do about one tag or untagged image.
enum Outlook {
    /// With the sizes of the manifests and blobs that the target lacks.
    Copied(BTreeMap<Digest, u64>),
    Present,
    /// It stays different, for this reason.
    Skipped(&'static str),
}

impl Tally {
    async fn add_repository(&mut self, pair: &Pair<'_>, source_tags: &BTreeSet<Tag>) -> Result<(), Error> {
        let (may_be_attachments, images): (Vec<Tag>, Vec<Tag>) =
            pair.candidates(source_tags).into_iter().partition(|tag| named_after(tag.as_str()).is_some());
        let mut references = Vec::from_iter(images.into_iter().map(Reference::Tag));
        if pair.course.rule().untagged {
            let untagged = pair.harbor_artifacts().await?.into_iter().filter(|artifact| artifact.tags.is_empty());
            references.extend(untagged.filter_map(|artifact| artifact.digest.parse().ok()).map(Reference::Digest));
        }
        self.add_images(pair, references).await?;

        // A signature follows an image that the target has, or would get.
        let mut attachments = Vec::new();
        let mut untagged = BTreeSet::new();
        for tag in may_be_attachments {
            let Some(image) = named_after(tag.as_str()) else { continue };
            let is_image_planned = self.counted.contains(&image);
            if !is_image_planned && !pair.wants_tag(&tag).await? {
                continue;
            }
            // A rule that selects the signature also copies the image, even if that has no tag.
            if !is_image_planned && !pair.target.has(image).await? && pair.source.has(image).await? {
                untagged.insert(Reference::Digest(image));
            }
            attachments.push(Reference::Tag(tag));
        }
        self.add_images(pair, Vec::from_iter(untagged)).await?;
        self.add_images(pair, attachments).await
    }

    async fn add_images(&mut self, pair: &Pair<'_>, references: Vec<Reference>) -> Result<(), Error> {
        let outlooks = stream::iter(references).map(move |reference: Reference| async move {
            Ok::<_, Error>((pair.outlook(&reference).await?, reference))
        });
        let mut outlooks = outlooks.buffered(PARALLEL);

        while let Some((outlook, reference)) = outlooks.try_next().await? {
            let separator = if matches!(reference, Reference::Tag(_)) { ':' } else { '@' };
            let name = format!("{}{separator}{reference}", pair.target.name);
            match outlook {
                Outlook::Present => self.plan.present += 1,
                Outlook::Skipped(reason) if self.plan.warnings.len() < PLANNED_MAX => {
                    self.plan.warnings.push(format!("{name} is not copied: {reason}"));
                }
                Outlook::Skipped(_) => {}
                Outlook::Copied(missing) => {
                    let new = missing.into_iter().filter(|(digest, _)| self.counted.insert(*digest));
                    let bytes = new.map(|(_, size)| size).fold(0, u64::saturating_add);
                    self.plan.images += 1;
                    self.plan.bytes = self.plan.bytes.saturating_add(bytes);
                    if self.plan.copies.len() < PLANNED_MAX {
                        self.plan.copies.push(PlannedCopy { name, bytes });
                    }
                }
            }
        }
        Ok(())
    }
}

impl Pair<'_> {
    async fn outlook(&self, reference: &Reference) -> Result<Outlook, Error> {
        let facts = self.facts(reference, None).await?;
        match self.case(reference, &facts, false).decide() {
            Action::Merge if self.is_merged(&facts).await? => Ok(Outlook::Present),
            Action::Copy | Action::Merge => self.outlook_of_copy(digest_of(&facts.source)?).await,
            Action::Hold(reason) | Action::Report(reason) => Ok(Outlook::Skipped(reason)),
            _ if facts.target.content.is_none() => Ok(Outlook::Skipped("it was deleted at the target")),
            _ => Ok(Outlook::Present),
        }
    }

    /// Walks through an image with its platforms and referrers.
    async fn outlook_of_copy(&self, image: Digest) -> Result<Outlook, Error> {
        let route = self.source.route_to(&self.target);
        let mut missing = BTreeMap::new();
        let mut open = vec![image];
        let mut seen = HashSet::from([image]);
        while let Some(digest) = open.pop() {
            let document = match route.source.manifest(route.from, digest).await {
                // An entry of a sparse index.
                Err(Error::Missing(_)) => continue,
                document => document?,
            };
            let children = document.children_for(&self.course.rule().platforms);
            if digest == image && children.is_empty() && !document.manifest.children.is_empty() {
                return Ok(Outlook::Skipped("it has none of the rule's platforms"));
            }

            if !self.target.has(digest).await? {
                missing.insert(digest, document.body.len() as u64);
            }
            for blob in &document.manifest.blobs {
                if seen.insert(blob.digest) && route.target.size(route.to, blob.digest).await?.is_none() {
                    missing.insert(blob.digest, blob.size.unwrap_or(0));
                }
            }
            let referrers = route.source.referrers(route.from, digest).await?;
            open.extend(children.into_iter().chain(referrers).filter(|next| seen.insert(*next)));
        }
        Ok(Outlook::Copied(missing))
    }
}
