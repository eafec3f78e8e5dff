//! Requests of operators.

use super::{Error, Found, Place, Proxy};
use crate::{
    auth::{Grant, Obstacle},
    registry,
};
use flotilla_metadata::RequestInfo;
use flotilla_proto::{
    admin::{CacheStatus, Purged, Refused, UpstreamStatus, requests::PurgeProxy},
    oci::{Digest, Reference, Tag},
    wire::metadata as wire,
};
use futures_util::future::join_all;
use tracing::info;

impl Proxy {
    /// State of the upstreams, which each get a request, and of the cache.
    pub(crate) async fn status(&self) -> anyhow::Result<CacheStatus> {
        let inner = &self.0;
        let reports = join_all(inner.upstreams.iter().map(|upstream| upstream.status())).await;
        let view = inner.parts.metadata.view()?;
        let mut upstreams = Vec::new();
        for (at, status) in reports.into_iter().enumerate() {
            let (mut repositories, mut bytes) = (0, 0);
            inner.names.each_cached(&view, at, |repository| {
                repositories += 1;
                bytes += repository.bytes;
            })?;
            upstreams.push(UpstreamStatus { repositories, bytes, ..status });
        }
        let (hits, misses) = inner.parts.metrics.hits();
        Ok(CacheStatus { upstreams, size: inner.config.size, hits, misses })
    }

    /// Moves a cached tag to its present image at the upstream, however young that is.
    pub(crate) async fn accept(&self, written: &str) -> anyhow::Result<Digest> {
        let (name, tag) = written.split_once(':').unwrap_or((written, "latest"));
        let place = name.parse().map(|name| self.0.names.find(&name, None));
        let (Ok(Place::Upstream(image)), Ok(tag)) = (place, tag.parse::<Tag>()) else {
            anyhow::bail!(Refused::Invalid(format!(
                "{written:?} is not a tag of an upstream, like docker.io/library/alpine:3"
            )));
        };
        let digest = match self.look(&image, &Reference::Tag(tag.clone())).await {
            Err(Error::Absent { .. }) => anyhow::bail!(Refused::NoImage(format!("the upstream has no {name}:{tag}"))),
            head => head?.digest,
        };
        self.0.resolved.add(&image, &tag, digest);
        let Found { manifest, body, .. } = self.by_digest(&image.grant.to(), &image, digest).await?;
        let (registry, body) = (&self.0.parts.registry, body.unwrap_or_default());
        let is_stored = registry.cache_manifest(&image.grant, digest, &manifest.media_type, body, Some(&tag)).await?;
        anyhow::ensure!(is_stored, Refused::Conflict(format!("the cache cannot store the manifest {digest}")));
        Ok(digest)
    }

    /// Removes the cached images of an upstream, a single one, or all.
    pub(crate) async fn purge(&self, purge: &PurgeProxy, request: Option<RequestInfo>) -> anyhow::Result<Purged> {
        let name = purge.name.as_deref();
        let (upstreams, names, metadata) = (&self.0.upstreams, &self.0.names, &self.0.parts.metadata);
        let image =
            match name.filter(|name| upstreams.iter().all(|upstream| *upstream.name != **name)) {
                Some(name) => {
                    let image = names.canonical(name);
                    Some(image.ok_or_else(|| {
                        Refused::NotFound(format!("{name:?} is neither an upstream nor an image of one"))
                    })?)
                }
                None => None,
            };
        metadata.catch_up().await?;
        let (view, mut found) = (metadata.view()?, Vec::new());
        for (at, upstream) in upstreams.iter().enumerate() {
            if image.is_some() || name.is_none_or(|name| name == &*upstream.name) {
                names.each_cached(&view, at, |repository| found.push(repository))?;
            }
        }
        found.retain(|repository| image.as_ref().is_none_or(|image| image.as_str() == repository.name));

        for repository in found.iter().filter(|_| !purge.force) {
            if let Some(running) = view.running_images_of(&repository.name)? {
                return Err(Obstacle::CachedImagesRunning { running }.into());
            }
        }
        drop(view);

        let mut purged = Purged::default();
        for wire::Repository { name, bytes, .. } in found {
            match self.0.parts.registry.delete_repository(&Grant::of_operator(name.parse()?, request.clone())).await {
                Err(registry::Error::NameUnknown(_)) => continue,
                deleted => deleted?,
            }
            purged.repositories += 1;
            purged.bytes += bytes;
        }
        info!("an operator removed {} repositories with {} bytes from the cache", purged.repositories, purged.bytes);
        Ok(purged)
    }
}
