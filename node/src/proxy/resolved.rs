//! Tags that clients have looked up with a `HEAD` request. They request the manifest by its digest afterwards, perhaps from another
//! node. So these tags are cached later, after the manifest was. A tag that has moved also waits, until its new image is here.

use super::{Error, Found, Image, Proxy};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_metadata::{self as metadata, View, clock::millis, query::RepositoryId};
use flotilla_proto::oci::{Digest, Reference, RepositoryName, Tag};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::{
    collections::{BTreeSet, HashMap},
    mem::take,
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum number of tags that a node remembers. Further ones are ignored.
const TAGS_MAX: usize = 10_000;
/// Time after which a tag is forgotten if no client has requested the manifest.
const LIFE: Duration = Duration::from_secs(300);
/// Platform of a manifest that is no index.
const ANY: &str = "*";

type Tags = HashMap<(RepositoryName, Tag), Target>;

/// The manifest to which a tag points at the upstream.
struct Target {
    image: Image,
    digest: Digest,
    until: Instant,
}

/// Tags whose manifests were not cached yet.
#[derive(Default)]
pub(super) struct Resolved(Mutex<Tags>);

impl Resolved {
    /// Remembers the digest to which a tag points.
    pub(super) fn add(&self, image: &Image, tag: &Tag, digest: Digest) {
        let mut tags = self.lock();
        if tags.len() < TAGS_MAX {
            let target = Target { image: image.clone(), digest, until: Instant::now() + LIFE };
            tags.insert((image.repository().clone(), tag.clone()), target);
        }
    }

    /// A tag that points to `digest`.
    pub(super) fn tag_of(&self, image: &Image, digest: &Digest) -> Option<Tag> {
        let tags = self.lock();
        let found = tags.iter().find(|((name, _), target)| target.digest == *digest && name == image.repository());
        found.map(|((_, tag), _)| tag.clone())
    }

    fn lock(&self) -> MutexGuard<'_, Tags> {
        self.0.lock()
    }
}

impl Proxy {
    /// Caches the remembered tags whose manifests have been cached.
    pub(super) async fn cache_resolved(&self) -> Result<(), Error> {
        for (tag, Target { image, digest, .. }) in self.arrived()? {
            let found = self.cached(&image.grant.to(), &Reference::Digest(digest)).await?;
            if let Some(Found { manifest, body: Some(body), .. }) = found {
                self.tag(&image, &tag, &manifest, &body).await;
            }
        }
        Ok(())
    }

    /// True if `proxy.minage` keeps a cached tag from moving to the manifest `to`. Signatures move at once, and so does
    /// Trivy's database, which changes too often ever to be released.
    pub(super) fn is_held(
        &self,
        view: &View,
        name: &RepositoryName,
        tag: &Tag,
        to: &Digest,
    ) -> Result<bool, metadata::Error> {
        let Some(age) = self.0.config.min_age.filter(|_| !view.is_attachment(name.as_str(), tag.as_str())) else {
            return Ok(false);
        };
        let Some(id) = view.repository(name)?.map(|repository| repository.id) else { return Ok(false) };
        let now = view.cluster()?.wall;
        let known = view.manifest(id, to)?.map_or(0, |record| now.saturating_sub(record.created_wall));
        let Some(tagged) = view.tag(id, tag)?.filter(|tagged| known < millis(age) && tagged.digest != *to) else {
            return Ok(false);
        };
        // The cached manifest decides, because a hijacker chooses the type of the new one.
        let kind = view.manifest(id, &tagged.digest)?.and_then(|record| record.artifact_type);
        Ok(!kind.is_some_and(|kind| kind.starts_with("application/vnd.aquasec.trivy.")))
    }

