//! The walk over an image and all that belongs to it.

use super::{Document, Error, Feed, Meter, Source, Tagging, Target, Turns, signatures::layers};
use async_trait::async_trait;
use flotilla_proto::metadata::PushTime;
use flotilla_proto::oci::{Algorithm, Digest, Reference, RepositoryName, Tag, cosign, platform};
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, try_join_all},
    stream,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};
use tokio::sync::Semaphore;

/// Number of blobs of one manifest that are copied at once.
const PARALLEL: usize = 4;
/// Number of blobs with more than these bytes that all copies send at once. Further ones would only share the link, and use memory.
const TRANSFERS_MAX: usize = 16;
const TINY_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of levels below and beside an image, and of its manifests.
const DEPTH_MAX: usize = flotilla_proto::oci::NESTING_MAX;
const MANIFESTS_MAX: usize = 50_000;
/// Maximum number of blobs whose repository is remembered for mounts.
const REMEMBERED_MAX: usize = 50_000;

/// Maximum number of warnings that wait for their reader.
const WARNINGS_MAX: usize = 100;

/// The text of [`Error::NoPlatform`].
pub const NO_PLATFORM: &str = "the image has none of the chosen platforms";

/// An image that the target has now.
pub struct Copied {
    /// Its manifest at the target.
    pub document: Document,
    /// The digests at the source of the image, of its copied platforms and of their attachments.
    pub manifests: HashSet<Digest>,
}

/// Decides about the signatures and other referrers that the target lacks.
#[async_trait]
pub trait Attachments: Send + Sync {
    /// False if the copy leaves this one out.
    async fn wants(&self, attachment: &Reference) -> Result<bool, Error>;
}

/// Copies images to one target.
pub struct Copier {
    meter: Arc<Meter>,
    /// A repository of the target that has the blob.
    places: Mutex<HashMap<Digest, RepositoryName>>,
    /// Of two images with the same layer, one sends it, and the other waits.
    turns: Turns<Digest>,
    transfers: Semaphore,
    platforms: Vec<platform::Wanted>,
    allows_gaps: bool,
    warnings: Mutex<BTreeSet<String>>,
}

/// The two ends of a copy.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    /// The source.
    pub source: &'a dyn Source,
    /// Its repository.
    pub from: &'a RepositoryName,
    /// The target.
    pub target: &'a dyn Target,
    /// Its repository.
    pub to: &'a RepositoryName,
    /// True if both are the same registry.
    pub is_within: bool,
    /// True if the tags of cosign keep their time.
    pub keeps_time: bool,
}

/// The copy of one image.
struct Walk<'a> {
    copier: &'a Copier,
    route: Route<'a>,
    /// The manifests whose copy has begun.
    seen: HashSet<Digest>,
    /// The entries of indexes that the source cannot supply.
    left_out: HashSet<Digest>,
    /// The manifest whose own copy has failed, after that of its entries.
    failed: Option<Digest>,
    attachments: Option<&'a dyn Attachments>,
}

impl Copier {
    /// `rate` limits all its streams together, in bytes per second.
    pub fn new(rate: Option<u64>) -> Self {
        Self {
            meter: Arc::new(Meter::new(rate)),
            places: Mutex::default(),
            turns: Turns::default(),
            transfers: Semaphore::new(TRANSFERS_MAX),
            platforms: Vec::new(),
            allows_gaps: false,
            warnings: Mutex::default(),
        }
    }

    /// Copies only these platforms of an index; all if the list is empty. The index keeps its digest, so the target must allow gaps.
    #[must_use]
    pub fn with_platforms(self, platforms: Vec<platform::Wanted>) -> Self {
        Self { platforms, ..self }
    }

    /// Also leaves out the platforms of which the source has the manifest, but no layer, and chosen platforms that it lacks.
    #[must_use]
    pub fn allowing_gaps(self) -> Self {
        Self { allows_gaps: true, ..self }
    }

