//! The walk over an image and all that belongs to it.

use super::{Document, Error, Feed, Meter, Source, Tagging, Target, signatures::layers};
use async_trait::async_trait;
use flotilla_proto::oci::{Digest, Reference, RepositoryName, Tag, cosign, platform};
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, try_join_all},
    stream,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Arc, Weak},
};
use tokio::sync::Semaphore;

/// Number of blobs of one manifest that are copied at once.
const PARALLEL: usize = 4;
/// Maximum number of levels below and beside an image, and of its manifests.
const DEPTH_MAX: usize = 16;
const MANIFESTS_MAX: usize = 50_000;
/// Maximum number of blobs whose repository is remembered for mounts.
const REMEMBERED_MAX: usize = 50_000;

/// Maximum number of warnings that wait for their reader.
const WARNINGS_MAX: usize = 100;

/// The text of [`Error::Invalid`] for an index of which nothing would be copied.
pub const NO_PLATFORM: &str = "the image has none of the chosen platforms";

/// The same as a type. It does not leave this file.
#[derive(Debug, thiserror::Error)]
#[error("{NO_PLATFORM}")]
struct NoPlatform;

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
    turns: Mutex<HashMap<Digest, Weak<Semaphore>>>,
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
    seen: HashSet<Digest>,
    attachments: Option<&'a dyn Attachments>,
}

