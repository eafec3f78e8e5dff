//! Configs of images. They are blobs, so reading them takes requests to the store.

use super::{Error, Registry, documents::Platform};
use crate::auth::{Grant, Pull};
use flotilla_proto::oci::Digest;
use futures_util::{TryStreamExt as _, future::join_all};
use quick_cache::sync::Cache;
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

/// Larger configs are not read.
pub(super) const BYTES_MAX: u64 = 1 << 20;
/// Number of configs that are read at the same time.
const READING_MAX: usize = 16;
/// Number of configs that wait to be read for lists.
const WAITING_MAX: usize = 500;
/// Number of platforms in memory.
const KNOWN_MAX: usize = 25_000;
/// Longest time for which a web page waits for platforms. The reads continue afterwards.
const PAGE_WAIT: Duration = Duration::from_millis(200);
/// Longest time for reading a config, with the wait for its turn.
const READ_WAIT: Duration = Duration::from_secs(5);

/// Platform of a config, once that was read.
type Known = Arc<OnceCell<Option<String>>>;

/// The store has not delivered a config in time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unread;

pub(super) struct Configs {
    registry: Registry,
    reading: Semaphore,
    waiting: Arc<Semaphore>,
    known: Cache<Digest, Known>,
}

impl Configs {
    pub(super) fn new(registry: Registry) -> Self {
        let (reading, waiting) = (Semaphore::new(READING_MAX), Arc::new(Semaphore::new(WAITING_MAX)));
        Self { registry, reading, waiting, known: Cache::new(KNOWN_MAX) }
    }

    /// Reads a config, and passes it to `parse` on a thread that may block. A config that is too large counts as empty.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        grant: &Grant<Pull>,
        digest: Digest,
        parse: fn(&[u8]) -> T,
    ) -> Result<T, Error> {
        let read = async {
            let _turn = self.reading.acquire().await;
            let blob = self.registry.blob(grant, digest).await?.value;
            let size = if blob.size <= BYTES_MAX { blob.size } else { 0 };
            let pieces: Vec<_> = self.registry.read_blob(blob, 0..size).await?.try_collect().await?;
            tokio::task::spawn_blocking(move || parse(&pieces.concat()))
                .await
                .map_err(|error| Error::Internal(error.to_string()))
        };
        timeout(READ_WAIT, read).await.map_err(|_| Error::Busy)?
    }

    /// Platforms of configs that the repository has, or an error for those that could not be read. A program waits for
    /// all of them, but a web page only for a moment.
    pub(super) async fn platforms(
        self: &Arc<Self>,
        grant: &Grant<Pull>,
        configs: &[Option<Digest>],
        is_page: bool,
    ) -> Vec<Result<Option<String>, Unread>> {
        let cells: Vec<_> = configs.iter().map(|digest| digest.map(|digest| (digest, self.cell(digest)))).collect();
        let reads =
            cells.iter().flatten().filter(|(_, cell)| !cell.initialized()).cloned().filter_map(|(digest, cell)| {
                let (place, this, grant) =
                    (self.waiting.clone().try_acquire_owned().ok()?, self.clone(), grant.clone());
                Some(self.registry.lifecycle().spawn(async move {
                    // After a failure, the next list tries again.
                    _ = timeout(READ_WAIT, cell.get_or_try_init(|| this.read(&grant, digest, platform))).await;
                    drop(place);
                }))
            });
        let reads: Vec<_> = reads.collect();
        _ = timeout(if is_page { PAGE_WAIT } else { READ_WAIT }, join_all(reads)).await;
        cells.into_iter().map(|cell| cell.map_or(Ok(None), |(_, cell)| cell.get().cloned().ok_or(Unread))).collect()
    }

    fn cell(&self, digest: Digest) -> Known {
        let Ok(cell) = self.known.get_or_insert_with(&digest, || Ok::<_, Infallible>(Known::default()));
        cell
    }
}

pub(super) fn platform(config: &[u8]) -> Option<String> {
    serde_json::from_slice::<Platform>(config).ok()?.name()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auth::{Caller, Policy},
        registry::Settings,
    };
    use flotilla_base::lifecycle::Lifecycle;
    use flotilla_blobstore::memory::Memory;
    use flotilla_metadata::local::LocalStore;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_page_gives_up_on_stalled_reads_long_before_a_single_read_does() {
        let registry =
            Registry::new(Arc::new(LocalStore::new()), Arc::new(Memory::new()), Lifecycle::new(), Settings::default());
        let configs = Arc::new(Configs::new(registry));
        let grant = Policy::open().grant(&Caller::Anonymous, &"app".parse().unwrap()).unwrap();
        let digest = format!("sha256:{}", "0".repeat(64)).parse().unwrap();

        // A hanging store occupies all read slots.
        configs.reading.forget_permits(READING_MAX);

        let start = Instant::now();
        assert_eq!(configs.platforms(&grant, &[Some(digest), None], true).await, [Err(Unread), Ok(None)]);
        assert_eq!(start.elapsed(), Duration::from_millis(200));

        let start = Instant::now();
        assert!(matches!(configs.read(&grant, digest, platform).await, Err(Error::Busy)));
        assert_eq!(start.elapsed(), Duration::from_secs(5));
    }
}
