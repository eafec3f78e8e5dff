//! Plans a purge. Its first step is applied to an overlay of the state, so the preview follows the same rules as the purge itself.

mod holders;
mod tags;
mod trash;

pub use tags::TagTarget;

use crate::{
    Error, Outcome, View,
    overlay::Overlay,
    state::{
        holds::Holds,
        keys::{Table, key},
        purge::{RunningTags, Visited, try_purge_image},
        records::get,
    },
};
use bytes::Bytes;
use flotilla_proto::{
    admin::purge::Purge,
    metadata::{OLD_TREE, SEGMENTS_MAX, TAGS_DELETED_MAX},
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Number of hidden links that are read at a time.
const PAGE: usize = 1_000;

/// The effects of a purge, and the commands that cause them.
#[derive(Debug, Default)]
pub struct PurgePlan {
    /// The preview for the operator, without its notes.
    pub report: Purge,
    /// The blobs that lose their last link, by their stored digest, each with the bytes of all its copies.
    pub blobs: BTreeMap<Bytes, u64>,
    /// The commands that empty the trash, in their order.
    pub commands: Vec<wire::EmptyTrash>,
    /// The ids of the deleted repositories to drain after them.
    pub repositories: Vec<Bytes>,
}

/// A reason why an image cannot be purged.
#[derive(Debug, PartialEq, Eq)]
pub enum ImageRefusal {
    /// The repository has no such manifest, not even in its trash.
    Unknown,
    /// These sources report that it runs.
    Runs(Vec<String>),
    /// This live or deleted index lists it.
    ListedBy(String),
}

/// For each blob, the number of its links that a purge removes.
type RemovedLinks = BTreeMap<Bytes, u64>;

impl View {
    /// Plans the purge of one image. Collection must be on, and the caller checks immutable tags. Blocks.
    pub fn plan_image_purge(
        &self,
        name: &RepositoryName,
        digest: &Digest,
    ) -> Result<Result<PurgePlan, ImageRefusal>, Error> {
        let record = key(Table::Repository, &[name.as_str().as_bytes()]);
        let Some(repository) = get::<wire::Repository>(self.tables(), &record)? else {
            return Ok(Err(ImageRefusal::Unknown));
        };
        let command = wire::PurgeImage { repository: name.to_string(), digest: digest.to_bytes().into(), guard: None };

        let mut overlay = Overlay::new(self.clone());
        let Visited { removed, parts } = loop {
            match try_purge_image(&mut overlay, &command)? {
                (Outcome::Done(wire::Done { count: 1 }), visited) => break visited,
                (Outcome::ManifestShrunk(_), _) => {}
                (outcome, _) => return self.explain_refusal(&repository, &command.digest, outcome).map(Err),
            }
        };
        let purged = Self::new(Arc::new(overlay));

        let mut layers: BTreeSet<Bytes> = removed.into_iter().flat_map(|manifest| manifest.blobs).collect();
        let mut links = purged.count_hidden_links()?;
        links.retain(|blob, _| layers.contains(blob));

        let mut plan = PurgePlan { blobs: self.freed_blobs(&links)?, ..PurgePlan::default() };
        plan.report.image = Some(format!("{name}@{digest}"));
        plan.report.bytes = plan.blobs.values().sum();
        for lost in self.image_names(&repository, &command.digest)? {
            plan.report.lost.push(lost);
        }
        layers.extend(purged.layers_of_parts(&repository.id, parts)?);
        plan.report.kept_layers = purged.kept_layers(layers.iter().filter(|layer| !plan.blobs.contains_key(*layer)))?;
        Ok(Ok(plan))
    }

    /// The layers of those `parts` that this view still has, live or in the trash, and of their own platforms and referrers.
    fn layers_of_parts(&self, id: &[u8], mut parts: Vec<Bytes>) -> Result<Vec<Bytes>, Error> {
        let mut seen = BTreeSet::new();
        let mut layers = Vec::new();
        while let Some(digest) = parts.pop() {
            if seen.insert(digest.clone())
                && let Some(manifest) = self.live_or_deleted(id, &digest)?
            {
                layers.extend(manifest.blobs);
                parts.extend(manifest.children);
                parts.extend(self.last_fields(Table::Referrer, &[id, &digest], usize::MAX)?);
            }
        }
        Ok(layers)
    }

    fn live_or_deleted(&self, id: &[u8], digest: &[u8]) -> Result<Option<wire::Manifest>, Error> {
        let live = get::<wire::Manifest>(self.tables(), &key(Table::Manifest, &[id, digest]))?;
        let deleted = get::<wire::Trashed>(self.tables(), &key(Table::Trash, &[id, digest]))?;
        Ok(live.or(deleted.and_then(|deleted| deleted.manifest)))
    }

    fn explain_refusal(
        &self,
        repository: &wire::Repository,
        digest: &[u8],
        outcome: Outcome,
    ) -> Result<ImageRefusal, Error> {
        let id = repository.id.as_ref();
        Ok(match outcome {
            Outcome::ManifestReferenced(wire::ManifestReferenced { parents }) => {
                let index = parents.first().map(|parent| self.image_names(repository, parent)).transpose()?;
                ImageRefusal::ListedBy(index.into_iter().flatten().next().unwrap_or_default())
            }
            Outcome::Done(_) => {
                let manifest = self.live_or_deleted(id, digest)?.unwrap_or_default();
                let cluster = self.cluster()?;
                let holds = Holds::new(self.tables(), &cluster, id, &repository.name);
                ImageRefusal::Runs(RunningTags::read(self.tables(), repository)?.sources(&holds, digest, &manifest)?)
            }
            _ => ImageRefusal::Unknown,
        })
    }

    /// The names of a live or deleted manifest: one for each tag, or else the one with its digest.
    fn image_names(&self, repository: &wire::Repository, digest: &[u8]) -> Result<Vec<String>, Error> {
        let wire::Repository { id, name, .. } = repository;
        let mut names = Vec::new();
        for table in [Table::TagOf, Table::TrashTagOf] {
            let tags = self.last_fields(table, &[id, digest], TAGS_DELETED_MAX as usize)?;
            names.extend(tags.iter().map(|tag| format!("{name}:{}", String::from_utf8_lossy(tag))));
        }
        if names.is_empty() {
            names.extend(Digest::from_bytes(digest).map(|digest| format!("{name}@{digest}")));
        }
        Ok(names)
    }

    /// The rest of at most `limit` keys that begin with `fields`.
    fn last_fields(&self, table: Table, fields: &[&[u8]], limit: usize) -> Result<Vec<Bytes>, Error> {
        let prefix = key(table, fields).len();
        let entries = crate::state::records::scan(self.tables(), table, fields, limit)?;
        Ok(entries.into_iter().map(|(entry, _)| Bytes::from(entry).slice(prefix..)).collect())
    }

    fn count_hidden_links(&self) -> Result<RemovedLinks, Error> {
        let mut counts = RemovedLinks::new();
        let mut page = self.hidden_links(None, PAGE)?;
        while !page.is_empty() {
            for link in &page {
                *counts.entry(link.digest.clone()).or_default() += 1;
            }
            page = self.hidden_links(page.last(), PAGE)?;
        }
        Ok(counts)
    }

    /// The blobs that lose all their links, each with the bytes that this frees.
    fn freed_blobs(&self, links: &RemovedLinks) -> Result<BTreeMap<Bytes, u64>, Error> {
        let is_adopting = self.cluster()?.adoption.is_some_and(|adoption| adoption.committed_mono.is_none());
        let mut freed = BTreeMap::new();
        for (digest, removed) in links {
            let Some(blob) = self.stored_blob(digest)?.filter(|blob| blob.links == *removed) else { continue };

            // Until an adoption is committed, its objects belong to registry:2, and are never deleted.
            let is_old_object = |object: &wire::Segment| object.key.starts_with(OLD_TREE);
            let stays = is_adopting && self.segments(&blob.segment_list, 1)?.iter().any(is_old_object);
            freed.insert(digest.clone(), if stays { 0 } else { blob.size });
        }

        // Copies that a later upload or a merge has replaced go with their blob.
        for (id, list) in self.condemned_lists(&|digest| freed.contains_key(digest), usize::MAX)? {
            *freed.entry(list.digest).or_default() += self.bytes_of_list(&id.segment_list)?;
        }
        Ok(freed)
    }

    fn bytes_of_list(&self, list: &[u8]) -> Result<u64, Error> {
        Ok(self.segments(list, SEGMENTS_MAX)?.iter().map(|segment| segment.length).sum())
    }

    fn stored_blob(&self, digest: &[u8]) -> Result<Option<wire::Blob>, Error> {
        Ok(get(self.tables(), &key(Table::Blob, &[digest]))?)
    }
}
