//! Reused buffers for reading large files. New memory causes page faults, while a reused buffer stays in the CPU cache
//! between the copy from the page cache and the copy into the socket.

use bytes::Bytes;
use flotilla_base::limits::{Pass, SMALL_PIECE};
use parking_lot::Mutex;
use rustix::io::{Errno, ReadWriteFlags};
use std::{
    fs::File,
    io::{self, IoSliceMut},
    os::unix::fs::FileExt as _,
    sync::Arc,
};

/// Size of a piece in bytes.
pub(crate) const PIECE: usize = 256 * 1024;
/// Maximum number of pieces kept for reuse.
const KEPT_MAX: usize = 32;
/// Unused bytes at the start of a buffer. rustls copies each record to just behind the start of a page. On AMD Zen 3, `memcpy` takes
/// 15 times as long if its source lies less than 32 bytes before its target, modulo 4 KiB.
pub const SKEW: usize = 64;

/// A copy that is cheap to encrypt, and takes no more memory than it needs.
pub(crate) fn copy_for_sending(bytes: &[u8]) -> Bytes {
    Bytes::from([&[0; SKEW], bytes].concat()).slice(SKEW..)
}

/// Free pieces of one store or cache.
#[derive(Clone, Default)]
pub struct Pieces(Arc<Mutex<Vec<Box<[u8]>>>>);

/// A buffer, filled up to `filled`. Its memory is reused after the last reference to its bytes is dropped.
pub struct Piece {
    memory: Box<[u8]>,
    wanted: usize,
    filled: usize,
    home: Pieces,
}

impl Pieces {
    /// Size of the pieces that the current request gets.
    pub fn size() -> usize {
        if Pass::wants_small_pieces() { SMALL_PIECE } else { PIECE }
    }

    /// An empty piece for up to `wanted` bytes.
    pub fn piece(&self, wanted: u64) -> Piece {
        let size = Self::size();
        let reused = if size == PIECE { self.0.lock().pop() } else { None };
        let memory = reused.unwrap_or_else(|| vec![0; SKEW + size].into_boxed_slice());
        let wanted = usize::try_from(wanted).unwrap_or(size).min(size);
        Piece { memory, wanted, filled: 0, home: self.clone() }
    }

    /// A copy of as many of the first `bytes` as fit into a piece.
    pub fn copy(&self, bytes: &[u8]) -> Bytes {
        let mut piece = self.piece(bytes.len() as u64);
        piece.filled = piece.wanted;
        piece.memory[SKEW..][..piece.filled].copy_from_slice(&bytes[..piece.filled]);
        piece.into_bytes()
    }
}

impl Piece {
    /// Reads bytes at `start` from the page cache without blocking, possibly fewer than wanted. Fails with `AGAIN` if none are
    /// cached.
    pub(crate) fn read_cached(&mut self, file: &File, start: u64) -> rustix::io::Result<()> {
        let mut into = [IoSliceMut::new(&mut self.memory[SKEW..][..self.wanted])];
        match rustix::io::preadv2(file, &mut into, start, ReadWriteFlags::NOWAIT) {
            // End of the file, or nothing cached (Linux 5.9, some network file systems). A blocking read tells them apart.
            Ok(0) => Err(Errno::AGAIN),
            Ok(count) => {
                self.filled = count;
                Ok(())
            }
            // Some file systems return this for reads past the end of the file.
            Err(Errno::INVAL) => Err(Errno::OPNOTSUPP),
            Err(error) => Err(error),
        }
    }

    /// Reads all wanted bytes at `start`; fewer only at the end of the file. May block.
    pub fn read(mut self, file: &File, start: u64) -> io::Result<Self> {
        self.filled = fill(&mut self.memory[SKEW..][..self.wanted], file, start)?;
        Ok(self)
    }

    /// Converts the piece without copying.
    pub fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

/// Fills `out` with the bytes at `start`, and returns their number; it is less than wanted only at the end of the file.
pub fn fill(out: &mut [u8], file: &File, start: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < out.len() {
        match file.read_at(&mut out[filled..], start + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.memory[SKEW..][..self.filled]
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let mut kept = self.home.0.lock();
        if kept.len() < KEPT_MAX && self.memory.len() == SKEW + PIECE {
            kept.push(std::mem::take(&mut self.memory));
        }
    }
}
