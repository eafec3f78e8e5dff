//! The tasks of one rule, as its leader has them in memory: their order, their pauses, and the changes that are not stored yet.

use flotilla_proto::oci::content::subject;
use flotilla_proto::wire::metadata::{self as wire, TaskState};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// Maximum number of tasks. Those that are only reported may take a tenth.
pub(super) const TASKS_MAX: usize = 100_000;
/// Number of examples of each kind in a summary.
const EXAMPLES: usize = 10;
/// Longest pause after a failure of the line, and after any other.
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(15);
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// A repository and an item, as in the record `Task`.
pub(super) type Key = (String, String);

#[derive(Default)]
pub(super) struct Queue {
    tasks: BTreeMap<Key, Entry>,
    unsaved: BTreeSet<Key>,
    stamps: u64,
}

struct Entry {
    task: wire::Task,
    /// Grows with each new reason to look, so that the end of an earlier look does not remove the task.
    stamp: u64,
    failures: u32,
    due: Instant,
}

/// True for the deletion of a tag that is not attached to an image.
pub(super) fn is_deletion((_, item): &Key, task: &wire::Task) -> bool {
    task.deleted_wall.is_some()
        && task.state() == TaskState::Waiting
        && !item.is_empty()
        && !item.contains(':')
        && subject(item).is_none()
}

