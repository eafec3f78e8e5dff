//! Plans the purge of one image, or of everything that contains a digest.

use super::{PurgePlan, digest_text, targets::Images};
use crate::{
    Error, View,
    overlay::Overlay,
    state::{
        Tables,
        keys::{Table, key},
        purge::{
            KeepReason, Selection, is_hidden, is_hidden_everywhere, select_with_parts, try_purge_image,
            try_purge_manifests,
        },
        records::key_suffixes,
        trash_index::{TrashUse, TrashUses},
    },
};
use bytes::Bytes;
use flotilla_proto::{
    admin::purge::{KeptManifest, Names, PurgedLayer, PurgedManifest},
    browse::Time,
    metadata::{PURGE_PLANS_LEVEL, WORK_MAX},
    oci::{Algorithm, Digest, RepositoryName},
    time::rfc3339,
    wire::metadata as wire,
};
use std::{collections::BTreeSet, sync::Arc};

/// Number of manifests, or of links, in one command.
const ITEMS_PER_COMMAND: usize = WORK_MAX / 2;

/// The content that an operator wants to purge.
#[derive(Clone, Debug)]
pub enum PurgeTarget {
    /// An image in one repository.
    Image(RepositoryName, Digest),
    /// An image or a layer in all repositories, including deleted ones, with the images that contain it.
    Everywhere(Digest),
}

/// A reason why a target cannot be purged.
#[derive(Debug, PartialEq, Eq)]
pub enum ImageRefusal {
    /// The state has no trace of it.
    Unknown,
    /// These sources report that the image with this name runs.
    Runs(String, Vec<String>),
    /// This live or deleted index lists it.
    ListedBy(String),
    /// More than this number of images contain it.
    TooManyImages(usize),
    /// The command of feature level 7 would also remove this manifest, which must stay.
    NeedsUpgrade(String),
}

struct Planner<'a> {
    before: &'a View,
    /// The state after the commands so far.
    after: Overlay,
    cluster: wire::Cluster,
    is_everywhere: bool,
    plan: PurgePlan,
    /// The blobs of the manifests that go, or have gone before.
    layers: BTreeSet<Bytes>,
    layers_of_kept_parts: BTreeSet<Bytes>,
}

impl View {
    /// Plans the purge of a target. Collection must be on, and the caller checks immutable tags. Blocks.
    pub fn plan_image_purge(&self, target: &PurgeTarget) -> Result<Result<PurgePlan, ImageRefusal>, Error> {
        let mut planner = Planner {
            before: self,
            after: Overlay::new(self.clone()),
            cluster: self.cluster()?,
            is_everywhere: matches!(target, PurgeTarget::Everywhere(_)),
            plan: PurgePlan::default(),
            layers: BTreeSet::new(),
            layers_of_kept_parts: BTreeSet::new(),
        };
        let found = match target {
            PurgeTarget::Image(name, digest) => {
                planner.plan.report.image = Some(format!("{name}@{digest}"));
                self.image_in(name, digest)?
            }
            PurgeTarget::Everywhere(digest) => {
                planner.plan.report.image = Some(digest.to_string());
                planner.plan.leaked_layer = self.is_known_layer(digest)?.then_some(*digest);
                planner.layers.extend(planner.plan.leaked_layer.map(|layer| Bytes::from(layer.to_bytes())));
                self.images_with(digest, planner.plan.leaked_layer.is_some())?
            }
        };
        let repositories = match found {
            Ok(repositories) => repositories,
            Err(refusal) => return Ok(Err(refusal)),
        };

        for images in &repositories {
            if let Some(refusal) = planner.add_repository(images)? {
                return Ok(Err(refusal));
            }
        }
        if planner.is_everywhere {
            planner.hide_links_elsewhere()?;
        }
        if let Some(refusal) = planner.check_level_7(target)? {
            return Ok(Err(refusal));
        }
        planner.finish().map(Ok)
    }
}

