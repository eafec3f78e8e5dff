//! Deletes the objects that the state has queued for deletion. The keys are divided among the nodes by their hash; the leader
//! also deletes keys that other nodes leave behind. A key is only reported as deleted after the store has confirmed it.

use super::{STEP, STEP_LIMIT, Setup, ensure_deletable, keeps_everything, share::Share};
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker, pace::Pace};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::wire::metadata as wire;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Maximum number of pages that one pass searches for this node's keys.
const PAGES: usize = 16;
/// Time after which the leader deletes a key of another node.
const ORPHANED: Duration = Duration::from_secs(30);
/// Wait before a failed key is tried again; doubles each time.
const RETRY: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// Maximum number of remembered keys, for failed ones and for those of other nodes.
const REMEMBERED_MAX: usize = 10_000;

pub(crate) struct Delete {
    setup: Setup,
    pace: Pace,
    /// Last key of the previous pass. The next one continues after it, so that keys that cannot be deleted do not block the
    /// others.
    after: Option<String>,
    /// Number of objects that were deleted since `after` was last at the start of the queue.
    deleted_in_round: u64,
    memory: Memory,
}

/// Keys that this node does not delete yet. They are only kept in memory: losing them does no harm.
#[derive(Debug, Default)]
struct Memory {
    /// Keys that could not be deleted, with the time of the next attempt and the wait before it.
    failed: BTreeMap<String, (Instant, Duration)>,
    /// Keys of other nodes, with the time at which this node first saw them.
    others: BTreeMap<String, Instant>,
}

/// True if this node should delete `key` now.
fn select(key: &str, share: Share, now: Instant, memory: &mut Memory) -> bool {
    if memory.failed.get(key).is_some_and(|(next, _)| *next > now) {
        return false;
    }
    if share.holds(key) {
        return true;
    }
    if !share.leads {
        return false;
    }
    if let Some(seen) = memory.others.get(key) {
        return now.saturating_duration_since(*seen) >= ORPHANED;
    }
    if memory.others.len() < REMEMBERED_MAX {
        memory.others.insert(key.to_owned(), now);
    }
    false
}

impl Memory {
    fn fail(&mut self, key: &str, now: Instant) {
        let wait = self.failed.get(key).map_or(RETRY, |(_, wait)| (*wait * 2).min(RETRY_MAX));
        if self.failed.len() < REMEMBERED_MAX || self.failed.contains_key(key) {
            self.failed.insert(key.to_owned(), (now + wait, wait));
        }
    }

    fn forget(&mut self, key: &str) {
        self.failed.remove(key);
        self.others.remove(key);
    }

    /// Forgets old entries: other nodes may have deleted those keys.
    fn prune(&mut self, now: Instant) {
        self.failed.retain(|_, (next, wait)| *next + *wait * 2 > now);
        self.others.retain(|_, seen| now.saturating_duration_since(*seen) < ORPHANED * 4);
    }
}

/// Deletes those of the `keys` that the state has queued, without waiting for the workers. For a purge, which has few keys.
pub(crate) async fn delete_now(
    metadata: &dyn MetadataStore,
    store: &dyn BlobStore,
    keys: &[&String],
) -> anyhow::Result<()> {
    let view = metadata.view()?;
    let mut queued = Vec::new();
    for key in keys {
        if let Some(wire::Object { state: Some(wire::object::State::Deleting(_)) }) = view.object(key)? {
            queued.push(key.parse::<Key>()?);
        }
    }
    if queued.is_empty() || keeps_everything(&view)? {
        return Ok(());
    }
    drop(view);

    ensure_deletable(metadata, store).await?;
    let deleted = store.delete(queued).await.into_iter().filter(|one| one.result.is_ok());
    metadata.change(wire::DeletesDone { keys: deleted.map(|one| one.key.to_string()).collect() }).await?;
    Ok(())
}

impl Delete {
    pub(super) fn new(setup: Setup) -> Self {
        let pace = Pace::new(setup.rate);
        Self { setup, pace, after: None, deleted_in_round: 0, memory: Memory::default() }
    }

    /// Keys to delete now, at most `limit`; true if there may be more.
    fn look(&mut self, view: &View, share: Share, now: Instant, limit: usize) -> anyhow::Result<(Vec<String>, bool)> {
        let mut mine = Vec::new();
        for _ in 0..PAGES {
            let page = view.deleting(self.after.as_deref(), limit)?;
            if page.is_empty() && self.after.is_none() {
                // Other nodes have deleted what failed here.
                self.memory.failed.clear();
            }
            let whole = page.len() == limit;
            for key in page {
                if mine.len() == limit {
                    return Ok((mine, true));
                }
                if select(&key, share, now, &mut self.memory) {
                    mine.push(key.clone());
                }
                self.after = Some(key);
            }
            if !whole {
                self.after = None;
                self.memory.prune(now);
                // During a long round, new keys have arrived before its position. A pause would let the queue grow.
                let was_long = std::mem::take(&mut self.deleted_in_round) >= limit as u64;
                return Ok((mine, was_long));
            }
        }
        Ok((mine, true))
    }

