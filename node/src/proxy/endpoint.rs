//! Requests to one registry, with its limits and outages. It is the `remoteurl` of an upstream, or one of its alternatives.
//!
//! If the registry refuses a request because there were too many, such requests pause (`limits`), on all nodes if it lasts
//! (`pauses`). After other errors, only this node pauses, because the cause may be its own network: a single request then finds out
//! if the registry is back.
//!
//! A response only counts once its body has begun. If the headers come alone, the registry has *stalled*. Clients do not wait for
//! the end of that: they would do so for each manifest and layer of an image before they try their next mirror.

mod limits;
mod login;
mod pauses;

use super::{Error, RETRY, guard::Guard, metrics::Metrics, names::Image};
use anyhow::Context as _;
use flotilla_base::{
    config::{self, Ca, Login},
    telemetry::Throttle,
};
use flotilla_client::{
    self as client,
    http::{Settings, tls_config},
    registry::{Blob, Credentials, Manifest, Referrer, digest_of},
    text,
};
use flotilla_metadata::MetadataStore;
use flotilla_proto::oci::{Digest, ErrorCode, Reference, RepositoryName};
use http::{HeaderMap, header::CONTENT_TYPE};
use limits::{Kind, Limits};
use login::Password;
use parking_lot::Mutex;
use serde_json::Value;
use std::{collections::HashSet, error::Error as _, ops::Range, path::Path, sync::Arc, time::Duration};
use tokio::time::{Instant, error::Elapsed, timeout};
use tracing::warn;

/// Longest wait for the head of a response.
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// Longest wait from the head of a response to the first byte of its body.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(8);
/// Longest wait for a manifest or a blob after a stall, and the time for which that applies unless content arrives.
const STALLED_WAIT: Duration = Duration::from_secs(3);
const STALL_MEMORY: Duration = Duration::from_secs(60);
/// Longest wait for a whole response; for a blob, only for its first byte. A list can have many pages.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// First pause after an error, and the longest one. It doubles in between. Clients wait longer, so each gets an attempt.
const OUTAGE: Duration = Duration::from_secs(1);
const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of repositories whose errors are remembered during an outage.
const SUSPECTS_MAX: usize = 1_000;
/// Time after a pause during which requests for cached tags do not wait for the registry.
const DOUBT: Duration = Duration::from_secs(60);
/// Time for which a demoted registry is asked after the other endpoints of its upstream.
const DEMOTION: Duration = Duration::from_secs(30);
/// Maximum number of characters that are passed on from a refusal.
const REASON_CHARS_MAX: usize = 1_000;
const STRANGE: &str = "sent a response that is incomplete, too long, or not that of a registry";
const SILENT: &str = "does not respond";

/// A registry from which images are fetched.
pub(super) struct Endpoint {
    /// For messages, and for the pauses of all nodes.
    pub(super) name: Arc<str>,
    pub(super) url: String,
    pub(super) client: client::Registry,
    metadata: Arc<dyn MetadataStore>,
    metrics: Metrics,
    state: Mutex<State>,
    warned: Throttle,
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
    /// Cause of this outage, as the rest of a sentence.
    cause: Option<&'static str>,
    /// Time of the last stall, unless content has arrived since.
    stalled: Option<Instant>,
    /// Time at which the registry was last too slow, or failed in the middle of a blob.
    demoted: Option<Instant>,
    limits: Limits,
    /// `None` without credentials.
    password: Option<Password>,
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

/// A client for another registry, which cannot send it everywhere. Reads its password file and CA file.
pub(crate) fn client_for(config: &config::Upstream, settings: Settings) -> anyhow::Result<client::Registry> {
    let credentials = match config.login.clone() {
        Login::Anonymous => Credentials::Anonymous,
        Login::Password(username, password) => Credentials::Password { username, password },
        Login::File(username, path) => {
            let password =
                text::read(&path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))?;
            Credentials::Password { username, password: password.trim_end().to_owned() }
        }
        Login::Helper(command, lifetime) => Credentials::Helper { command, lifetime },
    };
    let extra_authorities = match &config.ca {
        None => None,
        Some(Ca::Pem(pem)) => Some(pem.clone().into_bytes()),
        Some(Ca::File(path)) => Some(read_ca_file(path)?),
    };
    let settings = Settings { extra_authorities, ..settings };

    let has_login = Password::of(&config.login).is_some();
    let guard = Guard::new(config.url.parse().context("invalid URL")?, config.trusted_hosts.clone(), has_login);
    client::Registry::guarded(&config.url, credentials, settings, Arc::new(guard)).context("invalid URL")
}

/// The content of a PEM file with at least one certificate.
pub(crate) fn read_ca_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let pem = text::read(path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))?;
    tls_config(Some(pem.as_bytes())).with_context(|| format!("{} contains no valid certificate", path.display()))?;
    Ok(pem.into_bytes())
}

