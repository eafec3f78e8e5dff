//! Tokens of this cluster's own service. Every node can sign and verify them, because the keys are replicated through the Raft
//! log.
//!
//! Replicated time decides if a token has expired, so wall clocks do not matter (reasons: `docs/adr/0006`). They count only
//! without a leader, when replicated time stands still. `form` defines the format of a token; this file manages the keys.

mod form;
#[cfg(test)]
mod tests;

use super::{Claims, Parts, Proof, Resource, TokenError};
use flotilla_metadata::{
    self as metadata, MetadataStore,
    clock::{self, millis},
};
use flotilla_proto::{
    metadata::{TOKEN_KEYS_MAX, TOKEN_SECRET_BYTES},
    wire::metadata as wire,
};
use form::{Key, Payload};
use parking_lot::RwLock;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Semaphore, time::Instant};

/// Shortest life of a token: clients expect at least this.
pub(crate) const LIFE_MIN: Duration = Duration::from_secs(60);
/// Longest life of a token.
pub(crate) const LIFE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time for which a token stays valid after the expiry that its client was told: replicated time moves in steps of up to 5 s, and
/// nodes lag slightly behind each other.
const SLACK: Duration = Duration::from_secs(10);
/// The same by the wall clock, which may differ between nodes.
const CLOCK_SLACK: Duration = Duration::from_secs(300);
/// Time for which a replaced key is kept. It is longer than the longest life of a token, so that it does not depend on the lives
/// that other nodes are configured with.
const KEEP: Duration = Duration::from_secs(24 * 3600 + 600);
/// Time after which the keys and the replicated time are read again.
const FRESH: Duration = Duration::from_secs(1);
/// Longest wait for a key that another node may know.
const KEY_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of requests that wait for such a key. Anybody can invent key ids, and without a leader the wait is long. The
/// limit is lower than the default of `limits.requests`, so that other requests are still answered.
const ASKING_MAX: usize = 512;

/// Issuer, service and lifetimes of tokens. The same on every node.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The cluster's id.
    pub cluster_id: String,
    /// The service for which clients are told to request tokens.
    pub service: String,
    /// Life of a token; limited to the range from [`LIFE_MIN`] to [`LIFE_MAX`].
    pub life: Duration,
    /// Age at which a key is replaced. Below about four hours, replacement is delayed, because there can be at most 8 keys.
    pub rotation: Duration,
}

impl Settings {
    /// Settings with a token life of five minutes and a new key every day.
    pub(crate) fn new(cluster_id: impl Into<String>, service: impl Into<String>) -> Self {
        let (cluster_id, service) = (cluster_id.into(), service.into());
        Self { cluster_id, service, life: Duration::from_secs(300), rotation: Duration::from_secs(24 * 3600) }
    }
}

/// An issued token.
pub(crate) struct Issued {
    /// The token, as sent in the header `Authorization`.
    pub token: String,
    /// Life of the token from now on.
    pub expires_in: Duration,
}

/// Errors of issuing a token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The token would be too long.
    #[error("the scopes do not fit into one token; request fewer scopes")]
    TooLarge,
    /// There is no key and none could be created, or the local state cannot be read.
    #[error(transparent)]
    Metadata(#[from] metadata::Error),
}

/// Issues and verifies tokens.
pub(crate) struct Issuer {
    metadata: Arc<dyn MetadataStore>,
    settings: Settings,
    known: RwLock<Option<Arc<Known>>>,
    asking: Semaphore,
}

/// Keys and replicated time, as read from the state a moment ago.
struct Known {
    keys: Vec<Key>,
    mono: u64,
    looked: Instant,
}

impl Known {
    /// The key that signs new tokens.
    fn signing(&self) -> Option<&Key> {
        self.keys.iter().find(|key| key.replaced_mono.is_none())
    }
}

