//! An endpoint of the section `notifications`: sends one event at a time, again and again until the receiver accepts it.

use super::{
    metrics::{Metrics, Outcome},
    sender::{Message, Redirects, Sender},
};
use anyhow::Context;
use bytes::Bytes;
use flotilla_base::{backoff::Backoff, config, telemetry::Throttle};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};
use tracing::{error, info, warn};

/// Pause after the first failure of an event. It doubles after each further one, up to `backoff`.
const PAUSE: Duration = Duration::from_millis(100);
/// Headers that the client sets itself. As in registry:2, those of the configuration have no effect.
const OWN_HEADERS: [HeaderName; 5] =
    [header::HOST, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::TRAILER, header::CONNECTION];

/// An endpoint. All deliveries to it share the count of failures.
pub(crate) struct Endpoint {
    pub(super) config: config::Endpoint,
    pub(super) metrics: Metrics,
    /// Counts new events.
    pub(super) added: Counter,
    sender: Sender,
    headers: HeaderMap,
    failures: Mutex<Failures>,
    /// Time of the last message about lost events.
    reported: Throttle,
    /// Time of the last message about a wrong URL.
    moved: Throttle,
    /// While the endpoint fails, there is only one attempt at a time.
    turn: Semaphore,
    /// Limits the requests at the same time, for changes and pulls together.
    places: Semaphore,
}

/// Failures since the last success.
#[derive(Default)]
struct Failures {
    count: u32,
    last: Option<Instant>,
    /// Cause of the last one.
    reason: String,
}

impl Endpoint {
    pub(super) fn new(config: config::Endpoint, sender: Sender, metrics: Metrics) -> anyhow::Result<Arc<Self>> {
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            let (name, value) = (HeaderName::try_from(name.as_str()), HeaderValue::try_from(value.as_str()));
            let (name, value) = (name.context("headers")?, value.context("headers")?);
            if !OWN_HEADERS.contains(&name) {
                headers.append(name, value);
            }
        }
        let (failures, reported, turn) = (Mutex::default(), Throttle::default(), Semaphore::new(1));
        Ok(Arc::new(Self {
            added: metrics.added(&config.name),
            places: Semaphore::new(config.concurrency),
            config,
            metrics,
            sender,
            headers,
            failures,
            reported,
            moved: Throttle::default(),
            turn,
        }))
    }

    /// Sends an event until the receiver accepts it, or until it `is_expired`: otherwise one event could hold up all others forever.
    pub(crate) async fn deliver(&self, body: Bytes, is_expired: impl Fn() -> bool) {
        let mut backoff = Backoff::new(PAUSE, self.config.backoff);
        while !self.attempt(body.clone()).await {
            if is_expired() {
                return self.lost(1);
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Reports events that the endpoint does not get, because it did not accept them in time.
    pub(super) fn lost(&self, events: u64) {
        let (name, lost) = (&self.config.name, self.metrics.dropped(&self.config.name));
        lost.inc_by(events);
        if self.reported.allows() {
            error!(
                lost = lost.get(),
                "notifications: endpoint {name} loses events: it did not accept them within the limits in `events`"
            );
        }
    }

    /// Sends an event once. Returns true if the receiver has accepted it.
    async fn attempt(&self, body: Bytes) -> bool {
        let _place = self.places.acquire().await;
        let _turn = if self.rest().is_some() { self.turn.acquire().await.ok() } else { None };
        // The attempt before this one may have succeeded.
        if let Some(rest) = self.rest() {
            sleep(rest).await;
        }
        let config::Endpoint { name, url, media_type, timeout, .. } = &self.config;
        let message = Message {
            url: url.clone(),
            media_type,
            secret_headers: &self.headers,
            body,
            timeout: *timeout,
            redirects: Redirects::All,
        };
        let (outcome, failure) = match self.sender.send(message).await {
            Ok(response) => {
                let status = response.status;
                self.metrics.answered(name, status);
                // Status 302 and 303 can follow a request that has had its effect.
                if response.has_moved {
                    self.moved.warn(|| {
                        format!("notifications: endpoint {name} has moved, and gets no events: correct its URL")
                    });
                }
                // As in registry:2.
                let is_accepted = status.is_success() || status.is_redirection();
                let failure = (!is_accepted).then(|| format!("status {status}"));
                (if is_accepted { Outcome::Success } else { Outcome::Failure }, failure)
            }
            Err(error) => (Outcome::Error, Some(format!("{:#}", anyhow::Error::new(error)))),
        };
        self.metrics.sent(name, outcome);
        self.note(failure.as_deref());
        failure.is_none()
    }

    /// The problem of an endpoint that keeps failing. It also ends when this node stops trying, because another one leads.
    pub(super) fn problem(&self) -> Option<String> {
        let config::Endpoint { name, threshold, backoff, timeout, .. } = &self.config;
        let failures = self.failures();
        let is_trying = failures.last?.elapsed() < backoff.saturating_add(*timeout).saturating_mul(3);
        (is_trying && failures.count >= *threshold)
            .then(|| format!("the webhook endpoint {name} is not accepting events: {}", failures.reason))
    }

    /// Time until the next attempt; `None` unless the endpoint has failed `threshold` times in a row.
    fn rest(&self) -> Option<Duration> {
        let failures = self.failures();
        let last = failures.last.filter(|_| failures.count >= self.config.threshold)?;
        Some(self.config.backoff.saturating_sub(last.elapsed()))
    }

    /// Counts a failure, or ends the count if there was none. The log has neither the URL nor the headers: both can be secret.
    fn note(&self, failure: Option<&str>) {
        let (mut failures, name, threshold) = (self.failures(), &self.config.name, self.config.threshold);
        let Some(reason) = failure else {
            if failures.count >= threshold {
                info!("notifications: endpoint {name} accepts events again");
            }
            *failures = Failures::default();
            return;
        };
        *failures =
            Failures { count: failures.count.saturating_add(1), last: Some(Instant::now()), reason: reason.to_owned() };
        if failures.count == threshold {
            warn!(
                "notifications: endpoint {name} failed {threshold} times in a row: {reason}. Its events are kept and \
                 sent again, up to the limits in `events`"
            );
        }
    }

    fn failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock()
    }
}
