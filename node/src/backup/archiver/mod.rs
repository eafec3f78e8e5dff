//! Keeps the archive in one store restorable. The leader runs an archiver for each store (`destination`).
//!
//! It finds where the archive ends (`inspect`), appends the committed `entries`, and writes `snapshots`. If objects of the archive
//! vanish, a new snapshot makes it restorable again. Only committed entries are archived, so two nodes can only write the same
//! ones, and need no lock.

mod destination;
mod entries;
mod inspect;
mod snapshots;

pub(crate) use destination::Destination;
pub(crate) use entries::IDLE;
pub(super) use snapshots::Snapshots;

use super::{format::Place, log, metrics::Metrics, progress::Progress};
use crate::storage::{
    roles::Stores,
    task::{FAILING_MAX, Task},
};
use anyhow::Context as _;
use entries::LogWriter;
use flotilla_blobstore::Key;
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::RaftStore;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Time between two measurements of the lag.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for a sign that a store that has failed is available again.
const PROBE_WAIT: Duration = Duration::from_secs(3);
/// Time for the last entries when the node stops.
const FINISH_WAIT: Duration = Duration::from_secs(5);

/// Archives the metadata of a cluster.
pub(crate) struct Archiver {
    pub(super) raft: Arc<RaftStore>,
    pub(super) destination: Destination,
    pub(super) place: Place,
    /// Time for which moments stay restorable. Snapshots are at most this far apart.
    pub(super) window: Duration,
    pub(super) metrics: Metrics,
    task: Task,
    /// `None` until this node leads, and has looked at the archive.
    progress: watch::Sender<Option<Progress>>,
    /// `None` unless this node leads.
    lag: Mutex<Option<Lag>>,
    /// True while clients that wait for the archive get no answer.
    is_held: AtomicBool,
    /// Entries up to this index do not wait for [`IDLE`].
    flush_index: AtomicU64,
    /// Objects of the log that this node has written, or compared with its own log.
    known_objects: Mutex<BTreeSet<Key>>,
    /// Cancelled when this node will acknowledge no more changes.
    closing: CancellationToken,
    /// Cancelled when the last entries are archived.
    closed: CancellationToken,
}

/// The last measurement of [`log::lag`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lag {
    Known(Duration),
    /// Since this time, no moment is known to be restorable.
    UnknownSince(Instant),
}

impl Archiver {
    /// Archiver for the cluster of `raft`, which must have recorded the identity of the first store. `window` is `backup.window`.
    pub(super) fn new(
        raft: Arc<RaftStore>,
        stores: Stores,
        window: Duration,
        metrics: Metrics,
    ) -> anyhow::Result<Arc<Self>> {
        let task = Task::new(&raft, "backup_log", "cannot back up the metadata to the blob store")
            .counting_in(metrics.failures.clone());
        Self::for_destination(raft, Destination::Primary(stores), window, metrics, task)
    }

    pub(crate) fn for_destination(
        raft: Arc<RaftStore>,
        destination: Destination,
        window: Duration,
        metrics: Metrics,
        task: Task,
    ) -> anyhow::Result<Arc<Self>> {
        let (cluster_id, incarnation) =
            raft.view()?.places()?.into_iter().next().context("the blob store has no owner yet")?;
        Ok(Arc::new(Self {
            raft,
            destination,
            place: Place { cluster_id, incarnation },
            window,
            metrics,
            task,
            progress: watch::Sender::default(),
            lag: Mutex::default(),
            is_held: AtomicBool::new(false),
            flush_index: AtomicU64::new(0),
            known_objects: Mutex::default(),
            closing: CancellationToken::new(),
            closed: CancellationToken::new(),
        }))
    }

    /// Archives log entries whenever this node leads, until [`Archiver::close`].
    pub(crate) async fn run(self: Arc<Self>) {
        let mut writer = LogWriter::new(&self);
        let lead = async {
            loop {
                let term = self.raft.wait_until(|cluster| cluster.is_leader).await.term;
                tokio::select! {
                    _ = self.raft.wait_until(|cluster| !cluster.leads_in(term)) => {}
                    never = writer.follow() => match never {},
                    never = self.measure_lag() => match never {},
                }
                self.progress.send_replace(None);
                *self.lag.lock() = None;
                self.task.stand_by();
            }
        };
        self.closing.run_until_cancelled(lead).await;

        match timeout(FINISH_WAIT, self.finish(writer)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!("the archive may lack the last changes: {error:#}"),
            Err(_) => warn!("the archive may lack the last changes: the blob store is too slow"),
        }
        self.closed.cancel();
    }

    /// Archives log entries for a caller that watches the leadership itself. Returns when the archive is no longer restorable.
    pub(crate) async fn follow_while_restorable(&self) {
        let mut writer = LogWriter::new(self);
        tokio::select! {
            biased;
            () = self.wait_for_reach(|reach| reach.is_none()) => {}
            never = writer.follow() => match never {},
            never = self.measure_lag() => match never {},
        }
    }

