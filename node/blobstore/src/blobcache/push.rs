//! Copies a new object into the cache while it is pushed. The push never waits for this: without room or memory, a block is left out.
//! Nobody can find the blocks of a push that fails, and they are soon evicted.
//!
//! A push is cached up to half of the cache's size, and not at all if some clients would be redirected for that blob.

use super::{
    BlobCache, SMALL_MAX,
    block::{Block, Content, Id},
    folder::Need,
};
use crate::{
    Key, buffers,
    checksums::{self, BLOCK},
};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Number of blocks that all pushes may be filling or writing.
pub(super) const BLOCKS_MAX: usize = 8;

pub struct Copier {
    cache: Arc<BlobCache>,
    key: Key,
    length: u64,
    /// Bytes beyond this length are not copied.
    length_max: u64,
    /// The bytes of the current block, unless it is left out.
    block: Option<(Vec<u8>, OwnedSemaphorePermit)>,
}

impl Copier {
    /// Copies up to `wanted_bytes` from the start of the object.
    pub fn new(cache: Arc<BlobCache>, key: &Key, wanted_bytes: u64) -> Self {
        // The end of a longer object would evict its start.
        let length_max = SMALL_MAX.max(cache.folder.capacity() / 2).min(wanted_bytes);
        Self { cache, key: key.clone(), length: 0, length_max, block: None }
    }

    pub fn add(&mut self, bytes: &[u8]) {
        for part in checksums::parts(self.length, bytes) {
            if self.length + part.len() as u64 > self.length_max {
                self.block = None;
            } else if self.length.is_multiple_of(BLOCK) {
                let permit = self.cache.pushed_blocks.clone().try_acquire_owned().ok();
                self.block = permit.map(|permit| (self.empty_buffer(), permit));
            }
            if let Some((buffer, _)) = &mut self.block {
                buffer.extend_from_slice(part);
            }
            self.length += part.len() as u64;
            if self.length.is_multiple_of(BLOCK) {
                self.keep_block();
            }
        }
    }

    /// Must only be called at the true end of the object.
    pub fn finish(mut self) {
        self.keep_block();
    }

    fn empty_buffer(&self) -> Vec<u8> {
        let mut buffer = self.cache.push_buffers.lock().pop().unwrap_or_default();
        buffer.reserve_exact(BLOCK as usize);
        buffer
    }

    fn keep_block(&mut self) {
        let Some((buffer, permit)) = self.block.take() else { return };
        let id = Id::of_checked(self.key.as_str(), (self.length - 1) / BLOCK);
        let length = buffer.len() as u64;

        let cache = self.cache.clone();
        let release = move |mut buffer: Vec<u8>| {
            buffer.clear();
            cache.push_buffers.lock().push(buffer);
            drop(permit);
        };

        let is_small = self.length <= SMALL_MAX;
        if is_small && self.cache.fits_in_memory(length) {
            let content = Content::Small(buffers::copy_for_sending(&buffer));
            self.cache.settle(&self.list_block(id, length), Ok(content));
            release(buffer);
        } else if !is_small && let Some(file) = self.cache.folder.reserve(id, length, Need::Later) {
            self.cache.write_behind(self.list_block(id, length), file, buffer, release);
        }
    }

    /// A new block that readers can find.
    fn list_block(&self, id: Id, length: u64) -> Arc<Block> {
        let block = Block::new(id, length, &self.cache.index);
        self.cache.index.lock().insert(id, Arc::downgrade(&block));
        block
    }
}
