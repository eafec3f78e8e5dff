//! The leader's loop for one rule: it starts and ends jobs, and stores its progress. `intake` turns events and orders
//! into jobs, and `checks` runs the regular check.
//!
//! The leader reads the events after the rule's cursor, and stores a job for each changed tag together with the new
//! cursor. A job reads both sides again when it runs. Comparisons are jobs that create other jobs. Each save names the
//! version of the rule's record, so a former leader cannot overwrite it.

mod checks;
mod intake;

use super::{
    Leads,
    compare::Differences,
    decision::{FREE_DELETES, SURPLUS, is_too_many},
    job::Job,
    link::{Course, Link},
    local,
    order::{Order, Turn},
    queue::{Attempt, Queue, TASKS_MAX},
    selection::Selection as _,
    sync::{Outcome, Pair},
};
use anyhow::ensure;
use async_trait::async_trait;
use checks::Checks;
use flotilla_base::{
    config::ReplicationRule,
    workers::{Report, Worker},
};
use flotilla_client::transfer::Error;
use flotilla_metadata::{self as metadata, MetadataStore, View};
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{RepositoryName, cosign},
    wire::metadata::{self as wire, TaskState},
};
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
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
/// Number of copies that run at once: with another site, and with another kind of registry, which may limit its requests.
const COPIES: usize = 32;
const FOREIGN_COPIES: usize = 16;
const COMPARISONS: usize = 2;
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
struct RuleRun<'a> {
    link: &'a Arc<Link>,
    metadata: &'a dyn MetadataStore,
    /// `None` until a check has found out what the other side is.
    course: Option<Arc<Course>>,
    checks: Checks,
    version: u64,
    progress: wire::ReplicationProgress,
    saved: wire::ReplicationProgress,
    saved_at: Instant,
    queue: Queue,
    attempts: JoinSet<(Attempt, Result<Found, Error>)>,
    /// The jobs of these attempts, with their starts.
    running: HashMap<Job, Instant>,
    order: Order,
    tags: Option<Counted>,
    /// Number of deletions that wait for an operator.
    stopped_deletes: u64,
    /// The record of the cluster as of the last step.
    now: wire::Cluster,
}

/// Number of the rule's tags before the deletions of this day.
#[derive(Clone, Copy)]
struct Counted {
    tags: u64,
    at: Instant,
}

enum Found {
    Repositories(BTreeSet<RepositoryName>),
    Differences(RepositoryName, Differences),
    Outcome(Outcome),
    /// The reason, if the copy of the policy is held.
    Access(Option<String>),
}

#[async_trait]
impl Worker for Runner {
    const NAME: &'static str = "replication";
    const IS_CONTINUOUS: bool = true;

    /// Runs until another node leads, or the feature level changes.
    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let rule = &self.link.rule;
        let level = self.metadata.view()?.cluster()?.feature_level;
        if rule.is_push && !self.metadata.view()?.has_events()? {
            return Ok(Report::default());
        }
        // A new leader may not have applied the last progress of the leader before it.
        self.metadata.barrier(Instant::now() + BARRIER_WAIT).await?;
        let mut run = RuleRun::begin(&self.link, &*self.metadata)?;
        run.set_first_course().await?;
        let mut done = 0;
        while !stop.is_cancelled() && (self.leads)() && run.now.feature_level == level {
            run.follow(&self.metadata.view()?)?;
            run.limit_deletes().await?;
            if run.is_paused() {
                run.end_attempts().await;
            } else {
                run.begin_attempts();
            }
            run.complete_move().await?;
            run.begin_check();
            run.save().await?;
            tokio::select! {
                Some(ended) = run.attempts.join_next() => {
                    let (attempt, found) = ended?;
                    done += u64::from(found.is_ok());
                    run.end_attempt(&attempt, found);
                }
                Some(checked) = run.checks.running.join_next() => run.end_check(checked?).await?,
                () = sleep(TICK) => {}
            }
        }
        Ok(Report { done, more: false })
    }
}