impl Endpoint {
    /// Reads its password file and CA file.
    pub(super) fn open(
        name: &str,
        config: &config::Upstream,
        metadata: Arc<dyn MetadataStore>,
        metrics: Metrics,
    ) -> anyhow::Result<Self> {
        let settings = Settings {
            answer_timeout: Some(ANSWER_MAX),
            first_byte_timeout: Some(FIRST_BYTE_MAX),
            ..Settings::default()
        };
        let client = client_for(config, settings)?;
        let password = Password::of(&config.login);
        let (name, url) = (name.into(), config.url.clone());
        let state = Mutex::new(State { password, ..State::default() });
        Ok(Self { name, url, client, metadata, metrics, state, warned: Throttle::default() })
    }

    /// Headers of a manifest. Some registries refuse `HEAD`, or leave out headers: then `GET` decides.
    pub(super) async fn head(&self, image: &Image, reference: &Reference) -> Result<Head, Error> {
        let request = self.client.head_manifest(&image.remote, reference);
        let head = self.request(image, Kind::Other, &reference.to_string(), lenient(request)).await?;
        if let Some(Manifest { digest, media_type, size, headers, .. }) = head.clone().ok().flatten() {
            self.record_quota(&headers);
            let digest = if let Reference::Digest(digest) = reference { Some(*digest) } else { digest };
            if let Some(digest) = digest {
                return Ok(Head { digest, media_type, size });
            }
        }
        match self.manifest(image, reference).await {
            Ok(Manifest { media_type, body, .. }) => {
                let digest = if let Reference::Digest(digest) = reference { *digest } else { digest_of(&body) };
                Ok(Head { digest, media_type, size: Some(body.len() as u64) })
            }
            Err(Error::Away { limited: true, .. }) if head == Ok(None) => Err(self.absent()),
            Err(error) => Err(error),
        }
    }

    /// A manifest with its bytes.
    pub(super) async fn manifest(&self, image: &Image, reference: &Reference) -> Result<Manifest, Error> {
        let request = self.client.get_manifest(&image.remote, reference);
        let manifest = self.request_content(image, Kind::Pull, &reference.to_string(), request).await?;
        self.record_quota(&manifest.headers);
        // No digest shows that the response for a tag is a page about maintenance, or for a login.
        let is_manifest = |document: Value| document.get("schemaVersion").or(document.get("mediaType")).is_some();
        if matches!(reference, Reference::Tag(_)) && !serde_json::from_slice(&manifest.body).is_ok_and(is_manifest) {
            self.warned.warn(|| format!("{} sent {:?} in place of a manifest", self.name, manifest.media_type));
            return Err(Error::Unusable(self.name.clone(), STRANGE));
        }
        Ok(manifest)
    }

    /// Size of a blob. Amazon's public registry refuses `HEAD` for all blobs.
    pub(super) async fn head_blob(&self, image: &Image, digest: &Digest) -> Result<u64, Error> {
        let request = lenient(self.client.head_blob(&image.remote, digest));
        if let Ok(Some(size)) = self.request(image, Kind::Other, &digest.to_string(), request).await? {
            return Ok(size);
        }
        let size = self.blob(image, digest, Some(0..1)).await?.size;
        size.ok_or_else(|| Error::Unusable(self.name.clone(), "does not tell the size of a blob"))
    }

    /// Starts the download of a blob, or of a part of it. Returns when its first bytes have arrived.
    pub(super) async fn blob(&self, image: &Image, digest: &Digest, part: Option<Range<u64>>) -> Result<Blob, Error> {
        let request = self.client.get_blob(&image.remote, digest, part);
        self.request_content(image, Kind::Other, &digest.to_string(), request).await
    }

    /// Error for a download that could not be continued.
    pub(super) async fn broke_off(&self, image: &Image, digest: &Digest, error: &client::Error) -> Error {
        match error.limit() {
            Some(refusal) => self.limit(image, Kind::Other, &digest.to_string(), refusal).await,
            None => self.failed(image, error),
        }
    }

    /// All tags of an image.
    pub(super) async fn tags(&self, image: &Image) -> Result<Vec<String>, Error> {
        self.request(image, Kind::Other, "latest", self.client.tags(&image.remote)).await
    }

    /// All manifests that refer to `subject`.
    pub(super) async fn referrers(&self, image: &Image, subject: &Digest) -> Result<Vec<Referrer>, Error> {
        self.request(image, Kind::Other, &subject.to_string(), self.client.referrers(&image.remote, subject)).await
    }

    /// True if the last request has failed, not long ago.
    pub(super) fn is_failing(&self) -> bool {
        self.state.lock().until.is_some_and(|until| Instant::now() < until + DOUBT)
    }

