//! Keeps a copy of the blob store in `backup.store`, repairs the first store from it, and switches to it
//! (`docs/second-store.md`).
//!
//! The leader `claim`s the second store, and fills it by a `compare` of the state with its listing. Then `follow` reads the `log`,
//! and archives each entry there after the objects that it names (`transfer`). `upkeep` compares again, and `expiry` deletes late.
//! `repair` works in the other direction. `commands` has the requests of operators, and `status` what they see. Read `follow` next.

/// Repeats a step until it succeeds. Only an [`Interrupted`] ends the calling function.
macro_rules! persist {
    ($keeper:expr, $task:expr, $step:expr) => {
        loop {
            match $step.await {
                Ok(value) => {
                    $keeper.note_success($task);
                    break value;
                }
                Err(error) if error.is::<crate::stores::secondary::Interrupted>() => return Err(error),
                Err(error) => $keeper.pause_after($task, error).await,
            }
        }
    };
}

mod claim;
mod commands;
mod expiry;
mod follow;
mod log;
mod metrics;
mod repair;
mod status;
#[cfg(test)]
mod tests;
mod upkeep;

pub(crate) use claim::{SILENCE, ensure_unused};
pub(crate) use repair::{RepairObjects, RepairSuspects};

use crate::{
    config::{self, Config},
    metadata::MetadataStore,
    raft::RaftStore,
    stores::{
        archive::{Archiver, format::Place},
        marker::{Kind, Marker},
        ownership::{kind_of, place_of},
        roles::{Pair, Stores},
    },
};
use anyhow::{Context as _, ensure};
use flotilla_proto::{
    metadata::STORES_LEVEL,
    wire::metadata::{self as wire, steer_stores::Step},
};
use follow::Follower;
use metrics::Metrics;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::pending,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Time between two looks at values in memory.
const POLL: Duration = Duration::from_millis(100);
/// Pause after a failure, and between two reads of a marker that is about to change.
const RETRY: Duration = Duration::from_secs(1);
/// Longest pause after failures.
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The same for the upkeep, for which nobody waits.
const RETRY_UPKEEP_MAX: Duration = Duration::from_secs(600);
/// Longest wait for a marker.
const MARKER_WAIT: Duration = Duration::from_secs(10);

const NEEDS_LEVEL: &str = "backup.store needs feature level 5: run `flotillactl cluster upgrade`";

/// The work of one node for the two stores.
pub(crate) struct SecondaryStore {
    raft: Arc<RaftStore>,
    /// The metadata for changes that depend on the objects in the first store.
    content: Arc<dyn MetadataStore>,
    stores: Stores,
    settings: Option<config::SecondStore>,
    kind: Kind,
    data_dir: PathBuf,
    archiver: OnceLock<Arc<Archiver>>,
    metrics: Metrics,
    seen: Mutex<Seen>,
}

/// Findings of the tasks, for operators.
#[derive(Default)]
struct Seen {
    /// Time since which this node works as the leader.
    leads_since: Option<Instant>,
    /// The second store has all changes from before this time.
    complete_at: Option<Instant>,
    /// The tasks that fail, each with the time of its first failure and its last error.
    failures: BTreeMap<Task, (Instant, String)>,
    /// Id in the marker of this node's second store; 0 if it is unknown.
    copy_id: u64,
    /// Time since which the state has another id.
    differs_since: Option<Instant>,
}

/// The tasks of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Copy,
    Upkeep,
    Check,
}

impl Task {
    fn failure(self) -> &'static str {
        match self {
            Self::Copy => "cannot copy to the second store",
            Self::Upkeep => "cannot compare the second store, or delete from it",
            Self::Check => "cannot check the new first store",
        }
    }
}

/// An error after which the copy has to begin with its first step again.
#[derive(Debug, thiserror::Error)]
enum Interrupted {
    #[error("its marker flotilla.json is gone or has changed")]
    MarkerChanged,
    #[error("it is too far behind to follow the log, so all objects are compared again")]
    Outrun,
}

