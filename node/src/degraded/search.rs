//! Gathers the `evidence` while the node has no leader: it looks for heartbeats, and for the newest state, in all stores. It only
//! reads from them.

use super::{
    Outage, POLL,
    evidence::{CaughtUp, Evidence, StoreEvidence},
    heartbeat::{HeartbeatReader, READ_WAIT, has_policy},
    newest::Newest,
    rules::{QUIET, Reading},
};
use crate::{
    backup::{format::Place, read},
    fencing::testimony,
    storage::{monitor::Found, roles::StoreId, task::Task},
};
use anyhow::{Context as _, bail, ensure};
use flotilla_raft::{Members, Soundness, replica::backup_log::Finding};
use futures_util::future::{join, join_all};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

/// Pause between two readings of a store.
const PAUSE: Duration = Duration::from_millis(500);
/// Pause between two attempts to catch up.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

impl Outage {
    /// Runs a search whenever the node has no leader. Never returns.
    pub(super) async fn gather_evidence(&self, place: &Place) {
        let task = Task::new(&self.raft, "degraded_state", "cannot catch up without a leader");
        loop {
            self.raft.wait_until(|cluster| !cluster.has_leader).await;
            let began = Instant::now();
            *self.evidence.lock() = Some(Evidence::new(began));

            // Side by side, so that a slow store or a long archive lets no other reading expire.
            let search = Search { outage: self, place, began };
            let watch_stores = join_all(self.stores.ids().iter().copied().map(|id| search.watch_store(id)));
            tokio::select! {
                _ = watch_stores => {}
                () = search.keep_catching_up(&task) => {}
                _ = self.raft.wait_until(|cluster| cluster.has_leader) => {}
            }

            *self.newest.write() = None;
            task.stand_by();
        }
    }
}

/// The search during one outage.
struct Search<'a> {
    outage: &'a Outage,
    place: &'a Place,
    began: Instant,
}