    /// The warnings since the last call.
    pub fn take_warnings(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.warnings.lock())
    }

    fn warn(&self, text: String) {
        let mut warnings = self.warnings.lock();
        if warnings.len() < WARNINGS_MAX {
            warnings.insert(text);
        }
    }

    /// Its counters.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Copies what the target lacks of an image, and then sets the tag. Without `attachments`, all of them are copied.
    ///
    /// A sparse index is copied with the platforms that the source has, and with a warning. It fails with [`Error::SparseIndex`] if
    /// the target accepts only complete indexes.
    pub async fn copy(
        &self,
        route: Route<'_>,
        digest: Digest,
        tagging: Option<Tagging<'_>>,
        attachments: Option<&dyn Attachments>,
    ) -> Result<Copied, Error> {
        let document = route.source.manifest(route.from, digest).await?;
        let mut walk = Walk::new(self, route, digest, attachments);
        walk.visit_and_tag(&document, tagging).await?;
        Ok(walk.into_copied(document))
    }

    /// Like [`Copier::copy`]. If gaps were asked for, by [`Copier::with_platforms`] or [`Copier::allowing_gaps`], and the target
    /// refuses the index because of them, it gets a new index of the other platforms.
    pub async fn copy_or_reduce(
        &self,
        route: Route<'_>,
        digest: Digest,
        tagging: Option<Tagging<'_>>,
    ) -> Result<Copied, Error> {
        let index = route.source.manifest(route.from, digest).await?;
        let mut walk = Walk::new(self, route, digest, None);
        let Err(error) = walk.visit_and_tag(&index, tagging).await else { return Ok(walk.into_copied(index)) };

        let mut children = index.children_for(&self.platforms);
        children.retain(|child| !walk.left_out.contains(child));
        let has_gaps = !children.is_empty() && children.len() < index.manifest.children.len();
        let expects_gaps = self.allows_gaps || !self.platforms.is_empty();
        let is_index_refused = walk.failed == Some(digest) && is_refused_as_invalid(&error);
        if !(has_gaps && expects_gaps && is_index_refused) {
            return Err(error);
        }

        let mut json = index.json();
        if let Some(entries) = json["manifests"].as_array_mut() {
            entries.retain(|entry| children.iter().any(|child| entry["digest"] == child.to_string()));
        }
        let reduced = index.rewritten(&json)?;
        route.target.put_manifest(route.to, &reduced, tagging).await?;
        self.warn(format!(
            "the target takes only complete indexes, so {}@{digest} has the new digest {} there, without the signatures of \
             the index; to keep both, set validation.manifests.indexes.platforms to none",
            route.to, reduced.digest
        ));
        Ok(walk.into_copied(reduced))
    }

    /// Copies one blob, unless the target has it. Fails with [`Error::Missing`] if neither end has it.
    pub async fn copy_blob(&self, route: Route<'_>, digest: Digest) -> Result<(), Error> {
        self.blob(route, digest, true).await.map(drop)
    }

    /// `is_needed` is false for a layer that may be stored elsewhere. Returns true if the blob is new at the target.
    async fn blob(&self, route: Route<'_>, digest: Digest, is_needed: bool) -> Result<bool, Error> {
        let Route { source, from, target, to, is_within, .. } = route;
        let _turn = self.turns.take(digest).await;
        let place = if is_within { Some(from.clone()) } else { self.places.lock().get(&digest).cloned() };
        let is_present = target.can_skip(to, digest).await?;
        if is_present {
            self.meter.count(|totals| totals.present += 1);
        } else if let Some(place) = place.filter(|place| place != to)
            && target.mount(to, digest, &place).await?
        {
            self.meter.count(|totals| totals.mounted += 1);
        } else {
            let Some(size) = source.size(from, digest).await? else {
                return if is_needed { Err(Error::Missing(format!("the blob {digest}"))) } else { Ok(false) };
            };
            self.meter.count(|totals| totals.wanted += size);
            let _transfer = if size > TINY_BYTES_MAX { Some(self.transfers.acquire().await) } else { None };
            let feed = Feed::new(source, from, digest, size, self.meter.clone());
            let put = target.put_blob(to, &feed).await;
            feed.check().and(put)?;
            self.meter.count(|totals| totals.sent += 1);
        }
        let mut places = self.places.lock();
        if places.len() >= REMEMBERED_MAX {
            places.clear();
        }
        places.insert(digest, to.clone());
        Ok(!is_present)
    }
}

fn is_refused_as_invalid(error: &Error) -> bool {
    match error {
        Error::SparseIndex(_, refusal) => is_refused_as_invalid(refusal),
        Error::Registry(error) => matches!(error.status().map(u16::from), Some(400 | 404)),
        _ => false,
    }
}

