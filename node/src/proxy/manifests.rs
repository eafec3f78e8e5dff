//! Manifests of upstreams.
//!
//! A tag is rechecked with `HEAD`, and with `GET` if that fails; content requested by digest is never rechecked. A 404
//! without a registry error body never counts as a deletion, because it may come from a reverse proxy.

use super::{
    Error, Image, Kind, Proxy,
    endpoint::Head,
    last::question,
    nodes::members_deadline,
    resolved::{is_due, is_whole},
};
use crate::{
    auth::{Grant, Pull},
    registry::{self, Manifest, Served, StoredManifest},
};
use bytes::Bytes;
use flotilla_proto::oci::{Digest, Reference, Tag};
use std::time::Duration;
use tokio::time::{timeout, timeout_at};
use tracing::{info, warn};

/// Largest manifest in bytes that is kept in memory if the registry cannot store it.
const REMEMBERED_BYTES_MAX: usize = 64 << 10;

/// A manifest of an upstream.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// Its digest, media type and size.
    pub manifest: Manifest,
    /// Its bytes; `None` if only a `HEAD` request needs it.
    pub body: Option<Bytes>,
    /// Age of the local state that was read; `None` if a leader was reachable.
    pub degraded: Option<Duration>,
    /// True if the upstream could not be asked if the tag still points to this manifest.
    pub is_stale: bool,
    /// True if the tag has moved at the upstream, to an image that is younger than `proxy.minage`.
    pub is_held: bool,
    /// True if the cache had it.
    pub is_hit: bool,
}

/// A manifest that was fetched. The registry may be unable to store it.
#[derive(Clone, Debug)]
pub(super) struct Fetched {
    media_type: String,
    body: Bytes,
    /// True if it need not be fetched again for the next request.
    is_stored: bool,
}

impl Proxy {
    /// The manifest of a tag or digest. For a `HEAD` request, it is not fetched.
    pub(crate) async fn manifest(
        &self,
        grant: &Grant<Pull>,
        image: &Image,
        reference: &Reference,
        is_head: bool,
    ) -> Result<Found, Error> {
        let found = match reference {
            // A tag that another request caches meanwhile ends the wait.
            Reference::Tag(tag) => self.patiently(image, || self.by_tag(grant, image, tag, is_head)).await?,
            Reference::Digest(digest) if is_head => {
                self.patiently(image, || self.head(grant, image, reference, *digest)).await?
            }
            Reference::Digest(digest) => self.patiently(image, || self.by_digest(grant, image, *digest)).await?,
        };
        Ok(found)
    }

    /// The manifest to which the tag points at the upstream. If the upstream cannot be asked, or has lost it, the one in the cache.
    async fn by_tag(&self, grant: &Grant<Pull>, image: &Image, tag: &Tag, is_head: bool) -> Result<Found, Error> {
        let Some(cached) = self.cached(grant, &Reference::Tag(tag.clone())).await? else {
            return self.latest(grant, image, tag, is_head, None).await;
        };
        // The query goes on in the background.
        let latest =
            timeout(self.upstream(image).patience(), self.latest(grant, image, tag, is_head, Some(&cached))).await;
        if self.0.config.follow_deletes {
            // With the digest, because an answer from before this image was cached says nothing about it.
            let question = question(image, &format_args!("{tag}@{}", cached.manifest.digest));
            match &latest {
                Ok(Ok(_)) => self.0.last.set(question, None),
                Ok(Err(Error::Absent { is_stated: true, .. })) => self.0.last.set(question, Some(&[])),
                Ok(Err(_)) | Err(_) => {}
            }
            if self.0.last.is_none(&question) {
                return Err(self.upstream(image).absent());
            }
        }
        match latest {
            Ok(Ok(found)) => Ok(found),
            // The previous image would hide that the tag has moved to a blocked one.
            Ok(Err(error @ Error::Untrusted { .. })) => Err(error),
            Ok(Err(error @ Error::Absent { is_stated: true, .. }))
                if !is_whole(&self.0.parts.metadata.view()?, image.repository(), &cached.manifest.digest)? =>
            {
                Err(error)
            }
            Ok(Err(_)) | Err(_) => Ok(Found { is_stale: true, ..cached }),
        }
    }

