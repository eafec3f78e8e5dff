//! Retries after temporary errors. Only for calls that can be repeated safely: reads, blob uploads that start again, and
//! manifest PUTs with the same content and reference.

use crate::Error;
use backon::{ExponentialBuilder, Retryable as _};
use http::StatusCode;
use std::{future::Future, time::Duration};

/// Number of attempts, and the pauses between them.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Total number of attempts, at least one.
    pub attempts: u32,
    /// Pause after the first failure. It doubles after each further one.
    pub pause: Duration,
    /// Longest pause, also for the `Retry-After` of a registry.
    pub pause_max: Duration,
}

impl Default for Policy {
    /// Five attempts within about four seconds, like Docker and ORAS.
    fn default() -> Self {
        Self { attempts: 5, pause: Duration::from_millis(250), pause_max: Duration::from_secs(10) }
    }
}

impl Policy {
    /// Repeats `call` until it succeeds, fails permanently, or all attempts are used. Returns the last result.
    pub async fn run<T, F, Fut>(&self, call: F) -> Result<T, Error>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let backoff = ExponentialBuilder::new()
            .with_min_delay(self.pause)
            .with_max_delay(self.pause_max)
            .with_max_times(self.attempts.saturating_sub(1) as usize);

        // `planned` is `None` after the last attempt, and a `Retry-After` must not add another one.
        let obey_retry_after = |error: &Error, planned: Option<Duration>| {
            let asked = error.refusal().and_then(|refusal| refusal.retry_after);
            planned.map(|planned| asked.unwrap_or(planned).min(self.pause_max))
        };
        call.retry(backoff).sleep(tokio::time::sleep).when(is_transient).adjust(obey_retry_after).await
    }
}

/// True for temporary errors: the same request may succeed later.
pub fn is_transient(error: &Error) -> bool {
    match error {
        Error::Connect { .. } | Error::Exchange { .. } => true,
        Error::Login { source, .. } => is_transient(source),
        Error::Refused(refusal) => matches!(
            refusal.status,
            StatusCode::REQUEST_TIMEOUT
                | StatusCode::TOO_MANY_REQUESTS
                | StatusCode::INTERNAL_SERVER_ERROR
                | StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT
        ),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Refusal;
    use http::{HeaderMap, Method};

    fn refused(status: StatusCode, retry_after: Option<Duration>) -> Error {
        let (path, headers) = ("/v2/".to_owned(), HeaderMap::new());
        let errors = Vec::new();
        Error::Refused(Box::new(Refusal { method: Method::GET, path, status, headers, errors, retry_after }))
    }

    const QUICK: Policy = Policy { attempts: 3, pause: Duration::ZERO, pause_max: Duration::ZERO };

    #[tokio::test]
    async fn transient_failures_are_retried_until_the_tries_are_spent() {
        let mut calls = 0;
        let result: Result<(), Error> = QUICK
            .run(|| {
                calls += 1;
                async { Err(refused(StatusCode::SERVICE_UNAVAILABLE, None)) }
            })
            .await;
        assert!(result.is_err());
        assert_eq!(calls, 3);
    }

    #[tokio::test]
    async fn a_final_refusal_is_not_retried() {
        let mut calls = 0;
        let result: Result<(), Error> = QUICK
            .run(|| {
                calls += 1;
                async { Err(refused(StatusCode::NOT_FOUND, None)) }
            })
            .await;
        assert_eq!(result.expect_err("refused").status(), Some(StatusCode::NOT_FOUND));
        assert_eq!(calls, 1);
    }

    /// The pauses in milliseconds between the attempts of a call that always fails.
    async fn pauses(policy: Policy, retry_after: Option<Duration>) -> Vec<u128> {
        let mut attempts = Vec::new();
        let call = || {
            attempts.push(tokio::time::Instant::now());
            async { Err::<(), _>(refused(StatusCode::SERVICE_UNAVAILABLE, retry_after)) }
        };
        policy.run(call).await.unwrap_err();
        attempts.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_double_and_retry_after_goes_first() {
        let patient = Policy { attempts: 9, ..Policy::default() };
        assert_eq!(pauses(patient, None).await, [250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000]);
        assert_eq!(pauses(Policy::default(), Some(Duration::from_secs(2))).await, [2_000; 4]);
        assert_eq!(pauses(Policy::default(), Some(Duration::from_secs(60))).await, [10_000; 4]);
    }
}