    /// Takes the tags whose manifests have been cached.
    fn arrived(&self) -> Result<Vec<(Tag, Target)>, metadata::Error> {
        let (view, now) = (self.0.parts.metadata.view()?, Instant::now());
        let waiting = take(&mut *self.0.resolved.lock());
        let (mut arrived, mut others) = (Vec::new(), Vec::new());
        for ((name, tag), target) in waiting {
            let repository = view.repository(&name)?.map(|repository| repository.id);
            match repository {
                Some(id)
                    if view.manifest(id, &target.digest)?.is_some()
                        && is_due(&view, &name, &tag, &target.digest)?
                        && !self.is_held(&view, &name, &tag, &target.digest)? =>
                {
                    let is_cached = view.tag(id, &tag)?.is_some_and(|tagged| tagged.digest == target.digest);
                    arrived.extend((!is_cached).then_some((tag, target)));
                }
                _ if now < target.until => others.push(((name, tag), target)),
                _ => {}
            }
        }
        let mut tags = self.0.resolved.lock();
        for (key, target) in others {
            // A request may have found a newer target meanwhile.
            tags.entry(key).or_insert(target);
        }
        Ok(arrived)
    }
}

/// Worker that caches the tags of manifests that clients have requested by digest.
pub(crate) struct Tagging(pub Proxy);

impl Tagging {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
}

#[async_trait]
impl Worker for Tagging {
    const NAME: &'static str = "proxy_uses";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        self.0.cache_resolved().await?;
        Ok(Report::default())
    }
}

/// True if the cached tag may move to the manifest `to`. Clients get the cached one while the upstream is away, so it is only replaced
/// when each of its whole platforms is whole in the new one.
pub(super) fn is_due(view: &View, name: &RepositoryName, tag: &Tag, to: &Digest) -> Result<bool, metadata::Error> {
    let Some(id) = view.repository(name)?.map(|repository| repository.id) else { return Ok(true) };
    let Some(tagged) = view.tag(id, tag)? else { return Ok(true) };
    let (old, new) = (whole_platforms(view, id, &tagged.digest)?, whole_platforms(view, id, to)?);
    Ok(old.is_subset(&new) || new.contains(ANY) || old.contains(ANY) && !new.is_empty())
}

/// True if the cache has all blobs of a manifest, or of one platform of an index.
pub(super) fn is_whole(view: &View, name: &RepositoryName, digest: &Digest) -> Result<bool, metadata::Error> {
    let Some(repository) = view.repository(name)? else { return Ok(false) };
    Ok(!whole_platforms(view, repository.id, digest)?.is_empty())
}

/// The platforms of an index whose blobs the repository has, without attestations. For another manifest, only [`ANY`].
fn whole_platforms(view: &View, id: RepositoryId, digest: &Digest) -> Result<BTreeSet<String>, metadata::Error> {
    if has_blobs(view, id, digest)? {
        return Ok([ANY.to_owned()].into());
    }
    let index: Value = serde_json::from_slice(&view.manifest_body(id, digest)?.unwrap_or_default()).unwrap_or_default();
    let mut whole = BTreeSet::new();
    for child in index["manifests"].as_array().into_iter().flatten() {
        let part = |key: &str| child["platform"][key].as_str().unwrap_or_default();
        // `arm64` and `arm64/v8` are the same.
        let variant = Some(part("variant")).filter(|variant| *variant != "v8").unwrap_or_default();
        if let Some(digest) = child["digest"].as_str().and_then(|digest| digest.parse().ok())
            && part("os") != "unknown"
            && has_blobs(view, id, &digest)?
        {
            whole.insert([part("os"), part("architecture"), variant].join("/"));
        }
    }
    Ok(whole)
}

/// True if a manifest has blobs, and the repository has all of them.
fn has_blobs(view: &View, id: RepositoryId, digest: &Digest) -> Result<bool, metadata::Error> {
    let blobs = view.manifest(id, digest)?.map(|manifest| manifest.blobs).unwrap_or_default();
    for blob in blobs.iter().filter_map(|blob| Digest::from_bytes(blob)) {
        if view.blob(id, &blob)?.is_none() {
            return Ok(false);
        }
    }
    Ok(!blobs.is_empty())
}
