//! Watches each store, and publishes a [`Report`]: whose it is (`owner`), whether it answers, and its `hazards`.
//!
//! No other task polls a marker. The fence, the heartbeats, the health check and the status all follow these reports. A report is
//! always a little old, so whoever deletes or confirms something reads the marker anew (`marker::ensure_ours`).

mod hazards;
mod owner;

pub(crate) use owner::{Found, look, place_of, unmarked};

use crate::storage::{
    marker::Marker,
    roles::{StoreId, Stores},
};
use anyhow::anyhow;
use flotilla_proto::{admin::Remedy, wire::metadata as wire};
use flotilla_raft::{ClusterState, RaftStore};
use futures_util::future::{join, join_all};
use std::{collections::BTreeMap, pin::pin, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

/// Time between two checks of the primary.
const INTERVAL: Duration = Duration::from_secs(3);
/// The same if requests cost money.
const INTERVAL_BILLED: Duration = Duration::from_secs(6);
/// The same for the secondary, and for a billed primary that the leader watches. Every change passes the fence of the leader.
const INTERVAL_RARE: Duration = Duration::from_secs(30);
/// The same while a marker is wrong, or about to change. A finding counts once it has lasted this long.
pub(crate) const INTERVAL_URGENT: Duration = Duration::from_secs(1);
/// Time after which a second read begins if the first one has not ended.
pub(crate) const HEDGE: Duration = Duration::from_secs(3);
/// Time after which a store is reported as hanging.
const HANG: Duration = Duration::from_secs(6);

/// The condition of one store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// End of the last check.
    checked_at: Option<Instant>,
    /// True if somebody waits for the next one.
    is_wanted: bool,
    /// Set if the last check could not read the store.
    pub(crate) failure: Option<String>,
    /// Number of times that the store has answered again after a failure.
    pub(crate) outages: u64,
    /// From the last check that could, so it outlasts failures. For the secondary, [`Found::Ours`] means a copy of this cluster.
    pub(crate) found: Option<Streak<Found>>,
    pub(crate) marker: Option<Marker>,
    /// True if any check since the start of this node has found [`Found::Ours`].
    pub(crate) was_ours: bool,
    /// A message for operators, while the store is not fit for its role.
    pub(crate) trouble: Option<Streak<String>>,
    /// Only the leader looks for these.
    pub(crate) hazards: Vec<String>,
}

/// A finding of consecutive checks.
#[derive(Clone, Debug)]
pub(crate) struct Streak<T> {
    pub(crate) latest: T,
    since: Instant,
    /// Time from the first check to the latest.
    pub(crate) length: Duration,
}

impl<T> Streak<T> {
    fn extend(before: Option<Self>, latest: T) -> Self {
        let since = before.map_or_else(Instant::now, |before| before.since);
        Self { latest, since, length: since.elapsed() }
    }
}

impl Report {
    pub(crate) fn found(&self) -> Option<Found> {
        self.found.as_ref().map(|found| found.latest)
    }

    /// The trouble, if it has lasted for this time.
    pub(crate) fn trouble_after(&self, time: Duration) -> Option<String> {
        self.trouble.as_ref().filter(|trouble| trouble.length >= time).map(|trouble| trouble.latest.clone())
    }

    /// The id of this cluster's copy, if the last check has found one.
    fn copy_id(&self) -> Option<u64> {
        let is_ours = self.failure.is_none() && self.found() == Some(Found::Ours);
        self.marker.as_ref().filter(|_| is_ours)?.role.copy
    }
}

/// The monitors of all stores of a node. Clones share them.
#[derive(Clone)]
pub(crate) struct Monitors {
    stores: Stores,
    reports: watch::Sender<BTreeMap<StoreId, Report>>,
}

impl Monitors {
    pub(crate) fn new(stores: Stores) -> Self {
        let reports = watch::Sender::new(stores.ids().iter().map(|id| (*id, Report::default())).collect());
        Self { stores, reports }
    }

    pub(crate) fn stores(&self) -> &Stores {
        &self.stores
    }

    pub(crate) fn report(&self, id: StoreId) -> Report {
        self.reports.borrow()[&id].clone()
    }

    /// The trouble of the primary, once a second check has confirmed it.
    pub(crate) fn primary_problem(&self) -> Option<String> {
        self.report(self.stores.primary_id()).trouble_after(INTERVAL_URGENT)
    }