impl<'a> RuleRun<'a> {
    fn begin(link: &'a Arc<Link>, metadata: &'a dyn MetadataStore) -> anyhow::Result<Self> {
        let view = metadata.view()?;
        let record = view.replication(link.rule.name())?.unwrap_or_default();
        let progress = record.progress.unwrap_or_default();
        let mut run = Self {
            link,
            metadata,
            course: None,
            checks: Checks::new(),
            version: record.version,
            saved: progress.clone(),
            saved_at: Instant::now() - TICK,
            progress: wire::ReplicationProgress { orphaned: false, ..progress },
            queue: Queue::of(view.tasks(link.rule.name())?).counting_images(link.rule.follows_source_deletions()),
            attempts: JoinSet::new(),
            running: HashMap::new(),
            order: Order::default(),
            tags: None,
            stopped_deletes: 0,
            now: view.cluster()?,
        };
        run.follow_settings()?;
        Ok(run)
    }

    fn is_paused(&self) -> bool {
        self.progress.followed.is_some_and(|orders| orders.paused)
    }

    fn is_foreign(&self) -> bool {
        self.course.as_ref().is_some_and(|course| course.is_foreign())
    }

    fn add(&mut self, job: Job, task: wire::Task) {
        self.progress.overflowed |= !self.queue.add(job, wire::Task { since_mono: self.now.mono, ..task });
    }

    /// Stops the deletions if those of a day would be more than a tenth of the rule's tags.
    async fn limit_deletes(&mut self) -> anyhow::Result<()> {
        if !self.link.rule.deletes {
            return Ok(());
        }
        let open = self.queue.iter().filter(|(job, task)| self.queue.counts_as_deletion(job, task)).count() as u64;
        let doomed = self.progress.deleted + open;
        if open > 0 && doomed > FREE_DELETES && self.tags.is_none_or(|counted| counted.at.elapsed() > COUNT_LIFE) {
            let link = self.link.clone();
            let view = self.metadata.view()?;
            // A target still has the tags that are to go.
            let gone =
                if self.course.as_ref().is_none_or(|course| course.is_push) { doomed } else { self.progress.deleted };
            self.tags = Some(Counted {
                tags: spawn_blocking(move || count_tags(&link.rule, &view)).await?? + gone,
                at: Instant::now(),
            });
        }
        let stops = self.tags.is_some_and(|counted| is_too_many(doomed, counted.tags));
        let before = std::mem::replace(&mut self.stopped_deletes, if stops { open } else { 0 });
        if before == 0 && self.stopped_deletes > 0 {
            warn!(
                "replication {} stops its deletions, which would be more than a tenth of its tags",
                self.link.rule.name()
            );
        }
        Ok(())
    }

    fn begin_attempts(&mut self) {
        let stops_deletes = self.stopped_deletes > 0;
        let pauses_imports = !self.link.rule.is_push && self.metadata.is_backlogged();
        while let Some(course) = self.course.clone() {
            let comparisons = self.running.keys().filter(|job| job.is_comparison()).count();
            let may_compare = comparisons < COMPARISONS && self.queue.len() < TASKS_MAX * 3 / 4;
            let copies_max = if course.is_foreign() { FOREIGN_COPIES } else { COPIES };
            let may_copy = self.running.len() - comparisons < copies_max && !pauses_imports;
            let may_begin = |job: &Job| {
                let has_room = match job {
                    Job::Check => false,
                    Job::CopyAccess => true,
                    Job::ListRepositories | Job::Compare(_) => may_compare,
                    Job::Sync(..) => may_copy,
                };
                has_room && !self.running.contains_key(job)
            };
            let Some(attempt) = self.queue.next(stops_deletes, may_begin) else { return };
            self.running.insert(attempt.job.clone(), Instant::now());
            let turn = match &attempt.job {
                Job::Sync(repository, _) => Some(self.order.line_up(repository)),
                _ => None,
            };
            self.attempts.spawn(async move {
                let found = work(&course, &attempt, turn, stops_deletes).await;
                for warning in course.copier.take_warnings() {
                    warn!("replication {}: {warning}", course.rule().name());
                }
                (attempt, found)
            });
        }
    }

