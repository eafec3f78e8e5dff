use super::*;
use crate::{
    BlobStore, ByteStream, Deleted, Error, Key, ObjectWriter, Page, Upload, checksums::Sums, contract, memory::Memory,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::{
    config::Room,
    limits::{Admission, Class, Pass},
};
use futures_util::{StreamExt as _, future::join_all, poll, stream};
use std::{fs, pin::pin};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const FRAME: usize = 64 << 10;

/// A store that lists its reads, and sends a frame for each permit.
struct Metered {
    objects: Memory,
    reads: Mutex<Vec<Range<u64>>>,
    frames: Arc<Semaphore>,
}

#[async_trait]
impl BlobStore for Metered {
    async fn read(&self, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        self.reads.lock().push(range.clone());
        let bytes = contract::get(&self.objects, key, range).await?;
        let frames: Vec<_> =
            bytes.chunks(FRAME).map(|frame| (Bytes::copy_from_slice(frame), self.frames.clone())).collect();
        let sent = stream::iter(frames).then(|(frame, permits)| async move {
            permits.acquire().await.unwrap().forget();
            Ok(frame)
        });
        Ok(sent.boxed())
    }

    async fn writer(&self, key: Key) -> Result<Box<dyn ObjectWriter>, Error> {
        self.objects.writer(key).await
    }

    async fn length(&self, key: &Key) -> Result<Option<u64>, Error> {
        self.objects.length(key).await
    }

    async fn delete(&self, keys: Vec<Key>) -> Vec<Deleted> {
        self.objects.delete(keys).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Error> {
        self.objects.list(prefix, after).await
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        self.objects.uploads(prefix).await
    }

    async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        self.objects.abort(upload).await
    }

    async fn read_marker(&self) -> Result<Option<Bytes>, Error> {
        self.objects.read_marker().await
    }

    async fn write_marker(&self, marker: Bytes) -> Result<(), Error> {
        self.objects.write_marker(marker).await
    }

    async fn holds_distribution_layout(&self) -> Result<bool, Error> {
        self.objects.holds_distribution_layout().await
    }

    fn describe(&self) -> String {
        self.objects.describe()
    }
}

struct Blob {
    segments: Arc<[wire::Segment]>,
    bytes: Vec<u8>,
}

impl Blob {
    fn whole(&self) -> Range<u64> {
        0..self.bytes.len() as u64
    }
}

struct Node {
    cache: Arc<BlobCache>,
    store: Arc<Metered>,
    data: TempDir,
}

impl Node {
    fn new(disk_blocks: u64) -> Self {
        let data = tempfile::tempdir().unwrap();
        let config = config::BlobCache { memory: Room(BLOCK), disk: Room(disk_blocks * BLOCK) };
        let cache = BlobCache::open(config, data.path(), Metrics::default(), &Lifecycle::new()).unwrap();
        let store =
            Metered { objects: Memory::new(), reads: Mutex::default(), frames: Arc::new(Semaphore::new(1 << 20)) };
        Self { cache, store: Arc::new(store), data }
    }

    fn restart(&mut self) {
        self.cache.folder.close();
        self.cache =
            BlobCache::open(self.cache.config, self.data.path(), Metrics::default(), &Lifecycle::new()).unwrap();
    }

    /// Stores a blob with segments of these lengths.
    async fn blob(&self, lengths: &[u64]) -> Blob {
        let (mut segments, mut bytes) = (Vec::new(), Vec::new());
        for length in lengths {
            let (key, mut object, mut sums) = (contract::key(), vec![0; *length as usize], Sums::default());
            rand::fill(&mut object[..]);
            contract::put(&*self.store, &key, &object).await;
            sums.update(&object);
            segments.push(sums.segment(key.to_string()));
            bytes.append(&mut object);
        }
        Blob { segments: segments.into(), bytes }
    }

    fn reader(&self, blob: &Blob, range: Range<u64>) -> Reader {
        Reader::new(self.cache.clone(), self.store.clone(), blob.segments.clone(), [range].into())
    }

    /// Checks each byte that the cache returns. False if it has given up before the end.
    async fn read(&self, blob: &Blob, range: Range<u64>) -> bool {
        let mut rest = &blob.bytes[range.start as usize..range.end as usize];
        let mut reader = self.reader(blob, range);
        while !rest.is_empty() {
            let Some(bytes) = reader.next().await.unwrap() else { return false };
            rest = rest.strip_prefix(&*bytes).expect("the right bytes");
        }
        true
    }

    /// Bytes that the store was asked for since the last call.
    fn fetched(&self) -> u64 {
        self.store.reads.lock().drain(..).map(|range| range.end - range.start).sum()
    }

    async fn wait_for_reads(&self, count: usize) {
        let reached = async {
            while self.store.reads.lock().len() < count {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LIMIT, reached).await.unwrap();
    }

    async fn wait_until_idle(&self) {
        drop(tokio::time::timeout(LIMIT, self.cache.fetches.acquire_many(fetch::TURNS as u32)).await.unwrap());
        let all_slots = self.cache.writes.slots.acquire_many(write_behind::BLOCKS_MAX as u32);
        drop(tokio::time::timeout(LIMIT, all_slots).await.unwrap());
    }
}

#[tokio::test]
async fn every_range_of_several_segments_has_the_right_bytes() {
    let node = Node::new(64);
    let blob = node.blob(&[2 * BLOCK + 5, 7, BLOCK, SMALL_MAX + 1]).await;
    let end = blob.whole().end;
    let edges = [0, 1, 32_769, BLOCK, 2 * BLOCK + 4, 2 * BLOCK + 5, 2 * BLOCK + 12, 3 * BLOCK + 13, end - 1, end];
    for (at, start) in edges.iter().enumerate().rev() {
        for end in &edges[at + 1..] {
            assert!(node.read(&blob, *start..*end).await, "{start}..{end}");
        }
    }
    assert_eq!(node.fetched(), end);
}

#[tokio::test]
async fn the_footer_of_a_cold_layer_costs_one_block() {
    let node = Node::new(64);
    let blob = node.blob(&[16 * BLOCK]).await;
    assert!(node.read(&blob, 16 * BLOCK - 51..16 * BLOCK).await);
    assert_eq!(node.fetched(), BLOCK);
}

#[tokio::test]
async fn a_pull_reads_ahead_across_segments_until_its_client_hangs_up() {
    let node = Node::new(64);
    let blob = node.blob(&[2 * BLOCK; 8]).await;
    let permits = node.store.frames.forget_permits(usize::MAX);
    let mut reader = node.reader(&blob, blob.whole());
    assert!(poll!(pin!(reader.next())).is_pending());
    node.wait_for_reads(3).await;

    drop(reader);
    node.store.frames.add_permits(permits);
    node.wait_until_idle().await;
    assert_eq!(permits - node.store.frames.available_permits(), 3, "each fetch ends at its next frame");
    assert!(node.cache.index.lock().is_empty());
}

#[tokio::test]
async fn the_ranges_of_one_request_are_fetched_together() {
    let node = Node::new(64);
    let blob = node.blob(&[3 * BLOCK, 4 * BLOCK]).await;
    let ranges = [6, 0, 4, 0, 2].map(|block| block * BLOCK + 5..block * BLOCK + 50);
    let mut reader = Reader::new(node.cache.clone(), node.store.clone(), blob.segments.clone(), ranges.clone().into());
    assert!(poll!(pin!(reader.next())).is_pending());
    node.wait_for_reads(4).await;
    for range in ranges {
        assert_eq!(reader.next().await.unwrap().unwrap(), blob.bytes[range.start as usize..range.end as usize]);
    }
    assert_eq!(node.fetched(), 4 * BLOCK);
}

#[tokio::test]
async fn a_fetch_outlives_the_client_that_began_it_for_one_that_still_waits() {
    let node = Node::new(64);
    let blob = node.blob(&[4 * BLOCK]).await;
    let mut first = node.reader(&blob, blob.whole());
    assert!(poll!(pin!(first.next())).is_pending());
    let mut second = pin!(node.read(&blob, blob.whole()));
    assert!(poll!(&mut second).is_pending());
    drop(first);
    assert!(second.await);
    assert_eq!(node.fetched(), 4 * BLOCK);
}

#[tokio::test]
async fn more_cold_layers_than_turns_are_read_once() {
    let node = Node::new(128);
    let blobs = join_all((0..fetch::TURNS + 8).map(|_| node.blob(&[BLOCK + 1]))).await;
    let pulls = join_all(blobs.iter().cycle().take(5 * blobs.len()).map(|blob| node.read(blob, blob.whole()))).await;
    assert!(!pulls.contains(&false));
    assert_eq!(node.fetched(), blobs.len() as u64 * (BLOCK + 1));
}

#[tokio::test]
async fn a_full_cache_keeps_blocks_for_which_it_had_no_room_when_they_were_requested() {
    let node = Node::new(8);
    let (old, new) = (node.blob(&[7 * BLOCK]).await, node.blob(&[6 * BLOCK]).await);
    for (blob, blocks) in [(&old, 7), (&new, 6), (&new, 0)] {
        let pass = Pass::new(&Admission::new(None, 512 * BLOCK, 0), Class::Pull, 0, None);
        assert!(pass.scope(node.read(blob, blob.whole())).await);
        assert_eq!(node.fetched(), blocks * BLOCK);
        node.wait_until_idle().await;
    }
}

#[tokio::test]
async fn a_damaged_block_of_the_store_is_neither_returned_nor_kept() {
    let node = Node::new(64);
    let blob = node.blob(&[3 * BLOCK]).await;
    let key: Key = blob.segments[0].key.parse().unwrap();
    let mut damaged = blob.bytes.clone();
    *damaged.last_mut().unwrap() ^= 1;
    for (stored, is_served) in [(&damaged[..], false), (&blob.bytes[..damaged.len() - 1], false), (&blob.bytes, true)] {
        node.store.delete(vec![key.clone()]).await;
        contract::put(&*node.store, &key, stored).await;
        assert_eq!(node.read(&blob, blob.whole()).await, is_served);
    }
}

#[tokio::test]
async fn a_file_cannot_pass_for_another_block_after_a_restart() {
    let mut node = Node::new(64);
    let blob = node.blob(&[2 * BLOCK]).await;
    assert!(node.read(&blob, blob.whole()).await);
    node.wait_until_idle().await;
    let folder = node.data.path().join("blobcache");
    let files: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    for target in [&files[1], &folder.join("17"), &folder.join("notes.txt")] {
        fs::copy(&files[0], target).unwrap();
    }
    node.restart();
    assert!(!folder.join("17").exists() && folder.join("notes.txt").exists());
    assert!(!node.read(&blob, blob.whole()).await);
    assert!(node.read(&blob, blob.whole()).await);
}

#[test]
fn a_first_pull_does_not_wait_for_a_disk_that_hangs() {
    // Files are written by the runtime's blocking pool, whose only thread this test occupies.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let node = Node::new(128);
        let queued_blocks = write_behind::BLOCKS_MAX as u64;
        let blob = node.blob(&[(queued_blocks + 5) * BLOCK]).await;
        let (resume_disk, hang) = std::sync::mpsc::sync_channel::<()>(0);
        tokio::task::spawn_blocking(move || hang.recv());

        let pass = Pass::new(&Admission::new(Some(512 * BLOCK), 0, 0), Class::Pull, 0, None);
        let pull = pass.scope(node.read(&blob, blob.whole()));
        assert!(tokio::time::timeout(LIMIT, pull).await.unwrap());
        assert_eq!(node.fetched(), blob.whole().end);

        drop(resume_disk);
        node.wait_until_idle().await;
        assert!(node.read(&blob, blob.whole()).await);
        assert_eq!(node.fetched(), 5 * BLOCK, "only the blocks beyond the queue were left out");
    });
}

