//! The public keys of an issuer. They are read at the start, every few minutes, and when a token names another key. If that fails,
//! the last ones stay.

use crate::{
    auth::token::{
        TokenError,
        external::{Identified, KeySet},
    },
    config::{KeySource, WorkloadSource, is_safe_url},
    files::PEM_BYTES_MAX,
};
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use flotilla_client::{
    http::{Body, Client, Settings},
    text,
};
use http::{HeaderValue, Request, header};
use serde::Deserialize;
use serde_json::Value;
use std::{path::Path, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, Semaphore, watch},
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use tracing::{info, warn};

/// Time between two reads of an issuer's keys, and so the time for which a withdrawn key still works.
const INTERVAL: Duration = Duration::from_secs(300);
/// The same for a file, and after a failure.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two reads. Anybody can invent key ids.
const PAUSE: Duration = Duration::from_secs(2);
/// Time limit of a read.
const LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of requests that wait for a read.
const WAITING_MAX: usize = 256;
/// Largest document of an issuer in bytes.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

const NO_KEY: &str = "the set has no key that can verify tokens";

/// The keys of one issuer.
pub(super) struct Keys {
    settings: WorkloadSource,
    known: watch::Sender<Known>,
    wanted: Notify,
    waiting: Semaphore,
}

#[derive(Clone, Default)]
struct Known {
    set: Arc<KeySet>,
    /// Start of the last read.
    began: Option<Instant>,
    /// Reason why it failed.
    failure: Option<String>,
}

#[derive(Deserialize)]
struct Discovered {
    issuer: String,
    jwks_uri: String,
}

/// The files of a source, read.
enum Local {
    Keys(KeySet),
    /// A client for the issuer, the header `Authorization`, and the URL for discovery.
    Way(Client, Option<HeaderValue>, String),
}

impl Local {
    /// Blocks. Kubernetes replaces its tokens and CAs, so they are read each time.
    fn read(source: &KeySource) -> anyhow::Result<Self> {
        let read = |path: &Path| text::read(path, PEM_BYTES_MAX).with_context(|| path.display().to_string());
        let (url, ca, token_file) = match source {
            KeySource::File(path) => {
                return KeySet::parse(read(path)?.as_bytes())
                    .map(Self::Keys)
                    .with_context(|| path.display().to_string());
            }
            KeySource::Discovery { url, ca, token_file } => (url.clone(), ca.as_deref(), token_file.as_deref()),
        };
        let authorities = ca.map(read).transpose()?.map(|pem| text::pem(pem.as_bytes()));
        let client = Client::new(Settings { authorities, ..Settings::default() }).context("ca")?;
        let token = token_file.map(read).transpose()?.map(|token| format!("Bearer {}", token.trim()).parse());
        Ok(Self::Way(client, token.transpose().context("tokenfile has no token")?, url))
    }
}

impl Keys {
    /// Fails if a file of the source cannot be used.
    pub(super) fn open(settings: &WorkloadSource) -> anyhow::Result<Self> {
        let set = match Local::read(&settings.keys)? {
            Local::Keys(set) if set.is_empty() => bail!("jwks: {NO_KEY}"),
            Local::Keys(set) => Arc::new(set),
            Local::Way(..) => Arc::default(),
        };
        let (known, wanted, waiting) =
            (watch::Sender::new(Known { set, ..Known::default() }), Notify::new(), Semaphore::new(WAITING_MAX));
        Ok(Self { settings: settings.clone(), known, wanted, waiting })
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.known.borrow().failure.clone()
    }

    /// The claims of a token that one of the keys has signed.
    pub(super) async fn verify<'t>(&self, token: &'t Identified<'_>) -> Result<&'t Value, TokenError> {
        let (asked, set) = (Instant::now(), self.known.borrow().set.clone());
        match set.verify(token) {
            Err(TokenError::UnknownKey) => {}
            verified => return verified,
        }
        let _place = self.waiting.try_acquire().map_err(|_| TokenError::Unavailable)?;
        self.wanted.notify_one();
        let mut known = self.known.subscribe();
        let is_decided = |known: &Known| known.began > Some(asked) || known.set.has_key_of(token);
        let read = async { known.wait_for(is_decided).await.ok().map(|known| known.clone()) };
        let known = timeout(PAUSE + LIMIT, read).await.ok().flatten().ok_or(TokenError::Unavailable)?;
        match known.set.verify(token) {
            Err(TokenError::UnknownKey) if known.failure.is_some() => Err(TokenError::Unavailable),
            verified => verified,
        }
    }

    /// Reads the keys again and again.
    pub(super) async fn follow(&self) {
        loop {
            let (began, before, name) = (Some(Instant::now()), self.known.borrow().clone(), &self.settings.name);
            let read = timeout(LIMIT, self.read()).await.context("the issuer does not answer").flatten();
            let known = match read {
                Ok(set) => Known { failure: set.is_empty().then(|| NO_KEY.to_owned()), set: Arc::new(set), began },
                Err(error) => {
                    let kept = if before.set.is_empty() { "" } else { "; the keys from before still work" };
                    Known { set: before.set, began, failure: Some(format!("{error:#}{kept}")) }
                }
            };
            match &known.failure {
                failure if *failure == before.failure => {}
                Some(failure) => warn!("cannot read the keys of {name} in auth.workloads: {failure}"),
                None => info!("the keys of {name} in auth.workloads can be read again"),
            }
            let is_soon = known.failure.is_some() || matches!(self.settings.keys, KeySource::File(_));
            self.known.send_replace(known);
            sleep(PAUSE).await;
            let _due_or_wanted = timeout(if is_soon { SHORT_INTERVAL } else { INTERVAL }, self.wanted.notified()).await;
        }
    }

    async fn read(&self) -> anyhow::Result<KeySet> {
        let source = self.settings.keys.clone();
        let (client, token, url) = match spawn_blocking(move || Local::read(&source)).await?? {
            Local::Keys(set) => return Ok(set),
            Local::Way(client, token, url) => (client, token, url),
        };
        let get = async |url: &str| get(&client, url, token.clone()).await.with_context(|| url.to_owned());
        let found =
            serde_json::from_slice(&get(&url).await?).with_context(|| format!("{url} is no discovery document"));
        let Discovered { issuer, jwks_uri } = found?;
        ensure!(issuer == self.settings.issuer, "{url} names the issuer {issuer:?}: write exactly that in `issuer`");
        ensure!(is_safe_url(&jwks_uri), "{url} names keys without https");
        KeySet::parse(&get(&jwks_uri).await?).context(jwks_uri)
    }
}

async fn get(client: &Client, url: &str, token: Option<HeaderValue>) -> anyhow::Result<Bytes> {
    let mut request = Request::get(url).header(header::USER_AGENT, "flotilla").body(Body::empty())?;
    request.headers_mut().extend(token.map(|token| (header::AUTHORIZATION, token)));
    let answer = client.send(request).await?.read(DOCUMENT_BYTES_MAX).await?;
    let advice =
        if matches!(answer.status.as_u16(), 401 | 403) { "; Kubernetes needs a valid `tokenfile`" } else { "" };
    ensure!(answer.status.is_success(), "the answer is {}{advice}", answer.status);
    Ok(answer.body)
}