    /// Headers of a tag that the cache lacks. During an outage, it is still absent if it was before.
    async fn look_for_new(&self, image: &Image, tag: &Tag) -> Result<Head, Error> {
        let (upstream, question) = (self.upstream(image), question(image, tag));
        let patience = if self.0.last.is_none(&question) { upstream.patience() } else { Duration::MAX };
        let looked = timeout(patience, self.look(image, &Reference::Tag(tag.clone()))).await;
        match looked.unwrap_or_else(|_| Err(upstream.away(false, Duration::ZERO))) {
            Err(error) if error.is_outage() && self.was_none(image, &question).await => Err(upstream.absent()),
            looked => looked,
        }
    }

    /// The manifest to which the tag points at the upstream. `cached` is the one to which it points in the cache.
    async fn latest(
        &self,
        grant: &Grant<Pull>,
        image: &Image,
        tag: &Tag,
        is_head: bool,
        cached: Option<&Found>,
    ) -> Result<Found, Error> {
        let reference = Reference::Tag(tag.clone());
        let Head { digest, .. } = match cached {
            Some(_) => self.look(image, &reference).await?,
            None => self.look_for_new(image, tag).await?,
        };
        if let Some(cached) = cached.filter(|cached| cached.manifest.digest == digest) {
            return Ok(cached.clone());
        }
        self.0.resolved.add(image, tag, digest);
        if let Some(cached) = cached
            && self.is_held(&self.0.parts.metadata.view()?, image.repository(), tag, &digest)?
        {
            // The record of the new manifest has its age, so it must not be evicted meanwhile.
            match self.by_digest(grant, image, digest).await {
                Ok(_) => self.0.parts.registry.pulls().note(grant, digest),
                // The client does not get the new image anyway.
                Err(Error::Untrusted { .. }) => {}
                Err(error) => return Err(error),
            }
            return Ok(Found { is_held: true, ..cached.clone() });
        }
        let found = match is_head {
            true => self.head(grant, image, &reference, digest).await?,
            false => self.by_digest(grant, image, digest).await?,
        };
        let (upstream, digest) = (self.upstream(image), found.manifest.digest);
        let is_due = is_due(&self.0.parts.metadata.view()?, image.repository(), tag, &digest)?;
        match &found.body {
            Some(body) if is_due => self.tag(image, tag, &found.manifest, body).await,
            // The client must not learn of a new manifest that it could not get.
            None if cached.is_some() && upstream.primary().is_exhausted() => {
                if !upstream.has_alternatives() {
                    return Err(upstream.away(true, Duration::ZERO));
                }
                self.by_digest(grant, image, digest).await?;
                self.0.resolved.add(image, tag, digest);
            }
            Some(_) | None => self.0.resolved.add(image, tag, digest),
        }
        Ok(found)
    }

    /// The manifest with this digest, from the cache or from the upstream.
    pub(super) async fn by_digest(&self, grant: &Grant<Pull>, image: &Image, digest: Digest) -> Result<Found, Error> {
        if let Some(found) = self.cached(grant, &Reference::Digest(digest)).await? {
            return Ok(found);
        }
        let (proxy, wanted) = (self.clone(), image.clone());
        let fetch = move || async move {
            let result = proxy.fetch_manifest(&wanted, digest).await;
            let is_spare = |fetched: &Fetched| fetched.is_stored || fetched.body.len() > REMEMBERED_BYTES_MAX;
            let life = if result.as_ref().is_ok_and(is_spare) { Duration::ZERO } else { proxy.life(&result) };
            (result, life)
        };
        let fetched = self.0.manifests.get((image.repository().clone(), digest), fetch).await?;
        let Fetched { media_type, body, .. } = fetched;
        let manifest = Manifest { digest, media_type, size: body.len() as u64 };
        Ok(Found { manifest, body: Some(body), degraded: None, is_stale: false, is_held: false, is_hit: false })
    }

    /// Headers of the manifest with this digest, to which `reference` points.
    async fn head(
        &self,
        grant: &Grant<Pull>,
        image: &Image,
        reference: &Reference,
        digest: Digest,
    ) -> Result<Found, Error> {
        if let Some(found) = self.cached(grant, &Reference::Digest(digest)).await? {
            return Ok(found);
        }
        // All three are from the same response, because a tag can move at any time.
        let Head { digest, media_type, size } = self.look(image, reference).await?;
        // Some registries do not send the size.
        let Some(size) = size else { return self.by_digest(grant, image, digest).await };
        let manifest = Manifest { digest, media_type, size };
        Ok(Found { manifest, body: None, degraded: None, is_stale: false, is_held: false, is_hit: false })
    }

