//! The stores in `storage` and `backup.store`, and which of them is the primary now.
//!
//! The markers decide that, and not the configuration (`rules`). So a switch is one write, and a node whose file still has the old
//! order does no harm. Writes and collection use [`Stores::primary`]. Pulls use [`Stores::serving`], which `reads` from both.

#[cfg(test)]
mod model;
mod primary;
mod reads;
mod rules;
#[cfg(test)]
pub(crate) mod tests;

use crate::storage::marker::{Marker, Role, Unchecked};
use anyhow::Context as _;
use bytes::Bytes;
use flotilla_base::{config::Config, lifecycle::Lifecycle};
use flotilla_blobstore::{self as blobstore, BlobStore};
use flotilla_client::parallel::SpareMemory;
use flotilla_proto::wire::metadata as wire;
use parking_lot::Mutex;
use primary::Primary;
use prometheus_client::metrics::counter::Counter;
use reads::ReadFaults;
pub(crate) use rules::is_outdated;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::timeout};
use tracing::warn;

/// Longest wait for a marker when the roles are looked up. A store that hangs must not hold up a start.
const MARKER_WAIT: Duration = Duration::from_secs(3);

/// The blob stores of a node. Clones share them.
#[derive(Clone)]
pub(crate) struct Stores(Arc<Inner>);

struct Inner {
    storage: Arc<dyn BlobStore>,
    others: Option<Others>,
    roles: watch::Sender<Roles>,
    /// The store according to the metadata, once there is any.
    record: Mutex<Option<wire::Store>>,
    read_faults: Mutex<ReadFaults>,
    secondary_reads: Counter,
    repairs: Counter,
    archive_damage: Counter,
    has_compared_histories: AtomicBool,
}

/// Each store is opened once for each role. So the metrics follow the role, and the copy takes no buffers from the pushes.
struct Others {
    backup_as_secondary: Arc<dyn BlobStore>,
    backup_as_primary: Arc<dyn BlobStore>,
    storage_as_secondary: Arc<dyn BlobStore>,
}

/// Names a store by its section of the configuration, which a switch does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoreId {
    Storage,
    Backup,
}

impl StoreId {
    /// The start of the names of its workers.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Storage => "storage",
            Self::Backup => "backup_store",
        }
    }
}

/// The roles as this node last found them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roles {
    /// Number of times that the stores have changed roles. While it is even, `storage` is the primary.
    pub(crate) swaps: u64,
    /// From the marker of the primary.
    pub(crate) primary: Role,
    /// True if the cluster has a primary store that this node lacks.
    pub(crate) is_outdated: bool,
    /// True if the primary has the history of an earlier cluster that has switched to it, and this cluster lacks those changes.
    pub(crate) has_missed_switch: bool,
}

impl Roles {
    /// True until an operator has chosen one of two histories.
    pub(crate) fn has_two_histories(&self) -> bool {
        self.has_missed_switch || self.primary.unchecked == Some(Unchecked::Conflict)
    }
}

/// Both stores, in the roles that they had at one moment.
#[derive(Clone)]
pub(crate) struct Pair {
    pub(crate) primary: Arc<dyn BlobStore>,
    pub(crate) secondary: Arc<dyn BlobStore>,
    swaps: u64,
}

impl Stores {
    /// A primary store without a secondary.
    pub(crate) fn single(storage: Arc<dyn BlobStore>) -> Self {
        Self::new(storage, None)
    }

    fn new(storage: Arc<dyn BlobStore>, others: Option<Others>) -> Self {
        Self(Arc::new(Inner {
            storage,
            others,
            roles: watch::Sender::default(),
            record: Mutex::default(),
            read_faults: Mutex::default(),
            secondary_reads: Counter::default(),
            repairs: Counter::default(),
            archive_damage: Counter::default(),
            has_compared_histories: AtomicBool::new(false),
        }))
    }