impl SecondaryStore {
    pub(crate) fn new(
        config: &Config,
        raft: Arc<RaftStore>,
        content: Arc<dyn MetadataStore>,
        stores: Stores,
        registry: &mut Registry,
    ) -> Arc<Self> {
        Arc::new(Self {
            raft,
            content,
            metrics: Metrics::register(registry, &stores),
            stores,
            settings: config.second_store.clone(),
            kind: kind_of(config),
            data_dir: config.data_dir.clone(),
            archiver: OnceLock::new(),
            seen: Mutex::default(),
        })
    }

    /// Keeps this node's knowledge of the stores current, also before Raft has started. Never returns.
    pub(crate) async fn watch(self: Arc<Self>) {
        self.register_problems();
        tokio::join!(self.watch_first(), self.watch_second(), self.publish_lag());
    }

    /// Reads the marker of the first store while the state or the marker itself announces a change.
    async fn watch_first(&self) {
        loop {
            sleep(POLL).await;
            let Some(record) = self.raft.store_record() else { continue };
            let generation = record.generation;
            self.stores.expect(record);
            let role = self.stores.role();
            if role.generation < generation {
                self.stores.refresh().await;
            }
            if self.stores.generation() < generation || role.unchecked.is_some() {
                _ = timeout(MARKER_WAIT, self.stores.primary().read_marker()).await;
                sleep(RETRY / 2).await;
            }
        }
    }

    /// Tells the other nodes which copy this node sees. A switch needs them all to see the same.
    async fn watch_second(&self) {
        loop {
            sleep(POLL * 2).await;
            let Some(pair) = self.stores.pair() else { return };
            let recorded = self.record().ok().flatten().map(|record| record.id);
            if recorded.is_none_or(|id| id == self.seen.lock().copy_id) {
                self.seen.lock().differs_since = None;
                continue;
            }
            let marker = timeout(MARKER_WAIT, Marker::read(&*pair.secondary)).await;
            let id = marker.ok().and_then(|marker| marker.ok()??.role.copy).unwrap_or(0);
            self.seen.lock().copy_id = id;
            self.raft.report_second_store(id);
            if recorded != Some(id) {
                let since = *self.seen.lock().differs_since.get_or_insert_with(Instant::now);
                sleep(since.elapsed().clamp(RETRY, RETRY_MAX)).await;
            }
        }
    }

    /// Does the leader's work whenever this node leads. Never returns.
    pub(crate) async fn run(self: Arc<Self>, archiver: Option<Arc<Archiver>>) {
        if let Some(archiver) = archiver {
            self.archiver.get_or_init(|| archiver);
        }
        loop {
            sleep(POLL).await;
            let Some(office) = self.office() else { continue };
            self.seen.lock().leads_since = Some(Instant::now());
            let ended = async {
                while self.office() == Some(office) {
                    sleep(POLL).await;
                }
            };
            tokio::select! {
                () = ended => {}
                never = self.keep_copy() => match never {},
                never = self.keep_checking() => match never {},
            }
            let mut seen = self.seen.lock();
            seen.leads_since = None;
            seen.complete_at = None;
            seen.failures.clear();
        }
    }

    /// The term and the generation of the first store, while this node may act as the leader.
    fn office(&self) -> Option<(u64, u64)> {
        let may_act = self.raft.is_leader() && self.raft.fence().is_none() && !self.stores.is_outdated();
        may_act.then(|| (self.raft.status().term, self.stores.generation()))
    }

    async fn keep_copy(&self) -> Infallible {
        loop {
            let result = match (self.stores.pair(), &self.settings) {
                (Some(pair), Some(settings)) => self.copy(&pair, settings).await,
                _ => self.forget_copy().await,
            };
            let Err(error) = result;
            self.pause_after(Task::Copy, error).await;
        }
    }

    async fn forget_copy(&self) -> anyhow::Result<Infallible> {
        if self.record()?.is_some() {
            self.steer(Step::Report(wire::SecondStore::default())).await?;
        }
        self.note_success(Task::Copy);
        pending().await
    }

