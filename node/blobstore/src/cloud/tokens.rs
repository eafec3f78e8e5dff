//! Renews the tokens of Azure and Google in the background, and keeps each one while it is valid.
//!
//! The crate renews a token in its last five minutes, and fails the request if the token service does. It does not tell when a
//! token ends, so the transport reads that from the service's response.

use async_trait::async_trait;
use flotilla_metadata::clock;
use object_store::CredentialProvider;
use parking_lot::Mutex;
use serde_json::Value;
use std::{cell::Cell, fmt, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// A token is not used for the last part of its life, in which a request may still be under way.
const MARGIN: Duration = Duration::from_secs(30);
/// Shortest time between two renewals in the background.
const PAUSE: Duration = Duration::from_secs(10);
/// Longest wait for a renewal in the background.
const RENEWAL_MAX: Duration = Duration::from_secs(60);
/// Life of a token that came without one, such as a token that this node has signed itself.
const LIFE_UNKNOWN: Duration = Duration::from_secs(120);
/// Longest life that is believed.
const LIFE_MAX: Duration = Duration::from_secs(24 * 3600);

tokio::task_local! {
    /// Set while a token is fetched: the times in the response.
    static TERMS: Cell<Option<Terms>>;
}

/// The times of a new token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Terms {
    life: Duration,
    renew_in: Duration,
}

impl Terms {
    fn parse(response: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(response).ok()?;
        // Managed identities write numbers as strings.
        let seconds = |name: &str| json[name].as_u64().or_else(|| json[name].as_str()?.parse().ok());
        let until_end = seconds("expires_on").map(|end| end.saturating_sub(clock::wall_ms() / 1_000));
        let life = Duration::from_secs(until_end.into_iter().chain(seconds("expires_in")).min()?).min(LIFE_MAX);
        let advised = seconds("refresh_in").map_or(life, Duration::from_secs);
        Some(Self { life, renew_in: advised.min(life / 2) })
    }
}

/// Shows a successful response to the fetch of a token that has caused it, if there is one.
pub(super) fn record_response(body: &[u8]) {
    _ = TERMS.try_with(|terms| terms.set(Terms::parse(body)));
}

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

struct Token<T> {
    value: Arc<T>,
    renew_at: Instant,
    usable_until: Instant,
}

/// A provider of tokens for the crate.
pub(super) struct Tokens<T> {
    shared: Arc<Shared<T>>,
    renewal: Mutex<Option<AbortOnDropHandle<()>>>,
}

struct Shared<T> {
    /// Makes a provider of the crate that has no token yet.
    new_provider: Box<dyn Fn() -> object_store::Result<Provider<T>> + Send + Sync>,
    token: Mutex<Option<Token<T>>>,
    /// Requests without a usable token wait here for one fetch.
    turn: tokio::sync::Semaphore,
}

impl<T> Tokens<T> {
    pub(super) fn new(
        new_provider: impl Fn() -> object_store::Result<Provider<T>> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let turn = tokio::sync::Semaphore::new(1);
        let shared = Shared { new_provider: Box::new(new_provider), token: Mutex::default(), turn };
        Arc::new(Self { shared: Arc::new(shared), renewal: Mutex::default() })
    }
}

impl<T> Shared<T> {
    async fn fetch(&self) -> object_store::Result<Arc<T>> {
        let began = Instant::now();
        let provider = (self.new_provider)()?;
        let fetch = async { provider.get_credential().await.map(|value| (value, TERMS.with(Cell::get))) };
        let (value, terms) = TERMS.scope(Cell::new(None), fetch).await?;
        let Terms { life, renew_in } = terms.unwrap_or(Terms { life: LIFE_UNKNOWN, renew_in: LIFE_UNKNOWN / 2 });
        *self.token.lock() = Some(Token {
            value: value.clone(),
            renew_at: began + renew_in.max(PAUSE),
            usable_until: began + life.saturating_sub(MARGIN).max(life / 2),
        });
        Ok(value)
    }

    fn usable(&self) -> Option<Arc<T>> {
        self.token.lock().as_ref().filter(|token| Instant::now() < token.usable_until).map(|token| token.value.clone())
    }

    /// True if a renewal is due. The next one is then due after a pause.
    fn claim_renewal(&self) -> bool {
        let now = Instant::now();
        self.token.lock().as_mut().filter(|token| token.renew_at <= now).map(|due| due.renew_at = now + PAUSE).is_some()
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Tokens<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let Some(value) = self.shared.usable() else {
            let _turn = self.shared.turn.acquire().await;
            return match self.shared.usable() {
                Some(value) => Ok(value),
                None => self.shared.fetch().await,
            };
        };
        if self.shared.claim_renewal() {
            let mut renewal = self.renewal.lock();
            if renewal.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
                let shared = self.shared.clone();
                let renew = async move {
                    if let Ok(Err(error)) = timeout(RENEWAL_MAX, shared.fetch()).await {
                        tracing::warn!(
                            "cannot renew the token for the blob store; the old one is still valid: {error}"
                        );
                    }
                };
                *renewal = Some(AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(renew)));
            }
        }
        Ok(value)
    }
}

impl<T> fmt::Debug for Tokens<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tokens")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
    use tokio::time::sleep;

    /// Issues the tokens 1, 2, … for an hour each.
    #[derive(Debug, Default)]
    struct Service {
        issued: AtomicU32,
        fails: AtomicBool,
    }

    #[async_trait]
    impl CredentialProvider for Service {
        type Credential = u32;

        async fn get_credential(&self) -> object_store::Result<Arc<u32>> {
            sleep(Duration::from_secs(1)).await;
            if self.fails.load(Ordering::Relaxed) {
                return Err(object_store::Error::Generic { store: "test", source: "it is down".into() });
            }
            record_response(br#"{"access_token": "t", "expires_in": 3600}"#);
            Ok(Arc::new(self.issued.fetch_add(1, Ordering::Relaxed) + 1))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_renewed_after_half_of_its_life_and_outlives_its_service() {
        let service = Arc::new(Service::default());
        let provider = service.clone();
        let tokens = Tokens::new(move || Ok(provider.clone() as Provider<u32>));
        let after = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            tokens.get_credential().await.ok().map(|token| *token)
        };
        assert_eq!(tokio::join!(after(0), after(0)), (Some(1), Some(1)));
        assert_eq!([after(1_790).await, after(20).await, after(2).await], [Some(1), Some(1), Some(2)]);
        service.fails.store(true, Ordering::Relaxed);
        assert_eq!([after(2_000).await, after(1_500).await, after(100).await], [Some(2), Some(2), None]);
        service.fails.store(false, Ordering::Relaxed);
        assert_eq!(after(0).await, Some(3));
    }

    #[test]
    fn the_times_of_each_service_are_read() {
        let seconds = |json: &str| Terms::parse(json.as_bytes()).map(|it| (it.life.as_secs(), it.renew_in.as_secs()));
        assert_eq!(seconds(r#"{"expires_in": 3600}"#), Some((3_600, 1_800)));
        assert_eq!(seconds(r#"{"expires_in": "86000", "refresh_in": "600"}"#), Some((86_000, 600)));
        assert_eq!(seconds(r#"{"expires_in": "86000", "expires_on": "1"}"#), Some((0, 0)));
        assert_eq!(seconds("registry@project.invalid"), None);
    }
}
