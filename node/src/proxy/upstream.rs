//! Requests to another registry, with its limits and outages.
//!
//! If the registry refuses a request because there were too many, all nodes pause (`PauseUpstream`). The leader finds out when the
//! limit is over. After other errors, only this node pauses, because the cause may be its own network: a single request then finds out
//! if the registry is back.

use super::{Error, RETRY, metrics::Metrics, names::Image};
use crate::{
    clock::millis,
    config::{self, Login},
    metadata::MetadataStore,
};
use anyhow::Context as _;
use flotilla_client::{
    self as client,
    error::Refusal,
    http::Settings,
    registry::{Blob, Credentials, Manifest, Referrer, digest_of},
    text,
};
use flotilla_proto::{
    metadata::CACHE_LEVEL,
    oci::{Digest, Reference, RepositoryName},
    wire::metadata as wire,
};
use http::{HeaderMap, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::HashSet, error::Error as _, ops::Range, sync::Arc, time::Duration};
use tokio::time::{Instant, error::Elapsed, timeout};
use tracing::{info, warn};

/// Longest wait for the head of a response.
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// Longest wait for a response if the cache can answer instead.
const CHECK_MAX: Duration = Duration::from_secs(5);
/// Longest wait for a whole response; for a blob, only for its head. A list can have many pages.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// First pause after an error, and the longest one. It doubles in between. Clients wait longer, so each gets an attempt.
const OUTAGE: Duration = Duration::from_secs(1);
const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of repositories whose errors are remembered during an outage.
const SUSPECTS_MAX: usize = 1_000;
/// Time after a pause during which requests for cached tags do not wait for the registry.
const DOUBT: Duration = Duration::from_secs(60);
/// First pause after a limit without `Retry-After`, and the longest one. It doubles in between. Clients wait longer than the
/// first one.
const LIMIT: Duration = Duration::from_secs(5);
const LIMIT_MAX: Duration = Duration::from_secs(3_600);
/// Maximum by which the replicated time is behind, in milliseconds.
const LAG_MS: u64 = 5_000;
/// Time after the end of a pause after which nodes no longer wait for the leader, in milliseconds.
const FORGOTTEN_MS: u64 = 60_000;

/// Another registry whose images are cached.
pub(super) struct Upstream {
    pub(super) name: Arc<str>,
    pub(super) url: String,
    client: client::Registry,
    metadata: Arc<dyn MetadataStore>,
    metrics: Metrics,
    state: Mutex<State>,
}

/// State as this node knows it.
#[derive(Default)]
struct State {
    /// Set after an error, until a request succeeds: no request is sent before this time.
    until: Option<Instant>,
    /// Length of the last pause.
    pause: Duration,
    /// Repositories whose requests have failed during this outage. The error may concern only them.
    suspects: HashSet<RepositoryName>,
    /// Length and end of the last pause after a limit, until the registry sends content again.
    limit: Option<(Duration, Instant)>,
    /// Requests that the registry still permits, if it has said so.
    remaining: Option<u64>,
}

/// Headers of a manifest.
#[derive(Clone, Debug)]
pub(super) struct Head {
    pub(super) digest: Digest,
    pub(super) media_type: String,
    pub(super) size: Option<u64>,
}

impl Upstream {
    /// Reads the password file, if there is one.
    pub(super) fn open(
        config: &config::Upstream,
        metadata: Arc<dyn MetadataStore>,
        metrics: Metrics,
    ) -> anyhow::Result<Self> {
        let credentials = match config.login.clone() {
            Login::Anonymous => Credentials::Anonymous,
            Login::Password(username, password) => Credentials::Password { username, password },
            Login::File(username, path) => {
                let password = text::read(&path, text::FILE_BYTES_MAX)
                    .with_context(|| format!("cannot read {}", path.display()))?;
                Credentials::Password { username, password: password.trim_end().to_owned() }
            }
            Login::Helper(command, lifetime) => Credentials::Helper { command, lifetime },
        };
        let settings = Settings { answer_timeout: Some(ANSWER_MAX), ..Settings::default() };
        let client = client::Registry::with(&config.url, credentials, settings).context("invalid URL")?;
        let (name, url) = (config.name.as_str().into(), config.url.clone());
        Ok(Self { name, url, client, metadata, metrics, state: Mutex::default() })
    }

