//! Archives the log. The leader writes the committed entries once a second, or as soon as a client waits for them. Every node
//! writes the last ones when it stops, because all nodes of a cluster may stop at once.
//!
//! Only committed entries are archived. So several nodes can only write the same entries, and need no lock.

mod inspect;

use super::{
    format::{Content, LogName, OBJECT_BYTES, Object, Place, SnapshotName},
    metrics::Metrics,
    progress::{OBJECT_COST, Progress},
    read::{self, Archive, Ranges},
    restore::is_damage,
    write,
};
use crate::{
    blobstore::{BlobStore, Key},
    clock,
    metadata::MetadataStore as _,
    raft::RaftStore,
    stores::{marker::ensure_ours, roles::Stores},
};
use anyhow::Context;
use flotilla_proto::wire::{
    cluster::Entry,
    metadata::{self as meta, command::Kind},
};
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Pause between two looks at the log.
const PAUSE: Duration = Duration::from_secs(1);
/// Time after which entries are archived that only advance the replicated time. They show that the cluster is running.
pub(crate) const IDLE: Duration = Duration::from_secs(60);
/// Longest wait for a sign that a store that has failed is available again.
const PROBE: Duration = Duration::from_secs(3);
/// Time for which the archive may lag behind before that is a problem.
const LAG_MAX: Duration = Duration::from_secs(10);
/// Largest number of own objects that are remembered.
const KNOWN_MAX: usize = 10_000;
/// Time for the last entries when the node stops.
const LAST: Duration = Duration::from_secs(5);

/// Archives the metadata of a cluster.
pub struct Archiver {
    pub(super) raft: Arc<RaftStore>,
    pub(super) stores: Stores,
    /// The first of them.
    pub(super) store: Arc<dyn BlobStore>,
    /// True while clients that wait for the archive get no answer.
    is_held: AtomicBool,
    pub(super) place: Place,
    pub(super) window: Duration,
    pub(super) metrics: Metrics,
    progress: Mutex<Option<Progress>>,
    /// The last object that this node has written, if it has changes and no other object follows it yet.
    unsealed: Mutex<Option<LogName>>,
    /// Time at which the archive last had everything that it should have, and the reason why it has not since.
    safe: Mutex<(Instant, Option<String>)>,
    /// Objects of the log that this node has written, or compared with its own log.
    known: Mutex<BTreeSet<Key>>,
    /// Cancelled when this node will acknowledge no more changes.
    closing: CancellationToken,
    /// Cancelled when the last entries are archived.
    closed: CancellationToken,
}

impl Archiver {
    /// Archiver for the cluster of `raft`, which must have recorded the identity of `store`. `window` is `backup.window`.
    pub fn new(
        raft: Arc<RaftStore>,
        store: Arc<dyn BlobStore>,
        window: Duration,
        metrics: Metrics,
    ) -> anyhow::Result<Arc<Self>> {
        Self::of(raft, Stores::single(store), window, metrics)
    }

    pub(super) fn of(
        raft: Arc<RaftStore>,
        stores: Stores,
        window: Duration,
        metrics: Metrics,
    ) -> anyhow::Result<Arc<Self>> {
        let place = raft.view()?.places()?.into_iter().next().context("the blob store has no owner yet")?;
        let place = Place { cluster_id: place.0, incarnation: place.1 };
        let (progress, closing, closed) = (Mutex::default(), CancellationToken::new(), CancellationToken::new());
        Ok(Arc::new(Self {
            raft,
            store: stores.primary(),
            stores,
            is_held: AtomicBool::new(false),
            place,
            window,
            metrics,
            progress,
            unsealed: Mutex::default(),
            safe: Mutex::new((Instant::now(), None)),
            known: Mutex::default(),
            closing,
            closed,
        }))
    }