impl Copier {
    /// `rate` limits all its streams together, in bytes per second.
    pub fn new(rate: Option<u64>) -> Self {
        Self {
            meter: Arc::new(Meter::new(rate)),
            places: Mutex::default(),
            turns: Mutex::default(),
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

    /// Leaves out the platforms that the source lacks, with a warning.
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

    /// Copies what the target lacks of an image, and then sets the tag. Returns the manifest.
    pub async fn copy(
        &self,
        route: Route<'_>,
        digest: Digest,
        tagging: Option<Tagging<'_>>,
    ) -> Result<Document, Error> {
        self.copy_with(route, digest, tagging, None).await
    }

    /// Like [`Copier::copy`]. If the target refuses an index because some platforms are left out, it gets a new index of the others.
    pub async fn copy_or_reduce(
        &self,
        route: Route<'_>,
        digest: Digest,
        tagging: Option<Tagging<'_>>,
    ) -> Result<Document, Error> {
        let refusal = match self.copy(route, digest, tagging).await {
            Err(Error::Registry(error)) if matches!(error.status().map(u16::from), Some(400 | 404)) => error,
            result => return result,
        };
        let index = route.source.manifest(route.from, digest).await?;
        let children = self.children(route, &index).await?;
        if children.len() == index.manifest.children.len() {
            return Err(refusal.into());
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
        Ok(reduced)
    }

    /// Like [`Copier::copy`], with a choice among the attachments.
    pub async fn copy_with(
        &self,
        route: Route<'_>,
        digest: Digest,
        tagging: Option<Tagging<'_>>,
        attachments: Option<&dyn Attachments>,
    ) -> Result<Document, Error> {
        let copied = self.copy_if_selected(route, digest, tagging, attachments).await?;
        copied.ok_or_else(|| Error::Invalid(NO_PLATFORM.to_owned()))
    }

    /// Like [`Copier::copy_with`], but returns `None` for an image that has none of the chosen platforms.
    pub async fn copy_if_selected(
        &self,
        route: Route<'_>,
        digest: Digest,
        tagging: Option<Tagging<'_>>,
        attachments: Option<&dyn Attachments>,
    ) -> Result<Option<Document>, Error> {
        let document = route.source.manifest(route.from, digest).await?;
        let mut walk = Walk { copier: self, route, seen: HashSet::from([digest]), attachments };
        match walk.visit(&document, false, 0).await {
            Err(Error::Other(error)) if error.is::<NoPlatform>() => return Ok(None),
            visited => visited?,
        }

        if tagging.is_some() {
            route.target.put_manifest(route.to, &document, tagging).await?;
        }
        Ok(Some(document))
    }

    /// Copies one blob, unless the target has it. Fails with [`Error::Missing`] if neither end has it.
    pub async fn copy_blob(&self, route: Route<'_>, digest: Digest) -> Result<(), Error> {
        self.blob(route, digest, true).await
    }

    /// The entries of an index that are copied.
    async fn children(&self, route: Route<'_>, index: &Document) -> Result<Vec<Digest>, Error> {
        if index.manifest.children.is_empty() {
            return Ok(Vec::new());
        }
        let selected = platform::select(&index.body, &self.platforms);
        let Some(first) = selected.first() else {
            return Err(Error::Other(Box::new(NoPlatform)));
        };
        let mut children = Vec::new();
        for child in &selected {
            if !self.allows_gaps || route.can_supply(*child).await? {
                children.push(*child);
            }
        }
        if children.is_empty() {
            return Err(Error::Missing(format!("the manifest {first} or its layers")));
        }
        if children.len() < selected.len() {
            self.warn(format!(
                "the source has only {} of the {} entries of the index {}@{}",
                children.len(),
                selected.len(),
                route.to,
                index.digest
            ));
        }
        Ok(children)
    }

    fn turn_of(&self, blob: Digest) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&blob).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        turns.insert(blob, Arc::downgrade(&turn));
        turn
    }

    /// `is_needed` is false for a layer that may be stored elsewhere.
    async fn blob(&self, route: Route<'_>, digest: Digest, is_needed: bool) -> Result<(), Error> {
        let Route { source, from, target, to, is_within, .. } = route;
        let _turn = self.turn_of(digest).acquire_owned().await;
        let place = if is_within { Some(from.clone()) } else { self.places.lock().get(&digest).cloned() };
        if target.size(to, digest).await?.is_some() {
            self.meter.count(|totals| totals.present += 1);
        } else if let Some(place) = place.filter(|place| place != to)
            && target.mount(to, digest, &place).await?
        {
            self.meter.count(|totals| totals.mounted += 1);
        } else {
            let Some(size) = source.size(from, digest).await? else {
                return if is_needed { Err(Error::Missing(format!("the blob {digest}"))) } else { Ok(()) };
            };
            self.meter.count(|totals| totals.wanted += size);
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
        Ok(())
    }
}

impl Route<'_> {
    /// False for a platform that was left out. containerd keeps the manifest and the config of such a platform, but no layer.
    async fn can_supply(&self, digest: Digest) -> Result<bool, Error> {
        let document = match self.source.manifest(self.from, digest).await {
            Err(Error::Missing(_)) => return Ok(false),
            document => document?,
        };
        let layers = layers(&document);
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

impl Walk<'_> {
    /// Copies a manifest after its content, and then what is attached to it. `must_put` stores it even if the target has it.
    async fn visit(&mut self, document: &Document, must_put: bool, depth: usize) -> Result<(), Error> {
        let (Self { copier, route, .. }, Document { digest, manifest, .. }) = (&*self, document);
        let (copier, route) = (*copier, *route);
        for child in copier.children(route, document).await? {
            self.follow(child, false, depth).await?;
        }
        if must_put || route.target.resolve(route.to, &Reference::Digest(*digest)).await?.is_none() {
            let own = manifest.blobs.iter().map(|blob| (blob.digest, true));
            let blobs: Vec<_> = own.chain(manifest.elsewhere.iter().map(|layer| (layer.digest, false))).collect();
            let copies = stream::iter(blobs).map(|(digest, is_needed)| copier.blob(route, digest, is_needed));
            copies.buffer_unordered(PARALLEL).try_collect::<()>().await?;
            route.target.put_manifest(route.to, document, None).await?;
        }
        for (referrer, is_listed) in route.referrers(*digest).await? {
            if !is_listed && !self.wants(&Reference::Digest(referrer)).await? {
                continue;
            }
            match self.follow(referrer, !is_listed, depth).await {
                // The collector of registry:2 removes referrers, and leaves their list.
                Err(Error::Missing(_))
                    if matches!(route.source.manifest(route.from, referrer).await, Err(Error::Missing(_))) =>
                {
                    copier.warn(format!(
                        "the source lists {referrer} as attached to {}@{digest}, but lacks it",
                        route.from
                    ));
                    continue;
                }
                followed => followed?,
            }
            copier.meter.count(|totals| totals.attachments += u64::from(!is_listed));
        }
        let tags: Vec<Reference> = cosign::tags(digest).map(|(tag, _)| Reference::Tag(tag)).collect();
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

    fn follow(&mut self, digest: Digest, must_put: bool, depth: usize) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            if depth >= DEPTH_MAX || self.seen.len() >= MANIFESTS_MAX {
                return Err(Error::Invalid(format!(
                    "the image has more than {DEPTH_MAX} levels or {MANIFESTS_MAX} manifests"
                )));
            }
            if !self.seen.insert(digest) && !must_put {
                return Ok(());
            }
            let document = self.route.source.manifest(self.route.from, digest).await?;
            self.visit(&document, must_put, depth + 1).await
        }
        .boxed()
    }

    /// Copies a tag of cosign, unless that would remove signatures from the target. Each signature is a layer.
    async fn signature(&mut self, tag: &Tag, digest: Digest, pushed: Option<u64>, depth: usize) -> Result<(), Error> {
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
        self.follow(digest, false, depth).await?;
        self.copier.meter.count(|totals| totals.attachments += 1);
        target.put_manifest(to, &document, Some(Tagging { tag, if_absent: false, pushed })).await
    }
}
