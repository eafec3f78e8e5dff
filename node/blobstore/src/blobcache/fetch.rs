//! One request to the store, for consecutive blocks of an object. It runs at the speed of the store, and ends early once no reader
//! holds any of its remaining blocks.

use super::{
    BlobCache, SMALL_MAX,
    block::{Block, Content, Failure, Id},
    folder::{CacheFile, Need},
    source::{Admitted, Source},
};
use crate::{
    buffers,
    checksums::{BLOCK, Check},
};
use bytes::Bytes;
use flotilla_base::limits::{CONNECTION_BYTES, Charge, Pass};
use flotilla_proto::wire::metadata as wire;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::OwnedSemaphorePermit, time::timeout};
use tracing::Instrument as _;

/// Number of fetches that run on the node's own memory. Half of them are kept for blocks that a reader waits for.
pub(super) const TURNS: usize = 32;
/// Longest wait for a turn. Then each reader asks the store itself, within the share of its caller.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);
/// Memory of a fetch: the buffers of its connection, and one block.
const FETCH_BYTES: u64 = CONNECTION_BYTES + BLOCK;

/// The place that a block gets when it arrives.
pub(super) enum Room {
    Small,
    File(CacheFile),
    Passing(Charge),
}

impl Room {
    pub(super) fn find(cache: &BlobCache, segment: &wire::Segment, id: Id, length: u64, need: Need) -> Option<Self> {
        if segment.length <= SMALL_MAX {
            return cache.fits_in_memory(length).then_some(Self::Small);
        }
        cache.folder.reserve(id, length, need).map(Self::File).or_else(|| Pass::take_spare(length).map(Self::Passing))
    }
}

pub(super) struct Fetch {
    cache: Arc<BlobCache>,
    segment: wire::Segment,
    /// Whole blocks of the object.
    range: Range<u64>,
    /// Those that have not arrived.
    blocks: VecDeque<Weak<Block>>,
    rooms: Vec<Room>,
    /// One of these covers its memory. With neither, it waits for a turn.
    turn: Option<OwnedSemaphorePermit>,
    charge: Option<Charge>,
    /// The request that has started it. It is charged for the blocks that a slow disk leaves in memory.
    pass: Weak<Pass>,
    admitted: Option<Admitted>,
}

impl Fetch {
    /// A fetch that begins at the offset `start`, still without blocks. `None` if it would only read ahead, and memory is scarce.
    pub(super) fn new(
        cache: &Arc<BlobCache>,
        segment: &wire::Segment,
        start: u64,
        need: Need,
        admitted: Admitted,
    ) -> Option<Self> {
        let are_plenty = cache.fetches.available_permits() > TURNS / 2;
        let turn = if are_plenty { cache.fetches.clone().try_acquire_owned().ok() } else { None };
        let charge = if turn.is_none() { Pass::take_spare(FETCH_BYTES) } else { None };
        (turn.is_some() || charge.is_some() || need == Need::Now).then(|| Self {
            cache: cache.clone(),
            segment: segment.clone(),
            range: start..start,
            blocks: VecDeque::new(),
            rooms: Vec::new(),
            turn,
            charge,
            pass: Pass::current().as_ref().map_or_else(Weak::new, Arc::downgrade),
            admitted: Some(admitted),
        })
    }

    /// Offset of the block that could be added next.
    pub(super) fn end(&self) -> u64 {
        self.range.end
    }

    pub(super) fn add(&mut self, block: &Arc<Block>, room: Room) {
        self.range.end += block.length;
        self.blocks.push_back(Arc::downgrade(block));
        self.rooms.push(room);
    }

    pub(super) fn start(mut self, source: Source) {
        let lifecycle = self.cache.lifecycle.clone();
        let stopping = lifecycle.stopping().clone();
        let work = async move {
            if let Some(Err(failure)) = stopping.run_until_cancelled(self.run(&source)).await {
                self.fail(&failure);
            }
        };
        lifecycle.spawn(work.in_current_span());
    }

