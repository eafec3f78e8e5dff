//! The file of a block: its bytes, and then a CRC-32C for each 32 KiB. So a reader holds only one piece, and still finds damage
//! before it sends a byte. Each checksum also covers the id and the length of the block, so a file cannot pass for another one.
//!
//! Files are never synced. One that a crash has torn fails its checksums.

use super::folder::{CacheFile, Name};
use crate::buffers::{Buffer, Pool};
use bytes::Bytes;
use flotilla_base::limits::SMALL_PIECE;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use std::{
    fs::File,
    io::{self, Write as _},
    sync::Arc,
};
use tokio::task::spawn_blocking;

/// Size of a checksum in bytes.
const SUM: usize = 4;

/// Checksums of bytes that begin at a multiple of [`SMALL_PIECE`].
fn sums(name: Name, bytes: &[u8]) -> Vec<u8> {
    let start = crc32c::crc32c_append(crc32c::crc32c(&name.id.0), &name.length.to_be_bytes());
    bytes.chunks(SMALL_PIECE).flat_map(|piece| crc32c::crc32c_append(start, piece).to_be_bytes()).collect()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other).flatten()
}

/// Writes the file of a block. Blocks.
pub(super) fn write(file: &CacheFile, bytes: &[u8]) -> io::Result<()> {
    file.create(|mut out| out.write_all(bytes).and_then(|()| out.write_all(&sums(file.name, bytes))))
}

/// A file that is being read. What the kernel has in memory is read without another thread.
pub(super) struct OpenFile {
    file: Arc<File>,
    name: Name,
    sums: Vec<u8>,
}

impl OpenFile {
    pub(super) async fn open(copy: &CacheFile, pieces: &Pool) -> io::Result<Self> {
        let path = copy.path();
        let file = match openat2(CWD, &path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::CACHED) {
            Ok(file) => file.into(),
            Err(_) => blocking(|| File::open(path)).await?,
        };
        let mut open = Self { file: Arc::new(file), name: copy.name, sums: Vec::new() };
        let sum_bytes = open.name.length.div_ceil(SMALL_PIECE as u64) * SUM as u64;
        open.sums = open.read_exact(pieces, open.name.length, sum_bytes).await?.as_ref().to_vec();
        Ok(open)
    }

    /// Verified bytes from `start` on: one piece at most, and none from `end` on.
    pub(super) async fn read(&self, pieces: &Pool, start: u64, end: u64) -> io::Result<Bytes> {
        let step = SMALL_PIECE as u64;
        let from = start / step * step;
        let to = end.next_multiple_of(step).min(self.name.length).min(from + crate::buffers::piece_size() as u64);

        let bytes = self.read_exact(pieces, from, to - from).await?.into_bytes();
        if !self.sums[(from / step) as usize * SUM..].starts_with(&sums(self.name, &bytes)) {
            return Err(io::Error::other("its checksum is wrong"));
        }
        Ok(bytes.slice((start - from) as usize..(end.min(to) - from) as usize))
    }

    async fn read_exact(&self, pieces: &Pool, start: u64, length: u64) -> io::Result<Buffer> {
        let is_whole = |piece: &Buffer| piece.as_ref().len() as u64 == length;
        let mut piece = pieces.piece(length);
        if piece.read_cached(&self.file, start).is_err() || !is_whole(&piece) {
            let file = self.file.clone();
            piece = blocking(move || piece.read(&file, start)).await?;
        }
        Some(piece).filter(is_whole).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