    /// Archives log entries until [`Archiver::close`].
    pub async fn run(self: Arc<Self>) {
        let (mut written, mut failure) = (None, None::<String>);
        while let Some(result) = self.closing.run_until_cancelled(self.pass(&mut written, failure.is_some())).await {
            let failed = result.err().map(|error| format!("{error:#}"));
            match (&failure, &failed) {
                // Another node may lead now.
                (Some(_), None) if self.progress().is_some() => info!("the archive is up to date again"),
                (_, None) => {}
                (old, Some(new)) => {
                    self.metrics.failures.inc();
                    if old.is_none() {
                        warn!("cannot archive the metadata in the blob store, will retry: {new}");
                    }
                }
            }
            {
                let mut safe = self.safe.lock();
                let is_safe = failed.is_none() && self.progress().is_none_or(|progress| progress.reach().is_some());
                *safe = (if is_safe { Instant::now() } else { safe.0 }, failed.clone());
            }
            failure = failed;
            let wanted = async {
                match self.raft.archived().filter(|_| failure.is_none()) {
                    Some(archived) => archived.wanted().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = sleep(PAUSE) => {}
                () = wanted => {}
                () = self.closing.cancelled() => {}
            }
        }
        match timeout(LAST, self.finish()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!("the archive may lack the last changes: {error:#}"),
            Err(_) => warn!("the archive may lack the last changes: the blob store is too slow"),
        }
        self.closed.cancel();
    }

    /// Archives the last log entries. Call it when this node will acknowledge no more changes, and before Raft stops.
    pub async fn close(&self) {
        self.closing.cancel();
        // The limit is for the case that `run` has failed.
        let _ = timeout(LAST + PAUSE, self.closed.cancelled()).await;
    }

    /// Keeps the clients that wait for the archive waiting, until the result is dropped.
    pub(crate) fn hold(&self) -> Held<'_> {
        self.is_held.store(true, Ordering::SeqCst);
        Held(self)
    }

    /// Reason why the registry could not be restored with all its changes now. Only the leader knows it.
    pub fn problem(&self) -> Option<String> {
        let (since, failure) = self.safe.lock().clone();
        let lacks_snapshot = self.progress().is_some_and(|progress| progress.reach().is_none());
        (since.elapsed() > LAG_MAX && self.raft.is_leader()).then(|| match failure {
            Some(failure) => format!("changes are not archived, and would be lost with the disks: {failure}"),
            None if lacks_snapshot => {
                "the archive cannot be restored until a new snapshot is written: see the log".to_owned()
            }
            None => "changes are not archived, and would be lost with the disks: the blob store is too slow".to_owned(),
        })
    }

    /// Writes an object with log entries.
    async fn write_log(&self, name: LogName, content: Content) -> anyhow::Result<()> {
        let (pieces, sha256) = content.finish();
        let key = name.key(&self.place, &sha256)?;
        {
            let mut known = self.known.lock();
            // Inspections replace the set, unless they fail.
            if known.len() < KNOWN_MAX {
                known.insert(key.clone());
            }
        }
        write::object(&*self.store, key, pieces).await
    }

    /// Content of the archive, if this node is the leader and has read it.
    pub(super) fn progress(&self) -> Option<Progress> {
        self.lock().clone().filter(|progress| progress.generation == self.stores.generation())
    }

    /// Changes what this node knows about the archive.
    pub(super) fn advance(&self, change: impl FnOnce(&mut Progress)) {
        if let Some(progress) = self.lock().as_mut() {
            change(progress);
        }
    }