    async fn end_attempts(&mut self) {
        self.attempts.shutdown().await;
        self.running.clear();
    }

    fn end_attempt(&mut self, attempt: &Attempt, found: Result<Found, Error>) {
        let Attempt { job, task, .. } = attempt;
        if let Some(began) = self.running.remove(job)
            && job.is_comparison()
        {
            self.checks.rest_after(began);
        }
        match found {
            Err(error) => return self.fail(job, error),
            Ok(Found::Outcome(Outcome::Held(reason))) => return self.queue.settle(attempt, TaskState::Held, &reason),
            Ok(Found::Outcome(Outcome::Reported(reason))) => {
                return self.queue.settle(attempt, TaskState::Reported, reason);
            }
            Ok(Found::Outcome(Outcome::Deferred(deleted_wall))) => {
                return self.queue.defer_deletion(attempt, deleted_wall);
            }
            Ok(Found::Repositories(names)) => self.take_repositories(names, task.confirmed),
            Ok(Found::Differences(repository, differences)) => self.take_differences(&repository, differences),
            Ok(Found::Outcome(Outcome::Deleted)) => {
                info!("replication {} has deleted {job} at the target", self.link.rule.name());
                if self.queue.counts_as_deletion(job, task) {
                    if self.progress.deleted == 0 {
                        self.progress.day_mono = self.now.mono;
                    }
                    self.progress.deleted += 1;
                }
                self.want_proof();
            }
            Ok(Found::Access(Some(reason))) => return self.queue.settle(attempt, TaskState::Held, &cut(&reason)),
            Ok(Found::Access(None)) => {}
            Ok(Found::Outcome(Outcome::Done)) => self.want_proof(),
        }
        self.queue.finish(attempt);
    }

    fn fail(&mut self, job: &Job, error: Error) {
        let is_outage = error.is_transient();
        let reason = cut(&format!("{:#}", anyhow::Error::from(error)));
        let is_alone = !is_outage || self.saved.summary.as_ref().is_none_or(|summary| summary.failing == 0);
        if self.queue.fail(job, reason.clone(), is_outage) && is_alone {
            warn!("replication {} fails for {job}, and tries again: {reason}", self.link.rule.name());
        }
    }

    /// The results for repositories that the source no longer lists are out of date.
    fn take_repositories(&mut self, mut names: BTreeSet<RepositoryName>, confirmed: bool) {
        let rule = &self.link.rule;
        if rule.is_push {
            names.extend(
                self.queue
                    .iter()
                    .filter(|(_, task)| task.state() == TaskState::Reported)
                    .filter_map(|(job, _)| job.repository().cloned()),
            );
        } else {
            let is_listed =
                |name: &RepositoryName| names.contains(name) || rule.repositories.contains(&name.to_string());
            self.queue.revise(|job, task| {
                job.repository().is_none_or(is_listed) || !job.is_comparison() && task.state() == TaskState::Waiting
            });
        }
        for name in names {
            self.add(Job::Compare(name), wire::Task { bulk: true, confirmed, ..Default::default() });
        }
    }

