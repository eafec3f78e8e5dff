//! The leader's loop for one rule: it reads events and orders, starts and ends looks, and stores its progress.

use super::{
    Leads,
    compare::Differences,
    link::{Link, Outcome, SURPLUS},
    local,
    queue::{Key, Queue, TASKS_MAX, is_deletion},
};
use crate::{
    clock::millis,
    metadata::{self, MetadataStore, View},
    workers::{Report, Worker},
};
use anyhow::ensure;
use async_trait::async_trait;
use flotilla_client::transfer::Error;
use flotilla_proto::oci::content::subject;
use flotilla_proto::{
    metadata::{HOUR_MS, REPLICATION_LEVEL, WORK_MAX},
    oci::{Digest, Reference},
    wire::metadata::{self as wire, EventKind, TaskState},
};
use sha2::{Digest as _, Sha256};
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Longest time between two reads of the events, and shortest one between two writes of the progress.
pub(super) const TICK: Duration = Duration::from_millis(200);
/// Time after which a cursor is stored although only events of no interest have moved it.
const IDLE_SAVE: Duration = Duration::from_secs(1);
/// Longest wait for the log of the former leader.
const BARRIER_WAIT: Duration = Duration::from_secs(5);
/// Number of copies that run at once, each in another repository, and of comparisons.
const COPIES: usize = 4;
const COMPARISONS: usize = 2;
/// Deletions in a day that need no operator, however few tags the rule has.
const FREE_DELETES: u64 = 5;
/// Time for which the number of the rule's tags is used.
const COUNT_LIFE: Duration = Duration::from_secs(60);
const REASON_CHARS_MAX: usize = 400;

/// Worker for one rule.
pub(super) struct Runner {
    pub(super) link: Arc<Link>,
    pub(super) metadata: Arc<dyn MetadataStore>,
    pub(super) leads: Leads,
}

/// The work of a rule while this node leads.
struct Term<'a> {
    link: &'a Arc<Link>,
    metadata: &'a dyn MetadataStore,
    version: u64,
    progress: wire::ReplicationProgress,
    saved: (wire::ReplicationProgress, Instant),
    queue: Queue,
    looks: JoinSet<(Key, u64, Result<Found, Error>)>,
    running: HashSet<Key>,
    /// Number of the rule's tags before the deletions of this day, and the time at which they were counted.
    tags: Option<(u64, Instant)>,
    /// Number of deletions that wait for an operator.
    stopped: u64,
    mono: u64,
}

enum Found {
    Repositories(Vec<String>),
    /// With the time at which the source has deleted the repository.
    Differences(Differences, Option<u64>),
    Outcome(Outcome),
}

#[async_trait]
impl Worker for Runner {
    const NAME: &'static str = "replication";
    const IS_CONTINUOUS: bool = true;

    /// Runs until another node leads.
    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let cluster = self.metadata.view()?.cluster()?;
        if cluster.feature_level < REPLICATION_LEVEL || self.link.rule.is_push && !self.metadata.view()?.has_events()? {
            return Ok(Report::default());
        }
        // A new leader may not have applied the last progress of the leader before it.
        self.metadata.barrier(Instant::now() + BARRIER_WAIT).await?;
        let (mut term, mut done) = (Term::begin(&self.link, &*self.metadata)?, 0);
        while !stop.is_cancelled() && (self.leads)() {
            let is_paused = term.follow(&self.metadata.view()?)?;
            term.brake().await?;
            if is_paused {
                term.looks.shutdown().await;
                term.running.clear();
            } else {
                term.begin_looks();
            }
            term.save().await?;
            tokio::select! {
                Some(ended) = term.looks.join_next() => {
                    let (key, stamp, found) = ended?;
                    done += u64::from(term.end_look(&key, stamp, found));
                }
                () = sleep(TICK) => {}
            }
        }
        Ok(Report { done, more: false })
    }
}

