//! Copies of hot blobs on this node: small objects in memory, and larger ones on the disk, in chunks. A copy is found by its object
//! key, which is never reused, so none is ever outdated. Callers check link and permission first.
//!
//! The first reader of a chunk starts one task that reads it from the store, and all readers follow this task (`chunk`). Whenever a
//! copy fails, the reader continues with the store. So copies may be lost or damaged at any time.

mod chunk;
mod folder;

use super::Inner;
use crate::{
    blobstore::{self, ByteStream, pieces::Pieces},
    config::BlobCache,
    lifecycle::Lifecycle,
};
use chunk::{Chunk, Failure, PIECE};
use flotilla_proto::wire::metadata as wire;
use folder::Folder;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use quick_cache::{OptionsBuilder, Weighter, sync::DefaultLifecycle};
use std::{fmt, hash::RandomState, ops::Range, path::Path, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// Size of a chunk: a multiple of the blocks that have checksums. A range of a cold blob reads at most this much in vain.
const CHUNK: u64 = 16 << 20;
/// Bytes that each copy counts for in addition, so that their number is limited, too.
const OVERHEAD: u64 = 1 << 10;
/// Largest number of chunks that are read from the store at a time. Each holds about 1 MiB of memory.
const FILLS_MAX: usize = 32;
/// Share of the room for copies that were read again. A scan only replaces the rest.
const PROTECTED: f64 = 0.75;
/// Time between two looks at the free room of the disk.
const LOOK: Duration = Duration::from_secs(1);

/// Object key, and offset of the chunk.
type Place = (String, u64);
type Tier = quick_cache::sync::Cache<Place, Arc<Chunk>, ByLength, RandomState>;

#[derive(Clone)]
struct ByLength;

impl Weighter<Place, Arc<Chunk>> for ByLength {
    fn weight(&self, _: &Place, chunk: &Arc<Chunk>) -> u64 {
        chunk.length() + OVERHEAD
    }
}

/// Copies of `bytes` in all, which usually have the size `usual`.
fn tier(bytes: u64, usual: u64) -> anyhow::Result<Tier> {
    let items = usize::try_from(bytes / usual)?.min(1 << 18);
    let options = OptionsBuilder::new()
        .shards(1)
        .weight_capacity(bytes)
        .estimated_items_capacity(items)
        .hot_allocation(PROTECTED)
        .build()?;
    Ok(Tier::with_options(options, ByLength, RandomState::new(), DefaultLifecycle::default()))
}

/// Counters of the cache. Clones share their values.
#[derive(Clone, Default)]
pub struct Metrics(Family<[(&'static str, &'static str); 1], Counter>);

impl Metrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        for result in ["hit", "miss", "bypass", "failed"] {
            drop(metrics.0.get_or_create(&[("result", result)]));
        }
        registry.register("flotilla_blobcache_reads", "Reads of chunks of blobs, by result", metrics.0.clone());
        metrics
    }

    fn count(&self, result: &'static str) {
        self.0.get_or_create(&[("result", result)]).inc();
    }
}

/// The cache of a node.
pub struct Hot {
    memory: Tier,
    disk: Tier,
    folder: Arc<Folder>,
    pieces: Pieces,
    fills: Arc<Semaphore>,
    metrics: Metrics,
}

impl fmt::Debug for Hot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hot")
    }
}

