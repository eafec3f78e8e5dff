//! An upstream with its alternatives: chooses the endpoint that gets a request.
//!
//! The *primary* endpoint, at `remoteurl`, is the authority. An alternative is asked while the primary fails or is slow, and can
//! supply content, but its "not found" or "denied" means nothing: it may be an incomplete mirror, or have no credentials.

use super::{
    Error, Image, Metrics,
    endpoint::{Endpoint, Head},
};
use anyhow::Context as _;
use flotilla_base::config;
use flotilla_client::registry::{Blob, Manifest, Referrer};
use flotilla_metadata::{MetadataStore, clock::millis};
use flotilla_proto::{
    admin::{AlternativeStatus, UpstreamStatus},
    oci::{Digest, Reference},
};
use futures_util::{
    StreamExt as _,
    future::{join, join_all},
    stream::FuturesUnordered,
};
use std::{ops::Range, ptr, sync::Arc, time::Duration};
use tokio::time::timeout;

/// Time after which the next endpoint is asked, too. The slow request continues, because the others may not have the content.
const HEAD_START: Duration = Duration::from_secs(3);
/// The same for an endpoint that was slow a moment ago.
const SHORT_HEAD_START: Duration = Duration::from_millis(500);
/// Longest wait for a response if the cache can answer instead.
const CHECK_MAX: Duration = Duration::from_secs(5);
const PASSED_OVER: &str = "was slow or broke off a download, so its alternatives are asked sooner";

/// Another registry whose images are cached.
pub(super) struct Upstream {
    pub(super) name: Arc<str>,
    /// The primary one, and then the alternatives.
    endpoints: Vec<Endpoint>,
}

impl Upstream {
    /// Reads the password files and CA files.
    pub(super) fn open(
        config: &config::Upstream,
        metadata: &Arc<dyn MetadataStore>,
        metrics: &Metrics,
    ) -> anyhow::Result<Self> {
        let mut endpoints = vec![Endpoint::open(&config.name, config, metadata.clone(), metrics.clone())?];
        for alternative in &config.alternatives {
            let name = format!("alternative {} of {}", alternative.host(), config.name);
            endpoints.push(Endpoint::open(&name, alternative, metadata.clone(), metrics.clone()).context(name)?);
        }
        Ok(Self { name: config.name.as_str().into(), endpoints })
    }

    pub(super) fn primary(&self) -> &Endpoint {
        &self.endpoints[0]
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Headers of a manifest.
    pub(super) async fn head(&self, image: &Image, reference: &Reference) -> Result<Head, Error> {
        Ok(self.ask(|endpoint| endpoint.head(image, reference)).await?.0)
    }

    /// A manifest with its bytes.
    pub(super) async fn manifest(&self, image: &Image, reference: &Reference) -> Result<Manifest, Error> {
        Ok(self.ask(|endpoint| endpoint.manifest(image, reference)).await?.0)
    }

    /// Size of a blob.
    pub(super) async fn head_blob(&self, image: &Image, digest: &Digest) -> Result<u64, Error> {
        Ok(self.ask(|endpoint| endpoint.head_blob(image, digest)).await?.0)
    }

    /// Starts the download of a blob, or of a part of it. Also returns the endpoint that has sent its first bytes.
    pub(super) async fn blob(
        &self,
        image: &Image,
        digest: &Digest,
        part: Option<Range<u64>>,
    ) -> Result<(Blob, &Endpoint), Error> {
        // A download that has broken off must continue elsewhere. The primary has already had its say about the manifest.
        let mut order = Vec::from_iter(&self.endpoints);
        order.sort_by_cached_key(|endpoint| endpoint.is_demoted());
        self.ask_in_order(order, |endpoint| endpoint.blob(image, digest, part.clone())).await
    }

    /// All tags of an image.
    pub(super) async fn tags(&self, image: &Image) -> Result<Vec<String>, Error> {
        Ok(self.ask(|endpoint| endpoint.tags(image)).await?.0)
    }

    /// All manifests that refer to `subject`.
    pub(super) async fn referrers(&self, image: &Image, subject: &Digest) -> Result<Vec<Referrer>, Error> {
        Ok(self.ask(|endpoint| self.referrers_at(endpoint, image, subject)).await?.0)
    }

    async fn referrers_at(&self, endpoint: &Endpoint, image: &Image, subject: &Digest) -> Result<Vec<Referrer>, Error> {
        let found = endpoint.referrers(image, subject).await?;
        // A mirror may have an image without its signatures.
        if found.is_empty() && !self.is_primary(endpoint) { Err(endpoint.absent()) } else { Ok(found) }
    }

    /// The primary is first even if it was slow, so that no alternative serves an image that it denies.
    async fn ask<'a, T, F>(&'a self, request: impl Fn(&'a Endpoint) -> F) -> Result<(T, &'a Endpoint), Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.ask_in_order(Vec::from_iter(&self.endpoints), request).await
    }

