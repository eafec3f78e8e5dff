//! The stores in `storage` and `backup.store`, and which of them is the first one now.
//!
//! The markers decide that, and not the configuration: the first store has the highest generation and is no copy. So a switch is
//! one write, and a node whose file still has the old order does no harm. The rest of the node uses the first store through
//! [`Stores::primary`], and pulls through [`Stores::serving`]. This module copies nothing; `second_store` does. Read `active` next.

mod primary;
mod reads;
#[cfg(test)]
mod tests;

use crate::{
    blobstore::{self, BlobStore, Key},
    config::Config,
    lifecycle::Lifecycle,
    stores::marker::{Marker, Role},
};
use anyhow::Context as _;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use parking_lot::Mutex;
use primary::Primary;
use prometheus_client::metrics::counter::Counter;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use tracing::warn;

/// Longest wait for a marker when the roles are looked up. A store that hangs must not hold up a start.
const MARKER_WAIT: Duration = Duration::from_secs(3);

/// The blob stores of a node. Clones share them.
#[derive(Clone)]
pub(crate) struct Stores(Arc<Inner>);

struct Inner {
    storage: Arc<dyn BlobStore>,
    others: Option<Others>,
    seen: Mutex<Seen>,
    /// Reads that the second store has answered.
    second_reads: Counter,
}

/// Each store is opened once for each role. So the metrics follow the role, and the copy takes no buffers from the pushes.
struct Others {
    backup_as_second: Arc<dyn BlobStore>,
    backup_as_first: Arc<dyn BlobStore>,
    storage_as_second: Arc<dyn BlobStore>,
}

#[derive(Default)]
struct Seen {
    /// Number of times that the stores have changed roles. While it is even, `storage` is the first store.
    swaps: u64,
    /// The marker according to the metadata, once there is any.
    expected: Option<Marker>,
    /// The role in the last marker that was read from the first store.
    role: Role,
    is_outdated: bool,
    /// Objects that the first store lacks or has damaged. They are read from the second until they are repaired.
    damaged: BTreeSet<Key>,
    /// Until this time, reads do not wait for the first store before they ask the second.
    doubted_until: Option<Instant>,
}

/// Both stores, in the roles that they had at one moment.
#[derive(Clone)]
pub(crate) struct Pair {
    pub(crate) primary: Arc<dyn BlobStore>,
    pub(crate) secondary: Arc<dyn BlobStore>,
    swaps: u64,
}

impl Stores {
    /// A store without a second one.
    pub(crate) fn single(storage: Arc<dyn BlobStore>) -> Self {
        Self::new(storage, None)
    }

    fn new(storage: Arc<dyn BlobStore>, others: Option<Others>) -> Self {
        Self(Arc::new(Inner { storage, others, seen: Mutex::default(), second_reads: Counter::default() }))
    }

    /// Adds `backup.store` to the opened `storage`, and looks up their roles. `metrics` are those of the first store.
    pub(crate) async fn open(
        config: &Config,
        storage: Arc<dyn BlobStore>,
        lifecycle: &Lifecycle,
        metrics: &blobstore::Metrics,
    ) -> anyhow::Result<Self> {
        let Some(backup) = &config.second_store else { return Ok(Self::single(storage)) };
        let open =
            |driver, metrics| blobstore::connect(driver, lifecycle.clone(), metrics, config.data_dir.join("spill"));
        let others = Others {
            backup_as_second: open(&backup.driver, blobstore::Metrics::default()).context("backup.store")?,
            backup_as_first: open(&backup.driver, metrics.clone()).context("backup.store")?,
            storage_as_second: open(&config.storage.driver, blobstore::Metrics::default())?,
        };
        let stores = Self::new(storage, Some(others));
        stores.refresh().await;
        Ok(stores)
    }

    /// Whichever store is the first one at the time of each request.
    pub(crate) fn primary(&self) -> Arc<dyn BlobStore> {
        Arc::new(Primary { stores: self.clone(), falls_back: false })
    }

    /// Like [`Stores::primary`], but blobs that it cannot supply are read from the second store.
    pub(crate) fn serving(&self) -> Arc<dyn BlobStore> {
        Arc::new(Primary { stores: self.clone(), falls_back: true })
    }

    /// The store that is the first one now.
    pub(crate) fn current(&self) -> &Arc<dyn BlobStore> {
        match &self.0.others {
            Some(others) if self.is_swapped() => &others.backup_as_first,
            _ => &self.0.storage,
        }
    }

    /// `None` without a second store.
    pub(crate) fn pair(&self) -> Option<Pair> {
        let others = self.0.others.as_ref()?;
        let swaps = self.0.seen.lock().swaps;
        Some(match swaps.is_multiple_of(2) {
            true => Pair { primary: self.0.storage.clone(), secondary: others.backup_as_second.clone(), swaps },
            false => {
                Pair { primary: others.backup_as_first.clone(), secondary: others.storage_as_second.clone(), swaps }
            }
        })
    }

