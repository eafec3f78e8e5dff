//! Sends the events of all namespaces from the leader. Each webhook has its own task and its own pauses, so a receiver that is
//! slow or away holds up only its own events. A new leader continues at the stored cursor, and may repeat some.

use super::{
    harbor,
    request::{Notifier, Receiver, has_lost_secrets},
    words,
};
use crate::auth::{Access, suspension};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker};
use flotilla_client::words::count;
use flotilla_metadata::{self as metadata, MetadataStore, clock};
use flotilla_proto::{
    metadata::{ACTIVITY_MAX, DELIVERIES_MAX, HOUR_MS},
    wire::metadata as wire,
};
use futures_util::FutureExt as _;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// Maximum number of webhooks that send at once. Those whose last attempt has failed get half of the places.
const SENDING_MAX: usize = 512;
/// Number of events that one task reads.
const PAGE: u64 = 100;
/// First pause after a failure, and the longest. It doubles in between.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// An event that is older than this is not sent any more.
const AGE_MAX_MS: u64 = 24 * HOUR_MS;

pub(crate) struct Dispatcher {
    metadata: Arc<dyn MetadataStore>,
    access: Arc<Access>,
    notifier: Arc<Notifier>,
    /// Each returns the id of its webhook.
    tasks: JoinSet<(Bytes, Outcome)>,
    /// The webhooks that have events to send, by their ids.
    busy: HashMap<Bytes, Attempts>,
    /// The state when all webhooks were read last.
    seen: Option<Progress>,
}

/// Counters of the changes that can give a webhook something to send.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Progress {
    events: u64,
    policy_version: u64,
}

#[derive(Clone, Copy)]
struct Attempts {
    /// `None` while its task runs.
    next: Option<Instant>,
    /// Zero unless the last one has failed.
    pause: Duration,
}

/// The end of a task.
#[derive(Clone, Copy)]
enum Outcome {
    Done,
    /// An event must be sent again. `has_progressed` is true if the receiver has accepted others before it.
    Failed {
        has_progressed: bool,
        retry_after: Option<Duration>,
    },
}

impl Outcome {
    const STUCK: Self = Self::Failed { has_progressed: false, retry_after: None };

    fn next_pause(self, last_pause: Duration) -> Duration {
        let Self::Failed { has_progressed, retry_after } = self else { return Duration::ZERO };

        // Each attempt is recorded in the log. So without progress, a short `Retry-After` does not end the backoff.
        let backoff = if has_progressed { PAUSE } else { (last_pause * 2).clamp(PAUSE, PAUSE_MAX) };
        backoff.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))
    }
}

/// A webhook that has events to send.
struct Job {
    namespace: String,
    name: String,
    target: wire::WebhookTarget,
    cursor: u64,
}

