//! The copy of a part of an object. One task fills it, at the speed of the store, and any number of readers follow. They only get
//! bytes that matched the block checksums. A file has a CRC-32C for each small piece in memory, so that a reader holds only one piece,
//! and still finds damage before it sends a byte.

use super::folder::CacheFile;
use crate::{
    admission::SMALL_PIECE,
    blobstore::{
        self, BlobStore, ByteStream,
        pieces::{self, Pieces},
    },
    registry::blocks::{BLOCK, Check},
};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    fs::File,
    io::{self, Write as _},
    ops::Range,
    sync::Arc,
};
use tokio::{sync::watch, task::spawn_blocking};

/// Size of the pieces in which files are read. Objects of up to this size stay in memory.
pub(super) const PIECE: u64 = pieces::PIECE as u64;
/// Number of bytes that one checksum covers.
const SUMMED: u64 = SMALL_PIECE as u64;

/// Reason why a chunk was not filled.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The store does not answer.
    Unavailable(String),
    /// A read from the store finds out the rest, and handles it.
    Other,
}

impl From<blobstore::Error> for Failure {
    fn from(error: blobstore::Error) -> Self {
        match error {
            blobstore::Error::Unavailable { context, .. } => Self::Unavailable(context),
            _ => Self::Other,
        }
    }
}

pub(super) struct Chunk {
    length: u64,
    /// `None` for a chunk in memory.
    file: Option<CacheFile>,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    /// Number of bytes that can be read.
    verified: u64,
    /// Content of a chunk in memory.
    bytes: Bytes,
    /// Checksums of the pieces of a file.
    sums: Vec<u32>,
    failure: Option<Failure>,
}

/// Runs work on a file. Its errors need no details, because the store takes over.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Failure> {
    let result = spawn_blocking(work).await.map_err(io::Error::other).flatten();
    result.inspect_err(|error| tracing::debug!(%error, "cannot use a copy of a blob")).map_err(|_| Failure::Other)
}

