//! The state of the copy for operators: `flotillactl store status`, the problems, and the lag.

use super::SecondaryStore;
use crate::{
    backup::{
        Lag, log,
        read::{Archive, Point, Snapshot},
    },
    storage::{
        marker::{Marker, Unchecked},
        roles::Pair,
        task::FAILING_MAX,
    },
};
use anyhow::{Context as _, ensure};
use flotilla_base::problems::kinds;
use flotilla_client::words;
use flotilla_metadata::{MetadataStore as _, clock::millis};
use flotilla_proto::admin::{
    Moment,
    stores::{SecondStore, Stores},
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::timeout;

/// Lag from which the copy is a problem, and no switch begins.
const LAG_MAX: Duration = Duration::from_secs(30);
/// Longest wait for the archive of the second store.
const LOOK_MAX: Duration = Duration::from_secs(10);

impl SecondaryStore {
    pub(super) fn register_problems(self: &Arc<Self>) {
        // Weak, because Raft has the list of problems, and this uses Raft.
        let weak = Arc::downgrade(self);
        self.raft
            .problems()
            .register(kinds::SECOND_STORE, move || weak.upgrade().map(|it| it.problems()).unwrap_or_default());

        let weak = Arc::downgrade(self);
        self.raft.problems().register(kinds::STORE, move || weak.upgrade()?.primary_check().map(str::to_owned));

        let weak = Arc::downgrade(self);
        self.raft.problems().register(kinds::CONFLICT, move || weak.upgrade()?.conflict_problem());

        let weak = Arc::downgrade(self);
        self.raft.problems().register(kinds::SCHEDULED_PURGE, move || {
            weak.upgrade().map(|it| it.scheduled_purge_problems()).unwrap_or_default()
        });
    }

    /// Describes the search for lost objects that this node runs in the primary.
    fn primary_check(&self) -> Option<&'static str> {
        if self.stores.roles().primary.unchecked == Some(Unchecked::Loss) && self.raft.is_leader() {
            return Some("pushes are blocked until the leader has checked for all blobs in the new blob store");
        }
        let is_repairing = self.is_repairing.load(Ordering::Relaxed);
        is_repairing
            .then_some("the blob store has lost objects that it had acknowledged: looking for all damaged blobs")
    }

    fn problems(&self) -> Vec<String> {
        // That has a problem of its own, which no repair of the second store solves.
        if self.has_conflict() {
            return Vec::new();
        }

        // A store that is away fails several tasks, and one message is enough.
        let failure = self.tasks.all().find_map(|task| task.problem_after(FAILING_MAX));
        let Some(id) = self.stores.secondary_id() else { return Vec::from_iter(failure) };

        let report = self.monitors.report(id);
        let of_leader = failure.or_else(|| self.shortfall());
        of_leader.into_iter().chain(report.trouble_after(FAILING_MAX)).chain(report.hazards).collect()
    }

    /// Describes what one of the stores lacks, if this node leads.
    fn shortfall(&self) -> Option<String> {
        let leads_since = (*self.leads_since.lock())?;
        if self.stores.roles().primary.unchecked == Some(Unchecked::Switch) {
            return Some(
                "the first store may be missing blobs, which the leader is copying from the second".to_owned(),
            );
        }

        let cluster = self.raft.view().and_then(|view| view.cluster()).ok()?;
        let Some(copy) = cluster.second_store else {
            return self
                .tasks
                .copy
                .problem_after(Duration::ZERO)
                .or_else(|| Some("the second store has no copy yet".to_owned()));
        };
        if !copy.is_whole {
            return Some(format!(
                "the second store cannot be restored until its first copy is complete: {} of {}",
                words::size(copy.copied_bytes.min(cluster.blob_bytes)),
                words::size(cluster.blob_bytes)
            ));
        }

        match self.lag() {
            Some(lag) if lag < LAG_MAX => None,
            Some(lag) => {
                Some(format!("the second store is missing the changes of the last {}", words::duration(millis(lag))))
            }
            // A new leader gets some time, unless the store may have changes that its disk has lost.
            None if leads_since.elapsed() < LAG_MAX && !self.stores.may_have_two_histories() => None,
            None => Some("the latest restore point of the second store is not known yet".to_owned()),
        }
    }

    /// `None` unless this node leads, and knows of a moment that can be restored.
    fn lag(&self) -> Option<Duration> {
        let is_unusable = self.monitors.report(self.stores.secondary_id()?).trouble_after(FAILING_MAX).is_some();
        let archiver = self.archiver.lock().upgrade().filter(|_| !is_unusable)?;
        match archiver.lag()? {
            Lag::Known(lag) => Some(lag),
            Lag::UnknownSince(_) => None,
        }
    }

    /// The value of the metric.
    pub(super) fn lag_seconds(&self) -> f64 {
        let is_responsible = self.settings.is_some() && self.leads_since.lock().is_some();
        if is_responsible { self.lag().map_or(f64::INFINITY, |lag| lag.as_secs_f64()) } else { 0.0 }
    }

    pub(crate) async fn status(&self) -> anyhow::Result<Stores> {
        // The state is read before the markers: a switch that it no longer wants has written them.
        let is_switch_wanted = self.is_switch_wanted().unwrap_or(false);
        let recorded = self.raft.store_record().map_or(0, |record| record.generation);
        self.stores.refresh_roles().await;
        let role = self.stores.roles().primary;
        let mut status = Stores {
            is_switching: is_switch_wanted || role.generation < recorded,
            first: self.stores.current().describe(),
            generation: role.generation,
            is_checking: role.unchecked.is_some(),
            is_refilling: role.unchecked == Some(Unchecked::Switch),
            lacks_majority: !self.has_majority(),
            is_swapped: self.stores.is_swapped(),
            second: None,
        };
        if let Some(pair) = self.stores.pair() {
            status.second = Some(self.describe_second(&pair).await?);
        }
        Ok(status)
    }

    pub(super) async fn describe_second(&self, pair: &Pair) -> anyhow::Result<SecondStore> {
        let mut second = SecondStore { location: pair.secondary.describe(), ..Default::default() };
        let Ok(cluster) = self.raft.view().and_then(|view| view.cluster()) else {
            second.obstacles.push(self.raft.obstacle().unwrap_or_else(|| "this node is starting".to_owned()));
            return Ok(second);
        };
        let copy = cluster.second_store.unwrap_or_default();
        second.is_whole = copy.is_whole;
        second.all_bytes = cluster.blob_bytes;
        second.copied_bytes =
            if copy.is_whole { cluster.blob_bytes } else { copy.copied_bytes.min(cluster.blob_bytes) };
        self.raft.hear_all_members().await;
        let members = self.raft.members().context("this node is starting")?;
        // The leader knows why the copy does not advance.
        let reported = members.answers.values().flat_map(|(_, answer)| &answer.problems);
        let reported =
            reported.filter(|problem| problem.source == kinds::SECOND_STORE.source).map(|it| it.text.clone());
        for problem in self.problems().into_iter().chain(reported) {
            if !second.obstacles.contains(&problem) {
                second.obstacles.push(problem);
            }
        }
        if copy.is_whole {
            match timeout(LOOK_MAX, self.look_at_copy(pair, copy.id)).await.context("it does not answer").flatten() {
                Ok((last, lag)) => {
                    second.last = Some(Moment { index: last.index, wall: last.wall_ms });
                    second.lag_ms = Some(millis(lag));
                    if lag >= LAG_MAX && second.obstacles.is_empty() {
                        second.obstacles.push("the second store has not caught up".to_owned());
                    }
                }
                Err(error) => second.obstacles.push(format!("this node cannot use the second store: {error:#}")),
            }
            let is_blind = |id: &u64| members.answers.get(id).is_none_or(|(_, answer)| answer.second_store != copy.id);
            let blind = members.others().filter(is_blind);
            second
                .obstacles
                .extend(blind.map(|id| format!("node {id} is unreachable, or cannot reach the second store")));
        } else if second.obstacles.is_empty() {
            second.obstacles.push("the first copy is not complete".to_owned());
        }
        if cluster.adoption.is_some_and(|adoption| adoption.committed_mono.is_none()) {
            second.obstacles.push("a switch needs `flotillactl adopt commit` first".to_owned());
        }
        if self.stores.roles().primary.unchecked.is_some() {
            second.obstacles.push("the last change of the first store is still being checked".to_owned());
        }
        Ok(second)
    }

    /// The last moment that the copy with this id offers, and the age of the first change after it.
    async fn look_at_copy(&self, pair: &Pair, id: u64) -> anyhow::Result<(Point, Duration)> {
        let marker = Marker::read(&*pair.secondary).await?;
        ensure!(marker.is_some_and(|it| it.role.copy == Some(id)), "it is missing the marker of the cluster's copy");

        let archive = Archive::open(&pair.secondary, self.place()?).await?;
        ensure!(archive.snapshots.last().is_none_or(Snapshot::is_whole), "a part of its newest snapshot is missing");
        let last = archive.newest().await?.context("it has no snapshot")?;

        // Without a majority, the changes that this node knows are all that a recovery could keep.
        if self.has_majority() {
            self.raft.catch_up().await?;
        }
        Ok((last, log::lag(&self.raft, last).await?))
    }
}
