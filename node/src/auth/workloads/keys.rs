//! The public keys of an issuer. They are read at the start, every few minutes, and when a token names another key. If that fails,
//! the last ones stay.

use crate::auth::token::{
    TokenError,
    external::{Identified, KeySet},
};
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use flotilla_base::{
    config::{KeySource, WorkloadSource, is_safe_url},
    files::PEM_BYTES_MAX,
};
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
pub(in crate::auth) const DOCUMENT_BYTES_MAX: usize = 1 << 20;

const SILENT: &str = "the issuer is not responding";
const NO_KEY: &str = "the set has no key that can verify tokens";

/// The keys of one issuer.
pub(in crate::auth) struct Keys {
    settings: WorkloadSource,
    /// Key of the configuration, for messages.
    section: &'static str,
    known: watch::Sender<Known>,
    wanted: Notify,
    waiting: Semaphore,
}

#[derive(Clone, Default)]
struct Known {
    set: Arc<KeySet>,
    /// From the last discovery that succeeded.
    issuer: Option<Arc<Issuer>>,
    /// Start of the last read.
    began: Option<Instant>,
    /// Reason why it failed.
    failure: Option<String>,
}

/// The discovery document of an issuer, and a client that trusts its certificates.
pub(in crate::auth) struct Issuer {
    pub(in crate::auth) document: Value,
    pub(in crate::auth) client: Client,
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
    pub(in crate::auth) fn open(settings: &WorkloadSource, section: &'static str) -> anyhow::Result<Self> {
        let set = match Local::read(&settings.keys)? {
            Local::Keys(set) if set.is_empty() => bail!("jwks: {NO_KEY}"),
            Local::Keys(set) => Arc::new(set),
            Local::Way(..) => Arc::default(),
        };
        let (known, wanted, waiting) =
            (watch::Sender::new(Known { set, ..Known::default() }), Notify::new(), Semaphore::new(WAITING_MAX));
        Ok(Self { settings: settings.clone(), section, known, wanted, waiting })
    }

    pub(in crate::auth) fn failure(&self) -> Option<String> {
        self.known.borrow().failure.clone()
    }

    /// The claims of a token that one of the keys has signed.
    pub(in crate::auth) async fn verify<'t>(&self, token: &'t Identified<'_>) -> Result<&'t Value, TokenError> {
        let (asked, set) = (Instant::now(), self.known.borrow().set.clone());
        match set.verify(token) {
            Err(TokenError::UnknownKey) => {}
            verified => return verified,
        }
        let known = self.read_again(asked, |known| known.set.has_key_of(token)).await.ok_or(TokenError::Unavailable)?;
        match known.set.verify(token) {
            Err(TokenError::UnknownKey) if known.failure.is_some() => Err(TokenError::Unavailable),
            verified => verified,
        }
    }

    /// The last discovery that succeeded. Waits for one if there was none.
    pub(in crate::auth) async fn issuer(&self) -> anyhow::Result<Arc<Issuer>> {
        let known = self.known.borrow().issuer.clone();
        match known {
            Some(issuer) => Ok(issuer),
            None => self.check().await,
        }
    }

    /// The result of a discovery that begins now.
    pub(in crate::auth) async fn check(&self) -> anyhow::Result<Arc<Issuer>> {
        match self.read_again(Instant::now(), |_| false).await {
            Some(Known { issuer: Some(issuer), failure: None, .. }) => Ok(issuer),
            _ => bail!(self.failure().unwrap_or_else(|| SILENT.to_owned())),
        }
    }

    /// Waits for a read that began after `asked`, or until `is_enough`.
    async fn read_again(&self, asked: Instant, is_enough: impl Fn(&Known) -> bool) -> Option<Known> {
        let _place = self.waiting.try_acquire().ok()?;
        self.wanted.notify_one();
        let mut known = self.known.subscribe();
        let is_decided = |known: &Known| known.began > Some(asked) || is_enough(known);
        let read = async { known.wait_for(is_decided).await.ok().map(|known| known.clone()) };
        timeout(PAUSE + LIMIT, read).await.ok().flatten()
    }

    /// Reads the keys again and again.
    pub(in crate::auth) async fn follow(&self) {
        loop {
            let (began, before, name) = (Some(Instant::now()), self.known.borrow().clone(), &self.settings.name);
            let read = timeout(LIMIT, self.read()).await.context(SILENT).flatten();
            let known = match read {
                Ok((set, issuer)) => {
                    Known { failure: set.is_empty().then(|| NO_KEY.to_owned()), set: Arc::new(set), issuer, began }
                }
                Err(error) => {
                    let kept = if before.set.is_empty() { "" } else { "; the keys from before still work" };
                    Known { set: before.set, issuer: before.issuer, began, failure: Some(format!("{error:#}{kept}")) }
                }
            };
            match &known.failure {
                failure if *failure == before.failure => {}
                Some(failure) => warn!("cannot read the keys of {name} in {}: {failure}", self.section),
                None => info!("the keys of {name} in {} can be read again", self.section),
            }
            let is_soon = known.failure.is_some() || matches!(self.settings.keys, KeySource::File(_));
            self.known.send_replace(known);
            sleep(PAUSE).await;
            let _due_or_wanted = timeout(if is_soon { SHORT_INTERVAL } else { INTERVAL }, self.wanted.notified()).await;
        }
    }

    async fn read(&self) -> anyhow::Result<(KeySet, Option<Arc<Issuer>>)> {
        let source = self.settings.keys.clone();
        let (client, token, url) = match spawn_blocking(move || Local::read(&source)).await?? {
            Local::Keys(set) => return Ok((set, None)),
            Local::Way(client, token, url) => (client, token, url),
        };
        let get = async |url: &str| get(&client, url, token.clone()).await.with_context(|| url.to_owned());
        let document: Value = serde_json::from_slice(&get(&url).await?).unwrap_or_default();
        let found = Discovered::deserialize(&document).with_context(|| format!("{url} is not a discovery document"));
        let Discovered { issuer, jwks_uri } = found?;
        ensure!(issuer == self.settings.issuer, "{url} names the issuer {issuer:?}: write exactly that in `issuer`");
        ensure!(is_safe_url(&jwks_uri), "{url} names keys without https");
        let set = KeySet::parse(&get(&jwks_uri).await?).context(jwks_uri)?;
        Ok((set, Some(Arc::new(Issuer { document, client }))))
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
