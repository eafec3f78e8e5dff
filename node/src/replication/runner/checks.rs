//! The times of a rule's checks, and what follows from their results. A check is a task of the queue only while it fails, so a
//! rule at rest seldom writes to the log.

use super::super::selection::Selection as _;
use super::{Job, RuleRun, cut};
use crate::replication::{
    check::{Check, Checked, Memory},
    link::Pairings,
    sites::pairing::begin_epoch,
};
use flotilla_client::transfer::Error;
use flotilla_metadata::state::sites::is_home;
use flotilla_proto::wire::metadata::{self as wire, SiteRole, TaskState};
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::Instant};

/// Time between two checks of a Flotilla, of a registry that has not answered, and of a foreign one.
const SITE_INTERVAL: Duration = Duration::from_secs(5);
const DOUBT_INTERVAL: Duration = Duration::from_secs(15);
const FOREIGN_INTERVAL: Duration = Duration::from_secs(3_600);
/// After a check or a comparison, the next check waits this many times as long, up to the maximum.
const REST_FACTOR: u32 = 5;
const REST_MAX: Duration = Duration::from_secs(60);
/// Time after which a check is recorded although it has found nothing.
const RECORD_STEP_MS: u64 = 60_000;

pub(super) struct Checks {
    pub(super) running: JoinSet<Result<Checked, Error>>,
    memory: Memory,
    began: Instant,
    due: Instant,
    /// The earliest time for a check that a change has asked for.
    rested: Instant,
    /// True if something has changed since the last check began.
    is_wanted: bool,
    /// True if the next check must compare all repositories.
    forgets: bool,
    /// See [`Checked::is_moving`].
    is_moving: bool,
    /// True if the target could not use its blob store at the last check.
    target_lacks_store: bool,
    /// Replicated time of the last check that succeeded while this node led.
    succeeded_mono: u64,
    /// The role and the epoch in this site's record.
    seen: Option<(SiteRole, u64)>,
}

impl Checks {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            running: JoinSet::new(),
            memory: Memory::default(),
            began: now,
            due: now,
            rested: now,
            is_wanted: false,
            forgets: false,
            is_moving: false,
            target_lacks_store: false,
            succeeded_mono: 0,
            seen: None,
        }
    }

    pub(super) fn hurry(&mut self) {
        self.due = Instant::now();
        self.rested = self.due;
    }

    pub(super) fn rest_after(&mut self, began: Instant) {
        self.rested = self.rested.max(Instant::now() + (began.elapsed() * REST_FACTOR).min(REST_MAX));
    }
}

