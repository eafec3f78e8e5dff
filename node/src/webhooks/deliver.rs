//! Delivers the events of the state to an endpoint: those of one repository in their order. Only the
//! leader does this. The state has a cursor for each endpoint, from which a new leader continues. So an event can arrive twice,
//! with the same ID.

use super::{Endpoint, RegistryUrl, Setup, envelope};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker};
use flotilla_metadata::{self as metadata, Terms};
use flotilla_proto::wire::metadata as wire;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{
    task::{JoinSet, yield_now},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// Number of repositories whose events take turns, unless `concurrency` is higher. So an event that is refused holds up no others.
const TURNS: usize = 8;
/// Maximum number of events that are remembered. If one event is refused again and again, this many later ones are still
/// delivered.
const REMEMBERED_MAX: usize = 256;
/// Number of events that are read at a time.
const PAGE: usize = 64;
/// The cursor is saved after this number of events, or after this time. A new leader may repeat events that came after it.
const UNSAVED_MAX: usize = 4;
const SAVE_INTERVAL: Duration = Duration::from_millis(50);
/// Longest wait for the last responses, and for a leader.
const LAST_WAIT: Duration = Duration::from_secs(2);

/// Worker for one endpoint.
pub(super) struct Deliveries {
    pub(super) setup: Setup,
    pub(super) registry_url: RegistryUrl,
    pub(super) endpoint: Arc<Endpoint>,
}

#[async_trait]
impl Worker for Deliveries {
    const NAME: &'static str = "webhooks";
    const IS_CONTINUOUS: bool = true;

    /// Runs until the endpoint has all events, or another node leads.
    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        if self.cursor()?.is_none() {
            return Ok(Report::default());
        }
        // A new leader may not have applied the last cursor of the leader before it.
        self.setup.metadata.barrier(Instant::now() + LAST_WAIT).await?;
        let Some(cursor) = self.cursor()? else { return Ok(Report::default()) };
        let (mut outbox, mut requests, mut saves) = (Outbox::new(cursor), JoinSet::new(), JoinSet::new());
        let (mut done, mut saved) = (0, Instant::now());
        while !stop.is_cancelled() && (self.setup.leads)() {
            let is_end = self.read(&mut outbox)?;
            while requests.len() < TURNS.max(self.endpoint.config.concurrency)
                && let Some((number, event)) = outbox.next()
            {
                let (endpoint, body) = (self.endpoint.clone(), self.body(&event));
                let metadata = self.setup.metadata.clone();
                let gap = move || metadata.view()?.event_gap(number - 1);
                requests.spawn(async move {
                    endpoint.deliver(body, || matches!(gap(), Ok(Some(_)))).await;
                    (number, event.repository)
                });
            }
            if requests.is_empty() {
                if is_end {
                    break;
                }
                // The endpoint ignores many events.
                yield_now().await;
                continue;
            }
            let is_due = outbox.unsaved >= UNSAVED_MAX || saved.elapsed() >= SAVE_INTERVAL;
            if outbox.unsaved > 0 && is_due && saves.is_empty() {
                saves.spawn(self.save(&mut outbox));
            }
            tokio::select! {
                Some(ended) = requests.join_next() => {
                    let (number, repository) = ended?;
                    outbox.delivered(number, &repository);
                    done += 1;
                }
                Some(ended) = saves.join_next() => {
                    ended??;
                    saved = Instant::now();
                }
                () = sleep(SAVE_INTERVAL) => {}
            }
        }
        // The next leader need not repeat the requests that end now.
        let last = async {
            while let Some(Ok((number, repository))) = requests.join_next().await {
                outbox.delivered(number, &repository);
                done += 1;
            }
        };
        let _ended = timeout(LAST_WAIT, last).await;
        while let Some(ended) = saves.join_next().await {
            ended??;
        }
        if outbox.unsaved > 0 {
            self.save(&mut outbox).await?;
        }
        Ok(Report { done, more: false })
    }
}

impl Deliveries {
    /// Time between two passes.
    pub(super) const INTERVAL: Duration = Duration::from_millis(100);