impl Queue {
    pub(super) fn of(stored: Vec<wire::TaskChange>) -> Self {
        let entry = |wire::TaskChange { repository, item, task }| {
            ((repository, item), Entry { task: task.unwrap_or_default(), stamp: 0, failures: 0, due: Instant::now() })
        };
        Self { tasks: stored.into_iter().map(entry).collect(), ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &wire::Task)> {
        self.tasks.iter().map(|(key, entry)| (key, &entry.task))
    }

    /// Adds a reason to look at something. False if there is no room.
    pub(super) fn add(&mut self, key: Key, new: wire::Task) -> bool {
        let is_reported = new.state() == TaskState::Reported;
        let task =
            match self.tasks.get(&key).map(|entry| &entry.task).filter(|task| task.state() != TaskState::Reported) {
                // A comparison knows nothing of deletions and of what an operator has allowed.
                Some(_) if is_reported => return true,
                Some(earlier) if new.bulk && new.deleted_wall.is_none() => {
                    wire::Task { state: new.state, ..earlier.clone() }
                }
                Some(earlier) => wire::Task { since_mono: earlier.since_mono, reason: earlier.reason.clone(), ..new },
                None if self.len() >= if is_reported { TASKS_MAX / 10 } else { TASKS_MAX }
                    && !self.tasks.contains_key(&key) =>
                {
                    return is_reported;
                }
                None => new,
            };
        self.stamps += 1;
        self.unsaved.insert(key.clone());
        self.tasks.insert(key, Entry { task, stamp: self.stamps, failures: 0, due: Instant::now() });
        true
    }

    /// Changes the tasks of a repository, or of all. Those for which `keep` returns false are removed.
    pub(super) fn revise(&mut self, repository: Option<&str>, mut keep: impl FnMut(&Key, &mut wire::Task) -> bool) {
        let start = (repository.unwrap_or_default().to_owned(), String::new());
        let mut removed = Vec::new();
        for (key, entry) in
            self.tasks.range_mut(start..).take_while(|(key, _)| repository.is_none_or(|name| key.0 == name))
        {
            let before = entry.task.clone();
            removed.extend((!keep(key, &mut entry.task)).then(|| key.clone()));
            if entry.task != before {
                self.stamps += 1;
                entry.stamp = self.stamps;
                self.unsaved.insert(key.clone());
            }
        }
        for key in removed {
            self.tasks.remove(&key);
            self.unsaved.insert(key);
        }
    }

    /// Ends all pauses.
    pub(super) fn hurry(&mut self) {
        self.tasks.values_mut().for_each(|entry| entry.due = Instant::now());
    }

    /// The next task that `may_begin`, with its stamp. Changes go before the results of comparisons, and both before failures.
    pub(super) fn next(&self, may_begin: impl Fn(&Key, &wire::Task) -> bool) -> Option<(Key, wire::Task, u64)> {
        let now = Instant::now();
        let ready = self
            .tasks
            .iter()
            .filter(|(key, it)| it.task.state() == TaskState::Waiting && it.due <= now && may_begin(key, &it.task));
        let (key, entry) = ready.min_by_key(|(_, entry)| (entry.failures > 0, entry.task.bulk, entry.due))?;
        Some((key.clone(), entry.task.clone(), entry.stamp))
    }

    /// Ends a look, unless there is a newer reason for it. With a state and a reason, the task stays.
    pub(super) fn settle(&mut self, key: &Key, stamp: u64, stays: Option<(TaskState, &str)>) {
        let Some(entry) = self.tasks.get_mut(key).filter(|entry| entry.stamp == stamp) else { return };
        match stays {
            Some((state, reason)) => {
                let since_mono = entry.task.since_mono;
                entry.task =
                    wire::Task { state: state.into(), since_mono, reason: reason.to_owned(), ..Default::default() };
            }
            None => drop(self.tasks.remove(key)),
        }
        self.unsaved.insert(key.clone());
    }

    /// Notes a failure, after which the task pauses. True if it had not failed before.
    pub(super) fn fail(&mut self, key: &Key, reason: String, is_outage: bool) -> bool {
        let Some(entry) = self.tasks.get_mut(key) else { return false };
        let pause =
            Duration::from_secs(1 << entry.failures.min(10)).min(if is_outage { OUTAGE_PAUSE_MAX } else { PAUSE_MAX });
        (entry.failures, entry.due) = (entry.failures.saturating_add(1), Instant::now() + pause);
        let is_first = entry.task.reason.is_empty();
        if entry.task.reason != reason {
            entry.task.reason = reason;
            self.unsaved.insert(key.clone());
        }
        is_first
    }

    /// The changes since the last call. Removals come last: a comparison must not be gone before its results are stored.
    pub(super) fn take_changes(&mut self) -> Vec<wire::TaskChange> {
        let keys = std::mem::take(&mut self.unsaved).into_iter();
        let mut changes: Vec<_> = keys.map(|key| change(&key, self.tasks.get(&key).map(|entry| &entry.task))).collect();
        changes.sort_by_key(|change| change.task.is_none());
        changes
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.unsaved.is_empty()
    }

    pub(super) fn summary(&self) -> wire::TaskSummary {
        let mut summary = wire::TaskSummary::default();
        for (key, task) in self.iter() {
            if task.state() != TaskState::Reported {
                summary.waiting += 1;
                summary.oldest_mono =
                    Some(summary.oldest_mono.map_or(task.since_mono, |oldest| oldest.min(task.since_mono)));
            }
            let count = match task.state() {
                TaskState::Waiting if task.reason.is_empty() => continue,
                TaskState::Waiting => &mut summary.failing,
                TaskState::Held => &mut summary.held,
                TaskState::Reported => &mut summary.reported,
            };
            *count += 1;
            summary.examples.extend((*count <= EXAMPLES as u64).then(|| change(key, Some(task))));
        }
        summary.examples.sort_by_key(|example| example.task.as_ref().map(|task| task.state));
        summary
    }
}

fn change((repository, item): &Key, task: Option<&wire::Task>) -> wire::TaskChange {
    wire::TaskChange { repository: repository.clone(), item: item.clone(), task: task.cloned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(item: &str) -> Key {
        ("a".to_owned(), item.to_owned())
    }

    fn next(queue: &Queue) -> Option<String> {
        queue.next(|_, _| true).map(|((_, item), ..)| item)
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_during_a_look_is_not_lost_and_a_failure_holds_up_nothing() {
        let (mut queue, bulk) = (Queue::default(), wire::Task { bulk: true, ..Default::default() });
        queue.add(key("compared"), bulk.clone());
        queue.add(key("pushed"), wire::Task::default());
        let (first, _, stamp) = queue.next(|_, _| true).unwrap();
        queue.add(key("pushed"), wire::Task { deleted_wall: Some(1), ..Default::default() });
        queue.add(key("pushed"), bulk);
        queue.settle(&first, stamp, None);
        assert_eq!(
            queue.next(|_, _| true).map(|(key, task, _)| (key, task.deleted_wall)),
            Some((key("pushed"), Some(1)))
        );

        for pause in [1, 2, 4, 8, 15, 15] {
            queue.fail(&key("pushed"), "down".to_owned(), true);
            assert_eq!(next(&queue).as_deref(), Some("compared"));
            tokio::time::advance(Duration::from_secs(pause) - Duration::from_millis(1)).await;
            assert!(queue.next(|key, _| key.1 == "pushed").is_none());
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(queue.next(|key, _| key.1 == "pushed").is_some());
        }
        let stored = Queue::of(queue.take_changes());
        assert_eq!((stored.summary(), stored.summary().failing), (queue.summary(), 1));
    }

    #[test]
    fn the_queue_is_bounded() {
        let mut queue = Queue::default();
        assert!((0..TASKS_MAX).all(|n| queue.add(key(&n.to_string()), wire::Task::default())));
        assert!(!queue.add(key("more"), wire::Task::default()) && queue.add(key("0"), wire::Task::default()));
        assert_eq!(queue.len(), TASKS_MAX);
    }
}