impl RuleRun<'_> {
    /// A rule that knows its other side as a foreign registry need not wait for a check.
    pub(super) async fn set_first_course(&mut self) -> anyhow::Result<()> {
        let own = self.link.own_pairing().await?;
        if own.peer.as_deref() == Some("") && !own.failover && self.queue.get(&Job::Check).is_none() {
            self.course =
                Some(Arc::new(self.link.course(Pairings { own, ..Default::default() }, self.progress.restored_wall)?));
            self.checks.due += FOREIGN_INTERVAL;
            self.take_foreign();
        }
        self.want_proof();
        Ok(())
    }

    fn take_foreign(&mut self) {
        self.progress.unproven = false;
        self.checks.is_wanted = false;
        if self.queue.get(&Job::ListRepositories).is_some() {
            self.note_comparison();
        }
    }

    /// Between Flotilla clusters, a rule is not up to date until a check that begins after this moment has found nothing.
    pub(super) fn want_proof(&mut self) {
        if !self.is_foreign() {
            self.checks.is_wanted = true;
            self.progress.unproven = true;
        }
    }

    pub(super) fn check_all(&mut self) {
        self.checks.forgets = true;
        self.want_proof();
    }

    /// Lets the other site hear at once of a new role.
    pub(super) fn follow_pairing(&mut self, own: &wire::Pairing) {
        let now = (own.role(), own.epoch);
        if self.checks.seen.replace(now).is_some_and(|before| before != now) {
            self.checks.hurry();
            self.want_proof();
        }
    }

    pub(super) fn begin_check(&mut self) {
        let now = Instant::now();
        // A check without an answer fails only later.
        if !self.checks.running.is_empty() && now > self.checks.began + SITE_INTERVAL && !self.is_foreign() {
            self.progress.unproven = true;
        }
        let is_due = now >= self.checks.due || self.checks.is_wanted && self.running.is_empty();
        if !is_due || now < self.checks.rested || !self.checks.running.is_empty() {
            return;
        }
        if std::mem::take(&mut self.checks.forgets) {
            self.checks.memory = Memory::default();
        }
        let silence_ms = if self.progress.compared_wall == 0 {
            0
        } else {
            self.now.wall.saturating_sub(self.progress.compared_wall)
        };
        let check = Check {
            link: self.link.clone(),
            course: self.course.clone(),
            memory: self.checks.memory.clone(),
            restored_wall: self.progress.restored_wall,
            silence: Duration::from_millis(silence_ms),
            may_move: !self.is_paused()
                && !self.checks.target_lacks_store
                && self.stopped_deletes == 0
                && self.saved.summary.as_ref().is_none_or(|summary| summary.held == 0),
        };
        self.checks.is_wanted = false;
        self.checks.began = now;
        self.checks.running.spawn(check.run());
    }

    pub(super) async fn end_check(&mut self, checked: Result<Checked, Error>) -> anyhow::Result<()> {
        let now = Instant::now();
        let interval = self.link.rule.interval.unwrap_or(SITE_INTERVAL).min(SITE_INTERVAL);
        self.checks.due = now + interval;
        let checked = match checked {
            Ok(checked) => checked,
            Err(error) => return self.fail_check(error).await,
        };
        self.checks.rest_after(self.checks.began);
        self.checks.is_moving = checked.is_moving;
        let store_problem = checked.store_problem.clone();
        self.checks.target_lacks_store = store_problem.is_some();
        let has_failed = self.queue.get(&Job::Check).is_some_and(|task| task.state() == TaskState::Waiting);
        if has_failed && store_problem.is_none() {
            self.queue.remove(&Job::Check);
            self.queue.hurry();
        }
        if self.course.as_ref().is_none_or(|course| !Arc::ptr_eq(course, &checked.course)) {
            self.end_attempts().await;
            self.course = Some(checked.course.clone());
            self.checks.memory = Memory::default();
        }
        let epoch = checked.course.pairings.own.epoch;
        if std::mem::replace(&mut self.progress.epoch, epoch) != epoch {
            self.queue.revise(|_, _| false);
        }
        match &checked.remark {
            _ if store_problem.is_some() => {}
            Some(remark) => self.add(
                Job::Check,
                wire::Task { state: TaskState::Reported.into(), reason: cut(remark), ..Default::default() },
            ),
            None => self.queue.remove(&Job::Check),
        }
        if checked.course.is_foreign() {
            self.checks.due = now + if checked.is_doubtful { DOUBT_INTERVAL } else { FOREIGN_INTERVAL };
            self.take_foreign();
        } else {
            self.take_changes(checked);
        }
        match store_problem {
            Some(problem) => self.fail_check(Error::Invalid(problem)).await,
            None => Ok(()),
        }
    }

    fn take_changes(&mut self, checked: Checked) {
        let differs = !checked.changed.is_empty() || checked.access_differs;
        self.progress.unproven = self.checks.is_wanted || self.is_paused() && differs;
        if self.is_paused() && differs {
            return;
        }
        self.checks.succeeded_mono = self.now.mono;
        if differs && self.progress != self.saved
            || self.progress.compared_wall == 0
            || self.now.mono >= self.progress.compared_mono + RECORD_STEP_MS
        {
            self.note_comparison();
        }
        self.follow_access(&checked);
        self.checks.memory = checked.memory;
        for name in checked.changed {
            self.add(Job::Compare(name), wire::Task { bulk: true, ..Default::default() });
        }
    }

    fn follow_access(&mut self, checked: &Checked) {
        let is_held = self.queue.get(&Job::CopyAccess).is_some_and(|task| task.state() == TaskState::Held);
        // A held copy runs again after each change, to pass on removals.
        let needs_copy = checked.access_differs && (!is_held || checked.access_has_changed);

        if needs_copy || checked.has_new_names {
            self.add(Job::CopyAccess, wire::Task { bulk: true, ..Default::default() });
        } else if !checked.access_differs && (is_held || !self.link.rule.access) {
            self.queue.remove(&Job::CopyAccess);
        }
    }

    async fn fail_check(&mut self, error: Error) -> anyhow::Result<()> {
        self.checks.rested = self.checks.due;
        self.checks.is_moving = false;
        // Nobody knows what has changed since the last check.
        let since_mono = if self.progress.compared_wall == 0 {
            self.now.mono
        } else {
            self.progress.compared_mono.max(self.checks.succeeded_mono)
        };
        self.queue.add(Job::Check, wire::Task { since_mono, ..Default::default() });
        self.fail(&Job::Check, error);
        // Only this site completes a move, so it can also call it off.
        let stay = |own: &mut wire::Pairing, _: &wire::Cluster| {
            if own.role() == SiteRole::Leaving {
                own.set_role(SiteRole::Home);
            }
            Ok(())
        };
        self.link.sites.update_pairing(self.link.rule.name(), stay).await?;
        Ok(())
    }

    /// Moves the home once the standby has all that the home has accepted.
    pub(super) async fn complete_move(&mut self) -> anyhow::Result<()> {
        if !self.checks.is_moving
            || self.progress.unproven
            || self.progress.overflowed
            || !self.checks.running.is_empty()
            || self.queue.summary().waiting > 0
        {
            return Ok(());
        }
        self.checks.is_moving = false;
        let flip = |own: &mut wire::Pairing, cluster: &wire::Cluster| {
            if matches!(own.role(), SiteRole::Asking | SiteRole::Leaving) {
                begin_epoch(own, if is_home(own) { SiteRole::Replica } else { SiteRole::Home }, cluster.wall);
            }
            Ok(())
        };
        let own = self.link.sites.update_pairing(self.link.rule.name(), flip).await?;
        self.follow_pairing(&own);
        Ok(())
    }
}