    /// Adds `backup.store` to the opened `storage`, and looks up their roles. `metrics` are those of the primary.
    pub(crate) async fn open(
        config: &Config,
        storage: Arc<dyn BlobStore>,
        lifecycle: &Lifecycle,
        metrics: &blobstore::Metrics,
        spare: &SpareMemory,
    ) -> anyhow::Result<Self> {
        let Some(backup) = &config.second_store else { return Ok(Self::single(storage)) };
        let open = |driver, metrics| {
            blobstore::connect(driver, lifecycle.clone(), metrics, config.data_dir.join("spill"), spare.clone())
        };
        let others = Others {
            backup_as_secondary: open(&backup.driver, blobstore::Metrics::default()).context("backup.store")?,
            backup_as_primary: open(&backup.driver, metrics.clone()).context("backup.store")?,
            storage_as_secondary: open(&config.storage.driver, blobstore::Metrics::default())?,
        };

        let stores = Self::new(storage, Some(others));
        stores.refresh_roles().await;
        Ok(stores)
    }

    /// Whichever store is the primary at the time of each request.
    pub(crate) fn primary(&self) -> Arc<dyn BlobStore> {
        Arc::new(Primary { stores: self.clone(), falls_back: false })
    }

    /// Like [`Stores::primary`], but blobs that it cannot supply are read from the secondary.
    pub(crate) fn serving(&self) -> Arc<dyn BlobStore> {
        Arc::new(Primary { stores: self.clone(), falls_back: true })
    }

    /// The store that is the primary now.
    pub(crate) fn current(&self) -> &Arc<dyn BlobStore> {
        self.get(self.primary_id())
    }

