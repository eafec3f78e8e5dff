//! The pause that a provider asks for with status 429. Only reviews wait for its end; a sign-in has a person waiting.

use flotilla_client::{error::retry_after, http::Answer};
use flotilla_metadata::clock;
use http::{HeaderName, StatusCode, header};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Okta's header, with the end of the present window in Unix seconds.
const RESET: HeaderName = HeaderName::from_static("x-rate-limit-reset");
const PAUSE_MIN: Duration = Duration::from_secs(1);

pub(in crate::auth::sso) struct RateLimit {
    /// The interval of the reviews, and so the longest pause.
    interval: Duration,
    paused_until: Mutex<Instant>,
}

impl RateLimit {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, paused_until: Mutex::new(Instant::now()) }
    }

    pub(super) fn note(&self, answer: &Answer) {
        if answer.status != StatusCode::TOO_MANY_REQUESTS {
            return;
        }
        let until_reset = || {
            let reset = Duration::from_secs(answer.text(&RESET)?.parse().ok()?);
            Some(reset.saturating_sub(Duration::from_millis(clock::wall_ms())))
        };
        let stated = answer.text(&header::RETRY_AFTER).and_then(retry_after).or_else(until_reset);
        let pause = stated.unwrap_or(self.interval / 10).min(self.interval).max(PAUSE_MIN);

        let mut paused_until = self.paused_until.lock();
        *paused_until = (*paused_until).max(Instant::now() + pause);
    }

    pub(in crate::auth::sso) fn is_paused(&self) -> bool {
        *self.paused_until.lock() > Instant::now()
    }

    pub(in crate::auth::sso) async fn wait(&self) {
        while self.is_paused() {
            let until = *self.paused_until.lock();
            sleep_until(until).await;
        }
    }
}
