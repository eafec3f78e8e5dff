//! Reads whole objects past the cache, large ones over several connections.

use super::{BlobStore, ByteStream, Error, Key};
use async_trait::async_trait;
use flotilla_client::parallel::{self, Limits, Ranges};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{ops::Range, sync::Arc};

/// Size in bytes from which a read from a bucket uses several connections.
const PARALLEL_BYTES_MIN: u64 = 16 << 20;

/// The objects of a blob, as one sequence of bytes.
struct Objects {
    store: Arc<dyn BlobStore>,
    /// Each with its offsets in that sequence.
    objects: Vec<(Key, Range<u64>)>,
}

/// Streams complete objects, one after the other. Each is given with its length. `rate` has the bytes per second to which the
/// caller limits itself. The caller must verify the bytes.
pub fn read_objects(store: Arc<dyn BlobStore>, objects: Vec<(Key, u64)>, rate: Option<u64>) -> ByteStream {
    let mut size = 0;
    let place = |(key, length)| {
        let start = size;
        size += length;
        (key, start..size)
    };
    let objects = Objects { objects: objects.into_iter().map(place).collect(), store };

    let main = objects.stream(0..size);
    match objects.store.memory_for_parallel_reads().filter(|_| size >= PARALLEL_BYTES_MIN) {
        Some(memory) => parallel::read(objects, 0..size, Some(main), Limits { memory, rate }),
        None => main,
    }
}

impl Objects {
    fn stream(&self, range: Range<u64>) -> ByteStream {
        let within = |(key, place): &(Key, Range<u64>)| {
            let shared = range.start.max(place.start)..range.end.min(place.end);
            (!shared.is_empty()).then(|| (key.clone(), shared.start - place.start..shared.end - place.start))
        };
        let reads: Vec<(Key, Range<u64>)> = self.objects.iter().filter_map(within).collect();

        let store = self.store.clone();
        let read = move |(key, range)| {
            let store = store.clone();
            async move { store.read(&key, range).await }
        };
        stream::iter(reads).then(read).try_flatten().boxed()
    }
}

#[async_trait]
impl Ranges for Objects {
    type Error = Error;

    async fn read(&self, range: Range<u64>) -> Result<ByteStream, Error> {
        Ok(self.stream(range))
    }
}