    /// Cursor of the endpoint; `None` if it has all events.
    fn cursor(&self) -> Result<Option<wire::Cursor>, metadata::Error> {
        let mut endpoints = self.setup.metadata.view()?.endpoints()?.into_iter();
        let found = endpoints.find(|endpoint| endpoint.name == self.endpoint.config.name);
        Ok(found.filter(|endpoint| endpoint.pending > 0).map(|endpoint| endpoint.cursor))
    }

    /// Reads the next events, if there is room for them. Returns true if there are no more.
    fn read(&self, outbox: &mut Outbox) -> Result<bool, metadata::Error> {
        let view = self.setup.metadata.view()?;
        // Before the check for room, so that lost events are reported while the receiver is down.
        if let Some(gap) = view.event_gap(outbox.read)? {
            let lost = gap.events.saturating_sub(outbox.delivered_until(gap.until));
            if lost > 0 {
                self.endpoint.lost(lost);
            }
            outbox.skip(gap.until);
        }
        if !outbox.has_room() {
            return Ok(false);
        }
        let events = view.events(outbox.read, PAGE)?;
        let is_end = events.len() < PAGE;
        for (number, event) in events {
            let class = envelope::class(&event);
            if class.is_some_and(|(action, media_type)| self.endpoint.config.wants(action, media_type)) {
                if outbox.add(number, event) {
                    self.endpoint.added.inc();
                }
            } else {
                outbox.skip(number);
            }
        }
        Ok(is_end)
    }

    fn body(&self, event: &wire::Event) -> Bytes {
        let node = event.request.as_ref().map_or(0, |request| request.node);
        let body = envelope::body(
            &self.registry_url.complete(event.clone()),
            &self.setup.references(event),
            (self.setup.source)(node),
        );
        body.expect("only events with a class are added").into()
    }

    /// Records the progress in the state.
    fn save(&self, outbox: &mut Outbox) -> impl Future<Output = Result<(), metadata::Error>> + Send + use<> {
        let (endpoint, cursor) = (self.endpoint.config.name.clone(), Some(outbox.cursor()));
        let cursors = vec![wire::EndpointCursor { endpoint, cursor }];
        outbox.unsaved = 0;
        let metadata = self.setup.metadata.clone();
        async move { metadata.change_with(wire::MoveCursors { cursors }, Terms::within(LAST_WAIT)).await.map(drop) }
    }
}

/// Events that an endpoint does not have yet, and the progress of their delivery.
struct Outbox {
    /// Number of the last event that was read.
    read: u64,
    /// Numbers of the events that were read, but not delivered.
    open: BTreeSet<u64>,
    /// Numbers of the events that were delivered, although an earlier one was not.
    also: BTreeSet<u64>,
    /// Events to send, by repository. A repository without events is there while its last one is being sent.
    waiting: HashMap<String, VecDeque<(u64, wire::Event)>>,
    /// Repositories whose next event can be sent now.
    ready: VecDeque<String>,
    /// Number of events since the cursor was saved.
    unsaved: usize,
}

impl Outbox {
    fn new(cursor: wire::Cursor) -> Self {
        Self {
            read: cursor.until,
            open: BTreeSet::new(),
            also: cursor.also.into_iter().collect(),
            waiting: HashMap::new(),
            ready: VecDeque::new(),
            unsaved: 0,
        }
    }

    /// True if more events can be read.
    fn has_room(&self) -> bool {
        self.open.is_empty() || self.open.len() + self.also.len() < REMEMBERED_MAX
    }

    /// Adds the next event. Returns false if it was already delivered.
    fn add(&mut self, number: u64, event: wire::Event) -> bool {
        self.read = number;
        if self.also.contains(&number) {
            return false;
        }
        self.open.insert(number);
        let queue = self.waiting.entry(event.repository.clone()).or_insert_with(|| {
            self.ready.push_back(event.repository.clone());
            VecDeque::new()
        });
        queue.push_back((number, event));
        true
    }

    /// Skips all events up to `until`, which the endpoint does not get. The cursor only moves if no earlier event is open.
    fn skip(&mut self, until: u64) {
        self.read = until;
        self.unsaved += usize::from(self.open.is_empty());
    }

