//! The state of the copy for operators: `flotillactl store status`, the problems, and the lag.

use super::{NEEDS_LEVEL, SecondaryStore, log::index};
use crate::{
    clock::{self, millis},
    metadata::MetadataStore as _,
    problems::kinds,
    stores::{
        archive::{
            is_idle,
            read::{self, Archive, Point},
        },
        marker::{Marker, Unchecked},
        roles::Pair,
    },
};
use anyhow::Context as _;
use flotilla_client::words;
use flotilla_proto::admin::{
    Moment,
    stores::{SecondStore, Stores},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Lag from which the copy is a problem, and no switch begins.
const LAG_MAX: Duration = Duration::from_secs(30);
/// Time for which a task may fail, or a node may not see the copy, before that is a problem.
const FAILING_MAX: Duration = Duration::from_secs(10);
/// Longest wait for the archive of the second store.
const LOOK_MAX: Duration = Duration::from_secs(10);

impl SecondaryStore {
    pub(super) fn register_problems(self: &Arc<Self>) {
        // Weak, because Raft has the list of problems, and the keeper uses Raft.
        let weak = Arc::downgrade(self);
        self.raft
            .problems()
            .register(kinds::SECOND_STORE, move || weak.upgrade().map(|it| it.problems()).unwrap_or_default());
        let stores = self.stores.clone();
        let raft = Arc::downgrade(&self.raft);
        self.raft.problems().register(kinds::STORE, move || {
            let is_waiting = stores.role().unchecked == Some(Unchecked::Loss) && raft.upgrade()?.is_leader();
            is_waiting.then(|| "pushes wait until the leader has looked for all blobs in the new store".to_owned())
        });
    }

    fn problems(&self) -> Vec<String> {
        let cluster = self.raft.view().and_then(|view| view.cluster()).unwrap_or_default();
        let seen = self.seen.lock();
        let lasting = seen.failures.values().filter(|(since, _)| since.elapsed() >= FAILING_MAX);
        let mut problems: Vec<String> = lasting.map(|(_, text)| text.clone()).collect();
        let Some(pair) = self.stores.pair() else { return problems };
        if let Some(leads_since) = seen.leads_since.filter(|_| problems.is_empty()) {
            let lag = seen.complete_at.unwrap_or(leads_since).elapsed();
            match cluster.second_store {
                Some(copy) if copy.is_whole && lag < LAG_MAX => {}
                Some(copy) if copy.is_whole => {
                    problems.push(format!(
                        "the second store lacks the changes of the last {}",
                        words::duration(millis(lag))
                    ));
                }
                Some(copy) => problems.push(format!(
                    "the second store cannot be restored until its first copy is complete: {} of {}",
                    words::size(copy.copied_bytes.min(cluster.blob_bytes)),
                    words::size(cluster.blob_bytes)
                )),
                None => problems.push(match seen.failures.values().next() {
                    Some((_, text)) => text.clone(),
                    None => "the second store has no copy yet".to_owned(),
                }),
            }
        }
        if seen.differs_since.is_some_and(|since| since.elapsed() >= FAILING_MAX) {
            problems.push(format!("this node does not find the copy of the cluster in {}", pair.secondary.describe()));
        }
        problems
    }

    /// Keeps the metric current. Never returns.
    pub(super) async fn publish_lag(&self) {
        while self.settings.is_some() {
            let lag = match &*self.seen.lock() {
                seen if seen.leads_since.is_none() => 0.0,
                seen => seen.complete_at.map_or(f64::INFINITY, |at| at.elapsed().as_secs_f64()),
            };
            self.metrics.lag.set(lag);
            sleep(super::POLL).await;
        }
    }

    pub(crate) async fn status(&self) -> anyhow::Result<Stores> {
        let mut status = Stores::default();
        // The state is read before the markers: a switch that it no longer wants has written them.
        status.is_switching = self.is_switch_wanted().unwrap_or(false);
        let recorded = self.raft.store_record().map_or(0, |record| record.generation);
        self.stores.refresh().await;
        let role = self.stores.role();
        status.is_switching |= role.generation < recorded;
        status.first = self.stores.current().describe();
        status.generation = role.generation;
        status.is_checking = role.unchecked.is_some();
        status.is_swapped = self.stores.is_swapped();
        if let Some(pair) = self.stores.pair() {
            status.second = Some(self.describe_second(&pair).await?);
        }
        Ok(status)
    }

    pub(super) async fn describe_second(&self, pair: &Pair) -> anyhow::Result<SecondStore> {
        let mut second = SecondStore::default();
        second.location = pair.secondary.describe();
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
        second.obstacles = self.problems().into_iter().chain(reported).collect();
        if !self.has_level()? {
            second.obstacles = vec![NEEDS_LEVEL.to_owned()];
        } else if copy.is_whole {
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
                .extend(blind.map(|id| format!("node {id} does not answer, or does not see the second store")));
        } else if second.obstacles.is_empty() {
            second.obstacles.push("the first copy is not complete".to_owned());
        }
        if cluster.adoption.is_some_and(|adoption| adoption.committed_mono.is_none()) {
            second.obstacles.push("a switch needs `flotillactl adopt commit` first".to_owned());
        }
        if self.stores.role().unchecked.is_some() {
            second.obstacles.push("the last change of the first store is still being checked".to_owned());
        }
        Ok(second)
    }

    /// The last moment that the copy with this id offers, and the age of the first change after it.
    async fn look_at_copy(&self, pair: &Pair, id: u64) -> anyhow::Result<(Point, Duration)> {
        let marker = Marker::read(&*pair.secondary).await?;
        anyhow::ensure!(marker.is_some_and(|it| it.role.copy == Some(id)), "it lacks the marker of the cluster's copy");
        let last =
            Archive::open(&pair.secondary, self.place()?).await?.newest().await?.context("it has no snapshot")?;
        self.raft.catch_up().await?;
        let applied = self.raft.applied_index();
        let entries = if last.index < applied { self.raft.committed_after(last.index).await? } else { Vec::new() };
        let follows = entries.first().is_none_or(|entry| index(entry) == last.index + 1);
        let changes = entries.iter().filter(|entry| !is_idle(entry));
        let first_change = changes.map(|entry| read::wall_ms(&read::operations(entry))).find(|wall_ms| *wall_ms > 0);
        let lacks_from = match first_change {
            Some(wall_ms) if follows => wall_ms,
            None if follows && entries.last().map_or(last.index, index) >= applied => clock::wall_ms(),
            _ => last.wall_ms,
        };
        Ok((last, Duration::from_millis(clock::wall_ms().saturating_sub(lacks_from))))
    }
}