    fn take_differences(&mut self, repository: &RepositoryName, differences: Differences) {
        let mut outdated: HashSet<Job> = self.queue.settled_in(repository).into_iter().collect();
        let mut doubtful_deletions: HashSet<Job> = self.queue.deletions_in(repository).into_iter().collect();
        for (reference, task) in differences {
            let job = Job::Sync(repository.clone(), reference);
            outdated.remove(&job);
            let is_only_at_target = task.deleted_wall.is_some() || task.reason == SURPLUS;
            // A mirror's comparison may have seen an item just before another job removed it. That must not wait for the limit.
            let may_be_done = task.deleted_wall.is_some() && self.link.rule.follows_source_deletions();
            if may_be_done {
                doubtful_deletions.insert(job.clone());
            } else if is_only_at_target {
                doubtful_deletions.remove(&job);
            }

            if task.state() != TaskState::Held {
                self.add(job, task);
            } else if self.queue.get(&job).is_none_or(|known| known.reason != task.reason) {
                // Before an operator is called, a job reads both sides again.
                self.add(job, wire::Task { bulk: true, ..Default::default() });
            }
        }
        outdated.iter().for_each(|job| self.queue.remove(job));

        // These cannot simply be dropped: the comparison may have read the source before the deletion.
        doubtful_deletions.iter().for_each(|job| self.queue.recheck_deletion(job));
    }

    /// Stores the changes of the tasks, and with the last of them the cursor.
    async fn save(&mut self) -> anyhow::Result<()> {
        let saved = &self.saved;
        let summary =
            saved.summary.clone().map(|summary| wire::TaskSummary { stopped_deletes: self.stopped_deletes, ..summary });
        let is_idle = !self.queue.has_changes()
            && *saved == wire::ReplicationProgress { cursor: saved.cursor, summary, ..self.progress.clone() };
        if self.saved_at.elapsed() < if is_idle { IDLE_SAVE } else { TICK }
            || is_idle && saved.cursor == self.progress.cursor
        {
            return Ok(());
        }
        self.progress.summary =
            Some(wire::TaskSummary { stopped_deletes: self.stopped_deletes, ..self.queue.summary() });
        let mut changes = self.queue.take_changes();
        loop {
            let some = changes.drain(..changes.len().min(WORK_MAX)).collect();
            let progress = Some(if changes.is_empty() { &self.progress } else { &self.saved }.clone());
            let save = wire::SaveReplication {
                rule: self.link.rule.name().to_owned(),
                version: self.version,
                progress,
                changes: some,
            };
            ensure!(
                self.metadata.change(save).await?.count > 0,
                "another leader has run the rule {}",
                self.link.rule.name()
            );
            self.version += 1;
            if changes.is_empty() {
                self.saved = self.progress.clone();
                self.saved_at = Instant::now();
                return Ok(());
            }
        }
    }
}

fn cut(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}

async fn work(
    course: &Course,
    Attempt { job, task, .. }: &Attempt,
    turn: Option<Turn>,
    stops_deletes: bool,
) -> Result<Found, Error> {
    Ok(match job {
        Job::ListRepositories if course.is_foreign() => Found::Repositories(course.list().await?),
        Job::ListRepositories | Job::Check => Found::Outcome(Outcome::Done),
        Job::CopyAccess => Found::Access(course.copy_access(task.confirmed).await?),
        Job::Compare(name) if course.is_foreign() => {
            Found::Differences(name.clone(), course.pair(name)?.compare_foreign(task).await?)
        }
        Job::Compare(name) => Found::Differences(name.clone(), course.pair(name)?.compare_sites().await?),
        Job::Sync(name, reference) => {
            let pair = Pair { turn: turn.as_ref(), ..course.pair(name)? };
            Found::Outcome(pair.sync(reference, task, stops_deletes).await?)
        }
    })
}

/// Number of the rule's tags in this registry, without those of cosign. Blocks.
fn count_tags(rule: &ReplicationRule, view: &View) -> Result<u64, metadata::Error> {
    let mut count = 0;
    for name in local::repositories(view)?.iter().filter(|name| rule.has_repository(name.as_str())) {
        let (Some(repository), mut last) = (view.repository(name)?, None::<String>) else { continue };
        loop {
            let page = view.tags(repository.id, last.as_deref(), WORK_MAX)?;
            count +=
                page.iter().filter(|tag| rule.has_tag(tag.as_str()) && cosign::subject(tag.as_str()).is_none()).count()
                    as u64;
            let Some(end) = page.last() else { break };
            last = Some(end.to_string());
        }
    }
    Ok(count)
}