    async fn copy(&self, pair: &Pair, settings: &config::SecondStore) -> anyhow::Result<Infallible> {
        self.raft.catch_up().await?;
        ensure!(self.has_level()?, NEEDS_LEVEL);
        self.record_generation().await?;
        let claim = self.claim(pair).await?;
        let was_whole =
            claim.was_first || self.record()?.is_some_and(|record| record.id == claim.id && record.is_whole);
        let mut follower = Follower::new(self, pair, &claim, settings)?;
        let resumes = follower.resume().await? && was_whole;
        if !resumes {
            self.seen.lock().complete_at = None;
            self.report(&claim, false, 0).await?;
            info!("copying all blobs to {}", pair.secondary.describe());
            follower.make_first_copy().await?;
            info!("{} can be restored, and follows all changes", pair.secondary.describe());
        }
        self.report(&claim, true, 0).await?;
        let Err(error) = tokio::select! {
            ended = follower.run() => ended,
            ended = self.keep_up(pair, &claim, settings, resumes) => ended,
        };
        if matches!(error.downcast_ref(), Some(Interrupted::Outrun)) {
            self.report(&claim, false, 0).await?;
        }
        Err(error)
    }

    /// Writes the generation of the first store's marker to the state, which makes all nodes read the markers.
    pub(crate) async fn record_generation(&self) -> anyhow::Result<()> {
        let generation = self.stores.generation();
        if generation > self.store_record()?.generation && self.has_level()? && !self.stores.is_outdated() {
            crate::stores::marker::ensure_ours(&*self.raft, &*self.stores.primary()).await?;
            self.steer(Step::Switched(generation)).await?;
        }
        Ok(())
    }

    async fn report(&self, claim: &claim::Claim, is_whole: bool, copied_bytes: u64) -> anyhow::Result<()> {
        let new = wire::SecondStore { id: claim.id, is_whole, copied_bytes, switch_until_mono: 0 };
        if self.record()?.is_none_or(|old| wire::SecondStore { switch_until_mono: 0, ..old } != new) {
            self.steer(Step::Report(new)).await?;
        }
        Ok(())
    }

    /// Returns true if the state has changed.
    async fn steer(&self, step: Step) -> anyhow::Result<bool> {
        let metadata: &dyn MetadataStore = &*self.raft;
        Ok(metadata.change(wire::SteerStores { step: Some(step) }).await?.count > 0)
    }

    fn record(&self) -> anyhow::Result<Option<wire::SecondStore>> {
        Ok(self.raft.view()?.cluster()?.second_store)
    }

    fn store_record(&self) -> anyhow::Result<wire::Store> {
        self.raft.store_record().context("this node has no metadata yet")
    }

    fn place(&self) -> anyhow::Result<Place> {
        Ok(place_of(&self.store_record()?))
    }

    fn has_level(&self) -> anyhow::Result<bool> {
        Ok(self.raft.view()?.cluster()?.feature_level >= STORES_LEVEL)
    }

    fn is_switch_wanted(&self) -> anyhow::Result<bool> {
        let cluster = self.raft.view()?.cluster()?;
        Ok(cluster.second_store.is_some_and(|second| cluster.mono < second.switch_until_mono))
    }

    fn note_success(&self, task: Task) {
        if self.seen.lock().failures.remove(&task).is_some() {
            info!("no longer true: {}", task.failure());
        }
    }

    /// Records a failure, and waits before the next attempt.
    async fn pause_after(&self, task: Task, error: anyhow::Error) {
        self.metrics.failures.inc();
        let text = format!("{}: {error:#}", task.failure());
        let since = {
            let failures = &mut self.seen.lock().failures;
            let since = failures.get(&task).map(|(since, _)| *since).unwrap_or_else(|| {
                warn!("{text}; will retry");
                Instant::now()
            });
            failures.insert(task, (since, text));
            since
        };
        sleep((since.elapsed() / 2).clamp(RETRY, if task == Task::Upkeep { RETRY_UPKEEP_MAX } else { RETRY_MAX }))
            .await;
    }
}