impl Planner<'_> {
    fn add_repository(&mut self, Images { repository, digests }: &Images) -> Result<Option<ImageRefusal>, Error> {
        let Selection { going, staying, former_blobs } = select_with_parts(&mut self.after, repository, digests)?;
        for (image, (_, reason)) in staying.iter().filter(|(digest, _)| digests.contains(*digest)) {
            match reason {
                KeepReason::Runs(sources) => {
                    return Ok(Some(ImageRefusal::Runs(self.name_of(repository, image)?, sources.clone())));
                }
                KeepReason::Index(index) if !digests.contains(index) => {
                    return Ok(Some(ImageRefusal::ListedBy(self.name_of(repository, index)?)));
                }
                // Another of the images holds it, and has one of the two reasons above.
                _ => {}
            }
        }

        self.list_manifests(repository, digests, &going)?;

        // Images that have left before come first, and only get a `Purged` record.
        let mut former_images = digests.clone();
        going.iter().for_each(|(digest, _)| _ = former_images.remove(digest));
        let manifests = former_images.into_iter().chain(going.iter().map(|(digest, _)| digest.clone())).collect();
        self.remove_in_batches(repository, digests, manifests)?;
        for (digest, (manifest, reason)) in staying {
            self.list_kept_part(repository, &digest, reason)?;
            self.layers_of_kept_parts.extend(manifest.blobs);
        }

        for links in Vec::from_iter(former_blobs.iter().cloned()).chunks(ITEMS_PER_COMMAND) {
            self.run(wire::PurgeManifests { links: links.to_vec(), ..self.command(repository) })?;
        }

        self.layers.extend(going.into_iter().flat_map(|(_, manifest)| manifest.blobs).chain(former_blobs));
        Ok(None)
    }

    /// An attachment stays as long as its subject, which may be in a later batch. So this repeats what is left.
    fn remove_in_batches(
        &mut self,
        repository: &wire::Repository,
        images: &BTreeSet<Bytes>,
        mut manifests: Vec<Bytes>,
    ) -> Result<(), Error> {
        loop {
            for batch in manifests.chunks(ITEMS_PER_COMMAND) {
                let (images, parts) = batch.iter().cloned().partition(|digest| images.contains(digest));
                self.run(wire::PurgeManifests { images, parts, ..self.command(repository) })?;
            }

            let after = View::new(Arc::new(self.after.clone()));
            let mut left = Vec::new();
            for digest in &manifests {
                left.extend(after.live_or_deleted(&repository.id, digest)?.map(|_| digest.clone()));
            }
            if left.is_empty() || left.len() == manifests.len() {
                return Ok(());
            }
            manifests = left;
        }
    }

    /// Call this after the commands of the repository.
    fn list_kept_part(
        &mut self,
        repository: &wire::Repository,
        digest: &Bytes,
        reason: KeepReason,
    ) -> Result<(), Error> {
        let tags_in = |tables: &dyn Tables| key_suffixes(tables, Table::TagOf, &[&repository.id, digest], usize::MAX);
        let kept_tags = BTreeSet::from_iter(tags_in(&self.after)?);
        let lost_tags = tags_in(self.before.tables())?.into_iter().filter(|tag| !kept_tags.contains(tag));
        let kept = KeptManifest {
            image: format!("{}@{}", repository.name, digest_text(digest)),
            reason: self.describe(repository, reason)?,
            lost_tags: lost_tags.map(|tag| String::from_utf8_lossy(&tag).into_owned()).collect(),
        };
        self.plan.report.kept_manifests.push(kept);
        Ok(())
    }

    fn list_manifests(
        &mut self,
        repository: &wire::Repository,
        images: &BTreeSet<Bytes>,
        going: &[(Bytes, wire::Manifest)],
    ) -> Result<(), Error> {
        let tables = self.before.tables();
        let id = repository.id.as_ref();
        let trash = TrashUses::open(tables, &self.cluster, id)?;
        for (digest, manifest) in going {
            let mut names = BTreeSet::from_iter(key_suffixes(tables, Table::TagOf, &[id, digest], usize::MAX)?);
            names.extend(trash.of(tables, digest, TrashUse::Tag, usize::MAX)?);
            let mut tags = Names::default();
            names.iter().for_each(|name| tags.push(String::from_utf8_lossy(name).into_owned()));

            self.plan.report.manifests.push(PurgedManifest {
                image: format!("{}@{}", repository.name, digest_text(digest)),
                tags,
                pushed: Time(manifest.created_wall),
                deleted: repository.draining || tables.get(&key(Table::Manifest, &[id, digest]))?.is_none(),
            });
            if images.contains(digest) {
                self.before
                    .image_names(repository, digest)?
                    .into_iter()
                    .for_each(|name| self.plan.report.lost.push(name));
            }
        }
        Ok(())
    }

    /// Other repositories may link a layer without a manifest: for an unfinished push, or until collection. If that is all that keeps
    /// the layer, these links go, too.
    fn hide_links_elsewhere(&mut self) -> Result<(), Error> {
        let after = View::new(Arc::new(self.after.clone()));
        for layer in self.layers.clone() {
            for id in after.unneeded_links(&self.cluster, &layer)? {
                let Some(repository) = after.repository_record(&id)? else { continue };
                self.run(wire::PurgeManifests { links: vec![layer.clone()], ..self.command(&repository) })?;
            }
        }
        Ok(())
    }

    /// Until `flotillactl cluster upgrade`, `PurgeImage` executes the plan. That command chooses its own parts, so this refuses if it
    /// would take more than the plan.
    fn check_level_7(&self, target: &PurgeTarget) -> Result<Option<ImageRefusal>, Error> {
        let PurgeTarget::Image(name, digest) = target else { return Ok(None) };
        if self.cluster.feature_level >= PURGE_PLANS_LEVEL {
            return Ok(None);
        }
        let command = wire::PurgeImage { repository: name.to_string(), digest: digest.to_bytes().into(), guard: None };
        let planned = BTreeSet::from_iter(self.plan.report.manifests.iter().map(|manifest| &manifest.image));
        let removed = try_purge_image(&mut Overlay::new(self.before.clone()), &command)?;
        let mut names = removed.iter().map(|digest| format!("{name}@{}", digest_text(digest)));
        Ok(names.find(|name| !planned.contains(name)).map(ImageRefusal::NeedsUpgrade))
    }

    /// Sorts the layers into those that go and those that stay.
    fn finish(self) -> Result<PurgePlan, Error> {
        let Self { before, mut plan, mut layers, layers_of_kept_parts: mut kept, .. } = self;
        let after = View::new(Arc::new(self.after));
        for layer in &layers {
            if let Some(blob) = after.stored_blob(layer)?
                && !is_hidden_everywhere(after.tables(), layer, &blob)?
            {
                kept.insert(layer.clone());
            }
        }
        layers.retain(|layer| !kept.contains(layer));

        plan.blobs = before.stored_copies(&layers)?;
        plan.report.kept_layers = after.kept_layers(&kept)?;
        plan.report.bytes = plan.blobs.values().map(|copies| copies.bytes).sum();
        let listed =
            plan.blobs.iter().map(|(digest, copies)| PurgedLayer { digest: digest_text(digest), bytes: copies.bytes });
        plan.report.layers = listed.collect();
        plan.report.plan = Some(token_of(&plan.report.manifests, &plan.report.layers));
        Ok(plan)
    }

    /// A command without items.
    fn command(&self, repository: &wire::Repository) -> wire::PurgeManifests {
        wire::PurgeManifests {
            repository: repository.name.clone(),
            repository_id: repository.id.clone(),
            ignores_guard: self.is_everywhere,
            ..wire::PurgeManifests::default()
        }
    }

    fn run(&mut self, command: wire::PurgeManifests) -> Result<(), Error> {
        try_purge_manifests(&mut self.after, &command)?;
        self.plan.image_commands.push(command);
        Ok(())
    }

    fn name_of(&self, repository: &wire::Repository, digest: &[u8]) -> Result<String, Error> {
        Ok(self.before.image_names(repository, digest)?.into_iter().next().unwrap_or_default())
    }

    fn describe(&self, repository: &wire::Repository, reason: KeepReason) -> Result<String, Error> {
        let time = |mono: u64| rfc3339(self.cluster.wall.saturating_add(mono.saturating_sub(self.cluster.mono)));
        Ok(match reason {
            KeepReason::Runs(sources) => format!("it is running in {}", sources.join(", ")),
            KeepReason::Tag(tag) => format!("it has the tag {tag}"),
            KeepReason::DeletedTag(tag) => format!("an undelete of the tag {tag} needs it"),
            KeepReason::Index(index) => format!("it is a platform of {}", self.name_of(repository, &index)?),
            KeepReason::Subject(image) => format!("it is attached to {}", self.name_of(repository, &image)?),
            KeepReason::Pulled(until) => format!("it was pulled by digest, which keeps it until {}", time(until)),
            KeepReason::Rollback(until) => format!("a tag can be rolled back to it until {}", time(until)),
            KeepReason::Push(until) => format!("a push in progress has sent it, and may need it until {}", time(until)),
        })
    }
}