impl Search<'_> {
    /// `None` while the disk must not be used.
    fn members(&self) -> Option<Members> {
        if self.outage.raft.soundness() == Soundness::Doubted { None } else { self.outage.raft.members() }
    }

    fn note(&self, change: impl FnOnce(&mut Evidence)) {
        if let Some(evidence) = &mut *self.outage.evidence.lock() {
            change(evidence);
        }
    }

    fn is_primary(&self, id: StoreId) -> bool {
        id == self.outage.stores.primary_id()
    }

    /// Never returns.
    async fn watch_store(&self, id: StoreId) {
        // Most searches end within moments, and need not cost requests to the secondary.
        if !self.is_primary(id) {
            sleep(PAUSE).await;
        }

        let mut heartbeats = HeartbeatReader::new(self.place.clone());
        loop {
            if let Some(members) = self.members() {
                match self.read_store(id, &members, &mut heartbeats).await {
                    Ok(found) => self.note(|evidence| _ = evidence.stores.insert(id, found)),
                    Err(error) => debug!("cannot look for a leader in {}: {error:#}", id.name()),
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn read_store(
        &self,
        id: StoreId,
        members: &Members,
        heartbeats: &mut HeartbeatReader,
    ) -> anyhow::Result<StoreEvidence> {
        let outage = self.outage;
        ensure!(!outage.has_other_store(), "it is not the store of the other nodes");
        // Before Raft has started, this is only known once the node has caught up.
        let cluster = outage.view().and_then(|view| view.cluster()).unwrap_or_default();

        let began = Instant::now();
        let report = timeout(READ_WAIT, outage.monitors.recent_report(id, PAUSE));
        let (report, read) = join(report, heartbeats.read(&**outage.stores.get(id))).await;
        let report = report?;
        read?;
        if let Some(failure) = &report.failure {
            bail!("{failure}");
        }
        let is_foreign = report.found() == Some(Found::Foreign) && self.is_primary(id);
        ensure!(report.found() == Some(Found::Ours) || is_foreign, "it lacks the marker of this cluster");

        let announced = heartbeats.newest.as_ref();
        let membership = announced.and_then(|announced| announced.membership.as_ref());
        let gets_heartbeats = self.is_primary(id) || cluster.second_store.is_some();
        Ok(StoreEvidence {
            reading: Reading {
                is_foreign,
                is_removed: membership.is_some_and(|membership| members.was_removed_in(membership)),
                gets_heartbeats,
                has_changed: heartbeats.has_seen_heartbeat,
                unchanged_for: began.saturating_duration_since(heartbeats.quiet_since),
                ..Reading::default()
            },
            began,
            quiet_since: heartbeats.quiet_since,
            has_policy: announced.and_then(|announced| announced.has_policy),
            has_newer_members: membership.is_some_and(|membership| members.are_older_than(membership)),
        })
    }

    /// Returns if a leader has confirmed a read, even a slow one. That makes all evidence so far void.
    async fn keep_catching_up(&self, task: &Task) {
        let mut newest: Option<Newest> = None;
        loop {
            sleep(CATCH_UP_PAUSE).await;
            if self.outage.has_read_since(self.began) {
                return;
            }

            let members = self.members();
            let is_overtaken = newest.as_ref().is_some_and(|newest| newest.index < self.outage.raft.applied_index());
            if members.is_none() || is_overtaken {
                // An open view keeps the state file from reusing its pages.
                newest = None;
                *self.outage.newest.write() = None;
                self.note(|evidence| evidence.caught_up = None);
            }

            let Some(members) = members else { continue };
            let Some(evidence) = self.outage.evidence.lock().clone() else { continue };
            // Not while a leader serves: its changes would fill the memory.
            if evidence.last_sign().elapsed() < QUIET / 2 {
                continue;
            }
            match self.catch_up(&mut newest, &members, &evidence).await {
                Ok(()) => task.succeed(),
                Err(error) => task.fail(&error),
            }
        }
    }

    /// Makes one attempt, and notes its result in the evidence.
    async fn catch_up(
        &self,
        newest: &mut Option<Newest>,
        members: &Members,
        evidence: &Evidence,
    ) -> anyhow::Result<()> {
        // The secondary may fill a gap of the primary, so it comes first. The last store decides if the node has caught up.
        let stores = &self.outage.stores;
        let all = stores.secondary_id().into_iter().chain([stores.primary_id()]);
        let attempt = CaughtUp { began: Instant::now(), stores: all.filter(|id| evidence.has_store(*id)).collect() };
        let policy = evidence.stores.values().filter_map(|store| store.has_policy).max();

        let result = self.build_state(newest, members, &attempt.stores, policy).await;
        let is_store_away =
            result.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(read::Error::Store(_))));
        if !is_store_away {
            self.note(|evidence| {
                if let Some(last) = attempt.stores.last() {
                    evidence.is_ahead.insert(*last, result.is_err());
                }
                evidence.caught_up = result.is_ok().then_some(attempt);
            });
        }
        result
    }

    /// Reads the newer entries of all sources, and gives the resulting state to the gates. `policy` is from the announcements.
    async fn build_state(
        &self,
        newest: &mut Option<Newest>,
        members: &Members,
        stores: &[StoreId],
        policy: Option<bool>,
    ) -> anyhow::Result<()> {
        let raft = &self.outage.raft;
        let newest = match newest {
            Some(newest) => newest,
            none => none.insert(Newest::of(raft)?),
        };
        let index_before = newest.index;

        // Logs have the keys of tokens, which archives lack. But one that an archive may contradict comes after them.
        newest.add_log(raft, members.me).await?;
        newest.add_members(raft, members, |answer| !answer.is_unchecked).await;
        let mut last_archive = Ok(());
        for id in stores {
            last_archive = self.add_archive(newest, *id).await;
        }
        newest.add_members(raft, members, |answer| answer.is_unchecked).await;
        last_archive?;

        let view = newest.view().context("a log entry could not be applied")?;
        // Without an archive, only the announcement keeps a node that has missed the first policy from being open.
        ensure!(has_policy(&view)? >= policy, "the cluster has a policy that this node is missing");
        *self.outage.newest.write() = Some((newest.index, view));
        if newest.index > index_before {
            // Requests use the policy that they have read for up to 50 ms.
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn add_archive(&self, newest: &mut Newest, id: StoreId) -> anyhow::Result<()> {
        let store = self.outage.stores.get(id);
        if self.is_primary(id) && !self.outage.has_archive {
            return Ok(());
        }

        // The start of a node has compared its log with one store at most, and the roles may have changed since.
        if !newest.matching_stores.contains(&id) {
            if let Some(archive) = testimony(store, self.place.clone()).await?
                && let Finding::Diverged(index) = self.outage.raft.compare_with(&archive).await?
            {
                bail!("{} has another history than this node, from entry {index} or earlier", store.describe());
            }
            newest.matching_stores.insert(id);
        }
        newest.add_archive(store, self.place).await
    }
}
