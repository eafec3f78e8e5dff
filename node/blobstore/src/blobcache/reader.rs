//! Reads ranges of a blob through the cache. The reader holds a window of the next blocks, and never one outside of its ranges. The
//! window is filled in parts, each with its own request to the store. It grows whenever the reader has to wait for the store.

use super::{
    BlobCache,
    block::{Block, Content, Failure, Id},
    fetch::{Fetch, Room},
    file::OpenFile,
    folder::Need,
    remote_ids,
    source::{RemoteBlocks, Source},
};
use crate::{BlobStore, buffers::Pool, checksums::BLOCK};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use std::{
    collections::VecDeque,
    io,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

/// Number of parts in a window at first, and at most.
const PARTS_MIN: u64 = 3;
const PARTS_MAX: u64 = 8;
/// Number of blocks in a part. A short range has small parts, so that it uses several connections, too.
const PART_BLOCKS_MIN: u64 = 2;
const PART_BLOCKS_MAX: u64 = 8;
/// Time between two attempts to fill the window of a remote source while its first block is missing.
const REFILL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Reader {
    cache: Arc<BlobCache>,
    source: Source,
    segments: Arc<[wire::Segment]>,
    /// The rest of the range in which the window ends. Its offsets count from the start of the segment with this index.
    unplanned: Range<u64>,
    segment: usize,
    later_ranges: VecDeque<Range<u64>>,
    window: VecDeque<Wanted>,
    parts: u64,
    part_blocks: u64,
    began: Instant,
}

struct Wanted {
    block: Arc<Block>,
    /// Its bytes that are still to be returned.
    rest: Range<u64>,
    has_begun: bool,
    file: Option<OpenFile>,
}

impl Reader {
    pub fn new(
        cache: Arc<BlobCache>,
        store: Arc<dyn BlobStore>,
        segments: Arc<[wire::Segment]>,
        ranges: VecDeque<Range<u64>>,
    ) -> Self {
        let bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        let part_blocks = bytes.div_ceil(PARTS_MAX * BLOCK).clamp(PART_BLOCKS_MIN, PART_BLOCKS_MAX);
        Self { parts: PARTS_MIN, part_blocks, ..Self::with_source(cache, Source::Store(store), segments, ranges) }
    }

    /// A reader that gets missing blocks from other servers. The cache treats the blob as one object, whose key is `blob_id`.
    pub fn of_remote(
        cache: Arc<BlobCache>,
        remote: Arc<dyn RemoteBlocks>,
        blob_id: &str,
        size: u64,
        range: Range<u64>,
    ) -> Self {
        let segments = [wire::Segment { key: blob_id.to_owned(), length: size, ..wire::Segment::default() }].into();
        // Each block is a part, because each may come from another server.
        Self {
            parts: remote.read_ahead_max(),
            ..Self::with_source(cache, Source::Remote(remote), segments, [range].into())
        }
    }

    /// A reader whose window has a single block.
    fn with_source(
        cache: Arc<BlobCache>,
        source: Source,
        segments: Arc<[wire::Segment]>,
        ranges: VecDeque<Range<u64>>,
    ) -> Self {
        Self {
            cache,
            source,
            segments,
            unplanned: 0..0,
            segment: 0,
            later_ranges: ranges,
            window: VecDeque::new(),
            parts: 1,
            part_blocks: 1,
            began: Instant::now(),
        }
    }

    /// Waits for the next block. False if the cache cannot supply it: the caller then reads from the store.
    ///
    /// # Errors
    /// If the store is unavailable. The caller would wait for it a second time.
    pub async fn wait(&mut self) -> Result<bool, crate::Error> {
        if self.window.front().is_some_and(|next| next.has_begun) {
            return Ok(true);
        }
        let must_wait = self.window.front().is_none_or(|next| next.block.content().is_none());
        if must_wait && !self.window.is_empty() && self.parts < PARTS_MAX {
            self.parts += 1;
        }
        self.fill_window();
        // A remote source admits further blocks as others arrive, also if the next one is late.
        while matches!(self.source, Source::Remote(_))
            && let Some(next) = self.window.front()
            && timeout(REFILL_INTERVAL, next.block.wait()).await.is_err()
        {
            self.fill_window();
        }

        let Some(next) = self.window.front_mut() else {
            self.cache.metrics.count("bypass");
            return Ok(false);
        };
        let Err(failure) = next.block.wait().await else {
            self.cache.keep(&next.block, Some(next.rest.clone()));
            next.has_begun = true;
            return Ok(true);
        };
        self.cache.metrics.count("failed");
        match failure {
            // An earlier failure says nothing about the store now.
            Failure::Unavailable(context) if must_wait => {
                Err(crate::Error::Unavailable { context: context.clone(), source: None })
            }
            Failure::Unavailable(_) | Failure::Other => Ok(false),
        }
    }

    /// The next verified bytes; `None` if the cache cannot supply them.
    pub async fn next(&mut self) -> Result<Option<Bytes>, crate::Error> {
        let is_ready = self.wait().await?;
        let Some(next) = self.window.front_mut().filter(|_| is_ready) else { return Ok(None) };
        match next.read(&self.cache.pieces).await {
            Ok(bytes) => {
                next.rest.start += bytes.len() as u64;
                if next.rest.is_empty() {
                    self.window.pop_front();
                }
                Ok(Some(bytes))
            }
            Err(error) => {
                self.cache.folder.report_failed_read(&error);
                self.cache.metrics.count("failed");
                self.cache.forget(&next.block, &self.source, &self.segments);
                Ok(None)
            }
        }
    }

    fn fill_window(&mut self) {
        while self.window.len() as u64 <= (self.parts - 1) * self.part_blocks && self.plan_part() {}
    }

    /// Adds a part to the window, and fetches its missing blocks. False if no further part can be added now.
    fn plan_part(&mut self) -> bool {
        if self.unplanned.is_empty() {
            let Some(range) = self.later_ranges.pop_front() else { return false };
            self.unplanned = range;
            self.segment = 0;
        }
        while let Some(passed) =
            self.segments.get(self.segment).filter(|segment| segment.length <= self.unplanned.start)
        {
            self.unplanned = self.unplanned.start - passed.length..self.unplanned.end - passed.length;
            self.segment += 1;
        }
        let mut fetches = Vec::new();
        let is_whole = self.claim_part(&mut fetches).is_some();
        fetches.into_iter().for_each(|fetch| fetch.start(self.source.clone()));
        is_whole
    }

    /// Holds the blocks of the next part. `None` if there is no room for one of them.
    fn claim_part(&mut self, fetches: &mut Vec<Fetch>) -> Option<()> {
        let segment = self.segments.get(self.segment)?;
        let first = self.unplanned.start / BLOCK;
        let end = self.unplanned.end.min(segment.length).min((first + self.part_blocks) * BLOCK);
        // For the whole part, or two readers would take turns, and fetch each block with a request of its own.
        let mut index = self.cache.index.lock();
        for number in first..end.div_ceil(BLOCK) {
            let id = self.source.id(segment, number);
            let start = number * BLOCK;
            let length = BLOCK.min(segment.length - start);
            let block = if let Some(block) = index.get(&id).and_then(Weak::upgrade) {
                self.cache.metrics.count("hit");
                block
            } else {
                let need = if self.window.is_empty() { Need::Now } else { Need::Later };
                // First, because finding room may evict other blocks.
                let admitted = self.source.admit(need == Need::Now)?;
                let room = Room::find(&self.cache, segment, id, length, need)?;
                if fetches.last().is_none_or(|fetch| fetch.end() != start) {
                    fetches.push(Fetch::new(&self.cache, segment, start, need, admitted)?);
                }
                let fetch = fetches.last_mut()?;
                let block = Block::new(id, length, &self.cache.index);
                fetch.add(&block, room);
                if !self.cache.feed.forbids(&self.source, &segment.key, self.began) {
                    index.insert(id, Arc::downgrade(&block));
                }
                self.cache.metrics.count("miss");
                block
            };
            let rest = self.unplanned.start - start..length.min(end - start);
            self.unplanned.start = start + rest.end;
            self.window.push_back(Wanted { block, rest, has_begun: false, file: None });
        }
        Some(())
    }
}

impl BlobCache {
    /// Passes all bytes of a blob that [`Reader::of_remote`] has read to `consume`. It fetches nothing, and does not count as a
    /// use of the blocks. False if the cache lacks a block, or has dropped one in the meantime.
    pub async fn scan_remote(&self, blob_id: &str, size: u64, mut consume: impl FnMut(&[u8])) -> bool {
        // While a block is held, no fetch replaces it.
        let find = |id: Id| self.index.lock().get(&id).and_then(Weak::upgrade);
        let Some(blocks) = remote_ids(blob_id, size).map(find).collect::<Option<Vec<_>>>() else { return false };

        for block in &blocks {
            if block.wait().await.is_err() {
                return false;
            }

            let mut wanted = Wanted { block: block.clone(), rest: 0..block.length, has_begun: true, file: None };
            while !wanted.rest.is_empty() {
                match wanted.read(&self.pieces).await {
                    Ok(bytes) => {
                        wanted.rest.start += bytes.len() as u64;
                        consume(&bytes);
                    }
                    Err(error) => {
                        self.folder.report_failed_read(&error);
                        if block.is_listed() {
                            self.evict_remote(blob_id, size);
                        }
                        return false;
                    }
                }
            }

            // A read from the page cache never waits.
            yield_now().await;
        }
        blocks.iter().all(|block| block.is_listed())
    }
}

impl Wanted {
    async fn read(&mut self, pieces: &Pool) -> io::Result<Bytes> {
        let Range { start, end } = self.rest;
        match self.block.content().filter(|_| end <= self.block.length) {
            Some(Ok(Content::Small(bytes) | Content::Passing(bytes))) => {
                Ok(bytes.slice(start as usize..end.min(start + crate::buffers::piece_size() as u64) as usize))
            }
            Some(Ok(Content::File(copy))) => {
                // With a slice in place of a copy, a slow client would keep the whole block in memory after its write.
                if let Some(bytes) = self.block.unwritten() {
                    return Ok(pieces.copy(&bytes[start as usize..end as usize]));
                }

                let file = match &mut self.file {
                    Some(file) => file,
                    closed => closed.insert(OpenFile::open(copy, pieces).await?),
                };
                file.read(pieces, start, end).await
            }
            Some(Err(_)) | None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