impl Hot {
    /// Opens an empty cache in the data directory. Blocks.
    ///
    /// # Errors
    /// If a size is too large for this machine.
    pub fn open(
        config: BlobCache,
        data_dir: &Path,
        metrics: Metrics,
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<Arc<Self>> {
        let hot = Arc::new(Self {
            memory: tier(config.memory.0, 8 << 10)?,
            disk: tier(config.disk.0, 2 << 20)?,
            folder: Folder::open(data_dir, config.disk.0),
            pieces: Pieces::default(),
            fills: Arc::new(Semaphore::new(FILLS_MAX)),
            metrics,
        });
        let (watched, stop) = (hot.clone(), lifecycle.draining().clone());
        lifecycle.spawn(async move {
            while stop.run_until_cancelled(tokio::time::sleep(LOOK)).await.is_some() {
                // The log may have grown.
                if !watched.disk.is_empty() && watched.folder.is_short().await {
                    watched.disk.clear();
                }
            }
        });
        Ok(hot)
    }

    fn tier(&self, is_small: bool) -> &Tier {
        if is_small { &self.memory } else { &self.disk }
    }

    /// True if this node has a copy of the whole object, or is making it.
    pub(super) fn has(&self, segment: &wire::Segment) -> bool {
        let tier = self.tier(segment.length <= PIECE);
        (0..segment.length.div_ceil(CHUNK)).all(|chunk| tier.contains_key(&(segment.key.clone(), chunk * CHUNK)))
    }

    /// Verified bytes of an object from the beginning of `wanted`, up to the end of their chunk, and the offset at which they
    /// should end. They end early if the copy fails, and this returns `None` if there is none: the caller then reads from the store.
    ///
    /// # Errors
    /// If the store is unavailable. The caller would wait for it a second time.
    pub(super) async fn read(
        self: &Arc<Self>,
        registry: &Arc<Inner>,
        segment: &wire::Segment,
        wanted: Range<u64>,
    ) -> Result<Option<(ByteStream, u64)>, blobstore::Error> {
        let start = wanted.start / CHUNK * CHUNK;
        let (part, place) = (start..segment.length.min(start + CHUNK), (segment.key.clone(), start));
        let (range, is_small) = (wanted.start - start..wanted.end.min(part.end) - start, segment.length <= PIECE);
        let mut result = "hit";
        let found = self.tier(is_small).get_or_insert_with(&place, || {
            result = "miss";
            self.fill(registry, segment, part, is_small).ok_or(())
        });
        let Ok(chunk) = found else {
            self.metrics.count("bypass");
            return Ok(None);
        };
        self.metrics.count(result);
        let (hot, failed, chunks) = (self.clone(), chunk.clone(), segment.length.div_ceil(CHUNK));
        let forget = move || {
            hot.metrics.count("failed");
            let tier = hot.tier(is_small);
            // What harmed this file may have harmed the others, and a reader finds only the first.
            if tier.remove_if(&place, |chunk| Arc::ptr_eq(chunk, &failed)).is_some() && failed.is_filled() {
                (0..chunks).for_each(|chunk| drop(tier.remove(&(place.0.clone(), chunk * CHUNK))));
            }
        };
        match chunk.wait_for(range.start + 1).await {
            Ok(()) => Ok(Some((chunk.read(range.clone(), self.pieces.clone(), forget), start + range.end))),
            Err(failure) => {
                forget();
                match failure {
                    Failure::Unavailable(context) => Err(blobstore::Error::Unavailable { context, source: None }),
                    Failure::Other => Ok(None),
                }
            }
        }
    }

    /// A new chunk that is being read from the store. `None` if there is no room for it, or too many are.
    fn fill(
        self: &Arc<Self>,
        registry: &Arc<Inner>,
        segment: &wire::Segment,
        part: Range<u64>,
        is_small: bool,
    ) -> Option<Arc<Chunk>> {
        let length = part.end - part.start;
        // The tier would drop a larger one at once.
        if (length + OVERHEAD) * 2 > self.tier(is_small).capacity() {
            return None;
        }
        let turn = self.fills.clone().try_acquire_owned().ok()?;
        let chunk = Arc::new(Chunk::new(length, if is_small { None } else { Some(self.folder.file(length)?) }));
        let (hot, filled, blobs, segment) = (self.clone(), chunk.clone(), registry.blobs.clone(), segment.clone());
        let stop = registry.lifecycle.stopping().clone();
        registry.lifecycle.spawn(async move {
            let place = (segment.key.clone(), part.start);
            let result = stop.run_until_cancelled(filled.fill(&*blobs, &segment, part)).await;
            if let Err(failure) = result.unwrap_or(Err(Failure::Other)) {
                hot.tier(is_small).remove_if(&place, |chunk| Arc::ptr_eq(chunk, &filled));
                filled.fail(failure);
            }
            drop(turn);
        });
        Some(chunk)
    }
}