    /// Archives the last log entries. Call it when this node will acknowledge no more changes, and before Raft stops.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        // The limit is for the case that `run` has failed.
        _ = timeout(FINISH_WAIT + Duration::from_secs(1), self.closed.cancelled()).await;
    }

    /// Waits until the archive has all entries that are committed now.
    pub(crate) async fn flush(&self) -> anyhow::Result<()> {
        self.raft.catch_up().await?;
        let index = self.raft.applied_index();
        self.flush_index.store(index, Ordering::SeqCst);
        self.wait_for_reach(|reach| reach >= Some(index)).await;
        Ok(())
    }

    /// Keeps the clients that wait for the archive waiting, until the result is dropped.
    pub(crate) fn hold(&self) -> Held<'_> {
        self.is_held.store(true, Ordering::SeqCst);
        Held(self)
    }

    /// Reason why the registry could not be restored with all its changes now. Only the leader knows it.
    pub(crate) fn problem(&self) -> Option<String> {
        // Its author was told to watch for this problem, so it must appear at once.
        let lacks_revocation =
            self.destination.is_primary() && self.raft.archived().is_some_and(|it| it.lacks_revocation());
        let is_behind = match self.lag()? {
            _ if lacks_revocation => true,
            Lag::Known(lag) => lag > FAILING_MAX,
            Lag::UnknownSince(since) => since.elapsed() > FAILING_MAX,
        };
        let lacks_snapshot = self.progress().is_some_and(|progress| progress.reach().is_none());

        let cause = match self.task.cause_after(if is_behind { Duration::ZERO } else { FAILING_MAX }) {
            Some(cause) => cause,
            None if !is_behind => return None,
            None if lacks_snapshot => {
                return Some(
                    "the metadata backup cannot be restored until a new snapshot is written: see the log".to_owned(),
                );
            }
            None => "the blob store is too slow".to_owned(),
        };
        Some(format!("metadata changes are not being backed up, and would be lost if the disks fail: {cause}"))
    }

    pub(crate) fn lag(&self) -> Option<Lag> {
        *self.lag.lock()
    }

    /// Content of the archive, if this node is the leader and has read it.
    pub(crate) fn progress(&self) -> Option<Progress> {
        let progress = self.progress.borrow().clone();
        progress.filter(|progress| progress.generation == self.destination.generation())
    }

    /// Index of the last entry that can be restored.
    pub(crate) fn reach(&self) -> Option<u64> {
        self.progress()?.reach()
    }

    async fn wait_for_reach(&self, condition: impl Fn(Option<u64>) -> bool) {
        _ = self.progress.subscribe().wait_for(|progress| condition(progress.as_ref().and_then(Progress::reach))).await;
    }

    /// Changes what this node knows about the archive.
    fn advance(&self, change: impl FnOnce(&mut Progress)) {
        self.progress.send_if_modified(|progress| progress.as_mut().map(change).is_some());
    }

    /// Runs beside the writer, so that the lag also grows while a request hangs.
    async fn measure_lag(&self) -> Infallible {
        let mut known_at = Instant::now();
        loop {
            sleep(LAG_INTERVAL).await;
            let lag = match self.progress().and_then(|progress| progress.restorable()) {
                Some(restorable) => log::lag(&self.raft, restorable).await.ok(),
                None => None,
            };
            if lag.is_some() {
                known_at = Instant::now();
            }
            *self.lag.lock() = Some(lag.map_or(Lag::UnknownSince(known_at), Lag::Known));
        }
    }

    /// Answers the clients that wait for the archive of the primary. Fails if another cluster owns the store: a restored cluster
    /// first becomes the owner, and then reads this archive to its end. So it has everything from before a successful check.
    async fn confirm(&self) -> anyhow::Result<()> {
        let Some(archived) = self.raft.archived().filter(|_| self.destination.is_primary()) else { return Ok(()) };
        let Some(progress) = self.progress() else { return Ok(()) };
        if progress.reach().is_some_and(|reach| archived.has(reach)) {
            return Ok(());
        }
        self.destination.ensure_ours(&self.raft).await?;

        // After a switch of the stores, the entries have to be in the new one.
        let counts = !self.is_held.load(Ordering::SeqCst) && progress.generation == self.destination.generation();
        if let Some(reach) = progress.reach().filter(|_| counts) {
            archived.reach(reach);
        }
        Ok(())
    }

    /// Fails soon if the store is away. A large request could hang for long after it is back.
    async fn probe(&self) -> anyhow::Result<()> {
        timeout(PROBE_WAIT, self.destination.store().read_marker())
            .await
            .context("the blob store is not responding")??;
        Ok(())
    }

    /// Archives the last entries that this node has applied. Every node does so, because all of them may stop at once.
    async fn finish(&self, mut writer: LogWriter<'_>) -> anyhow::Result<()> {
        if self.raft.fence().is_some() {
            return Ok(());
        }
        self.destination.ensure_ours(&self.raft).await?;

        if !self.raft.is_leader() || self.progress().is_none() {
            self.find_end().await?;
        }
        self.inspect().await?;
        if self.reach().is_none() {
            self.write_snapshot(None, &CancellationToken::new()).await?;
        }
        writer.finish().await
    }
}

/// Result of [`Archiver::hold`].
pub(crate) struct Held<'a>(&'a Archiver);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.is_held.store(false, Ordering::SeqCst);
    }
}

/// Unix milliseconds as seconds, for metrics.
fn seconds(ms: u64) -> i64 {
    i64::try_from(ms / 1_000).unwrap_or(i64::MAX)
}
