//! Keeps a copy of everything in the secondary store, and makes it the primary on request (`docs/second-store.md`).
//!
//! The leader `claim`s the store, and runs a `session` on it: the `copier` brings the objects of new log entries, and
//! an archiver follows it. `upkeep` compares all objects, and `expiry` deletes late. `repair` and `lost_writes` work in the
//! other direction, and `conflict` handles a store with another history. `commands` and `verify` have the
//! requests of operators, `purge` and `scheduled_purges` delete purged layers, and `status` and `drills` what they see. Read `session` next.
//!
//! A switch is one write of a marker (`roles::rules`). The new generation then goes through the log, which makes all
//! nodes read the markers. Uploads that began earlier may still write to the old store. Pulls find such objects there,
//! and the copier brings them to the new one. A new primary is marked as unchecked until the leader has looked for all
//! objects. After a loss, no manifest is accepted until the leader knows which blobs are in neither store.
//!
//! Each node reads the marker every 30 s. The leader lists the newest snapshot and the later log every 30 s (on a loss
//! it compares all blobs and writes a snapshot), looks for lifecycle rules and cold storage classes every 15 minutes,
//! and lists all blobs daily and after each election. Otherwise an idle cluster writes one object a minute. The workers
//! are named `copy_*`, `storage_*` and `backup_store_*`. A running cluster takes its secondary back from a clone that
//! has claimed it.
//!
//! A blob is lost only if neither store has it; a denied read is not a loss, so the copy or repair waits. An upload of
//! a stored blob first reads the stored data, and keeps it if it is intact, because both stores have it. A redirect
//! first reads one byte of the object from the primary, which costs one more request.

mod backlog;
mod claim;
mod commands;
mod conflict;
mod copier;
mod drills;
mod expiry;
mod lost_writes;
mod metrics;
mod purge;
mod repair;
mod scheduled_purges;
mod session;
mod status;
#[cfg(test)]
mod tests;
mod upkeep;
mod verify;

pub(crate) use claim::ensure_unused;
pub(crate) use lost_writes::FindLostWrites;
pub(crate) use purge::is_live_in_first_store;
pub(crate) use repair::RepairObjects;
pub(crate) use scheduled_purges::ScheduledPurges;

use crate::{
    backup::{Archiver, format::Place, history::OtherHistory},
    degraded::Outage,
    fencing::kind_of,
    integrity::Healer,
    storage::{
        marker::{Kind, ensure_ours},
        monitor::{Monitors, place_of},
        roles::Stores,
        task::{Task, retry},
    },
};
use anyhow::{Context as _, ensure};
use flotilla_base::config::{self, Config};
use flotilla_metadata::MetadataStore;
use flotilla_proto::wire::metadata::{self as wire, update_stores::Step};
use flotilla_raft::RaftStore;
use metrics::Metrics;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use session::Session;
use std::{
    convert::Infallible,
    future::pending,
    path::PathBuf,
    sync::{Arc, Weak, atomic::AtomicBool},
    time::Duration,
};
use tokio::time::Instant;

/// Longest pause after failures.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The same for the upkeep, for which nobody waits.
const UPKEEP_PAUSE_MAX: Duration = Duration::from_secs(600);

/// The work of one node for the secondary store. A node without one still needs it to replace a lost primary.
pub(crate) struct SecondaryStore {
    raft: Arc<RaftStore>,
    stores: Stores,
    monitors: Monitors,
    outage: Arc<Outage>,
    healer: Healer,
    settings: Option<config::SecondStore>,
    /// False if the first store has no archive (`backup.enabled`).
    has_archive: bool,
    kind: Kind,
    data_dir: PathBuf,
    metrics: Metrics,
    tasks: Tasks,
    /// Set while this node leads.
    leads_since: Mutex<Option<Instant>>,
    /// The archiver of the running session.
    archiver: Mutex<Weak<Archiver>>,
    /// True from the first damaged object that a comparison finds in the primary until its end.
    is_repairing: AtomicBool,
}

/// The tasks of the leader.
struct Tasks {
    copy: Task,
    log: Task,
    snapshot: Task,
    comparison: Task,
    expiry: Task,
    check: Task,
}

impl Tasks {
    fn new(raft: &RaftStore, metrics: &Metrics) -> Self {
        const COPY: &str = "cannot copy to the second store";
        const UPKEEP: &str = "cannot compare the second store, or delete from it";
        let task = |name: &str, complaint: &'static str, pause_max: Duration| {
            Task::new(raft, name, complaint).backing_off_to(pause_max).counting_in(metrics.failures.clone())
        };
        Self {
            copy: task("copy_objects", COPY, PAUSE_MAX),
            log: task("copy_log", COPY, PAUSE_MAX),
            snapshot: task("copy_snapshot", COPY, PAUSE_MAX),
            comparison: task("copy_comparison", UPKEEP, UPKEEP_PAUSE_MAX),
            expiry: task("copy_expiry", UPKEEP, UPKEEP_PAUSE_MAX),
            check: task("store_check", "cannot check the new first store", PAUSE_MAX),
        }
    }

    /// Those that end with a session. `copy` also reports why none can begin.
    fn of_session(&self) -> [&Task; 4] {
        [&self.log, &self.snapshot, &self.comparison, &self.expiry]
    }

    fn all(&self) -> impl Iterator<Item = &Task> {
        [&self.check, &self.copy].into_iter().chain(self.of_session())
    }
}