    /// Sends a request to one endpoint after the other, and returns the first success. Without one, the error is the primary's.
    async fn ask_in_order<'a, T, F>(
        &'a self,
        order: Vec<&'a Endpoint>,
        request: impl Fn(&'a Endpoint) -> F,
    ) -> Result<(T, &'a Endpoint), Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut order = order.into_iter();
        let mut running = FuturesUnordered::new();
        let mut primary_error = None;
        loop {
            let newest = order.next();
            if let Some(endpoint) = newest {
                let response = request(endpoint);
                running.push(async move { (endpoint, response.await) });
            }

            let was_slow = newest.is_some_and(Endpoint::is_demoted);
            let head_start = if was_slow { SHORT_HEAD_START } else { HEAD_START };
            let patience = if order.as_slice().is_empty() { Duration::MAX } else { head_start };
            let Ok(ended) = timeout(patience, running.next()).await else {
                if let Some(slow) = newest.filter(|_| !was_slow) {
                    slow.demote();
                }
                continue;
            };
            match ended {
                Some((endpoint, Ok(value))) => return Ok((value, endpoint)),
                // A trust rule must not be bypassed by asking elsewhere.
                Some((_, Err(error @ Error::Untrusted { .. }))) => return Err(error),
                Some((endpoint, Err(error))) if self.is_primary(endpoint) => {
                    if !error.is_outage() && !matches!(error, Error::Wrong(_)) {
                        return Err(error);
                    }
                    primary_error = Some(error);
                }
                Some((_, Err(_))) => {}
                None => return Err(primary_error.expect("the primary was asked, and has failed")),
            }
        }
    }

    fn is_primary(&self, endpoint: &Endpoint) -> bool {
        ptr::eq(endpoint, self.primary())
    }

    pub(super) fn has_alternatives(&self) -> bool {
        self.endpoints.len() > 1
    }

    /// Longest wait for the upstream if the cache can answer instead.
    pub(super) fn patience(&self) -> Duration {
        if self.endpoints.iter().all(Endpoint::is_failing) { Duration::ZERO } else { CHECK_MAX }
    }

    /// Error for content that the upstream does not have.
    pub(super) fn absent(&self) -> Error {
        self.primary().absent()
    }

    /// Error for a request that cannot be sent now.
    pub(super) fn away(&self, limited: bool, left: Duration) -> Error {
        self.primary().away(limited, left)
    }

    /// Sends a test request to each endpoint. The size of the cache is left at zero.
    pub(super) async fn status(&self) -> UpstreamStatus {
        let alternatives = join_all(self.endpoints[1..].iter().map(alternative_status));
        let ((remaining, problem, paused), alternatives) = join(self.primary().report(), alternatives).await;

        // The test request asks for no content, so it can succeed while pulls do not.
        let is_passed_over = self.primary().is_demoted() && !alternatives.is_empty();
        let problem = problem.or_else(|| is_passed_over.then(|| PASSED_OVER.to_owned()));
        UpstreamStatus {
            name: self.name.to_string(),
            url: self.primary().url.clone(),
            problem,
            remaining,
            paused_ms: paused.map(millis),
            alternatives,
            ..UpstreamStatus::default()
        }
    }
}

async fn alternative_status(endpoint: &Endpoint) -> AlternativeStatus {
    let (_, problem, _) = endpoint.report().await;
    AlternativeStatus { url: endpoint.url.clone(), problem }
}