impl<'a> Term<'a> {
    fn begin(link: &'a Arc<Link>, metadata: &'a dyn MetadataStore) -> anyhow::Result<Self> {
        let (view, rule) = (metadata.view()?, &link.rule);
        let (cluster, record) = (view.cluster()?, view.replication(link.name())?.unwrap_or_default());
        let (progress, queue) = (record.progress.unwrap_or_default(), Queue::of(view.tasks(link.name())?));
        let (saved, looks, running) = ((progress.clone(), Instant::now() - TICK), JoinSet::new(), HashSet::new());
        let (version, mono) = (record.version, cluster.mono);
        let mut term =
            Self { link, metadata, version, progress, saved, queue, looks, running, tags: None, stopped: 0, mono };
        let url = format!("{}/{}", rule.remote.url, rule.prefix).trim_end_matches('/').to_owned();
        let direction = if rule.is_push { "to" } else { "from" }.to_owned();
        let settings =
            serde_json::to_vec(&(&direction, &url, &rule.repositories, &rule.tags, rule.overwrite, rule.deletes))?;
        let (settings, cluster_id) =
            (hex::encode(&Sha256::digest(settings)[..8]), cluster.store.unwrap_or_default().cluster_id);
        if term.progress.settings != settings {
            let is_same_peer = (&direction, &url) == (&term.progress.direction, &term.progress.url);
            term.queue.revise(None, |(repository, item), task| {
                let is_named = link.has_repository(repository) && (item.is_empty() || link.has_tag(item));
                is_same_peer && is_named && rule.deletes && task.deleted_wall.is_some()
            });
        }
        if version == 0 {
            term.progress.cursor = cluster.events.unwrap_or_default().last;
        } else if term.progress.cluster_id != cluster_id {
            term.progress.restored_wall = cluster.wall;
        }
        if (&term.progress.settings, &term.progress.cluster_id) != (&settings, &cluster_id) {
            term.compare_all(cluster.wall);
        }
        term.progress = wire::ReplicationProgress { direction, url, settings, cluster_id, ..term.progress };
        Ok(term)
    }

    fn add(&mut self, repository: &str, item: &str, task: wire::Task) {
        let task = wire::Task { since_mono: self.mono, ..task };
        self.progress.overflowed |= !self.queue.add((repository.to_owned(), item.to_owned()), task);
    }

    fn compare_all(&mut self, wall: u64) {
        (self.progress.compared_mono, self.progress.compared_wall, self.progress.overflowed) = (self.mono, wall, false);
        self.add("", "", wire::Task { bulk: true, ..Default::default() });
    }

    /// Takes over new events and orders. Returns true if the rule is paused.
    fn follow(&mut self, view: &View) -> Result<bool, metadata::Error> {
        let (cluster, rule) = (view.cluster()?, &self.link.rule);
        self.mono = cluster.mono;
        let orders = view.replication(self.link.name())?.and_then(|record| record.orders).unwrap_or_default();
        let followed = self.progress.followed.replace(orders).unwrap_or_default();
        let (overwrites, deletes) = (orders.overwrites != followed.overwrites, orders.deletes != followed.deletes);
        if overwrites || deletes {
            self.queue.revise(None, |_, task| {
                if overwrites && task.state() == TaskState::Held {
                    *task = wire::Task { since_mono: task.since_mono, confirmed: true, ..Default::default() };
                }
                task.confirmed |= deletes && task.deleted_wall.is_some();
                true
            });
        }
        if deletes || self.progress.deleted > 0 && self.mono >= self.progress.day_mono + 24 * HOUR_MS {
            (self.progress.deleted, self.tags) = (0, None);
        }
        let mut compares = orders.runs != followed.runs;
        if compares {
            self.queue.hurry();
        }
        compares |= rule.interval.is_some_and(|interval| {
            self.mono >= self.progress.compared_mono + millis(interval) && !self.is_comparing()
        });
        compares |= self.progress.overflowed && self.queue.len() < TASKS_MAX / 2;
        if rule.is_push {
            if let Some(gap) = view.event_gap(self.progress.cursor)? {
                (self.progress.cursor, compares) = (gap.until, true);
            }
            for (number, event) in view.events(self.progress.cursor, 10 * WORK_MAX)? {
                self.take(view, &event)?;
                self.progress.cursor = number;
            }
        }
        if compares {
            self.compare_all(cluster.wall);
        }
        Ok(orders.paused)
    }

    /// True until the last comparison has reached each repository once. Otherwise a short interval would starve the last ones.
    fn is_comparing(&self) -> bool {
        self.queue.iter().any(|((_, item), task)| item.is_empty() && task.reason.is_empty())
    }