impl View {
    /// The repositories whose links to a blob are not hidden. Empty if a live or deleted manifest anywhere needs the blob.
    fn unneeded_links(&self, cluster: &wire::Cluster, digest: &[u8]) -> Result<Vec<Bytes>, Error> {
        let mut unneeded = Vec::new();
        for id in self.linking_repositories(digest, usize::MAX)? {
            let Some(link) = self.stored_link(&id, digest)?.filter(|link| !is_hidden(link)) else { continue };
            if link.references > 0 {
                return Ok(Vec::new());
            }
            let trash = TrashUses::open(self.tables(), cluster, &id)?;
            if !trash.of(self.tables(), digest, TrashUse::Blob, 1)?.is_empty() {
                return Ok(Vec::new());
            }
            unneeded.push(id);
        }
        Ok(unneeded)
    }
}

/// A hash of everything that the operator agrees to lose.
fn token_of(manifests: &[PurgedManifest], layers: &[PurgedLayer]) -> String {
    let manifests = manifests.iter().map(|it| format!("{} {} {}", it.image, it.tags.count, it.tags.first.join(" ")));
    let lines = BTreeSet::from_iter(manifests.chain(layers.iter().map(|layer| layer.digest.clone())));
    Digest::of(Algorithm::Sha256, Vec::from_iter(lines).join("\n").as_bytes()).hex().to_string()
}