    /// Headers of a manifest.
    pub(super) async fn head(&self, image: &Image, reference: &Reference) -> Result<Head, Error> {
        let request = self.client.head_manifest(&image.remote, reference);
        let found = self.request(image, &reference.to_string(), request).await?.ok_or_else(|| self.absent())?;
        self.note_quota(&found.headers);
        let Manifest { digest, media_type, size, .. } = found;
        if let Reference::Digest(digest) = reference {
            return Ok(Head { digest: *digest, media_type, size });
        }
        if let Some(digest) = digest {
            return Ok(Head { digest, media_type, size });
        }
        // Some registries do not send the digest.
        let Manifest { media_type, body, .. } = self.manifest(image, reference).await?;
        Ok(Head { digest: digest_of(&body), media_type, size: Some(body.len() as u64) })
    }

    /// A manifest with its bytes.
    pub(super) async fn manifest(&self, image: &Image, reference: &Reference) -> Result<Manifest, Error> {
        let request = self.client.get_manifest(&image.remote, reference);
        let manifest = self.request(image, &reference.to_string(), request).await?;
        self.note_quota(&manifest.headers);
        self.state().limit = None;
        Ok(manifest)
    }

    /// Size of a blob.
    pub(super) async fn head_blob(&self, image: &Image, digest: &Digest) -> Result<u64, Error> {
        let request = self.client.head_blob(&image.remote, digest);
        match self.request(image, &digest.to_string(), request).await {
            // Amazon's public registry refuses `HEAD` for all blobs.
            Err(denied @ Error::Denied(_)) => self.blob(image, digest, Some(0..1)).await?.size.ok_or(denied),
            size => size?.ok_or_else(|| self.absent()),
        }
    }

    /// Starts the download of a blob, or of a part of it.
    pub(super) async fn blob(&self, image: &Image, digest: &Digest, part: Option<Range<u64>>) -> Result<Blob, Error> {
        let blob = self.request(image, &digest.to_string(), self.client.get_blob(&image.remote, digest, part)).await?;
        self.state().limit = None;
        Ok(blob)
    }

    /// Error for a download that could not be continued.
    pub(super) async fn broke_off(&self, image: &Image, digest: &Digest, error: &client::Error) -> Error {
        match error.limit() {
            Some(refusal) => self.limit(image, &digest.to_string(), refusal).await,
            None => self.failed(image, error),
        }
    }

    /// All tags of an image.
    pub(super) async fn tags(&self, image: &Image) -> Result<Vec<String>, Error> {
        self.request(image, "latest", self.client.tags(&image.remote)).await
    }

    /// All manifests that refer to `subject`.
    pub(super) async fn referrers(&self, image: &Image, subject: &Digest) -> Result<Vec<Referrer>, Error> {
        self.request(image, &subject.to_string(), self.client.referrers(&image.remote, subject)).await
    }

    /// True if the last request has failed, not long ago.
    fn is_failing(&self) -> bool {
        self.state().until.is_some_and(|until| Instant::now() < until + DOUBT)
    }

    /// True if the registry has said that it will refuse the next pull.
    pub(super) fn is_exhausted(&self) -> bool {
        self.state().remaining == Some(0)
    }

    /// Longest wait for the registry if the cache can answer instead.
    pub(super) fn patience(&self) -> Duration {
        if self.is_failing() { Duration::ZERO } else { CHECK_MAX }
    }

    /// Sends a request, unless there is a pause. `reference` is for the request that ends a pause.
    async fn request<T>(
        &self,
        image: &Image,
        reference: &str,
        request: impl Future<Output = Result<T, client::Error>>,
    ) -> Result<T, Error> {
        self.check(image)?;
        let late = |late: Elapsed| Err(client::Error::Exchange { address: self.name.to_string(), source: late.into() });
        let error = match timeout(REQUEST_MAX, request).await.unwrap_or_else(late) {
            Ok(value) => {
                self.metrics.asked("ok");
                self.end_pause();
                return Ok(value);
            }
            Err(error) => error,
        };
        if let Some(refusal) = error.limit() {
            return Err(self.limit(image, reference, refusal).await);
        }
        Err(match error.status() {
            Some(status) if status.is_client_error() && status != StatusCode::REQUEST_TIMEOUT => {
                self.metrics.asked("absent");
                self.end_pause();
                match status {
                    StatusCode::NOT_FOUND | StatusCode::GONE => self.absent(),
                    _ => Error::Denied(self.name.clone()),
                }
            }
            _ => {
                self.metrics.asked("failed");
                self.failed(image, &error)
            }
        })
    }