    async fn run(&mut self, source: &Source) -> Result<(), Failure> {
        if self.turn.is_none() && self.charge.is_none() {
            let turn = timeout(TURN_WAIT_MAX, self.cache.fetches.clone().acquire_owned()).await;
            self.turn = Some(turn.ok().and_then(Result::ok).ok_or(Failure::Other)?);
        }
        self.check_wanted()?;
        let (mut check, mut rest) = Check::new(&self.segment, self.range.clone());
        let segment = self.segment.clone();
        let damaged = || source.report_damage(&segment).map(|()| Err(Failure::Other));
        let mut stream = source.read(&self.segment, rest.clone()).await?;
        // A remote source has delivered its block. The reader that this wakes must find room for the next one.
        self.admitted = None;
        let mut buffer = Vec::new();
        let mut frame = Bytes::new();
        for mut room in std::mem::take(&mut self.rooms) {
            let length = BLOCK.min(rest.end - rest.start) as usize;
            buffer.reserve_exact(length);
            while buffer.len() < length {
                if frame.is_empty() {
                    let Some(next) = stream.try_next().await? else { return damaged().await };
                    frame = next;
                }
                self.check_wanted()?;
                buffer.extend_from_slice(&frame.split_to(frame.len().min(length - buffer.len())));
            }
            if check.update(&buffer).is_err() {
                return damaged().await;
            }
            if let Room::Passing(_) = room {
                // The blocks before this one may have evicted others in the meantime.
                let id = source.id(&self.segment, rest.start / BLOCK);
                room = self.cache.folder.reserve(id, length as u64, Need::Now).map_or(room, Room::File);
            }
            rest.start += length as u64;
            self.deliver(room, &mut buffer).await?;
        }
        // The connection is only used again if its body was read to the end.
        drop(stream.next().await);
        Ok(())
    }

    /// Hands the next block to its readers, and empties `buffer`.
    async fn deliver(&mut self, room: Room, buffer: &mut Vec<u8>) -> Result<(), Failure> {
        if let Some(block) = self.blocks.front().and_then(Weak::upgrade) {
            match room {
                Room::Small => self.cache.settle(&block, Ok(Content::Small(buffers::copy_for_sending(buffer)))),
                Room::Passing(charge) => self.pass_on(&block, charge, buffer),
                Room::File(file) => self.write_or_pass_on(block, file, buffer).await?,
            }
        }

        self.blocks.pop_front();
        buffer.clear();
        Ok(())
    }

    /// Keeps a block in memory, only until its readers have sent it.
    fn pass_on(&self, block: &Arc<Block>, charge: Charge, bytes: &[u8]) {
        self.cache.settle(block, Ok(Content::Passing(charge.attach(buffers::copy_for_sending(bytes)))));
    }

    /// Leaves the block out of the cache if the disk lags. Only without memory for that does it wait for the disk.
    async fn write_or_pass_on(&self, block: Arc<Block>, file: CacheFile, buffer: &mut Vec<u8>) -> Result<(), Failure> {
        let slot = if let Some(slot) = self.cache.writes.slot_unless_lagging().await {
            slot
        } else if let Some(charge) = self.pass.upgrade().and_then(|pass| pass.try_take_spare(block.length)) {
            self.pass_on(&block, charge, buffer);
            return Ok(());
        } else {
            self.cache.writes.slot().await.ok_or(Failure::Other)?
        };

        self.cache.write_behind(block, file, std::mem::take(buffer), move |_| drop(slot));
        Ok(())
    }

    fn check_wanted(&self) -> Result<(), Failure> {
        self.blocks.iter().any(|block| block.strong_count() > 0).then_some(()).ok_or(Failure::Other)
    }

    fn fail(&mut self, failure: &Failure) {
        for block in self.blocks.drain(..).filter_map(|block| block.upgrade()) {
            self.cache.settle(&block, Err(failure.clone()));
        }
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.fail(&Failure::Other);
    }
}