#[tokio::test]
async fn a_block_whose_file_cannot_be_written_is_forgotten() {
    let node = Node::new(64);
    fs::write(node.data.path().join("blobcache"), "not a folder").unwrap();
    let blob = node.blob(&[BLOCK]).await;
    assert!(node.reader(&blob, blob.whole()).wait().await.unwrap());

    node.wait_until_idle().await;
    assert!(!node.cache.has(&blob.segments[0]));
    assert_eq!(node.cache.disk.lock().bytes(), 0);
}

impl Node {
    async fn remove(&self, blob: Option<&Blob>, has_gap: bool, number: u64) {
        let segments = blob.into_iter().flat_map(|blob| blob.segments.iter());
        let objects = segments.map(|segment| (segment.key.clone(), segment.length.div_ceil(BLOCK))).collect();
        let cursor = flotilla_metadata::query::RemovalCursor { cluster_id: "one".to_owned(), number };
        self.cache.drop_removed(RemovedObjects { cursor, has_gap, objects }).await;
    }
}

#[tokio::test]
async fn a_running_reader_does_not_bring_a_removed_blob_back() {
    let node = Node::new(64);
    let (removed, kept) = (node.blob(&[20 * BLOCK]).await, node.blob(&[2 * BLOCK]).await);
    assert!(node.read(&kept, kept.whole()).await);
    let mut reader = node.reader(&removed, removed.whole());
    let mut read = reader.next().await.unwrap().unwrap().len();

    node.remove(Some(&removed), false, 1).await;
    while read < removed.bytes.len() {
        read += reader.next().await.unwrap().unwrap().len();
    }
    assert!(ids(&removed.segments[0]).all(|id| !node.cache.index.lock().contains_key(&id)));
    assert!(node.cache.has(&kept.segments[0]));
}

#[tokio::test(start_paused = true)]
async fn a_gap_empties_the_cache_and_a_restart_repeats_the_last_removals() {
    let mut node = Node::new(64);
    let blob = node.blob(&[2 * BLOCK]).await;
    assert!(node.read(&blob, blob.whole()).await);
    node.remove(None, true, 5).await;
    assert!(!node.cache.has(&blob.segments[0]));

    node.remove(None, false, 6).await;
    node.restart();
    assert_eq!(node.cache.removal_cursor().unwrap().number, 5);

    node.remove(None, false, 6).await;
    tokio::time::advance(Duration::from_secs(61)).await;
    node.remove(None, false, 7).await;
    node.restart();
    assert_eq!(node.cache.removal_cursor().unwrap().number, 6);
}