    /// The remedies for [`Monitors::primary_problem`].
    pub(crate) fn primary_remedies(&self) -> Vec<Remedy> {
        let report = self.report(self.stores.primary_id());
        let mut remedies = vec![Remedy::FixFirstStore];
        if self.stores.pair().is_some() {
            remedies.push(Remedy::SwitchStore);
        }

        match report.found() {
            _ if report.failure.is_some() => {}
            Some(Found::Missing) => remedies.push(Remedy::ReplaceStore),
            // It was the first store before a switch or a replacement.
            Some(Found::Earlier) if self.stores.is_outdated() => remedies.push(Remedy::TakeStore),
            Some(Found::Earlier) if self.stores.roles().has_missed_switch => {
                remedies = vec![Remedy::Decide, Remedy::TakeStore]
            }
            // The store works, but has the marker of an earlier cluster.
            Some(Found::Earlier) => remedies = vec![Remedy::TakeStore],
            Some(Found::Ours | Found::Foreign) | None => {}
        }
        remedies
    }

    /// Waits until the report about the primary meets a condition.
    pub(crate) async fn wait_for_primary(&self, condition: impl Fn(&Report) -> bool) -> Report {
        let mut reports = self.reports.subscribe();
        loop {
            let report = self.report(self.stores.primary_id());
            if condition(&report) {
                return report;
            }
            _ = reports.changed().await;
        }
    }

    /// Asks for a check, unless one is under way.
    pub(crate) fn wake(&self, id: StoreId) {
        self.update(id, |report| report.is_wanted = true);
    }

    /// A report of at most this age. If the last one is older, this asks for the next check and waits for it.
    pub(crate) async fn recent_report(&self, id: StoreId, age_max: Duration) -> Report {
        let last_check = self.report(id).checked_at;
        if last_check.is_none_or(|at| at.elapsed() > age_max) {
            self.wake(id);
            _ = self.reports.subscribe().wait_for(|reports| reports[&id].checked_at != last_check).await;
        }
        self.report(id)
    }

    /// Runs as soon as the node has metadata, also before Raft has started. Never returns.
    pub(crate) async fn run(&self, raft: &RaftStore) {
        let monitor = |id: StoreId| join(self.watch_marker(raft, id), self.watch_hazards(raft, id));
        join_all(self.stores.ids().iter().copied().map(monitor)).await;
    }

    async fn watch_marker(&self, raft: &RaftStore, id: StoreId) {
        let worker = raft.problems().add_unreported_worker(&format!("{}_monitor", id.name()));
        let mut reports = self.reports.subscribe();
        loop {
            let cluster = raft.wait_until(|cluster| cluster.store.is_some()).await;
            let swaps = self.stores.roles().swaps;
            let round = async {
                self.check(id, &cluster).await;
                let report = self.report(id);
                worker.report(report.trouble_after(Duration::ZERO));
                if id != self.stores.primary_id() {
                    raft.report_second_store(report.copy_id().unwrap_or(0));
                }

                tokio::select! {
                    _ = reports.wait_for(|reports| reports[&id].is_wanted) => {}
                    () = self.pause(raft, id, &report) => {}
                    _ = raft.wait_until(|now| now.store != cluster.store || now.copy_id != cluster.copy_id) => {}
                }
            };

            // In its new role, the store is judged anew.
            tokio::select! {
                () = round => {}
                _ = self.stores.wait_until(|roles| roles.swaps != swaps) => {}
            }
        }
    }

    async fn pause(&self, raft: &RaftStore, id: StoreId, report: &Report) {
        if id != self.stores.primary_id() {
            let backoff = report.trouble.as_ref().map(|trouble| trouble.length.clamp(INTERVAL_URGENT, INTERVAL));
            return sleep(backoff.unwrap_or(INTERVAL_RARE)).await;
        }

        let is_well = report.trouble.is_none() && report.found() == Some(Found::Ours);
        let regular = async {
            if !self.stores.get(id).is_billed() {
                return sleep(INTERVAL).await;
            }
            sleep(INTERVAL_BILLED).await;
            _ = timeout(INTERVAL_RARE - INTERVAL_BILLED, raft.wait_until(|cluster| !cluster.has_sound_leader)).await;
        };
        // Pushes may wait until this node sees that the leader has checked a new primary.
        let urgent = async {
            self.stores.wait_until(|roles| !is_well || roles.primary.unchecked.is_some()).await;
            sleep(INTERVAL_URGENT).await;
        };
        tokio::select! {
            () = regular => {}
            () = urgent => {}
        }
    }

