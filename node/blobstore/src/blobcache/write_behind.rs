//! Writes blocks to their files in the background. Readers get a block from memory until its file is complete, so no pull waits
//! for the disk. If the disk cannot keep up with the store, blocks are left out of the cache.
//!
//! Fetches share the [`WriteQueue`]. Pushes have their own limit, which also covers the blocks that they are still filling.

use super::{
    BlobCache,
    block::{Block, Content},
    file,
    folder::CacheFile,
};
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

/// Number of fetched blocks that may wait in memory for their files.
pub(super) const BLOCKS_MAX: usize = 32;
/// A disk lags if the queue is full and its oldest write has taken this long. A faster disk only absorbs a burst, which is worth a short wait.
const LAG: Duration = Duration::from_millis(250);

/// Limits the memory of fetched blocks that are not written yet.
pub(super) struct WriteQueue {
    pub(super) slots: Arc<Semaphore>,
    /// The times at which the occupied slots were taken, the oldest first.
    taken_at: Arc<Mutex<VecDeque<Instant>>>,
}

/// The place of one block in the queue.
pub(super) struct Slot {
    taken_at: Arc<Mutex<VecDeque<Instant>>>,
    _permit: OwnedSemaphorePermit,
}

impl WriteQueue {
    pub(super) fn new() -> Self {
        Self { slots: Arc::new(Semaphore::new(BLOCKS_MAX)), taken_at: Arc::default() }
    }

    /// Waits for a free slot, however long that takes. Never `None`, because nobody closes the semaphore.
    pub(super) async fn slot(&self) -> Option<Slot> {
        let permit = self.slots.clone().acquire_owned().await.ok()?;
        self.taken_at.lock().push_back(Instant::now());
        Some(Slot { taken_at: self.taken_at.clone(), _permit: permit })
    }

    /// `None` if the queue is full and the disk lags.
    pub(super) async fn slot_unless_lagging(&self) -> Option<Slot> {
        let oldest = self.taken_at.lock().front().copied().unwrap_or_else(Instant::now);
        timeout_at(oldest + LAG, self.slot()).await.ok()?
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // Writes end in about the order of their starts.
        self.taken_at.lock().pop_front();
    }
}

impl BlobCache {
    /// Hands `bytes` to the readers of `block` at once, and then writes them to `file`. After that, `release` gets the buffer,
    /// which is a new one if a reader still copies from it.
    pub(super) fn write_behind(
        self: &Arc<Self>,
        block: Arc<Block>,
        file: CacheFile,
        bytes: Vec<u8>,
        release: impl FnOnce(Vec<u8>) + Send + 'static,
    ) {
        let file = Arc::new(file);
        let bytes = Arc::new(bytes);
        block.set_unwritten(Some(bytes.clone()));
        self.settle(&block, Ok(Content::File(file.clone())));

        let cache = self.clone();
        self.lifecycle.spawn(async move {
            let written_bytes = bytes.clone();
            let written = spawn_blocking(move || file::write(&file, &written_bytes)).await;
            if !matches!(written, Ok(Ok(()))) {
                // Readers that still hold the block find no valid file, and continue with the store.
                block.unlist();
                let _evicted = cache.disk.lock().remove(block.id);
            }

            block.set_unwritten(None);
            drop(block);
            release(Arc::into_inner(bytes).unwrap_or_default());
        });
    }
}