    /// For a while, the other endpoints of the upstream are asked sooner, and first for blobs.
    pub(super) fn demote(&self) {
        self.state.lock().demoted = Some(Instant::now());
    }

    pub(super) fn is_demoted(&self) -> bool {
        self.state.lock().demoted.is_some_and(|since| since.elapsed() < DEMOTION)
    }

    fn is_stalled(&self) -> bool {
        self.state.lock().stalled.is_some_and(|since| since.elapsed() < STALL_MEMORY)
    }

    /// True if the registry has said that it will refuse the next pull.
    pub(super) fn is_exhausted(&self) -> bool {
        self.state.lock().remaining == Some(0)
    }

    /// True if the registry has stated how many requests it still permits.
    pub(super) fn counts_requests(&self) -> bool {
        self.state.lock().remaining.is_some()
    }

    /// Like [`Endpoint::request`], for a manifest or a blob. Only these show that a stall is over.
    async fn request_content<T>(
        &self,
        image: &Image,
        kind: Kind,
        reference: &str,
        request: impl Future<Output = Result<T, client::Error>>,
    ) -> Result<T, Error> {
        let limit = if self.is_stalled() { STALLED_WAIT } else { Duration::MAX };
        let request = Box::pin(self.request(image, kind, reference, request));
        let content = timeout(limit, request).await.map_err(|_| Error::Stalled(self.name.clone()))??;
        self.state.lock().stalled = None;
        Ok(content)
    }

    /// Sends a request, unless there is a pause. `reference` is for the request that ends a pause.
    async fn request<T>(
        &self,
        image: &Image,
        kind: Kind,
        reference: &str,
        request: impl Future<Output = Result<T, client::Error>>,
    ) -> Result<T, Error> {
        self.check_password()?;
        if let Some(left) = self.limited(image, kind)? {
            return Err(self.away(true, left));
        }
        self.check(image)?;
        let late = |late: Elapsed| Err(client::Error::Exchange { address: self.name.to_string(), source: late.into() });
        let error = match timeout(REQUEST_MAX, request).await.unwrap_or_else(late) {
            Ok(value) => {
                self.metrics.asked("ok");
                self.end_pause();
                self.state.lock().limits.pass(&image.remote, kind);
                return Ok(value);
            }
            Err(error) => error,
        };
        let status = error.status().map(u16::from).filter(|status| (400..500).contains(status) && *status != 408);
        if is_blocked(&error) || status.is_none() && error.limit().is_none() && !login::is_refused(&error) {
            self.metrics.asked("failed");
            return Err(self.failed(image, &error));
        }
        self.end_pause();
        if let Some(refusal) = error.limit() {
            return Err(self.limit(image, kind, reference, refusal).await);
        }
        self.metrics.asked("absent");
        if let Some(reason) = untrusted_reason(&error) {
            return Err(Error::Untrusted { upstream: self.name.clone(), reason: reason.into() });
        }
        Err(match status {
            Some(status @ (404 | 410)) => {
                let is_stated = status == 410 || error.refusal().is_some_and(|refusal| !refusal.errors.is_empty());
                Error::Absent { upstream: self.name.clone(), is_stated }
            }
            _ if login::is_refused(&error) => self.denied().await,
            _ => Error::Denied(self.name.clone()),
        })
    }

