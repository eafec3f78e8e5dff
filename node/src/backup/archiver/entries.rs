//! Appends the committed log entries to the archive: once a second, or as soon as a client waits for them.

use super::{Archiver, seconds};
use crate::{
    backup::{
        format::{Content, LogName, OBJECT_BYTES},
        log::{LogReader, are_ticks, index},
        progress::OBJECT_COST,
        read, write,
    },
    storage::task::retry,
};
use flotilla_metadata::clock;
use flotilla_proto::wire::cluster::Entry;
use std::{convert::Infallible, sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, timeout};
use tracing::warn;

/// Pause between two looks at the log.
const PAUSE: Duration = Duration::from_secs(1);
/// Time after which entries are archived that only advance the replicated time. They show that the cluster is running.
pub(crate) const IDLE: Duration = Duration::from_secs(60);
/// Largest number of own objects that are remembered. Each inspection replaces them.
const KNOWN_OBJECTS_MAX: usize = 10_000;

pub(super) struct LogWriter<'a> {
    archiver: &'a Archiver,
    log: LogReader,
    written_at: Option<Instant>,
    /// The last object, if it has changes and no other object follows it yet.
    unsealed: Option<LogName>,
}

/// Consecutive entries for one object.
struct Batch {
    name: LogName,
    last_term: u64,
    has_changes: bool,
    content: Content,
}

impl Batch {
    fn starting_at(first: u64) -> Self {
        let name = LogName { first, last: first - 1, term_before: 0, wall_ms: 0 };
        Self { name, last_term: 0, has_changes: false, content: Content::default() }
    }

    fn push(&mut self, entry: &Entry) {
        let operations = read::operations(entry);
        self.name.last = index(entry);
        self.name.wall_ms = self.name.wall_ms.max(read::wall_ms(&operations));
        self.last_term = entry.log_id.map_or(0, |id| id.term);
        self.has_changes |= !are_ticks(&operations);
        self.content.push(entry);
    }

    fn is_full(&self) -> bool {
        self.content.length >= OBJECT_BYTES
    }
}

impl<'a> LogWriter<'a> {
    pub(super) fn new(archiver: &'a Archiver) -> Self {
        let log = LogReader::new(archiver.raft.clone(), archiver.place.clone(), archiver.destination.log_fallback());
        Self { archiver, log, written_at: None, unsealed: None }
    }

    pub(super) async fn follow(&mut self) -> Infallible {
        let Archiver { raft, destination, task, .. } = self.archiver;
        loop {
            let limit = destination.limit();
            retry!(task, self.catch_up());

            match raft.archived().filter(|_| destination.is_primary()) {
                Some(archived) => _ = timeout(PAUSE, archived.wanted()).await,
                None => _ = timeout(PAUSE, destination.wait_for_limit(limit.saturating_add(1))).await,
            }
        }
    }

    /// Writes the remaining changes. Ticks alone are not worth an object.
    pub(super) async fn finish(&mut self) -> anyhow::Result<()> {
        self.written_at = Some(Instant::now());
        while self.write_batch().await? {}
        self.seal().await
    }

    async fn catch_up(&mut self) -> anyhow::Result<()> {
        let archiver = self.archiver;
        if archiver.raft.fence().is_some() {
            return Ok(());
        }
        if archiver.task.is_failing() {
            archiver.probe().await?;
        }
        if archiver.progress().is_none() {
            archiver.find_end().await?;
        }

        while self.write_batch().await? {}
        if archiver.reach().is_some() {
            // Another leader may have archived the entries, or the last confirmation may have failed.
            archiver.confirm().await?;
            archiver.metrics.complete.set(seconds(clock::wall_ms()));
        }

        if self.written_at.is_some_and(|at| at.elapsed() >= PAUSE) {
            self.seal().await?;
        }
        Ok(())
    }

    /// Writes an object with the next entries. Returns true if there may be more.
    async fn write_batch(&mut self) -> anyhow::Result<bool> {
        let archiver = self.archiver;
        let Some(progress) = archiver.progress() else { return Ok(false) };
        let Some(mut batch) = self.read_batch(progress.last).await? else { return Ok(false) };

        let is_full = batch.is_full();
        let is_urgent = batch.has_changes || is_full || progress.last < archiver.flush_index.load(Ordering::SeqCst);
        if !is_urgent && self.written_at.is_some_and(|at| at.elapsed() < IDLE) {
            return Ok(false);
        }

        if batch.name.first == progress.last + 1 {
            batch.name.term_before = progress.last_term;
        } else {
            self.record_gap(progress.last + 1, batch.name.first - 1);
        }

        let cost = OBJECT_COST.max(batch.content.length as u64);
        self.write(batch.name, batch.content).await?;
        self.unsealed = batch.has_changes.then_some(batch.name);
        self.written_at = Some(Instant::now());
        archiver.advance(|progress| {
            progress.last = batch.name.last;
            progress.last_term = batch.last_term;
            progress.wall_ms = progress.wall_ms.max(batch.name.wall_ms);
            progress.log_cost += cost;
        });

        archiver.confirm().await?;
        Ok(is_full)
    }

    /// The next entries that may be archived. They begin later than right `after` that index if Raft has purged some.
    async fn read_batch(&mut self, after: u64) -> anyhow::Result<Option<Batch>> {
        let limit = self.archiver.destination.limit();
        let mut entries = self.log.after(after).await?;
        let Some(first) = entries.first().map(index).filter(|first| *first <= limit) else { return Ok(None) };

        let mut batch = Batch::starting_at(first);
        while entries.first().map(index) == Some(batch.name.last + 1) {
            entries.iter().take_while(|entry| index(entry) <= limit).for_each(|entry| batch.push(entry));
            if batch.is_full() || batch.name.last == limit {
                break;
            }
            entries = self.log.after(batch.name.last).await?;
        }
        Ok(Some(batch))
    }

    /// Gives up these entries, which makes a new snapshot due.
    fn record_gap(&self, first: u64, last: u64) {
        warn!("the archive lacks the log entries {first} to {last}: the blob store was away for too long");
        self.archiver.metrics.holes.inc();
        self.archiver.advance(|progress| {
            progress.last = last;
            progress.last_term = 0;
            progress.since = last + 1;
        });
    }

    /// Writes the last archived entry once more, as an object of its own. If the object with the last changes is deleted, a restore
    /// then finds a gap, and not just an earlier end.
    async fn seal(&mut self) -> anyhow::Result<()> {
        let Some(name) = self.unsealed.take() else { return Ok(()) };
        let Some(entry) = self.archiver.own_entry(name.last).await? else { return Ok(()) };

        let mut content = Content::default();
        content.push(&entry);
        self.write(LogName { first: name.last, term_before: 0, ..name }, content).await
    }

    async fn write(&self, name: LogName, content: Content) -> anyhow::Result<()> {
        let Archiver { raft, destination, place, known_objects, .. } = self.archiver;
        // The primary is checked afterwards instead: a cluster that has just taken it still reads these entries.
        if !destination.is_primary() {
            destination.ensure_ours(raft).await?;
        }

        let (pieces, sha256) = content.finish();
        let key = name.key(place, &sha256)?;
        if known_objects.lock().len() < KNOWN_OBJECTS_MAX {
            known_objects.lock().insert(key.clone());
        }
        write::object(&**destination.store(), key, pieces).await
    }
}