impl SecondaryStore {
    pub(crate) fn new(
        config: &Config,
        raft: Arc<RaftStore>,
        monitors: Monitors,
        outage: Arc<Outage>,
        registry: &mut Registry,
    ) -> Arc<Self> {
        let stores = monitors.stores().clone();
        let metrics = Metrics::register(registry, &stores);
        let secondary = Arc::new(Self {
            healer: Healer::new(outage.content(), stores.primary()),
            tasks: Tasks::new(&raft, &metrics),
            raft,
            stores,
            monitors,
            outage,
            metrics,
            settings: config.second_store.clone(),
            has_archive: config.backup.is_some(),
            kind: kind_of(config),
            data_dir: config.data_dir.clone(),
            leads_since: Mutex::default(),
            archiver: Mutex::default(),
            is_repairing: AtomicBool::new(false),
        });

        metrics::register_lag(registry, Arc::downgrade(&secondary));
        secondary.register_problems();
        secondary
    }

    /// Does the leader's work whenever this node leads. It begins anew with each term and each switch. Never returns.
    pub(crate) async fn run(self: Arc<Self>, primary_archiver: Option<Arc<Archiver>>) {
        loop {
            let term = self.raft.wait_until(|cluster| cluster.is_leader).await.term;
            let roles = self.stores.wait_until(|roles| !roles.is_outdated).await;
            let new_primary = self.stores.wait_until(|now| {
                now.is_outdated || now.swaps != roles.swaps || now.primary.generation != roles.primary.generation
            });

            *self.leads_since.lock() = Some(Instant::now());
            tokio::select! {
                biased;
                _ = self.raft.wait_until(|cluster| !cluster.leads_in(term)) => {}
                _ = new_primary => {}
                never = self.keep_copying(primary_archiver.as_deref()) => match never {},
                never = self.keep_checking() => match never {},
                never = self.keep_reading_drills() => match never {},
            }
            self.raft.report_drills(Vec::new());
            *self.leads_since.lock() = None;
            self.tasks.all().for_each(Task::stand_by);
        }
    }

    async fn keep_copying(&self, primary_archiver: Option<&Archiver>) -> Infallible {
        retry!(self.tasks.copy, self.copy_until_switch(primary_archiver));
        self.tasks.copy.stand_by();
        pending().await
    }

    async fn copy_until_switch(&self, primary_archiver: Option<&Archiver>) -> anyhow::Result<()> {
        let Some((pair, settings)) = self.stores.pair().zip(self.settings.as_ref()) else {
            if self.copy_record()?.is_some() {
                self.steer(Step::Report(wire::SecondStore::default())).await?;
            }
            return Ok(());
        };

        // The other history must stay as it is, for the operator to choose it.
        ensure!(!self.has_conflict(), "it has another history than this cluster");
        let session = match Session::begin(self, pair, settings).await {
            Err(error) if error.is::<OtherHistory>() => return self.record_conflict(&error).await.and(Err(error)),
            session => session?,
        };

        let ended = session.run(primary_archiver).await;
        self.tasks.of_session().into_iter().for_each(Task::stand_by);
        ended
    }

    /// Writes the generation of the primary's marker to the state, which makes all nodes read the markers.
    pub(crate) async fn record_generation(&self) -> anyhow::Result<()> {
        let generation = self.stores.generation();
        if generation > self.store_record()?.generation && !self.stores.is_outdated() {
            ensure_ours(&*self.raft, &*self.stores.primary()).await?;
            self.steer(Step::Switched(generation)).await?;
        }
        Ok(())
    }

    /// Returns true if the state has changed.
    async fn steer(&self, step: Step) -> anyhow::Result<bool> {
        let metadata: &dyn MetadataStore = &*self.raft;
        Ok(metadata.change(wire::UpdateStores { step: Some(step) }).await?.count > 0)
    }

    fn copy_record(&self) -> anyhow::Result<Option<wire::SecondStore>> {
        Ok(self.raft.view()?.cluster()?.second_store)
    }

    fn store_record(&self) -> anyhow::Result<wire::Store> {
        self.raft.store_record().context("this node has no metadata yet")
    }

    fn place(&self) -> anyhow::Result<Place> {
        Ok(place_of(&self.store_record()?))
    }

    fn is_switch_wanted(&self) -> anyhow::Result<bool> {
        let cluster = self.raft.view()?.cluster()?;
        Ok(cluster.second_store.is_some_and(|second| cluster.mono < second.switch_until_mono))
    }

    /// False if too few voters answer this node to elect a leader.
    fn has_majority(&self) -> bool {
        self.outage.has_leader() || self.raft.members().is_none_or(|members| members.majority_answers())
    }
}