/// Many registries refuse every SHA-512 digest, with a message that suggests damaged bytes.
fn explain_sha512(document: &Document, error: Error) -> Error {
    match error {
        Error::Registry(refusal)
            if document.digest.algorithm() == Algorithm::Sha512 && refusal.has_code("DIGEST_INVALID") =>
        {
            Error::Invalid(format!("the target may not support SHA-512 digests: {refusal}"))
        }
        error => error,
    }
}

impl Route<'_> {
    /// False for a platform that containerd has left out: it keeps the manifest and the config, but no layer.
    async fn can_supply(&self, document: &Document) -> Result<bool, Error> {
        let layers = layers(document);
        for layer in layers.iter().filter_map(|layer| layer["digest"].as_str()?.parse().ok()) {
            if self.source.size(self.from, layer).await?.is_some() || self.target.size(self.to, layer).await?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(layers.len() == document.manifest.elsewhere.len())
    }

    /// The referrers of `subject` at the source, each with true if the target lists it, too.
    pub async fn referrers(&self, subject: Digest) -> Result<Vec<(Digest, bool)>, Error> {
        let all = self.source.referrers(self.from, subject).await?;
        let listed = if all.is_empty() { Vec::new() } else { self.target.referrers(self.to, subject).await? };
        let listed: HashSet<Digest> = listed.into_iter().collect();
        Ok(all.into_iter().map(|digest| (digest, listed.contains(&digest))).collect())
    }
}

impl<'a> Walk<'a> {
    fn new(copier: &'a Copier, route: Route<'a>, image: Digest, attachments: Option<&'a dyn Attachments>) -> Self {
        Self { copier, route, seen: HashSet::from([image]), left_out: HashSet::new(), failed: None, attachments }
    }

    fn into_copied(self, document: Document) -> Copied {
        Copied { document, manifests: &self.seen - &self.left_out }
    }

    async fn visit_and_tag(&mut self, image: &Document, tagging: Option<Tagging<'_>>) -> Result<(), Error> {
        self.visit(image, false, 0).await?;
        if tagging.is_some() {
            let tagged = self.route.target.put_manifest(self.route.to, image, tagging).await;
            tagged.inspect_err(|_| self.failed = Some(image.digest))?;
        }
        Ok(())
    }

    /// Copies a manifest after its content, and then what is attached to it. `must_put` stores it even if the target has it.
    async fn visit(&mut self, document: &Document, must_put: bool, depth: usize) -> Result<(), Error> {
        let gap = self.copy_children(document, depth).await?;
        let copied = self.copy_manifest(document, must_put).await.map_err(|error| explain_sha512(document, error));
        match (copied.inspect_err(|_| self.failed = Some(document.digest)), gap) {
            (Err(refusal), Some(gap)) if !refusal.is_transient() => {
                return Err(Error::SparseIndex(Box::new(gap), Box::new(refusal)));
            }
            (copied, _) => copied?,
        }
        self.copy_attachments(document.digest, depth).await
    }

    /// Copies the entries of an index. Returns one that the source lacks, if there is any.
    async fn copy_children(&mut self, index: &Document, depth: usize) -> Result<Option<Digest>, Error> {
        let Self { copier, route, .. } = *self;
        let children = index.children_for(&copier.platforms);
        if children.is_empty() && !index.manifest.children.is_empty() {
            return Err(Error::NoPlatform);
        }

        let mut gaps = Vec::new();
        let mut lacks_layers = false;
        for child in &children {
            if self.seen.contains(child) {
                continue;
            }
            match self.read(*child).await? {
                Some(document) if !copier.allows_gaps || route.can_supply(&document).await? => {
                    self.follow(&document, false, depth).await?;
                }
                None if !copier.allows_gaps && !copier.platforms.is_empty() => {
                    return Err(Error::Missing(format!("the manifest {child}")));
                }
                document => {
                    lacks_layers |= document.is_some();
                    gaps.push(*child);
                }
            }
        }

        let Some(first) = gaps.first().copied() else { return Ok(None) };
        if lacks_layers && gaps.len() == children.len() {
            return Err(Error::Missing(format!("the manifest {first} or its layers")));
        }
        copier.warn(format!(
            "the source has only {} of the {} entries of the index {}@{}",
            children.len() - gaps.len(),
            children.len(),
            route.to,
            index.digest
        ));
        self.left_out.extend(gaps);
        Ok(Some(first))
    }