    pub(super) async fn cached(&self, grant: &Grant<Pull>, reference: &Reference) -> Result<Option<Found>, Error> {
        match self.0.parts.registry.manifest(grant, reference).await {
            Ok(Served { value: StoredManifest { manifest, body }, degraded }) => {
                Ok(Some(Found { manifest, body: Some(body), degraded, is_stale: false, is_held: false, is_hit: true }))
            }
            Err(registry::Error::ManifestUnknown(_)) => Ok(None),
            Err(registry::Error::MissingWhileDegraded) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Headers of a manifest at the upstream. They are remembered for `proxy.recheck`.
    pub(super) async fn look(&self, image: &Image, reference: &Reference) -> Result<Head, Error> {
        let (proxy, wanted, by) = (self.clone(), image.clone(), reference.clone());
        let look = move || async move {
            let result = proxy.upstream(&wanted).head(&wanted, &by).await;
            if let Reference::Tag(tag) = &by {
                match &result {
                    Ok(_) => proxy.0.last.set(question(&wanted, tag), None),
                    Err(Error::Absent { .. }) => proxy.0.last.set(question(&wanted, tag), Some(&[])),
                    Err(_) => {}
                }
            }
            let life = proxy.life(&result);
            (result, life)
        };
        self.0.heads.get((image.repository().clone(), reference.to_string()), look).await
    }

    /// Fetches a manifest from a node that is earlier in the order, or else from the upstream, and stores it.
    async fn fetch_manifest(&self, image: &Image, digest: Digest) -> Result<Fetched, Error> {
        let deadline = members_deadline();
        for node in self.earlier(&digest).await {
            let Ok(answer) = timeout_at(deadline, self.manifest_of(node, image, &digest)).await else { break };
            match answer {
                Some(Err(Error::Absent { .. })) if self.0.resolved.tag_of(image, &digest).is_some() => break,
                Some(result) => return result.map(|(media_type, body)| Fetched { media_type, body, is_stored: true }),
                None => {}
            }
        }
        let reference = Reference::Digest(digest);
        // Another request may have stored it since this one looked.
        let stored = self.cached(&image.grant.to(), &reference).await?;
        if let Some(Found { manifest, body: Some(body), .. }) = stored {
            return Ok(Fetched { media_type: manifest.media_type, body, is_stored: true });
        }
        let (upstream, parts) = (self.upstream(image), &self.0.parts);
        let fetched = match upstream.manifest(image, &reference).await {
            // Some registries serve manifests only by their tag.
            Err(absent @ Error::Absent { .. }) => {
                let tag = self.0.resolved.tag_of(image, &digest).ok_or_else(|| absent.clone())?;
                let fetched = upstream.manifest(image, &Reference::Tag(tag)).await?;
                Some(fetched).filter(|fetched| Digest::of(digest.algorithm(), &fetched.body) == digest).ok_or(absent)?
            }
            fetched => fetched?,
        };
        parts.metrics.pulled(Kind::Manifest, fetched.body.len() as u64);
        // Without parameters, such as `charset`.
        let media_type = fetched.media_type.split(';').next().unwrap_or_default().trim().to_owned();
        let body = fetched.body;
        let stored = parts.registry.cache_manifest(&image.grant, digest, &media_type, body.clone(), None).await;
        let is_stored = matches!(stored, Ok(true));
        match stored {
            Ok(true) => {}
            Ok(false) => info!("a manifest of {} is passed on, but not cached: {digest}", image.repository()),
            Err(registry::Error::DigestMismatch { .. }) => return Err(Error::Wrong(upstream.name.clone())),
            Err(error) => warn!(%error, "cannot cache a manifest of {}", image.repository()),
        }
        Ok(Fetched { media_type, body, is_stored })
    }

    /// Points a tag in the cache to a manifest.
    pub(super) async fn tag(&self, image: &Image, tag: &Tag, manifest: &Manifest, body: &Bytes) {
        let key = (image.repository().clone(), tag.clone(), manifest.digest);
        let (proxy, grant, to, manifest, body) =
            (self.clone(), image.grant.clone(), tag.clone(), manifest.clone(), body.clone());
        let write = move || async move {
            let registry = &proxy.0.parts.registry;
            let written = registry.cache_manifest(&grant, manifest.digest, &manifest.media_type, body, Some(&to)).await;
            let result = written.map(drop).map_err(Error::from);
            let life = proxy.life(&result);
            (result, life)
        };
        if let Err(error) = self.0.tagged.get(key, write).await {
            warn!(%error, "cannot cache the tag {tag} of {}", image.repository());
        }
    }
}