    /// The stores that this node has.
    pub(crate) fn ids(&self) -> &'static [StoreId] {
        if self.0.others.is_some() { &[StoreId::Storage, StoreId::Backup] } else { &[StoreId::Storage] }
    }

    pub(crate) fn get(&self, id: StoreId) -> &Arc<dyn BlobStore> {
        let Some(others) = &self.0.others else { return &self.0.storage };
        let is_primary = id == self.primary_id();
        match id {
            StoreId::Storage if is_primary => &self.0.storage,
            StoreId::Storage => &others.storage_as_secondary,
            StoreId::Backup if is_primary => &others.backup_as_primary,
            StoreId::Backup => &others.backup_as_secondary,
        }
    }

    pub(crate) fn primary_id(&self) -> StoreId {
        if self.is_swapped() { StoreId::Backup } else { StoreId::Storage }
    }

    pub(crate) fn secondary_id(&self) -> Option<StoreId> {
        let primary = self.primary_id();
        self.ids().iter().copied().find(|id| *id != primary)
    }

    /// `None` without a secondary.
    pub(crate) fn pair(&self) -> Option<Pair> {
        let others = self.0.others.as_ref()?;
        let swaps = self.0.roles.borrow().swaps;
        Some(match swaps.is_multiple_of(2) {
            true => Pair { primary: self.0.storage.clone(), secondary: others.backup_as_secondary.clone(), swaps },
            false => Pair {
                primary: others.backup_as_primary.clone(),
                secondary: others.storage_as_secondary.clone(),
                swaps,
            },
        })
    }

    /// True if `backup.store` is the primary.
    pub(crate) fn is_swapped(&self) -> bool {
        !self.0.roles.borrow().swaps.is_multiple_of(2)
    }

    pub(crate) fn roles(&self) -> Roles {
        self.0.roles.borrow().clone()
    }

    /// Waits until the roles meet a condition, and returns them.
    pub(crate) async fn wait_until(&self, condition: impl FnMut(&Roles) -> bool) -> Roles {
        self.0.roles.subscribe().wait_for(condition).await.expect("`self` has the sender").clone()
    }

    /// The generation in the marker of the primary.
    pub(crate) fn generation(&self) -> u64 {
        self.0.roles.borrow().primary.generation
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.0.roles.borrow().is_outdated
    }

    /// True if the marker is from before a switch that this node has seen, or that the record has.
    pub(crate) fn is_former_primary(&self, marker: &Marker, record: &wire::Store) -> bool {
        rules::is_former_primary(marker, record, self.generation())
    }

    /// True if there is a secondary that this node has not compared with its log since it started. Once is enough, because a disk
    /// only goes back in time between two starts.
    pub(crate) fn may_have_two_histories(&self) -> bool {
        self.0.others.is_some() && !self.0.has_compared_histories.load(Ordering::Relaxed)
    }

    /// Records that the secondary has no other history than this cluster.
    pub(crate) fn record_same_history(&self) {
        self.0.has_compared_histories.store(true, Ordering::Relaxed);
    }

    /// Counts the reads that the secondary has answered.
    pub(crate) fn secondary_reads(&self) -> &Counter {
        &self.0.secondary_reads
    }

    /// Counts the objects that were copied from the secondary to the primary.
    pub(crate) fn repairs(&self) -> &Counter {
        &self.0.repairs
    }

    /// Reports that the archive in the primary has lost objects.
    pub(crate) fn record_archive_damage(&self) {
        self.0.archive_damage.inc();
    }

    /// Grows whenever this node finds the archive of the primary damaged, or repairs one of its objects.
    pub(crate) fn damage_reports(&self) -> u64 {
        self.0.archive_damage.get() + self.0.repairs.get()
    }

    /// Tells what the metadata says about the store. That decides the roles while only one marker can be read.
    pub(crate) fn set_record(&self, record: wire::Store) {
        *self.0.record.lock() = Some(record);
    }

    /// Reads both markers, and changes the roles if they say so.
    pub(crate) async fn refresh_roles(&self) {
        let Some(pair) = self.pair() else { return self.record_primary(0, marker_of(&*self.0.storage).await.as_ref()) };
        let (primary, secondary) = tokio::join!(marker_of(&*pair.primary), marker_of(&*pair.secondary));
        if !self.follow(&pair, primary.as_ref(), secondary.as_ref()) {
            self.record_primary(pair.swaps, primary.as_ref());
        }
    }

    /// Swaps the roles if the markers of `pair` say so. Returns true if the roles differ from those of `pair` now.
    pub(crate) fn follow(&self, pair: &Pair, primary: Option<&Marker>, secondary: Option<&Marker>) -> bool {
        let seen_generation = self.generation();
        let promotion = rules::promotion(secondary, primary, self.0.record.lock().as_ref(), seen_generation);
        let has_missed_switch = secondary.is_some_and(|marker| self.finds_missed_switch(marker));
        let has_swapped = self.0.roles.send_if_modified(|roles| {
            let Some(role) = promotion.filter(|_| roles.swaps == pair.swaps) else { return false };
            *roles = Roles { swaps: pair.swaps + 1, primary: role, is_outdated: false, has_missed_switch };
            true
        });

        if has_swapped {
            *self.0.read_faults.lock() = ReadFaults::default();
            warn!("{} is the first store now, and {} the second", pair.secondary.describe(), pair.primary.describe());
        }
        self.0.roles.borrow().swaps != pair.swaps
    }

    /// Reads the marker of the primary. If that is not as it should be, the secondary may have taken its place.
    async fn read_marker(&self) -> Result<Option<Bytes>, blobstore::Error> {
        loop {
            let pair = self.pair();
            let read = pair.as_ref().map_or(&self.0.storage, |pair| &pair.primary).read_marker().await;
            let marker = read.as_ref().ok().and_then(|text| Marker::parse(text.as_ref()?).ok());

            if let Some(pair) = &pair {
                let is_sound = marker.as_ref().is_some_and(|marker| !self.finds_outdated(marker));
                let secondary = if is_sound { None } else { marker_of(&*pair.secondary).await };
                if self.follow(pair, marker.as_ref(), secondary.as_ref()) {
                    continue;
                }
            }

            self.record_primary(pair.map_or(0, |pair| pair.swaps), marker.as_ref());
            return read;
        }
    }

    /// Remembers the marker of the store that was the primary after this number of `swaps`.
    fn record_primary(&self, swaps: u64, marker: Option<&Marker>) {
        let Some(marker) = marker else { return };
        let found = Roles {
            swaps,
            primary: marker.role.clone(),
            is_outdated: self.finds_outdated(marker),
            has_missed_switch: self.finds_missed_switch(marker),
        };
        self.0.roles.send_if_modified(|roles| {
            let is_news = roles.swaps == swaps && *roles != found;
            if is_news {
                *roles = found;
            }
            is_news
        });
    }

    fn finds_missed_switch(&self, marker: &Marker) -> bool {
        self.0.record.lock().as_ref().is_some_and(|record| marker.shows_missed_switch(record))
    }

    fn finds_outdated(&self, marker: &Marker) -> bool {
        is_outdated(marker, self.0.record.lock().as_ref())
    }
}

/// `None` if there is none, or if it cannot be read soon.
pub(crate) async fn marker_of(store: &dyn BlobStore) -> Option<Marker> {
    timeout(MARKER_WAIT, Marker::read(store)).await.ok()?.ok()?
}