    /// Copies the blobs of a manifest, and then the manifest. If the target has it already, it may still lack foreign layers.
    async fn copy_manifest(&self, document: &Document, must_put: bool) -> Result<(), Error> {
        let Self { copier, route, .. } = *self;
        let Document { digest, manifest, .. } = document;
        let is_new = must_put || route.target.resolve(route.to, &Reference::Digest(*digest)).await?.is_none();

        let required = manifest.blobs.iter().filter(|_| is_new).map(|blob| (blob.digest, true));
        let blobs: Vec<_> = required.chain(manifest.foreign_layers().map(|layer| (layer, false))).collect();
        let copies = stream::iter(blobs).map(|(digest, is_needed)| copier.blob(route, digest, is_needed));
        let arrivals: Vec<bool> = copies.buffer_unordered(PARALLEL).try_collect().await?;

        if is_new || arrivals.contains(&true) {
            route.target.put_manifest(route.to, document, None).await?;
        }
        Ok(())
    }

    async fn copy_attachments(&mut self, image: Digest, depth: usize) -> Result<(), Error> {
        let Self { copier, route, .. } = *self;
        for (referrer, is_listed) in route.referrers(image).await? {
            let is_done = is_listed && self.seen.contains(&referrer);
            if is_done || !is_listed && !self.wants(&Reference::Digest(referrer)).await? {
                continue;
            }
            // The collector of registry:2 removes referrers, and leaves their list.
            let Some(document) = self.read(referrer).await? else {
                copier.warn(format!("the source lists {referrer} as attached to {}@{image}, but lacks it", route.from));
                continue;
            };
            self.follow(&document, !is_listed, depth).await?;
            copier.meter.count(|totals| totals.attachments += u64::from(!is_listed));
        }

        let tags: Vec<Reference> = cosign::tags(&image).map(|(tag, _)| Reference::Tag(tag)).collect();
        let heads = try_join_all(tags.iter().map(|tag| route.source.resolve(route.from, tag))).await?;
        for (tag, head) in tags.iter().zip(heads) {
            if let (Reference::Tag(tag), Some(head)) = (tag, head) {
                self.signature(tag, head.digest, head.pushed.filter(|_| route.keeps_time), depth).await?;
            }
        }
        Ok(())
    }

    async fn wants(&self, attachment: &Reference) -> Result<bool, Error> {
        match self.attachments {
            Some(attachments) => attachments.wants(attachment).await,
            None => Ok(true),
        }
    }

    /// `None` if the source lacks the manifest.
    async fn read(&self, digest: Digest) -> Result<Option<Document>, Error> {
        match self.route.source.manifest(self.route.from, digest).await {
            Err(Error::Missing(_)) => Ok(None),
            document => document.map(Some),
        }
    }

    fn follow<'f>(
        &'f mut self,
        document: &'f Document,
        must_put: bool,
        depth: usize,
    ) -> BoxFuture<'f, Result<(), Error>> {
        async move {
            if depth >= DEPTH_MAX || self.seen.len() + self.left_out.len() >= MANIFESTS_MAX {
                return Err(Error::Invalid(format!(
                    "the image has more than {DEPTH_MAX} levels or {MANIFESTS_MAX} manifests"
                )));
            }
            if !self.seen.insert(document.digest) && !must_put {
                return Ok(());
            }
            self.visit(document, must_put, depth + 1).await
        }
        .boxed()
    }

    /// Copies a tag of cosign, unless that would remove signatures from the target. Each signature is a layer.
    async fn signature(
        &mut self,
        tag: &Tag,
        digest: Digest,
        pushed: Option<PushTime>,
        depth: usize,
    ) -> Result<(), Error> {
        let Route { source, from, target, to, .. } = self.route;
        let present = target.resolve(to, &Reference::Tag(tag.clone())).await?;
        if present.is_some_and(|present| present.digest == digest) || !self.wants(&Reference::Tag(tag.clone())).await? {
            return Ok(());
        }
        let document = source.manifest(from, digest).await?;
        if let Some(present) = present {
            let (theirs, ours) = (layers(&target.manifest(to, present.digest).await?), layers(&document));
            if !theirs.iter().all(|layer| ours.contains(layer)) {
                self.copier.meter.count(|totals| totals.kept += 1);
                return Ok(());
            }
        }
        self.follow(&document, false, depth).await?;
        self.copier.meter.count(|totals| totals.attachments += 1);
        target.put_manifest(to, &document, Some(Tagging { tag, if_absent: false, pushed })).await
    }
}