    /// Fails during an outage.
    fn check(&self, image: &Image) -> Result<(), Error> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        // Clients of other repositories get the first attempt, so that a single broken one does not keep them waiting.
        let delay = if state.suspects.contains(&image.remote) { RETRY * 2 } else { Duration::ZERO };
        match state.until.map(|until| until + delay) {
            Some(until) if now < until => {
                drop(state);
                Err(self.away(false, until - now))
            }
            // This request finds out if the registry is back. The others go on waiting.
            Some(_) => {
                state.pause = (state.pause * 2).min(OUTAGE_MAX);
                state.until = Some(now + state.pause);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Pauses this node because a request for `image` has failed. Returns false if it already does.
    fn pause(&self, image: &Image, cause: &'static str) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let is_first = state.until.is_none();
        if state.until.is_none_or(|before| before < now + OUTAGE) {
            state.pause = state.pause.max(OUTAGE);
            state.until = Some(now + state.pause);
        }
        if state.suspects.len() < SUSPECTS_MAX {
            state.suspects.insert(image.remote.clone());
        }
        state.cause = Some(cause);
        is_first
    }

    /// Ends the pause of this node, because the registry has responded.
    fn end_pause(&self) {
        let mut state = self.state.lock();
        (state.until, state.pause, state.cause) = (None, Duration::ZERO, None);
        state.suspects.clear();
    }

    /// Error for a request that failed. Pauses this node if others would fail, too.
    fn failed(&self, image: &Image, error: &client::Error) -> Error {
        let causes = std::iter::successors(error.source(), |cause| (**cause).source());
        let text = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
        let unusable = |cause| {
            self.warned.warn(|| format!("a request to {} failed: {text}", self.name));
            Error::Unusable(self.name.clone(), cause)
        };
        let cause = match error.root() {
            client::Error::DigestMismatch { .. } => {
                warn!("{} sent content with a wrong digest: {text}", self.name);
                return Error::Wrong(self.name.clone());
            }
            _ if error.is_missing_body() => {
                self.warned.warn(|| format!("a request to {} failed: {text}", self.name));
                self.state.lock().stalled = Some(Instant::now());
                return Error::Stalled(self.name.clone());
            }
            _ if is_blocked(error) => {
                return unusable("cannot be reached: a firewall, a proxy or its CDN refuses the request");
            }
            _ if error.is_distrust() => {
                return unusable("has a certificate that is not trusted: add its CA to `ca` or SSL_CERT_FILE");
            }
            client::Error::Address { .. } => return unusable("names a server that must not be used: see the log"),
            client::Error::Refused(refusal) if refusal.status.is_redirection() => {
                return unusable("redirects too often, or to no usable address");
            }
            client::Error::Connect { .. } | client::Error::Exchange { .. } => SILENT,
            client::Error::Refused(_) => "responds with errors",
            client::Error::Helper { .. } => "cannot be asked, because its credential helper fails",
            _ => return unusable(STRANGE),
        };
        if self.pause(image, cause) {
            warn!("requests to {} fail; cached images are still served: {text}", self.name);
        }
        self.away(false, OUTAGE)
    }

    /// Error for content that the registry does not have.
    pub(super) fn absent(&self) -> Error {
        Error::Absent { upstream: self.name.clone(), is_stated: false }
    }

    /// Error for a request that cannot be sent now.
    pub(super) fn away(&self, limited: bool, left: Duration) -> Error {
        let cause =
            if limited { "accepts no more requests for now" } else { self.state.lock().cause.unwrap_or(SILENT) };
        Error::Away { upstream: self.name.clone(), limited, cause, retry_after: left.max(Duration::from_secs(1)) }
    }

    /// Remaining requests, the error of a test request, and the time until the end of a pause, for operators.
    pub(super) async fn report(&self) -> (Option<u64>, Option<String>, Option<Duration>) {
        let (refuses, paused) = self.widest_pause().unzip();
        let problem = match refuses.or_else(|| Some(self.check_password().err()?.to_string())) {
            Some(problem) => Some(problem),
            None if self.is_stalled() => Some(Error::Stalled(self.name.clone()).to_string()),
            None => match timeout(ANSWER_MAX, self.client.ping()).await {
                Ok(Ok(())) => None,
                // It may require a login, but it responds.
                Ok(Err(error)) if error.status().is_some_and(|status| status.is_client_error()) => None,
                Ok(Err(error)) => Some(format!("{:#}", anyhow::Error::new(error))),
                Err(_) => Some(SILENT.to_owned()),
            },
        };
        (self.state.lock().remaining, problem, paused)
    }

    /// Records the number of permitted requests, in the form `76;w=21600`.
    fn record_quota(&self, headers: &HeaderMap) -> Option<u64> {
        let text = headers.get("ratelimit-remaining")?.to_str().ok()?;
        let remaining = text.split(';').next()?.trim().parse().ok();
        self.state.lock().remaining = remaining;
        remaining
    }
}

/// True for a refusal that is not that of a registry, which would send JSON.
fn is_blocked(error: &client::Error) -> bool {
    error.refusal().is_some_and(|refusal| {
        let kind = refusal.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        refusal.status == 407 || refusal.status == 403 && (kind.contains("/html") || kind.contains("/xml"))
    })
}

/// The message of a refusal by a trust rule, made safe for terminals and logs.
fn untrusted_reason(error: &client::Error) -> Option<String> {
    let refusal = error.refusal().filter(|refusal| refusal.status == 403)?;
    let entry = refusal.errors.iter().find(|entry| entry.code == ErrorCode::Untrusted.as_str())?;
    Some(text::visible(&entry.message).chars().take(REASON_CHARS_MAX).collect())
}

/// The result of a `HEAD` request. The inner error is for one that `GET` may not have.
async fn lenient<T>(head: impl Future<Output = Result<T, client::Error>>) -> Result<Result<T, ()>, client::Error> {
    match head.await {
        Err(client::Error::Header { .. }) => Ok(Err(())),
        Err(error) if matches!(error.status().map(u16::from), Some(400..=407 | 409..=428 | 501)) => Ok(Err(())),
        result => result.map(Ok),
    }
}

#[cfg(test)]
mod tests;