impl Issuer {
    /// An issuer that uses the cluster's keys.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, settings: Settings) -> Self {
        let life = settings.life.clamp(LIFE_MIN, LIFE_MAX);
        let (known, asking) = (RwLock::default(), Semaphore::new(ASKING_MAX));
        Self { metadata, settings: Settings { life, ..settings }, known, asking }
    }

    /// The service that tokens are issued for.
    pub(crate) fn service(&self) -> &str {
        &self.settings.service
    }

    /// Issues a token that permits `access` to `subject`, or to anyone. The caller must have checked these permissions. Works
    /// without a leader, except for the very first token: it creates the cluster's first key if no leader has done so yet.
    pub(crate) async fn issue(&self, subject: Option<&str>, access: Vec<Resource>) -> Result<Issued, Error> {
        self.issue_for(subject, None, access).await
    }

    /// Like [`Issuer::issue`], for a token that ends with the credentials of `proof`.
    pub(crate) async fn issue_for(
        &self,
        subject: Option<&str>,
        proof: Option<Proof>,
        access: Vec<Resource>,
    ) -> Result<Issued, Error> {
        let mut known = self.known()?;
        if known.signing().is_none() {
            self.rotate().await?;
            known = self.known()?;
        }
        let key = known.signing().ok_or_else(|| metadata::Error::NoQuorum("no key to sign tokens".to_owned()))?;
        let Settings { cluster_id, service, life, .. } = &self.settings;
        let now = clock::wall_ms() / 1_000;
        let generation = match subject.filter(|_| !matches!(proof, Some(Proof::Robot { .. } | Proof::Workload { .. })))
        {
            Some(name) => {
                // A block may have overtaken this request.
                let account = self.metadata.view()?.person(name)?.unwrap_or_default();
                Some(account.generation.saturating_sub(account.block.is_some().into()))
            }
            None => None,
        };
        let payload = Payload {
            iss: cluster_id.clone(),
            aud: service.clone(),
            sub: subject.map(str::to_owned),
            iat: now,
            nbf: now,
            exp: now.saturating_add(life.as_secs()),
            flt_exp: known.mono.saturating_add(millis(*life + SLACK)),
            access,
            flt_for: proof,
            flt_gen: generation,
        };
        let token = key.sign(&payload);
        if token.len() > super::TOKEN_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        Ok(Issued { token, expires_in: *life })
    }

    /// Returns the claims of a token, if this cluster issued it for this service and it has not expired. Takes a few
    /// microseconds. A read barrier is needed only if a well-formed token names a key that this node does not know.
    pub(crate) async fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        let parts = Parts::of(token)?;
        let mut known = self.known().map_err(unavailable)?;
        if !known.keys.iter().any(|key| key.made(&parts)) {
            form::is_well_formed(parts.header)?;
            known = self.ask(&parts).await?;
        }
        let key = known.keys.iter().find(|key| key.made(&parts)).ok_or(TokenError::UnknownKey)?;
        let payload = key.open(&parts)?;
        if payload.iss != self.settings.cluster_id {
            return Err(TokenError::Issuer);
        }
        if payload.aud != self.settings.service {
            return Err(TokenError::Audience);
        }
        let is_overdue = || clock::wall_ms() / 1_000 >= payload.exp.saturating_add(CLOCK_SLACK.as_secs());
        if known.mono >= payload.flt_exp || self.metadata.degraded().is_some() && is_overdue() {
            return Err(TokenError::Expired);
        }
        if self.predates_lifted_block(&payload).map_err(unavailable)? {
            return Err(TokenError::Expired);
        }
        Ok(Claims { subject: payload.sub.map(Into::into), access: payload.access, proof: payload.flt_for })
    }

    /// While a block lasts, `Access` rejects the token and names that reason.
    fn predates_lifted_block(&self, payload: &Payload) -> Result<bool, metadata::Error> {
        let (Some(name), Some(generation)) = (&payload.sub, payload.flt_gen) else { return Ok(false) };
        let account = self.metadata.view()?.person(name)?;
        Ok(account.is_some_and(|account| account.block.is_none() && account.generation > generation))
    }

    /// Replaces the signing key if it is old enough, or creates the first one. Returns true if it added a key. Any node may call
    /// this at any time, because the replicated state decides.
    pub(crate) async fn rotate(&self) -> Result<bool, metadata::Error> {
        let known = self.look()?;
        let rotate_ms = millis(self.settings.rotation);
        if known.signing().is_some_and(|key| known.mono < key.made_mono.saturating_add(rotate_ms)) {
            return Ok(false);
        }
        // The state would refuse another key. This check saves a log entry every second.
        let kept = |key: &Key| key.replaced_mono.is_none_or(|at| known.mono < at.saturating_add(millis(KEEP)));
        if known.keys.iter().filter(|key| kept(key)).count() >= TOKEN_KEYS_MAX {
            return Ok(false);
        }
        let (key_id, secret) = (rand::random::<[u8; 16]>(), rand::random::<[u8; TOKEN_SECRET_BYTES]>());
        let (key_id, secret) = (key_id.to_vec().into(), secret.to_vec().into());
        let add = wire::AddTokenKey { key_id, secret, rotate_ms, keep_ms: millis(KEEP) };
        let added = self.metadata.change(add).await?.count;
        self.look()?;
        Ok(added == 1)
    }

    /// The keys and the time, read again if they are too old.
    fn known(&self) -> Result<Arc<Known>, metadata::Error> {
        let known = self.known.read().clone();
        match known {
            Some(known) if known.looked.elapsed() < FRESH => Ok(known),
            Some(_) | None => self.look(),
        }
    }

    /// Reads the keys and the time from the local state.
    fn look(&self) -> Result<Arc<Known>, metadata::Error> {
        let looked = Instant::now();
        let view = self.metadata.view()?;
        let keys = view.token_keys()?.into_iter().map(|(id, key)| Key::new(&id, &key)).collect();
        let known = Arc::new(Known { keys, mono: view.mono()?, looked });
        *self.known.write() = Some(known.clone());
        Ok(known)
    }

    /// Looks for a key that this node may not have received yet. A key is committed before it signs its first token, so a barrier
    /// brings it to this node.
    async fn ask(&self, parts: &Parts<'_>) -> Result<Arc<Known>, TokenError> {
        let known = self.look().map_err(unavailable)?;
        // Without a leader the key will not come. The refusal makes the client ask for a new token.
        if known.keys.iter().any(|key| key.made(parts)) || self.metadata.degraded().is_some() {
            return Ok(known);
        }
        let _place = self.asking.try_acquire().map_err(|_| TokenError::Unavailable)?;
        self.metadata.barrier(Instant::now() + KEY_WAIT).await.map_err(unavailable)?;
        self.look().map_err(unavailable)
    }
}

fn unavailable(error: metadata::Error) -> TokenError {
    tracing::debug!("a token cannot be verified now: {error}");
    TokenError::Unavailable
}
