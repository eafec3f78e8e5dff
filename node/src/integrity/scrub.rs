//! Compares the objects in the store with the state, slowly, one page at a time.
//!
//! If a recorded object is missing in two checks a minute apart, the healer repairs it, or marks its blob as
//! suspect. Unrecorded objects of a session bucket that was already swept are deleted. The position and the first misses are
//! lost when the process ends: the next start begins at a random key, in a random place, and finds the misses again. The pace is
//! `gc.scrub` objects per minute: a million in 17 hours by default.

use super::{
    Healer,
    listing::Page,
    scan::{Depth, Scan},
};
use crate::gc::{
    STEP, STEP_LIMIT, Setup, collects, ok_or_keep,
    sweep::{self, delete_strays},
};
use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker};
use flotilla_blobstore::Key;
use flotilla_metadata::View;
use flotilla_proto::metadata::OLD_TREE;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Maximum number of objects that one pass checks with a request of their own, because the listing lacks them.
const LOOKS: usize = 100;
/// Time between the two checks of a missing object.
const APART: Duration = Duration::from_secs(60);
/// Maximum number of remembered objects that were missing once.
const MISSED_MAX: usize = 1_000;

pub(super) struct Scrub {
    setup: Setup,
    /// False until the first pass, which chooses a random start key.
    begun: bool,
    /// Position of the place that is compared now: one of `View::places`, or after them the adopted blobs in a bucket.
    place: usize,
    /// Last key that was compared; `None`: the next page is the first one of the place.
    after: Option<String>,
    /// Objects that were missing once, and the time of that check.
    missed: BTreeMap<String, Instant>,
}

/// Random start key, so that restarts do not always begin with the same objects. The next round reaches the keys before it.
fn anywhere(prefix: &str, hours: u64) -> String {
    let (hour, shard) = (rand::random::<u64>() % (hours + 1), rand::random::<u8>());
    format!("{prefix}{hour}/{shard:02x}/")
}

/// Time between two pages at `rate` objects per minute.
pub(super) fn interval(rate: usize) -> Duration {
    APART * STEP_LIMIT / u32::try_from(rate).unwrap_or(u32::MAX).max(1)
}

impl Scrub {
    pub(super) fn new(setup: Setup) -> Self {
        Self { setup, begun: false, place: 0, after: None, missed: BTreeMap::new() }
    }

    /// Compares the next page and returns its number of expected objects. An error for one object does not stop the check of the
    /// others; `failure` keeps the first one.
    async fn compare(&mut self, prefix: &str, failure: &mut Option<anyhow::Error>) -> anyhow::Result<usize> {
        let view = self.setup.metadata.view()?;
        let page = Page::compare(view.clone(), &*self.setup.blobs, prefix, self.after.as_deref()).await?;

        // Unrecorded files of registry:2 are not ours to delete before the commit; `old_tree` deletes them afterwards.
        let is_ours = !prefix.starts_with(OLD_TREE);
        if is_ours {
            ok_or_keep(self.delete_strays(&view, page.unrecorded).await, failure);
        }
        drop(view);

        // If too many objects are absent, the next pass continues after the last one that this pass checks.
        let room = LOOKS.min(MISSED_MAX.saturating_sub(self.missed.len()));
        let mut end = page.end;
        let mut count = page.expected;
        if page.missing.len() > room {
            end = if room == 0 { self.after.clone() } else { Some(page.missing[room - 1].segment.key.clone()) };
            count = room;
        }
        let unlisted = page.missing.into_iter().take(room).map(|object| object.segment).collect();
        let findings = self.scan().run(unlisted).await;
        for finding in findings {
            if ok_or_keep(finding.defect, failure).is_some() {
                self.setup.metrics.missing.inc();
                self.missed.entry(finding.item.key).or_insert_with(Instant::now);
            }
        }

        if end.is_none() && is_ours {
            ok_or_keep(self.abort_late_uploads(prefix).await, failure);
        }
        self.after = end;
        Ok(count)
    }