impl Chunk {
    pub(super) fn new(length: u64, file: Option<CacheFile>) -> Self {
        Self { length, file, progress: watch::Sender::default() }
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Reads the bytes `part` of an object from the store. `part` consists of whole blocks.
    pub(super) async fn fill(
        self: &Arc<Self>,
        blobs: &dyn BlobStore,
        segment: &wire::Segment,
        part: Range<u64>,
    ) -> Result<(), Failure> {
        let this = self.clone();
        let file = match self.file {
            Some(_) => blocking(move || this.file.as_ref().map(CacheFile::create).transpose()).await?.map(Arc::new),
            None => None,
        };
        let (mut check, part) = Check::new(segment, part);
        let mut stream = blobs.read(&segment.key.parse().map_err(|_| Failure::Other)?, part).await?;
        let (mut frames, mut sums, mut length) = (Vec::new(), Vec::new(), 0);
        while length < self.length {
            let frame = stream.try_next().await?.ok_or(Failure::Other)?;
            if length + frame.len() as u64 > self.length || check.update(&frame).is_err() {
                return Err(Failure::Other);
            }
            let before = length;
            length = add_sums(&mut sums, length, &frame);
            frames.push(frame);
            if length / BLOCK > before / BLOCK || length == self.length {
                let frames = std::mem::take(&mut frames);
                let bytes = match file.clone() {
                    Some(file) => blocking(move || frames.iter().try_for_each(|frame| (&*file).write_all(frame)))
                        .await
                        .map(|()| Bytes::new())?,
                    // A copy, because a frame keeps the whole buffer of its connection.
                    None => frames.concat().into(),
                };
                let verified = if length == self.length { length } else { length / BLOCK * BLOCK };
                self.progress.send_replace(Progress { verified, bytes, sums: sums.clone(), failure: None });
            }
        }
        // The connection is only used again if its body was read to the end.
        drop(stream.next().await);
        Ok(())
    }

    /// True if all its bytes have arrived from the store.
    pub(super) fn is_filled(&self) -> bool {
        self.progress.borrow().verified == self.length
    }

    /// Ends the wait of all readers.
    pub(super) fn fail(&self, failure: Failure) {
        self.progress.send_modify(|progress| progress.failure = Some(failure));
    }

    /// Waits until this number of bytes can be read.
    pub(super) async fn wait_for(&self, length: u64) -> Result<(), Failure> {
        let mut progress = self.progress.subscribe();
        let progress = progress.wait_for(|now| now.verified >= length || now.failure.is_some()).await;
        let progress = progress.map_err(|_| Failure::Other)?;
        progress.failure.clone().filter(|_| progress.verified < length).map_or(Ok(()), Err)
    }

    /// The bytes `range`. If the copy fails, this calls `failed`, and ends early.
    pub(super) fn read(
        self: Arc<Self>,
        range: Range<u64>,
        pieces: Pieces,
        failed: impl FnOnce() + Send + 'static,
    ) -> ByteStream {
        let reader = Reader { chunk: self, rest: range, pieces, file: None, failed: Box::new(failed) };
        stream::unfold(reader, Reader::next).boxed()
    }
}

struct Reader {
    chunk: Arc<Chunk>,
    rest: Range<u64>,
    pieces: Pieces,
    /// The file of the chunk, once it is open.
    file: Option<Arc<File>>,
    failed: Box<dyn FnOnce() + Send>,
}

impl Reader {
    async fn next(mut self) -> Option<(Result<Bytes, blobstore::Error>, Self)> {
        if self.rest.is_empty() {
            return None;
        }
        let size = if self.chunk.file.is_some() { Pieces::size() as u64 } else { PIECE };
        let start = self.rest.start / size * size;
        let Ok(piece) = self.piece(start, size).await else {
            (self.failed)();
            return None;
        };
        let end = self.rest.end.min(start + piece.len() as u64);
        let bytes = piece.slice((self.rest.start - start) as usize..(end - start) as usize);
        self.rest.start = end;
        Some((Ok(bytes), self))
    }

    /// The piece that begins at `start`.
    async fn piece(&mut self, start: u64, size: u64) -> Result<Bytes, Failure> {
        let (chunk, length) = (&self.chunk, size.min(self.chunk.length - start));
        chunk.wait_for(start + length).await?;
        let file = match (&self.file, &chunk.file) {
            (_, None) => return Ok(chunk.progress.borrow().bytes.clone()),
            (Some(file), _) => file.clone(),
            (None, Some(named)) => {
                let path = named.path.clone();
                self.file.insert(Arc::new(blocking(|| File::open(path)).await?)).clone()
            }
        };
        let mut piece = self.pieces.piece(length);
        if piece.read_cached(&file, start).is_err() || piece.as_ref().len() as u64 != length {
            piece = blocking(move || piece.read(&file, start)).await?;
        }
        let bytes = piece.into_bytes();
        let sums: Vec<u32> = bytes.chunks(SMALL_PIECE).map(crc32c::crc32c).collect();
        let is_known =
            chunk.progress.borrow().sums.get((start / SUMMED) as usize..).is_some_and(|known| known.starts_with(&sums));
        let is_intact = bytes.len() as u64 == length && is_known;
        is_intact.then_some(bytes).ok_or(Failure::Other)
    }
}

/// Adds bytes at offset `at` to the checksums of their pieces. Returns the offset after them.
fn add_sums(sums: &mut Vec<u32>, mut at: u64, mut bytes: &[u8]) -> u64 {
    while !bytes.is_empty() {
        let (part, rest) = bytes.split_at(bytes.len().min((SUMMED - at % SUMMED) as usize));
        let before = if at.is_multiple_of(SUMMED) { 0 } else { sums.pop().unwrap_or_default() };
        sums.push(crc32c::crc32c_append(before, part));
        (at, bytes) = (at + part.len() as u64, rest);
    }
    at
}
