//! The keys that sign requests. Temporary ones are renewed long before their end, and used until then if that fails.
//!
//! All keys are reloaded when the store reports them as invalid. A `credential_process` that hangs is started again
//! after `FETCH_MAX`, but is not killed.

use crate::bucket::causes;
use aws_credential_types::provider::{self, ProvideCredentials, error::CredentialsError, future};
use aws_sdk_s3::{
    config::{ConfigBag, Credentials, Intercept, RuntimeComponents, interceptors::FinalizerInterceptorContextRef},
    error::BoxError,
};
use flotilla_metadata::clock;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use std::{
    fmt,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::{Instant, timeout};
use tracing::warn;

/// Time before their end at which keys are renewed, or half of their life if that is less. It is more than the life of a redirect.
const AHEAD: Duration = Duration::from_secs(20 * 60);
/// Time after which keys without an end are read again: their file may have changed.
const LASTING: Duration = Duration::from_secs(5 * 60);
/// Shortest time between two attempts.
const PAUSE: Duration = Duration::from_secs(2);
/// Longest wait of a request for new keys, and the time after which another attempt begins.
const WAIT_MAX: Duration = Duration::from_secs(12);
const FETCH_MAX: Duration = Duration::from_secs(120);
/// Error codes for keys that are no longer valid.
const REVOKED: [&str; 4] = ["ExpiredToken", "InvalidToken", "InvalidAccessKeyId", "SignatureDoesNotMatch"];

type Source = dyn Fn() -> BoxFuture<'static, provider::Result> + Send + Sync;
type Fetch = Shared<BoxFuture<'static, Result<Credentials, String>>>;

/// The current keys. Clones share them.
#[derive(Clone)]
pub(super) struct Keys {
    source: Arc<Source>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    keys: Option<Credentials>,
    /// The last attempt, and the time of the next one.
    attempt: Option<(Fetch, Instant)>,
    /// Time at which the last attempt has ended, until the store refuses the keys.
    ended: Option<Instant>,
}

impl Keys {
    /// Asks `source` when the first keys are needed.
    pub(super) fn new(source: impl Fn() -> BoxFuture<'static, provider::Result> + Send + Sync + 'static) -> Self {
        Self { source: Arc::new(source), state: Arc::default() }
    }

    /// Valid keys. Only waits if there are none.
    pub(super) async fn get(&self) -> Result<Credentials, String> {
        let fetch = {
            let mut state = self.state.lock();
            let valid = state.keys.clone().filter(|keys| life(keys) != Some(Duration::ZERO));
            state.attempt.take_if(|(_, next)| *next <= Instant::now());
            let (fetch, _) = state.attempt.get_or_insert_with(|| (self.start(), Instant::now() + FETCH_MAX + PAUSE));
            match valid {
                Some(keys) => return Ok(keys),
                None => fetch.clone(),
            }
        };
        timeout(WAIT_MAX, fetch)
            .await
            .unwrap_or_else(|_| Err("no keys for the store: their source does not answer".to_owned()))
    }

    fn start(&self) -> Fetch {
        let keys = self.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "it ends within `FETCH_MAX`, and a node that stops must not wait for it"
        )]
        let task = tokio::spawn(async move {
            let fetched = timeout(FETCH_MAX, (keys.source)()).await;
            let fetched = fetched.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(FETCH_MAX)));
            keys.note(fetched.map_err(|error| format!("no keys for the store: {}", causes(&error))))
        });
        task.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared()
    }

    fn note(&self, fetched: Result<Credentials, String>) -> Result<Credentials, String> {
        let mut state = self.state.lock();
        let pause = match (&fetched, state.keys.as_ref().map(life)) {
            (Ok(keys), _) => life(keys).map_or(LASTING, |life| life - AHEAD.min(life / 2)),
            (Err(_), None | Some(Some(Duration::ZERO))) => PAUSE,
            (Err(error), Some(life)) => {
                warn!("the present keys are used further: {error}");
                life.unwrap_or(LASTING).min(AHEAD) / 20
            }
        };
        if let Some((_, next)) = &mut state.attempt {
            *next = Instant::now() + pause.max(PAUSE);
        }
        state.ended = Some(Instant::now());
        state.keys = fetched.clone().ok().or(state.keys.take());
        fetched
    }
}

/// Time until the end of the keys; `None` if they have none.
pub(super) fn life(keys: &Credentials) -> Option<Duration> {
    let now = UNIX_EPOCH + Duration::from_millis(clock::wall_ms());
    Some(keys.expiry()?.duration_since(now).unwrap_or_default())
}

impl ProvideCredentials for Keys {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async { self.get().await.map_err(CredentialsError::provider_error) })
    }
}

/// Keys can be revoked before their end. Then new ones are fetched.
impl Intercept for Keys {
    fn name(&self) -> &'static str {
        "Keys"
    }

    fn read_after_attempt(
        &self,
        context: &FinalizerInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let refusal = context.response().filter(|response| matches!(response.status().as_u16(), 400 | 403));
        let body = String::from_utf8_lossy(refusal.and_then(|response| response.body().bytes()).unwrap_or_default());
        if REVOKED.iter().any(|code| body.contains(code)) {
            let state = &mut *self.state.lock();
            if let (Some(ended), Some((_, next))) = (state.ended.take(), &mut state.attempt) {
                *next = (*next).min(ended + PAUSE);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::{
        future::ready,
        sync::atomic::{AtomicU32, Ordering},
    };
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn keys_are_renewed_ahead_and_kept_while_that_fails() {
        let asked = Arc::new(AtomicU32::new(0));
        let count = asked.clone();
        let keys = Keys::new(move || {
            let end = UNIX_EPOCH + Duration::from_millis(clock::wall_ms()) + AHEAD * 3;
            let answer = match count.fetch_add(1, Ordering::Relaxed) {
                0 | 2 => Err(CredentialsError::not_loaded("the agent is away")),
                number => Ok(Credentials::new(number.to_string(), "secret", None, Some(end), "test")),
            };
            ready(answer).boxed()
        });
        let after = async |time| {
            sleep(time).await;
            keys.get().await.unwrap();
            sleep(PAUSE / 2).await;
            (keys.get().await.unwrap().access_key_id().to_owned(), asked.load(Ordering::Relaxed))
        };
        for first in join_all((0..9).map(|_| keys.get())).await {
            assert!(first.unwrap_err().contains("the agent is away"));
        }
        assert_eq!(after(PAUSE).await, ("1".to_owned(), 2));
        assert_eq!(after(AHEAD).await, ("1".to_owned(), 2));
        assert_eq!(after(AHEAD).await, ("1".to_owned(), 3));
        assert_eq!(after(AHEAD / 20).await, ("3".to_owned(), 4));
    }
}