    /// Deletes unrecorded objects that were written under a session bucket after its sweep. `view` may be old: a bucket that is
    /// over stays over.
    async fn delete_strays(&self, view: &View, unrecorded: Vec<Key>) -> anyhow::Result<()> {
        if !collects(view)? {
            return Ok(());
        }
        let mut late = Vec::new();
        for key in unrecorded {
            if view.hour_is_long_over(key.hour())? {
                late.push(key);
            }
        }
        for keys in late.chunks(STEP) {
            let (count, failure) = delete_strays(&self.setup, keys.to_vec()).await;
            warn!(
                count,
                "deleted {count} unrecorded objects that reached the store late, after the cleanup of their uploads"
            );
            failure.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Aborts uploads that began under a session bucket after its sweep, for example by a process that was suspended in between.
    async fn abort_late_uploads(&self, prefix: &str) -> anyhow::Result<()> {
        let view = self.setup.metadata.view()?;
        if !collects(&view)? {
            return Ok(());
        }
        let mut late = Vec::new();
        for upload in self.setup.blobs.uploads(prefix).await.context("cannot list the uploads")? {
            if view.hour_is_long_over(upload.key.hour())? {
                late.push(upload);
            }
        }
        drop(view);
        let (_, failure) = sweep::abort_uploads(&self.setup, late).await;
        failure.map_or(Ok(()), Err)
    }

    fn scan(&self) -> Scan<'_> {
        Scan::new(&*self.setup.metadata, self.setup.blobs.clone(), Depth::Length)
    }

    /// Checks objects again that were missing at least [`APART`] ago, and marks the blobs of those that still are.
    async fn look_again(&mut self, failure: &mut Option<anyhow::Error>) -> anyhow::Result<u64> {
        let now = Instant::now();
        let again: Vec<String> =
            self.missed.iter().filter(|(_, at)| now - **at >= APART).map(|(key, _)| key.clone()).take(LOOKS).collect();
        let mut lost = BTreeMap::new();
        for key in again {
            match self.list_of_lost(&key).await {
                Ok(Some(list)) => {
                    warn!(
                        { object.key = %key },
                        "an object is missing from the store, or has a wrong length"
                    );
                    lost.insert(key, list);
                }
                Ok(None) => _ = self.missed.remove(&key),
                Err(error) => {
                    failure.get_or_insert(error);
                    self.missed.insert(key, now); // try it again after the others
                }
            }
        }
        if lost.is_empty() {
            return Ok(0);
        }
        let marked = Healer::of(&self.setup).record_losses(&mut lost.values().cloned().collect()).await?;
        self.setup.metrics.suspects.inc_by(marked);
        self.missed.retain(|key, _| !lost.contains_key(key));
        Ok(marked)
    }

    /// Segment list of a recorded object that is missing, and cannot be repaired from the secondary store.
    async fn list_of_lost(&self, key: &str) -> anyhow::Result<Option<Bytes>> {
        let healer = Healer::of(&self.setup);
        let Some(object) = healer.live_object(key)? else { return Ok(None) };
        let is_missing = self.scan().check_object(&object.segment).await?.is_some();
        self.setup.metrics.missing.inc_by(is_missing.into());
        let is_lost = is_missing && !healer.heal_object(&object.segment).await?;
        Ok(is_lost.then_some(object.list))
    }
}

#[async_trait]
impl Worker for Scrub {
    const NAME: &'static str = "gc_scrub";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let view = self.setup.metadata.view()?;
        let own = view.places()?.into_iter().map(|(cluster_id, incarnation)| Key::prefix(&cluster_id, &incarnation));
        let old = Some(format!("{OLD_TREE}blobs/")).filter(|_| !self.setup.blobs.links());
        let cluster = view.cluster()?;
        let (hours, places) = (cluster.hour, Vec::from_iter(own.chain(cluster.adoption.and(old))));
        drop(view);
        if places.is_empty() {
            return Ok(Report::default());
        }
        let first = !std::mem::replace(&mut self.begun, true);
        if first {
            self.place = rand::random_range(0..places.len());
        }
        let prefix = &places[self.place];
        let mut failure = None;
        let marked = self.look_again(&mut failure).await;
        let done = ok_or_keep(marked, &mut failure).unwrap_or(0);
        if first {
            self.after = Some(anywhere(prefix, hours));
        }
        let count = self.compare(prefix, &mut failure).await?;
        self.setup.metrics.scrubbed.inc_by(count as u64);
        if self.after.is_none() {
            self.place = (self.place + 1) % places.len();
        }
        match failure {
            Some(error) => Err(error),
            // The random start key may have been close to the end: then continue with the first key at once.
            None => Ok(Report { done, more: first && self.after.is_none() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_walk_of_a_million_objects_takes_most_of_a_day() {
        assert_eq!(interval(1_000), Duration::from_secs(60));
        assert_eq!(interval(60_000), Duration::from_secs(1));
        assert_eq!(interval(1), Duration::from_secs(60_000));
    }

    #[test]
    fn a_walk_begins_anywhere_under_the_prefix() {
        let starts: BTreeSet<String> = (0..200).map(|_| anywhere("c/i/", 9)).collect();
        assert!(starts.len() > 100 && starts.iter().all(|start| start.starts_with("c/i/")), "{starts:?}");
        assert!(
            starts.iter().any(|start| start.starts_with("c/i/9/"))
                && starts.iter().any(|start| start < &"c/i/2".to_owned())
        );
    }
}