    /// Number of the events up to `until` that were delivered, but not read. A former leader delivered them.
    fn delivered_until(&self, until: u64) -> u64 {
        self.also.range(self.read.saturating_add(1)..).take_while(|number| **number <= until).count() as u64
    }

    /// Next event to send.
    fn next(&mut self) -> Option<(u64, wire::Event)> {
        let repository = self.ready.pop_front()?;
        self.waiting.get_mut(&repository)?.pop_front()
    }

    fn delivered(&mut self, number: u64, repository: &str) {
        self.open.remove(&number);
        self.also.insert(number);
        self.unsaved += 1;
        if self.waiting.get(repository).is_some_and(|queue| !queue.is_empty()) {
            self.ready.push_back(repository.to_owned());
        } else {
            self.waiting.remove(repository);
        }
    }

    /// Cursor to save.
    fn cursor(&mut self) -> wire::Cursor {
        let until = self.open.first().map_or(self.read, |first| first - 1);
        self.also = self.also.split_off(&(until + 1));
        wire::Cursor { until, also: self.also.iter().copied().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(repository: &str) -> wire::Event {
        wire::Event { repository: repository.to_owned(), ..wire::Event::default() }
    }

    #[test]
    fn events_of_a_repository_are_sent_one_after_the_other() {
        let mut outbox = Outbox::new(wire::Cursor { until: 10, also: vec![12] });
        for (number, repository) in [(11, "a"), (12, "a"), (13, "a"), (14, "b"), (15, "a")] {
            assert_eq!(outbox.add(number, event(repository)), number != 12);
        }
        let next = |outbox: &mut Outbox| outbox.next().map(|(number, event)| (number, event.repository));
        assert_eq!(next(&mut outbox), Some((11, "a".to_owned())));
        assert_eq!(next(&mut outbox), Some((14, "b".to_owned())));
        assert_eq!(next(&mut outbox), None);
        outbox.delivered(14, "b");
        assert_eq!((next(&mut outbox), outbox.cursor()), (None, wire::Cursor { until: 10, also: vec![12, 14] }));
        outbox.delivered(11, "a");
        assert_eq!(outbox.cursor(), wire::Cursor { until: 12, also: vec![14] });
        assert_eq!(next(&mut outbox), Some((13, "a".to_owned())));
        outbox.delivered(13, "a");
        assert_eq!(next(&mut outbox), Some((15, "a".to_owned())));
        outbox.add(16, event("b"));
        assert_eq!(next(&mut outbox), Some((16, "b".to_owned())));
        outbox.delivered(15, "a");
        outbox.delivered(16, "b");
        outbox.skip(20);
        assert_eq!((outbox.cursor(), next(&mut outbox)), (wire::Cursor { until: 20, also: Vec::new() }, None));
        assert!(outbox.waiting.is_empty() && outbox.open.is_empty() && outbox.also.is_empty());
    }

    #[test]
    fn the_cursor_passes_skipped_events_after_the_open_one_before_them() {
        let mut outbox = Outbox::new(wire::Cursor { until: 0, also: vec![2, 9] });
        outbox.add(1, event("a"));
        assert_eq!((outbox.delivered_until(8), outbox.delivered_until(9)), (1, 2));
        outbox.skip(8);
        assert_eq!((outbox.unsaved, outbox.cursor().until), (0, 0), "nothing to save");
        assert!(outbox.next().is_some());
        outbox.delivered(1, "a");
        assert_eq!((outbox.unsaved, outbox.cursor()), (1, wire::Cursor { until: 8, also: vec![9] }));
    }

    #[test]
    fn an_event_that_is_refused_for_ever_does_not_fill_the_memory() {
        let mut outbox = Outbox::new(wire::Cursor::default());
        let mut number = 0;
        while outbox.has_room() {
            number += 1;
            outbox.add(number, event(&number.to_string()));
            assert!(outbox.next().is_some());
            if number > 1 {
                outbox.delivered(number, &number.to_string());
            }
        }
        assert_eq!(number as usize, REMEMBERED_MAX);
        // The next leader starts with the same cursor.
        let cursor = outbox.cursor();
        assert_eq!((cursor.until, cursor.also.len()), (0, REMEMBERED_MAX - 1));
        assert!(Outbox::new(cursor).has_room());
    }
}