impl Dispatcher {
    pub(crate) const INTERVAL: Duration = Duration::from_millis(500);

    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, access: Arc<Access>, notifier: Arc<Notifier>) -> Self {
        Self { metadata, access, notifier, tasks: JoinSet::new(), busy: HashMap::new(), seen: None }
    }

    fn collect_results(&mut self) -> anyhow::Result<()> {
        while let Some(ended) = self.tasks.try_join_next() {
            let (id, outcome) = ended.inspect_err(|_| self.busy.clear())?;
            if let Some(attempts) = self.busy.get_mut(&id) {
                attempts.pause = outcome.next_pause(attempts.pause);
                attempts.next = Some(Instant::now() + attempts.pause);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Worker for Dispatcher {
    const NAME: &'static str = "namespace_webhooks";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        self.collect_results()?;
        let view = self.metadata.view()?;
        let cluster = view.cluster()?;
        let totals = cluster.namespaces.unwrap_or_default();
        let progress =
            Progress { events: totals.events, policy_version: cluster.access.unwrap_or_default().policy_version };
        let now = Instant::now();
        let is_due = |attempts: &Attempts| attempts.next.is_some_and(|next| next <= now);
        if totals.webhooks == 0 || self.seen == Some(progress) && !self.busy.values().any(is_due) {
            return Ok(Report::default());
        }

        let with_events = spawn_blocking(move || jobs(&view)).await??;
        let mut jobs = Vec::new();
        for job in with_events {
            if !self.access.pauses_webhooks_of(&job.target.added_by).await? {
                jobs.push(job);
            }
        }
        self.seen = Some(progress);
        let before = std::mem::take(&mut self.busy);
        let attempts_of = |job: &Job| {
            before.get(&job.target.id).copied().unwrap_or(Attempts { next: Some(now), pause: Duration::ZERO })
        };
        jobs.sort_by_key(|job| attempts_of(job).next);
        self.busy.extend(
            before.iter().filter(|(_, attempts)| attempts.next.is_none()).map(|(id, attempts)| (id.clone(), *attempts)),
        );
        let mut report = Report::default();
        for job in jobs {
            let id = job.target.id.clone();
            let attempts = self.busy.entry(id.clone()).or_insert(attempts_of(&job));
            let places = if attempts.pause.is_zero() { SENDING_MAX } else { SENDING_MAX / 2 };
            if is_due(attempts) && self.tasks.len() < places {
                attempts.next = None;
                self.tasks.spawn(
                    job.run(self.metadata.clone(), self.notifier.clone())
                        .map(|outcome| (id, outcome.unwrap_or(Outcome::STUCK))),
                );
                report.done += 1;
            }
        }
        Ok(report)
    }
}

fn jobs(view: &metadata::View) -> Result<Vec<Job>, metadata::Error> {
    let mut jobs = Vec::new();
    for (namespace, name, wire::Webhook { target, cursor, .. }) in view.webhooks(None)? {
        if let Some(target) = target.filter(|target| !has_lost_secrets(target))
            && cursor < view.last_activity(&namespace)?
        {
            jobs.push(Job { namespace, name, target, cursor });
        }
    }
    if jobs.is_empty() {
        return Ok(jobs);
    }

    // The cursors of a suspended namespace stay, so owners who return miss nothing.
    let suspensions = view.policy()?.unwrap_or_default().suspensions;
    let mut active = Vec::new();
    for job in jobs {
        if suspension::find(&suspensions, &job.namespace, &view.document(&job.namespace)?).is_none() {
            active.push(job);
        }
    }
    Ok(active)
}

impl Job {
    /// Sends the next events in their order, and records that.
    async fn run(self, metadata: Arc<dyn MetadataStore>, notifier: Arc<Notifier>) -> Result<Outcome, metadata::Error> {
        let Self { namespace, name, target, cursor: before } = self;
        let view = metadata.view()?;
        // The namespace may have changed hands since this job was listed.
        let present = view.webhook(&namespace, &name)?.and_then(|webhook| webhook.target);
        if present.is_none_or(|present| present.id != target.id) || suspension::explain(&view, &namespace)?.is_some() {
            return Ok(Outcome::Done);
        }

        let mut cursor = before.max(view.last_activity(&namespace)?.saturating_sub(ACTIVITY_MAX));
        let mut events = view.activity(&namespace, cursor + PAGE, PAGE as usize)?;
        events.retain(|(number, _)| *number > cursor);
        let mono = view.mono()?;
        drop(view);

        let mut lost = cursor - before;
        let mut deliveries = Vec::new();
        let mut outcome = Outcome::Done;
        while deliveries.len() < DELIVERIES_MAX
            && let Some((number, event)) = events.pop()
        {
            let is_wanted = target.events.is_empty() || target.events.iter().any(|class| class == words::class(&event));
            let is_too_old = event.at_mono + AGE_MAX_MS < mono;
            let wanted = match target.harbor_format {
                _ if !is_wanted => None,
                Some(_) => harbor::select(event, events.last().map(|(_, next)| next)),
                None => Some(event),
            };
            if wanted.is_some() && is_too_old {
                lost += 1;
            } else if let Some(event) = wanted {
                let receiver = Receiver { namespace: &namespace, name: &name, target: &target };
                let sent = notifier.send(metadata.view()?, receiver, event).await?;
                deliveries.push(sent.record);
                if !sent.is_final {
                    let has_progressed = deliveries.iter().any(|delivery| delivery.accepted);
                    outcome = Outcome::Failed { has_progressed, retry_after: sent.retry_after };
                    break;
                }
            }
            cursor = number;
        }
        if lost > 0 {
            deliveries.push(wire::Delivery {
                at_wall: clock::wall_ms(),
                event: count(lost, "event"),
                accepted: false,
                result: "dropped, because the receiver was away for too long".to_owned(),
            });
        }
        metadata.change(wire::RecordDeliveries { namespace, name, id: target.id, cursor, deliveries }).await?;
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_grows_only_without_progress_and_lasts_as_long_as_the_receiver_asks() {
        for (has_progressed, retry_after, expected) in [
            (false, None, 16),
            (true, None, 1),
            (true, Some(30), 30),
            (false, Some(0), 16),
            (false, Some(u64::MAX), 3_600),
        ] {
            let outcome = Outcome::Failed { has_progressed, retry_after: retry_after.map(Duration::from_secs) };
            assert_eq!(outcome.next_pause(Duration::from_secs(8)), Duration::from_secs(expected));
        }
    }
}