    /// Fails during a pause.
    fn check(&self, image: &Image) -> Result<(), Error> {
        if let Some(left) = self.limited()? {
            return Err(self.away(true, left));
        }
        let (mut state, now) = (self.state(), Instant::now());
        // Clients of other repositories get the first attempt, so that a single broken one does not keep them waiting.
        let delay = if state.suspects.contains(&image.remote) { RETRY * 2 } else { Duration::ZERO };
        match state.until.map(|until| until + delay) {
            Some(until) if now < until => Err(self.away(false, until - now)),
            // This request finds out if the registry is back. The others go on waiting.
            Some(_) => {
                state.pause = (state.pause * 2).min(OUTAGE_MAX);
                state.until = Some(now + state.pause);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Time until the end of a pause of all nodes.
    fn limited(&self) -> Result<Option<Duration>, Error> {
        let view = self.metadata.view()?;
        let Some(pause) = view.pause(&self.name)? else { return Ok(None) };
        let mono = view.mono()?;
        let is_over = mono >= pause.until_mono.saturating_add(FORGOTTEN_MS);
        Ok((!is_over).then(|| Duration::from_millis(pause.until_mono.saturating_sub(mono))))
    }

    /// Pauses all nodes after a refusal.
    async fn limit(&self, image: &Image, reference: &str, refusal: &Refusal) -> Error {
        self.metrics.asked("limited");
        self.note_quota(&refusal.headers);
        let pause = refusal.retry_after.unwrap_or_else(|| self.next_limit()).min(LIMIT_MAX);
        // Takes effect at once, and also if the pause cannot be replicated.
        self.pause(pause);
        let command = wire::PauseUpstream {
            upstream: self.name.to_string(),
            pause_ms: millis(pause).saturating_add(LAG_MS),
            repository: image.remote.to_string(),
            reference: reference.to_owned(),
        };
        let level = self.metadata.view().and_then(|view| view.cluster()).map_or(0, |cluster| cluster.feature_level);
        if level >= CACHE_LEVEL {
            match self.metadata.change(command).await {
                Ok(_) => warn!("{} accepts no more requests: all nodes pause for {} s", self.name, pause.as_secs()),
                Err(error) => warn!(%error, "{} accepts no more requests, but only this node knows it", self.name),
            }
        }
        self.away(true, pause)
    }

    /// Length of a pause without `Retry-After`. It doubles here, too: the leader's `HEAD` may succeed while `GET` is refused.
    fn next_limit(&self) -> Duration {
        let (mut state, now) = (self.state(), Instant::now());
        let pause = match state.limit {
            None => LIMIT,
            // This request was sent before the pause began.
            Some((pause, end)) if now < end => return pause,
            Some((pause, _)) => (pause * 2).min(LIMIT_MAX),
        };
        state.limit = Some((pause, now + pause));
        pause
    }

    /// Pauses this node, unless it already does. Returns false in this case.
    fn pause(&self, pause: Duration) -> bool {
        let (mut state, until) = (self.state(), Instant::now() + pause);
        let is_first = state.until.is_none();
        if state.until.is_none_or(|before| before < until) {
            let pause = state.pause.max(pause).max(OUTAGE);
            (state.until, state.pause) = (Some(Instant::now() + pause), pause);
        }
        is_first
    }

    /// Ends the pause of this node, because the registry has responded.
    fn end_pause(&self) {
        let mut state = self.state();
        (state.until, state.pause) = (None, Duration::ZERO);
        state.suspects.clear();
    }

    /// Error for a request that failed. Pauses this node if others would fail, too.
    fn failed(&self, image: &Image, error: &client::Error) -> Error {
        let causes = std::iter::successors(error.source(), |cause| (**cause).source());
        let text = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
        match error {
            client::Error::DigestMismatch { .. } => {
                warn!("{} sent content with a wrong digest: {text}", self.name);
                return Error::Wrong(self.name.clone());
            }
            client::Error::Connect { .. }
            | client::Error::Exchange { .. }
            | client::Error::Login { .. }
            | client::Error::Refused(_) => {
                if self.pause(OUTAGE) {
                    warn!("requests to {} fail; cached images are still served: {text}", self.name);
                }
                let suspects = &mut self.state().suspects;
                if suspects.len() < SUSPECTS_MAX {
                    suspects.insert(image.remote.clone());
                }
            }
            _ => warn!("a request to {} failed: {text}", self.name),
        }
        self.away(false, OUTAGE)
    }

    /// Error for content that the registry does not have.
    pub(super) fn absent(&self) -> Error {
        Error::Absent(self.name.clone())
    }

    /// Error for a request that cannot be sent now.
    pub(super) fn away(&self, limited: bool, left: Duration) -> Error {
        Error::Away { upstream: self.name.clone(), limited, retry_after: left.max(Duration::from_secs(1)) }
    }

    /// Ends a pause of all nodes if the limit is over, or prolongs it. Only the leader calls this.
    pub(super) async fn review_limit(&self) -> anyhow::Result<bool> {
        let view = self.metadata.view()?;
        let mono = view.mono()?;
        let Some(pause) = view.pause(&self.name)?.filter(|pause| pause.until_mono <= mono) else { return Ok(false) };
        drop(view);
        let (remote, reference): (Option<RepositoryName>, Option<Reference>) =
            (pause.repository.parse().ok(), pause.reference.parse().ok());
        // The time that the registry asks for, if it still refuses requests.
        let mut refused = None;
        if let (Some(remote), Some(reference)) = (remote, reference) {
            // A `HEAD` does not count as a pull.
            match self.client.head_manifest(&remote, &reference).await {
                Ok(found) => {
                    let remaining = found.and_then(|found| self.note_quota(&found.headers));
                    refused = (remaining == Some(0)).then_some(None);
                }
                Err(error) => refused = error.limit().map(|refusal| refusal.retry_after),
            }
            self.metrics.asked(if refused.is_some() { "limited" } else { "ok" });
        }
        let doubled = Duration::from_millis(pause.pause_ms.saturating_mul(2));
        let length = |asked: Option<Duration>| asked.unwrap_or(doubled).clamp(OUTAGE, LIMIT_MAX);
        let pause_ms = refused.map_or(0, |asked| millis(length(asked)).saturating_add(LAG_MS));
        let (upstream, repository, reference) = (self.name.to_string(), pause.repository, pause.reference);
        self.metadata.change(wire::PauseUpstream { upstream, pause_ms, repository, reference }).await?;
        match pause_ms {
            0 => info!("{} accepts requests again", self.name),
            _ => info!("{} still accepts no requests: the next attempt is in {} s", self.name, pause_ms / 1_000),
        }
        Ok(true)
    }

    /// Remaining requests, the error of a test request, and the time until the end of a pause, for operators.
    pub(super) async fn report(&self) -> (Option<u64>, Option<String>, Option<Duration>) {
        let paused = self.limited().ok().flatten();
        let problem = match paused {
            Some(_) => Some("accepts no more requests for now".to_owned()),
            None => match timeout(ANSWER_MAX, self.client.ping()).await {
                Ok(Ok(())) => None,
                // It may require a login, but it responds.
                Ok(Err(error)) if error.status().is_some_and(|status| status.is_client_error()) => None,
                Ok(Err(error)) => Some(format!("{:#}", anyhow::Error::new(error))),
                Err(_) => Some("does not respond".to_owned()),
            },
        };
        (self.state().remaining, problem, paused)
    }

    /// Records the number of permitted requests, in the form `76;w=21600`.
    fn note_quota(&self, headers: &HeaderMap) -> Option<u64> {
        let text = headers.get("ratelimit-remaining")?.to_str().ok()?;
        let remaining = text.split(';').next()?.trim().parse().ok();
        self.state().remaining = remaining;
        remaining
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests;