    fn take(&mut self, view: &View, event: &wire::Event) -> Result<(), metadata::Error> {
        let (link, repository, digest) = (self.link, &event.repository, Digest::from_bytes(&event.digest));
        if !link.has_repository(repository) {
            return Ok(());
        }
        let deleted = wire::Task { deleted_wall: Some(event.at_wall), ..Default::default() };
        match event.kind() {
            _ if !event.tag.is_empty() && !link.has_tag(&event.tag) && subject(&event.tag).is_none() => {}
            EventKind::DeleteTag => {
                self.add(repository, &event.tag, if link.rule.deletes { deleted } else { wire::Task::default() })
            }
            EventKind::DeleteRepository => self.add(repository, "", deleted),
            EventKind::UndeleteRepository => self.add(repository, "", wire::Task::default()),
            EventKind::DeleteManifest if link.rule.deletes => {
                digest.iter().for_each(|digest| self.add(repository, &digest.to_string(), deleted.clone()))
            }
            EventKind::PushManifest | EventKind::UndeleteManifest | EventKind::UndeleteTag if !event.tag.is_empty() => {
                self.add(repository, &event.tag, wire::Task::default());
            }
            _ => {}
        }
        if let (EventKind::PushManifest | EventKind::UndeleteManifest, Some(digest), Ok(name)) =
            (event.kind(), digest, repository.parse())
            && let Some(record) = view.repository(&name)?
            && let Some(subject) =
                view.manifest(record.id, &digest)?.and_then(|manifest| Digest::from_bytes(&manifest.subject?))
        {
            self.add(repository, &subject.to_string(), wire::Task::default());
        }
        Ok(())
    }

    /// Stops the deletions if those of a day would be more than a tenth of the rule's tags.
    async fn brake(&mut self) -> anyhow::Result<()> {
        if !self.link.rule.deletes {
            return Ok(());
        }
        let open = self.queue.iter().filter(|(key, task)| is_deletion(key, task) && !task.confirmed).count() as u64;
        let doomed = self.progress.deleted + open;
        if open > 0 && doomed > FREE_DELETES && self.tags.is_none_or(|(_, at)| at.elapsed() > COUNT_LIFE) {
            let (link, view) = (self.link.clone(), self.metadata.view()?);
            self.tags = Some((spawn_blocking(move || count_tags(&link, &view)).await?? + doomed, Instant::now()));
        }
        let is_too_many = doomed > FREE_DELETES && self.tags.is_some_and(|(tags, _)| doomed * 10 > tags);
        let before = std::mem::replace(&mut self.stopped, if is_too_many { open } else { 0 });
        if before == 0 && self.stopped > 0 {
            warn!("replication {} stops its deletions, which would be more than a tenth of its tags", self.link.name());
        }
        Ok(())
    }

    fn begin_looks(&mut self) {
        loop {
            let comparisons = self.running.iter().filter(|(_, item)| item.is_empty()).count();
            let may_compare = comparisons < COMPARISONS && self.queue.len() < TASKS_MAX * 3 / 4;
            let may_copy = self.running.len() - comparisons < COPIES;
            let is_busy =
                |repository: &String| self.running.iter().any(|(other, item)| other == repository && !item.is_empty());
            let may_begin = |key: &Key, task: &wire::Task| match key.1.is_empty() {
                true => may_compare && !self.running.contains(key),
                false => {
                    may_copy && !is_busy(&key.0) && (self.stopped == 0 || task.deleted_wall.is_none() || task.confirmed)
                }
            };
            let Some((key, task, stamp)) = (may_compare || may_copy).then(|| self.queue.next(may_begin)).flatten()
            else {
                return;
            };
            // Only a rule that pushes has this cluster as its source.
            let (link, restored_wall) =
                (self.link.clone(), if self.link.rule.is_push { self.progress.restored_wall } else { 0 });
            self.running.insert(key.clone());
            self.looks.spawn(async move {
                let found = look(&link, &key, &task, restored_wall).await;
                (key, stamp, found)
            });
        }
    }

