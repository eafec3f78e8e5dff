//! Drops the blobs that were deleted from the store, so that no purged layer stays on a disk.
//!
//! The cache follows the feed of removed blobs (`metadata::query::Removals`), and saves its position beside its files. So it also
//! learns what was removed while the node was down. If the feed does not reach back that far, the cache drops everything.

use super::{BlobCache, block::Id, source::Source};
use flotilla_metadata::query::RemovalCursor;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::{sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::Instant};
use tracing::info;

/// A position is only saved once it is this old. After a crash, the cache then repeats the last removals, because the crash may
/// have undone the deletion of their files.
const SAVE_DELAY: Duration = Duration::from_secs(60);
/// Number of removed objects that running readers are kept from caching again.
const RECENT_MAX: usize = 10_000;
/// Longest time from a member's offer of a blob to the start of its reader.
const OFFER_AGE_MAX: Duration = Duration::from_secs(10);

/// One page of the feed, in the terms of the cache.
pub struct RemovedObjects {
    pub cursor: RemovalCursor,
    pub has_gap: bool,
    /// The key of each object, or on a stateless node the id of the blob, and the number of its blocks.
    pub objects: Vec<(String, u64)>,
}

/// The cache's position in the feed.
pub(super) struct FeedPosition {
    /// No file of an earlier removal is left.
    cursor: Mutex<Option<RemovalCursor>>,
    /// A position that is not saved yet, and the moment at which it was reached.
    unsaved: Mutex<Option<(RemovalCursor, Instant)>>,
    recent: Cache<String, Instant>,
}

impl FeedPosition {
    pub(super) fn new(saved: Option<RemovalCursor>) -> Self {
        Self { cursor: Mutex::new(saved), unsaved: Mutex::default(), recent: Cache::new(RECENT_MAX) }
    }

    /// True if a reader that began at `began` must not cache this object, because it has just been removed.
    pub(super) fn forbids(&self, source: &Source, key: &str, began: Instant) -> bool {
        self.recent.peek(key).is_some_and(|removed| match source {
            Source::Store(_) => true,
            // Unlike the key of an object, the id of a blob returns if the blob is pushed again.
            Source::Remote(_) => began < removed + OFFER_AGE_MAX,
        })
    }
}

impl BlobCache {
    /// The position up to which the cache has dropped all removed blobs.
    pub fn removal_cursor(&self) -> Option<RemovalCursor> {
        self.feed.cursor.lock().clone()
    }

    /// Drops the objects of the page that follows [`BlobCache::removal_cursor`], and deletes their files.
    pub async fn drop_removed(self: &Arc<Self>, page: RemovedObjects) {
        let is_idle = self.removal_cursor().as_ref() == Some(&page.cursor) && self.feed.unsaved.lock().is_none();
        if !is_idle {
            let cache = self.clone();
            // It only fails when the node stops.
            _ = spawn_blocking(move || cache.drop_page(page)).await;
        }
    }

    fn drop_page(&self, RemovedObjects { cursor, has_gap, objects }: RemovedObjects) {
        if has_gap {
            let all = Vec::from_iter(self.index.lock().keys().copied());
            if !all.is_empty() {
                info!("emptying the blob cache, because it may have blobs that were deleted since");
            }
            self.evict(all.into_iter());
        }
        for (key, blocks) in objects {
            self.feed.recent.insert(key.clone(), Instant::now());
            self.evict((0..blocks).flat_map(|number| [Id::of_checked(&key, number), Id::of_unchecked(&key, number)]));
        }
        self.folder.finish_deleting();

        let has_moved = self.feed.cursor.lock().replace(cursor.clone()).as_ref() != Some(&cursor);
        let mut unsaved = self.feed.unsaved.lock();
        if has_gap {
            // Otherwise each quick restart would empty the cache.
            self.folder.save_cursor(&cursor);
            *unsaved = None;
        } else if let Some((earlier, _)) = unsaved.take_if(|(_, reached)| reached.elapsed() >= SAVE_DELAY) {
            self.folder.save_cursor(&earlier);
            *unsaved = (earlier != cursor).then(|| (cursor, Instant::now()));
        } else if has_moved {
            unsaved.get_or_insert((cursor, Instant::now()));
        }
    }
}