    /// True if `backup.store` is the first store.
    pub(crate) fn is_swapped(&self) -> bool {
        !self.0.seen.lock().swaps.is_multiple_of(2)
    }

    /// The role of the first store, as its marker had it last.
    pub(crate) fn role(&self) -> Role {
        self.0.seen.lock().role.clone()
    }

    /// The generation in that role.
    pub(crate) fn generation(&self) -> u64 {
        self.0.seen.lock().role.generation
    }

    /// True if the cluster has a first store that this node lacks.
    pub(crate) fn is_outdated(&self) -> bool {
        self.0.seen.lock().is_outdated
    }

    pub(crate) fn second_reads(&self) -> &Counter {
        &self.0.second_reads
    }

    /// Tells which cluster the stores should belong to.
    pub(crate) fn expect(&self, record: wire::Store) {
        self.0.seen.lock().expected = Some(record.into());
    }

    /// Reads both markers, and changes the roles if they say so.
    pub(crate) async fn refresh(&self) {
        let Some(pair) = self.pair() else { return };
        let (first, second) = tokio::join!(marker_of(&*pair.primary), marker_of(&*pair.secondary));
        if !self.follow(&pair, first.as_ref(), second.as_ref()) {
            self.note(pair.swaps, first.as_ref());
        }
    }

    /// Changes the roles if the marker of the second store says so. Returns true if they differ from those of `pair` now.
    pub(crate) fn follow(&self, pair: &Pair, first: Option<&Marker>, second: Option<&Marker>) -> bool {
        let mut seen = self.0.seen.lock();
        if seen.swaps == pair.swaps
            && let Some(role) = takes_over(second, first, seen.expected.as_ref())
        {
            let expected = seen.expected.take();
            *seen = Seen { swaps: pair.swaps + 1, expected, role, ..Seen::default() };
            warn!("{} is the first store now, and {} the second", pair.secondary.describe(), pair.primary.describe());
        }
        seen.swaps != pair.swaps
    }

    /// Reads the marker of the first store. If that is not as it should be, the second store may have taken its place.
    async fn read_marker(&self) -> Result<Option<Bytes>, blobstore::Error> {
        loop {
            let pair = self.pair();
            let read = pair.as_ref().map_or(&self.0.storage, |pair| &pair.primary).read_marker().await;
            let marker = read.as_ref().ok().and_then(|text| Marker::parse(text.as_ref()?).ok());
            if let Some(pair) = &pair {
                let is_sound = marker.as_ref().is_some_and(|marker| !self.0.seen.lock().finds_outdated(marker));
                let second = if is_sound { None } else { marker_of(&*pair.secondary).await };
                if self.follow(pair, marker.as_ref(), second.as_ref()) {
                    continue;
                }
            }
            self.note(pair.map_or(0, |pair| pair.swaps), marker.as_ref());
            return read;
        }
    }

    /// Remembers the marker of the store that was the first one after `swaps` changes.
    fn note(&self, swaps: u64, marker: Option<&Marker>) {
        let mut seen = self.0.seen.lock();
        if let Some(marker) = marker.filter(|_| seen.swaps == swaps) {
            seen.is_outdated = seen.finds_outdated(marker);
            seen.role = marker.role.clone();
        }
    }
}

impl Seen {
    fn finds_outdated(&self, marker: &Marker) -> bool {
        let is_older = |expected: &Marker| expected == marker && marker.role.generation < expected.role.generation;
        marker.role.is_copy() || self.expected.as_ref().is_some_and(is_older)
    }
}

/// The role of the second store if it is the first one now. One without a marker is, if the other one has the cluster's copy: it may
/// be down or lost, and pulls then need that copy as their second store.
fn takes_over(second: Option<&Marker>, first: Option<&Marker>, expected: Option<&Marker>) -> Option<Role> {
    match second {
        Some(second) => supersedes(second, first, expected).then(|| second.role.clone()),
        None => first
            .filter(|first| first.role.is_copy() && Some(*first) == expected)
            .map(|copy| Role { copy: None, ..copy.role.clone() }),
    }
}

/// True if the store with the marker `second` has taken the place of the one with `first`. A store of another registry never has.
fn supersedes(second: &Marker, first: Option<&Marker>, expected: Option<&Marker>) -> bool {
    let generation = second.role.generation;
    if second.role.is_copy() || generation == 0 {
        return false;
    }
    match first {
        Some(first) if first.role.is_copy() => first.is_related(second) && generation >= first.role.generation,
        Some(first) => first.is_related(second) && generation > first.role.generation,
        None => expected.is_some_and(|expected| expected == second && generation >= expected.role.generation),
    }
}

/// `None` if there is none, or if it cannot be read soon.
async fn marker_of(store: &dyn BlobStore) -> Option<Marker> {
    timeout(MARKER_WAIT, Marker::read(store)).await.ok()?.ok()?
}