    /// Returns true if the look has succeeded.
    fn end_look(&mut self, key: &Key, stamp: u64, found: Result<Found, Error>) -> bool {
        self.running.remove(key);
        let (repository, bulk) = (key.0.as_str(), wire::Task { bulk: true, ..Default::default() });
        let stays = match found {
            Err(error) => {
                let is_outage = error.is_transient();
                let reason: String =
                    format!("{:#}", anyhow::Error::from(error)).chars().take(REASON_CHARS_MAX).collect();
                let is_alone = !is_outage || self.saved.0.summary.as_ref().is_none_or(|summary| summary.failing == 0);
                if self.queue.fail(key, reason.clone(), is_outage) && is_alone {
                    warn!(
                        "replication {} fails for {}, and tries again: {reason}",
                        self.link.name(),
                        super::report::name(key)
                    );
                }
                return false;
            }
            Ok(Found::Repositories(names)) => {
                // What was found for the others is out of date.
                let listed: HashSet<&String> = names.iter().collect();
                let is_push = self.link.rule.is_push;
                let mut gone = HashSet::new();
                self.queue.revise(None, |(name, item), task| {
                    let is_left = !name.is_empty() && !listed.contains(name);
                    gone.extend((is_left && is_push && task.state() == TaskState::Reported).then(|| name.clone()));
                    !is_left || is_push || !item.is_empty() && task.state() == TaskState::Waiting
                });
                names.iter().chain(&gone).for_each(|name| self.add(name, "", bulk.clone()));
                None
            }
            Ok(Found::Differences(Differences { changed, surplus }, deleted_wall)) => {
                self.queue.revise(Some(repository), |(_, item), task| {
                    let is_changed = || item.parse().is_ok_and(|tag| changed.contains(&tag));
                    task.state() == TaskState::Waiting || task.state() == TaskState::Held && is_changed()
                });
                changed.iter().for_each(|tag| self.add(repository, tag.as_str(), bulk.clone()));
                let reported =
                    wire::Task { state: TaskState::Reported.into(), reason: SURPLUS.to_owned(), ..Default::default() };
                let task = deleted_wall
                    .filter(|_| self.link.rule.deletes)
                    .map_or(reported, |_| wire::Task { deleted_wall, ..bulk });
                surplus.iter().for_each(|tag| self.add(repository, tag.as_str(), task.clone()));
                None
            }
            Ok(Found::Outcome(Outcome::Deleted)) => {
                info!("replication {} has deleted {} at the target", self.link.name(), super::report::name(key));
                if self.queue.iter().any(|(other, task)| other == key && is_deletion(key, task) && !task.confirmed) {
                    self.progress.day_mono =
                        if self.progress.deleted == 0 { self.mono } else { self.progress.day_mono };
                    self.progress.deleted += 1;
                }
                None
            }
            Ok(Found::Outcome(Outcome::Done)) => None,
            Ok(Found::Outcome(Outcome::Held(reason))) => Some((TaskState::Held, reason)),
            Ok(Found::Outcome(Outcome::Reported(reason))) => Some((TaskState::Reported, reason)),
        };
        self.queue.settle(key, stamp, stays);
        true
    }

    /// Stores the changes of the tasks, and with the last of them the cursor.
    async fn save(&mut self) -> anyhow::Result<()> {
        let (saved, at) = &self.saved;
        let summary =
            saved.summary.clone().map(|summary| wire::TaskSummary { stopped_deletes: self.stopped, ..summary });
        let is_idle = !self.queue.has_changes()
            && *saved == wire::ReplicationProgress { cursor: saved.cursor, summary, ..self.progress.clone() };
        if at.elapsed() < if is_idle { IDLE_SAVE } else { TICK } || is_idle && saved.cursor == self.progress.cursor {
            return Ok(());
        }
        self.progress.summary = Some(wire::TaskSummary { stopped_deletes: self.stopped, ..self.queue.summary() });
        let mut changes = self.queue.take_changes();
        loop {
            let some = changes.drain(..changes.len().min(WORK_MAX)).collect();
            let progress = Some(if changes.is_empty() { &self.progress } else { &self.saved.0 }.clone());
            let save = wire::SaveReplication {
                rule: self.link.name().to_owned(),
                version: self.version,
                progress,
                changes: some,
            };
            ensure!(
                self.metadata.change(save).await?.count > 0,
                "another leader has run the rule {}",
                self.link.name()
            );
            self.version += 1;
            if changes.is_empty() {
                self.saved = (self.progress.clone(), Instant::now());
                return Ok(());
            }
        }
    }
}

async fn look(link: &Link, (repository, item): &Key, task: &wire::Task, restored_wall: u64) -> Result<Found, Error> {
    if repository.is_empty() {
        return link.list().await.map(Found::Repositories);
    }
    let pair = link.pair(repository)?;
    match item.parse() {
        Ok(Reference::Tag(tag)) => link.look_at_tag(&pair, &tag, task, restored_wall).await.map(Found::Outcome),
        Ok(Reference::Digest(digest)) => {
            link.look_at_manifest(&pair, digest, task, restored_wall).await.map(Found::Outcome)
        }
        Err(_) => Ok(Found::Differences(link.compare(&pair).await?, task.deleted_wall)),
    }
}

/// Number of the rule's tags in this registry, without those that are attached to images. Blocks.
fn count_tags(link: &Link, view: &View) -> Result<u64, metadata::Error> {
    let mut count = 0;
    for name in local::repositories(view)?.iter().filter(|name| link.has_repository(name.as_str())) {
        let (Some(repository), mut last) = (view.repository(name)?, None::<String>) else { continue };
        loop {
            let page = view.tags(repository.id, last.as_deref(), WORK_MAX)?;
            count +=
                page.iter().filter(|tag| link.has_tag(tag.as_str()) && subject(tag.as_str()).is_none()).count() as u64;
            let Some(end) = page.last() else { break };
            last = Some(end.to_string());
        }
    }
    Ok(count)
}
