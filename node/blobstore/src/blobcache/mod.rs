//! The blob cache of a member or a stateless node. It caches the blocks that have checksums: those of small objects in memory, and
//! the others on disk. A block is found by its object key, which is never reused, so none is ever outdated. A stateless node has
//! the id of the blob in its place. Callers check link and permission first.
//!
//! A `reader` holds the blocks that it needs next, and starts a `fetch` for those that nobody holds. A `push` adds blocks, too.
//! `write_behind` writes them to the disk. [`BlobCache`] is the cache itself: `BlobCache::keep` adds a block, and `ranking` decides which blocks
//! stay without a reader. Whenever a copy fails, the caller continues with the store, so copies may be lost or damaged at any time.
//! `removals` drops the blobs that were deleted from the store.

mod block;
mod fetch;
mod file;
mod folder;
mod push;
mod ranking;
mod reader;
mod removals;
mod source;
mod space;
#[cfg(test)]
mod tests;
pub mod worker;
mod write_behind;

pub use push::Copier;
pub use reader::Reader;
pub use removals::RemovedObjects;
pub use source::{Admitted, RemoteBlocks};

use crate::{
    buffers::{PIECE, Pool},
    checksums::BLOCK,
};
use block::{Block, Content, Failure, Id, Index};
use flotilla_base::{config, lifecycle::Lifecycle};
use flotilla_proto::wire::metadata as wire;
use folder::Folder;
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use ranking::Ranking;
use removals::FeedPosition;
use source::Source;
use std::{fmt, ops::Range, path::Path, sync::Arc, time::Duration};
use tokio::sync::Semaphore;
use write_behind::WriteQueue;

/// Objects of up to this size stay in memory.
const SMALL_MAX: u64 = PIECE as u64;
/// Bytes that each block counts for in addition: for its checksums, and so that their number is limited, too.
const OVERHEAD: u64 = 1 << 10;
/// Time between two looks at the free room of the disk.
const LOOK: Duration = Duration::from_secs(1);

type Tier = Mutex<Ranking<Id, Arc<Block>>>;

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
        registry.register(
            "flotilla_blobcache_reads",
            "Block reads (up to 1 MiB each) from the blob cache, including read-ahead. For `bypass` and `failed`, the \
             data came from the blob store instead. Labels: `result` (`hit`, `miss`, `bypass`, `failed`)",
            metrics.0.clone(),
        );
        metrics
    }

    fn count(&self, result: &'static str) {
        self.0.get_or_create(&[("result", result)]).inc();
    }
}

/// The cache of a node.
pub struct BlobCache {
    config: config::BlobCache,
    index: Arc<Index>,
    memory: Tier,
    disk: Tier,
    folder: Arc<Folder>,
    feed: FeedPosition,
    pieces: Pool,
    /// A permit for each fetch that no client is charged for.
    fetches: Arc<Semaphore>,
    writes: WriteQueue,
    /// A permit for each block of a push that is in memory.
    pushed_blocks: Arc<Semaphore>,
    /// Their buffers, while these are empty. The allocator would hold more than that for each thread.
    push_buffers: Mutex<Vec<Vec<u8>>>,
    metrics: Metrics,
    lifecycle: Lifecycle,
}

impl fmt::Debug for BlobCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlobCache")
    }
}

