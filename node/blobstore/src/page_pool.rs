//! The memory of upload buffers, in pages that are reused while uploads go on, and then return to the operating system.
//!
//! They are mappings of their own, because the allocator would retain memory that one thread allocates and another one frees.

use memmap2::MmapMut;
use parking_lot::Mutex;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

/// Size of a page in bytes.
pub(crate) const PAGE: usize = 1024 * 1024;
/// A page returns to the operating system after one or two of these times without use.
const UNUSED_TIME: Duration = Duration::from_secs(5);

/// Clones share their pages.
#[derive(Clone, Default)]
pub(crate) struct PagePool(Arc<Mutex<Unused>>);

#[derive(Default)]
struct Unused {
    /// Each with the end of its last use, the oldest first.
    pages: Vec<(MmapMut, Instant)>,
    is_being_released: bool,
}

impl PagePool {
    /// A page with any content.
    pub(crate) fn take(&self) -> io::Result<MmapMut> {
        let reused = self.0.lock().pages.pop();
        reused.map_or_else(|| MmapMut::map_anon(PAGE), |(page, _)| Ok(page))
    }

    pub(crate) fn put_back(&self, page: MmapMut) {
        let Ok(runtime) = Handle::try_current() else { return };
        let mut unused = self.0.lock();
        unused.pages.push((page, Instant::now()));
        if !std::mem::replace(&mut unused.is_being_released, true) {
            runtime.spawn(self.clone().release_unused());
        }
    }

    async fn release_unused(self) {
        loop {
            sleep(UNUSED_TIME).await;
            let mut unused = self.0.lock();
            unused.pages.retain(|(_, since)| since.elapsed() < UNUSED_TIME);
            if unused.pages.is_empty() {
                unused.is_being_released = false;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pages_are_used_again_and_released_after_a_pause() {
        let pool = PagePool::default();
        for _ in 0..2 {
            let mut page = pool.take().unwrap();
            assert_eq!(page[0], 0, "the page is new");
            page[0] = 7;
            pool.put_back(page);

            sleep(UNUSED_TIME / 2).await;
            let page = pool.take().unwrap();
            assert_eq!(page[0], 7);
            pool.put_back(page);

            sleep(UNUSED_TIME * 3).await;
        }
    }
}