    /// Reads the marker, and publishes the result.
    pub(crate) async fn check(&self, id: StoreId, cluster: &ClusterState) {
        let record = cluster.store.clone().unwrap_or_default();
        self.stores.set_record(record.clone());
        let swaps = self.stores.roles().swaps;

        // A read that hangs is not given up: the store may only be slow, and a file operation cannot be cancelled.
        let mut read = pin!(hedged(|| self.read(id, &record)));
        let mut patience = HANG;
        let result = loop {
            match timeout(patience, &mut read).await {
                Ok(result) => break result,
                Err(_) => self.publish(id, cluster, Err(anyhow!("it does not answer"))),
            }
            patience = INTERVAL_URGENT;
        };

        // After a swap, the marker may be that of the other store.
        if self.stores.roles().swaps == swaps {
            self.publish(id, cluster, result);
        }
    }

    /// Also swaps the roles if the marker says so.
    async fn read(&self, id: StoreId, record: &wire::Store) -> anyhow::Result<(Found, Option<Marker>)> {
        if id == self.stores.primary_id() {
            return look(&*self.stores.primary(), record).await;
        }

        let Some(marker) = Marker::read_intact(&**self.stores.get(id)).await? else {
            return Ok((Found::Missing, None));
        };
        if !marker.role.is_copy() {
            self.stores.refresh_roles().await;
        }
        let found = match marker.names_owner_of(record) {
            true if marker.role.is_copy() => Found::Ours,
            false if !marker.is_earlier(record) => Found::Foreign,
            _ => Found::Earlier,
        };
        Ok((found, Some(marker)))
    }

    fn publish(&self, id: StoreId, cluster: &ClusterState, result: anyhow::Result<(Found, Option<Marker>)>) {
        self.update(id, |report| {
            report.checked_at = Some(Instant::now());
            report.is_wanted = false;
            match result {
                Ok((found, marker)) => {
                    report.outages += u64::from(report.failure.take().is_some());
                    report.found =
                        Some(Streak::extend(report.found.take().filter(|before| before.latest == found), found));
                    report.marker = marker;
                    report.was_ours |= found == Found::Ours;
                }
                Err(error) => report.failure = Some(format!("{error:#}")),
            }

            let trouble = self.describe_trouble(id, cluster, report);
            if let (None, Some(trouble)) = (&report.trouble, &trouble) {
                warn!("{trouble}");
            }
            report.trouble = trouble.map(|trouble| Streak::extend(report.trouble.take(), trouble));
        });
    }

    fn update(&self, id: StoreId, change: impl FnOnce(&mut Report)) {
        self.reports.send_modify(|reports| change(reports.entry(id).or_default()));
    }

    fn describe_trouble(&self, id: StoreId, cluster: &ClusterState, report: &Report) -> Option<String> {
        let name = self.stores.get(id).describe();
        if id != self.stores.primary_id() {
            let lacks_copy = report.copy_id() != Some(cluster.copy_id?);
            let cause = report.failure.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
            return lacks_copy.then(|| format!("this node does not find the copy of the cluster in {name}{cause}"));
        }

        if let Some(cause) = &report.failure {
            return Some(format!(
                "cannot read the marker flotilla.json of the blob store, so pushes and pulls of blobs can fail: {cause}"
            ));
        }
        match report.found()? {
            // Another owner closes the fence, which has a message of its own.
            Found::Ours | Found::Foreign => None,
            Found::Earlier | Found::Missing => Some(unmarked(&name, report.marker.as_ref(), cluster.store.as_ref()?)),
        }
    }
}

/// Result of `read`. If it takes long, a second read begins, and the first result counts: after a failure of the network, a
/// request on an old connection may hang.
async fn hedged<T, F: Future<Output = T>>(read: impl Fn() -> F) -> T {
    let mut first = std::pin::pin!(read());
    match tokio::time::timeout(HEDGE, &mut first).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            result = first => result,
            result = read() => result,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn a_read_that_hangs_does_not_delay_the_next_one() {
        let reads = Cell::new(0);
        let read = || {
            let number = reads.replace(reads.get() + 1);
            async move {
                if number == 0 {
                    std::future::pending::<()>().await;
                }
                number
            }
        };
        let begun = Instant::now();
        assert_eq!(hedged(read).await, 1);
        assert!(begun.elapsed() < HEDGE * 2);
    }
}