impl BlobCache {
    /// Opens the cache in the data directory, with the files of the last run. Blocks.
    ///
    /// # Errors
    /// None: a node works without its folder.
    pub fn open(
        config: config::BlobCache,
        data_dir: &Path,
        metrics: Metrics,
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<Arc<Self>> {
        let (folder, files) = Folder::open(data_dir, config.disk);
        let index = Arc::<Index>::default();
        let mut disk = Ranking::new(folder.capacity());
        // No reader and no removal could find the others again.
        for file in files.into_iter().filter(|file| file.name.id.outlasts_restart()) {
            let block = Block::new(file.name.id, file.name.length, &index);
            block.settle(Ok(Content::File(Arc::new(file))));
            index.lock().insert(block.id, Arc::downgrade(&block));
            disk.restore(block.id, block.length + OVERHEAD, block);
        }
        let cache = Arc::new(Self {
            config,
            index,
            memory: Mutex::new(Ranking::new(config.memory.0)),
            disk: Mutex::new(disk),
            feed: FeedPosition::new(folder.saved_cursor()),
            folder,
            pieces: Pool::of_pieces(),
            fetches: Arc::new(Semaphore::new(fetch::TURNS)),
            writes: WriteQueue::new(),
            pushed_blocks: Arc::new(Semaphore::new(push::BLOCKS_MAX)),
            push_buffers: Mutex::default(),
            metrics,
            lifecycle: lifecycle.clone(),
        });
        lifecycle.spawn(cache.clone().follow_free_space());
        Ok(cache)
    }

    async fn follow_free_space(self: Arc<Self>) {
        while self.lifecycle.draining().run_until_cancelled(tokio::time::sleep(LOOK)).await.is_some() {
            let held = self.disk.lock().bytes();
            let capacity = self.folder.fit(self.config.disk, held).await;
            let _evicted = self.disk.lock().resize(capacity);
        }
    }

    /// True if this node has a copy of the whole object, or is making it.
    pub fn has(&self, segment: &wire::Segment) -> bool {
        ids(segment).all(|id| self.index.lock().contains_key(&id))
    }

    /// The same for a blob that [`Reader::of_remote`] reads.
    pub fn has_remote(&self, blob_id: &str, size: u64) -> bool {
        // From the end, because that is where a running pull still lacks blocks.
        remote_ids(blob_id, size).rev().all(|id| self.index.lock().contains_key(&id))
    }

    /// True if a small object of this length would not be evicted at once.
    fn fits_in_memory(&self, length: u64) -> bool {
        (length + OVERHEAD) * 2 <= self.config.memory.0
    }

    /// Ends the wait for a block.
    fn settle(&self, block: &Arc<Block>, result: Result<Content, Failure>) {
        if result.is_err() {
            block.unlist();
        }
        block.settle(result);
        self.keep(block, None);
    }

    /// Offers a block to its tier. `read` has the bytes of it that a reader has asked for.
    fn keep(&self, block: &Arc<Block>, read: Option<Range<u64>>) {
        let tier = match block.content() {
            Some(Ok(Content::Small(_))) => &self.memory,
            Some(Ok(Content::File(_))) => &self.disk,
            Some(Ok(Content::Passing(_)) | Err(_)) | None => return,
        };
        if block.is_listed() {
            let _evicted = tier.lock().offer(block.id, block.length + OVERHEAD, block.clone(), read);
        }
    }

    /// Drops all copies of a blob, of which one is `damaged`: its cause may have harmed the others, too.
    fn forget(&self, damaged: &Block, source: &Source, segments: &[wire::Segment]) {
        // Otherwise another reader has done this, and the present copies are new.
        if damaged.is_listed() {
            for segment in segments {
                self.evict(block_numbers(segment.length).map(|number| source.id(segment, number)));
            }
        }
    }

    /// Drops all copies of a blob that [`Reader::of_remote`] has read.
    pub fn evict_remote(&self, blob_id: &str, size: u64) {
        self.evict(remote_ids(blob_id, size));
    }

    /// Readers keep the blocks that they hold.
    fn evict(&self, ids: impl Iterator<Item = Id>) {
        for id in ids {
            self.index.lock().remove(&id);
            let _from_memory = self.memory.lock().remove(id);
            let _from_disk = self.disk.lock().remove(id);
        }
    }
}

impl Drop for BlobCache {
    fn drop(&mut self) {
        self.folder.close();
    }
}

fn ids(segment: &wire::Segment) -> impl Iterator<Item = Id> {
    block_numbers(segment.length).map(|number| Id::of(segment, number))
}

fn remote_ids(blob_id: &str, size: u64) -> impl DoubleEndedIterator<Item = Id> {
    block_numbers(size).map(move |number| Id::of_checked(blob_id, number))
}

fn block_numbers(length: u64) -> Range<u64> {
    0..length.div_ceil(BLOCK)
}