    /// Answers the clients that wait for the archive. Fails if another cluster owns the store: a restored cluster first becomes the
    /// owner, and then reads this archive to its end. So it has everything that was archived before a successful check.
    pub(super) async fn confirm(&self) -> anyhow::Result<()> {
        let progress = self.progress();
        self.ensure_ours().await?;
        // After a switch of the stores, the entries have to be in the new one.
        let counts = |progress: &Progress| {
            !self.is_held.load(Ordering::SeqCst) && progress.generation == self.stores.generation()
        };
        if let (Some(reach), Some(archived)) = (progress.filter(counts).and_then(|it| it.reach()), self.raft.archived())
        {
            archived.reach(reach);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Progress>> {
        self.progress.lock()
    }

    /// Archives all committed entries, if this node is the leader. `written` is the time of the last object.
    async fn pass(&self, written: &mut Option<Instant>, is_failing: bool) -> anyhow::Result<()> {
        if !self.raft.is_leader() || self.raft.fence().is_some() {
            *self.lock() = None;
            return Ok(());
        }
        if is_failing {
            // A large request could hang for long after the store is back.
            self.probe().await?;
        }
        let term = self.raft.status().term;
        if self.progress().is_none_or(|progress| progress.term != term) {
            let progress = self.look(term, true).await?;
            *self.lock() = Some(progress);
        }
        while self.write_entries(written).await? {}
        let reach = self.progress().and_then(|progress| progress.reach());
        if let (Some(reach), Some(archived)) = (reach, self.raft.archived()) {
            // Another leader may have archived it, or the last check may have failed.
            if !archived.has(reach) {
                self.confirm().await?;
            }
            self.metrics.complete.set(seconds(clock::wall_ms()));
        }
        if written.is_some_and(|at| at.elapsed() >= PAUSE) {
            self.seal().await?;
        }
        Ok(())
    }

    /// Writes the last archived entry once more, as an object of its own. If the object with the last changes is deleted, a restore
    /// then finds a gap, and not just an earlier end.
    async fn seal(&self) -> anyhow::Result<()> {
        let Some(name) = self.unsealed.lock().take() else { return Ok(()) };
        let entry = self.raft.committed_after(name.last - 1).await?.into_iter().next();
        let Some(entry) = entry.filter(|entry| entry.log_id.is_some_and(|id| id.index == name.last)) else {
            return Ok(());
        };
        let mut content = Content::default();
        content.push(&entry);
        self.write_log(LogName { first: name.last, term_before: 0, ..name }, content).await
    }

    /// Fails soon if the store is away.
    pub(super) async fn probe(&self) -> anyhow::Result<()> {
        timeout(PROBE, self.store.read_marker()).await.context("the blob store does not answer")??;
        Ok(())
    }

    /// Reads what the archive has. Closes the fence if it has entries that the cluster has lost.
    async fn look(&self, term: u64, is_leader: bool) -> anyhow::Result<Progress> {
        let generation = self.stores.generation();
        let archive = Archive::open(&self.store, self.place.clone()).await?;
        if is_leader {
            self.ensure_has(archive.end().await?.map_or(0, |end| end.index)).await?;
        }
        let anew = || {
            let last = self.raft.status().applied_index;
            Progress { term, generation, last, last_term: 0, since: last + 1, snapshot: None, log_cost: 0 }
        };
        let Some(snapshot) = archive.snapshots.last() else { return Ok(anew()) };
        let before = archive.snapshots.iter().rev().nth(1).unwrap_or(snapshot);
        let (mut log, mut log_cost, mut newest) = (Ranges::default(), 0, None);
        let take = |name: LogName, object: Object| {
            log.add(&name);
            if name.last > snapshot.name.index {
                log_cost += object.length.max(OBJECT_COST);
                newest = Some((name, object));
            }
        };
        archive.each_log(before.name.index, take).await?;
        let mut last = log.end(snapshot.point()).index;
        let newest = newest.filter(|(name, _)| name.last == last).map(|(_, object)| object);
        let mut last_term = match self.check_end(last, Some(&snapshot.name), newest).await {
            Err(error) if is_damage(&error) => {
                warn!("{error:#}; the archive continues with a new snapshot");
                self.metrics.holes.inc();
                return Ok(anew());
            }
            checked => checked?,
        };
        let logged = log.end(before.point()).index;
        if last == snapshot.name.index && logged < last {
            // The last leader ended before it had archived the log up to its snapshot: continue there, so that no hole is left.
            (last, last_term) = (logged, 0);
        }
        self.metrics.snapshot.set(seconds(snapshot.name.wall_ms));
        let (since, snapshot) = (snapshot.name.index + 1, Some((snapshot.name.clone(), snapshot.bytes())));
        Ok(Progress { term, generation, last, last_term, since, snapshot, log_cost })
    }

    /// Compares the last archived entry with that of this node. It is at the end of `object`, or part of `snapshot`. Returns its
    /// term, or 0 if it is unknown.
    async fn check_end(
        &self,
        last: u64,
        snapshot: Option<&SnapshotName>,
        object: Option<Object>,
    ) -> anyhow::Result<u64> {
        let here = self.raft.committed_after(last.saturating_sub(1)).await?.into_iter().next();
        let here = here.filter(|entry| entry.log_id.is_some_and(|id| id.index == last));
        let term = here.as_ref().and_then(|entry| entry.log_id).map(|id| id.term);
        let archived_term = snapshot.filter(|snapshot| snapshot.index == last).map(|snapshot| snapshot.term);
        let is_lost = match (here, object) {
            (None, _) => false,
            (Some(here), Some(object)) => {
                let archived = read::messages(&*self.store, &object).await?;
                archived.last().is_some_and(|archived| *archived != here.encode_to_vec())
            }
            (Some(_), None) => archived_term.is_some() && term != archived_term,
        };
        if is_lost {
            return Err(self.diverged(last));
        }
        Ok(term.or(archived_term).unwrap_or(0))
    }

    /// Writes an object with the next entries. Returns true if there may be more. Entries without changes wait for [`IDLE`].
    async fn write_entries(&self, written: &mut Option<Instant>) -> anyhow::Result<bool> {
        let Some(progress) = self.progress() else { return Ok(false) };
        let mut entries = self.raft.committed_after(progress.last).await?;
        let Some(first) = entries.first().and_then(|entry| entry.log_id).map(|id| id.index) else { return Ok(false) };
        let (mut last, mut last_term, mut wall_ms, mut is_idle) = (first - 1, 0, 0, true);
        let mut content = Content::default();
        'pages: while !entries.is_empty() {
            for entry in std::mem::take(&mut entries) {
                // The next entries were purged in the meantime.
                let Some(id) = entry.log_id.filter(|id| id.index == last + 1) else { break 'pages };
                let operations = read::operations(&entry);
                wall_ms = wall_ms.max(read::wall_ms(&operations));
                is_idle &= are_ticks(&operations);
                (last, last_term) = (id.index, id.term);
                content.push(&entry);
            }
            if content.length < OBJECT_BYTES {
                entries = self.raft.committed_after(last).await?;
            }
        }
        if is_idle && written.is_some_and(|at| at.elapsed() < IDLE) {
            return Ok(false);
        }
        let is_hole = first > progress.last + 1;
        let term_before = if is_hole { 0 } else { progress.last_term };
        let length = content.length;
        let name = LogName { first, last, term_before, wall_ms };
        self.write_log(name, content).await?;
        *self.unsealed.lock() = (!is_idle).then_some(name);
        *written = Some(Instant::now());
        if is_hole {
            self.metrics.holes.inc();
            let (from, to) = (progress.last + 1, first - 1);
            warn!("the archive lacks the log entries {from} to {to}: the blob store was away for too long");
        }
        self.advance(|progress| {
            (progress.last, progress.last_term) = (last, last_term);
            progress.since = if is_hole { first } else { progress.since };
            progress.log_cost += OBJECT_COST.max(length as u64);
        });
        self.confirm().await?;
        Ok(length >= OBJECT_BYTES)
    }

    /// Fails if another cluster owns the store.
    pub(super) async fn ensure_ours(&self) -> anyhow::Result<()> {
        ensure_ours(&*self.raft, &*self.store).await
    }

    /// Archives the last entries that this node has applied. Another node may have been the leader until now.
    async fn finish(&self) -> anyhow::Result<()> {
        if self.raft.fence().is_some() {
            return Ok(());
        }
        self.ensure_ours().await?;
        if !self.raft.is_leader() || self.progress().is_none() {
            let progress = self.look(0, false).await?;
            *self.lock() = Some(progress);
        }
        self.inspect(false).await?;
        if self.progress().is_some_and(|progress| progress.reach().is_none()) {
            self.write_snapshot(None, &CancellationToken::new()).await?;
        }
        while self.write_entries(&mut Some(Instant::now())).await? {}
        self.seal().await
    }
}

/// Result of [`Archiver::hold`].
pub(crate) struct Held<'a>(&'a Archiver);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.is_held.store(false, Ordering::SeqCst);
    }
}

/// True for an entry that only advances the replicated time.
pub(crate) fn is_idle(entry: &Entry) -> bool {
    are_ticks(&read::operations(entry))
}

fn are_ticks(operations: &[meta::Operation]) -> bool {
    let is_tick = |it: &meta::Operation| matches!(it.command, Some(meta::Command { kind: Some(Kind::Tick(_)) }));
    !operations.is_empty() && operations.iter().all(is_tick)
}

/// Unix milliseconds as seconds, for metrics.
pub(super) fn seconds(ms: u64) -> i64 {
    i64::try_from(ms / 1_000).unwrap_or(i64::MAX)
}