    /// Deletes keys. Returns those that the store confirmed as deleted, and the first error.
    async fn delete(&mut self, keys: &[String]) -> (Vec<String>, Option<anyhow::Error>) {
        let (mut gone, mut failure, mut parsed) =
            (Vec::with_capacity(keys.len()), None, Vec::with_capacity(keys.len()));
        for text in keys {
            match text.parse::<Key>().with_context(|| format!("invalid object key in the metadata: {text}")) {
                Ok(key) => parsed.push(key),
                Err(error) => {
                    self.memory.fail(text, Instant::now());
                    failure.get_or_insert(error);
                }
            }
        }
        let deleted = self.setup.blobs.delete(parsed).await;
        let now = Instant::now();
        for one in deleted {
            match one.result {
                Ok(()) => {
                    self.memory.forget(one.key.as_str());
                    gone.push(one.key.to_string());
                }
                Err(error) => {
                    self.memory.fail(one.key.as_str(), now);
                    self.setup.metrics.delete_failures.inc();
                    failure.get_or_insert_with(|| anyhow::Error::new(error).context(format!("object {}", one.key)));
                }
            }
        }
        (gone, failure)
    }
}

#[async_trait]
impl Worker for Delete {
    const NAME: &'static str = "gc_delete";
    const SCOPE: Scope = Scope::EveryNode;

    fn awaits_retry(&self) -> bool {
        !self.memory.failed.is_empty()
    }

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(step) = self.pace.next_step(&*self.setup.metadata, STEP_LIMIT, stop).await else {
            return Ok(Report { done: 0, more: true });
        };
        let Some(share) = (self.setup.share)().filter(|_| self.setup.metadata.is_agreed()) else {
            return Ok(Report::default());
        };
        let view = self.setup.metadata.view()?;
        if keeps_everything(&view)? {
            return Ok(Report::default());
        }
        let began = Instant::now();
        let step = step as usize;
        // A bucket takes all keys in one request. In a directory, many deletes at once hold up the syncs of pushes.
        let is_directory = self.setup.blobs.links();
        let (keys, more) = self.look(&view, share, began, if is_directory { step } else { STEP })?;
        drop(view);
        if keys.is_empty() {
            return Ok(Report { done: 0, more });
        }
        self.setup.ensure_deletable().await?;
        let (gone, failure) = self.delete(&keys).await;
        let count = gone.len() as u64;
        // `gc.rate` is for the whole cluster, so each node uses its part of it.
        self.pace.spend_since(began, count * share.of as u64);
        self.setup.metrics.deleted.inc_by(count);
        self.deleted_in_round += count;
        for keys in gone.chunks(step) {
            self.setup.metadata.change(wire::DeletesDone { keys: keys.to_vec() }).await?;
        }
        match failure {
            // The store itself seems to fail: return an error, so that the supervisor waits longer each time.
            Some(error) if count == 0 => Err(error.context("no object could be deleted")),
            Some(error) => {
                warn!("failed to delete some objects, will retry: {error:#}");
                Ok(Report { done: count, more })
            }
            None => Ok(Report { done: count, more }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_leader_takes_what_others_leave_lying() {
        let key = "c/i/1/00/s-b-1";
        let shares = [0, 1].map(|index| Share { index, of: 2, leads: false });
        let other = shares.into_iter().find(|share| !share.holds(key)).expect("one of two");
        let (now, mut memory) = (Instant::now(), Memory::default());
        assert!(!select(key, other, now + ORPHANED * 2, &mut memory));
        let leader = Share { leads: true, ..other };
        assert!(!select(key, leader, now, &mut memory));
        assert!(!select(key, leader, now + ORPHANED / 2, &mut memory));
        assert!(select(key, leader, now + ORPHANED, &mut memory));
        memory.prune(now + ORPHANED * 4);
        assert!(memory.others.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_that_fails_is_tried_less_and_less_often() {
        let (key, share) = ("c/i/1/00/s-b-1", Share { index: 0, of: 1, leads: true });
        let (mut now, mut memory, mut waits) = (Instant::now(), Memory::default(), Vec::new());
        for _ in 0..9 {
            assert!(select(key, share, now, &mut memory));
            memory.fail(key, now);
            let (next, _) = memory.failed[key];
            assert!(!select(key, share, next - Duration::from_millis(1), &mut memory));
            waits.push((next - now).as_secs());
            now = next;
        }
        assert_eq!(waits, [5, 10, 20, 40, 80, 160, 320, 600, 600]);
        memory.forget(key);
        assert!(memory.failed.is_empty());
    }
}
