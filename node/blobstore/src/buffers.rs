//! Reused buffers: for bytes that a transfer hands to another thread, and for the pieces in which large files are sent.
//!
//! New buffers would cost far more memory than is in use: when another thread frees them, mimalloc keeps up to a hundred of
//! them for each thread. New memory also causes page faults, while a reused buffer stays in the CPU cache between the copy from the
//! page cache and the copy into the socket.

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
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Alignment of the buffers of transfers. All disks accept it for direct I/O.
pub(crate) const ALIGNMENT: usize = 4096;
/// A transfer fills one buffer while the other thread works on the previous one.
const BUFFERS_PER_TRANSFER: usize = 2;
/// Size of a piece in bytes.
pub const PIECE: usize = 256 * 1024;
/// Maximum number of pieces that a pool keeps for reuse.
const PIECES_KEPT_MAX: usize = 32;
/// Unused bytes at the start of a piece. rustls copies each record to just behind the start of a page. On AMD Zen 3, `memcpy` takes
/// 15 times as long if its source lies less than 32 bytes before its target, modulo 4 KiB.
pub const SKEW: usize = 64;

/// A copy that is cheap to encrypt, in memory of its own size.
pub(crate) fn copy_for_sending(bytes: &[u8]) -> Bytes {
    Bytes::from([&[0; SKEW], bytes].concat()).slice(SKEW..)
}

/// Size of the pieces that the current request gets.
pub fn piece_size() -> usize {
    if Pass::wants_small_pieces() { SMALL_PIECE } else { PIECE }
}

/// Free buffers of one size. Clones share them.
#[derive(Clone)]
pub struct Pool(Arc<Free>);

struct Free {
    memories: Mutex<Vec<Box<[u8]>>>,
    kept_max: usize,
    /// Size of each, with its unused start.
    memory_bytes: usize,
}

/// A buffer whose memory returns to its pool when it is dropped.
pub struct Buffer {
    memory: Box<[u8]>,
    /// Offset of the first byte in `memory`.
    start: usize,
    capacity: usize,
    filled: usize,
    pool: Pool,
}

impl Pool {
    /// Allocates nothing yet.
    fn new(kept_max: usize, memory_bytes: usize) -> Self {
        Self(Arc::new(Free { memories: Mutex::default(), kept_max, memory_bytes }))
    }

    /// A pool for [`Pool::piece`].
    pub fn of_pieces() -> Self {
        Self::new(PIECES_KEPT_MAX, SKEW + PIECE)
    }

    /// Memory of another size than the pool's is new, and is not kept afterwards.
    fn memory(&self, bytes: usize) -> Box<[u8]> {
        let reused = if bytes == self.0.memory_bytes { self.0.memories.lock().pop() } else { None };
        reused.unwrap_or_else(|| vec![0; bytes].into_boxed_slice())
    }

    /// An empty piece for up to `wanted` bytes.
    pub fn piece(&self, wanted: u64) -> Buffer {
        let size = piece_size();
        let capacity = usize::try_from(wanted).unwrap_or(size).min(size);
        Buffer { memory: self.memory(SKEW + size), start: SKEW, capacity, filled: 0, pool: self.clone() }
    }

    /// A copy of as many of the first `bytes` as fit into a piece.
    pub fn copy(&self, bytes: &[u8]) -> Bytes {
        let mut piece = self.piece(bytes.len() as u64);
        piece.fill(bytes);
        piece.into_bytes()
    }
}

/// A pool of aligned buffers for a limited number of transfers. Clones share it.
#[derive(Clone)]
pub struct TransferPool {
    pool: Pool,
    transfers: Arc<Semaphore>,
}

/// Permission of one transfer to use the buffers of a [`TransferPool`].
pub struct Reservation {
    pool: Pool,
    _permit: OwnedSemaphorePermit,
}

impl TransferPool {
    pub fn new(transfers: usize, buffer_bytes: usize) -> Self {
        let pool = Pool::new(transfers * BUFFERS_PER_TRANSFER, ALIGNMENT + buffer_bytes);
        Self { pool, transfers: Arc::new(Semaphore::new(transfers)) }
    }

    /// `None` while the pool has its maximum number of transfers.
    pub fn reserve(&self) -> Option<Reservation> {
        let permit = self.transfers.clone().try_acquire_owned().ok()?;
        Some(Reservation { pool: self.pool.clone(), _permit: permit })
    }
}

impl Reservation {
    /// An empty buffer.
    pub fn buffer(&self) -> Buffer {
        let memory = self.pool.memory(self.pool.0.memory_bytes);
        let start = memory.as_ptr().align_offset(ALIGNMENT).min(ALIGNMENT);
        Buffer { capacity: memory.len() - ALIGNMENT, memory, start, filled: 0, pool: self.pool.clone() }
    }
}

impl Buffer {
    pub fn filled(&self) -> &[u8] {
        &self.memory[self.start..][..self.filled]
    }

    pub fn is_full(&self) -> bool {
        self.filled == self.capacity
    }

    fn unfilled(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..][self.filled..self.capacity]
    }

    /// Appends as much of `bytes` as fits, and returns the number of bytes copied.
    pub fn fill(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.capacity - self.filled);
        self.unfilled()[..count].copy_from_slice(&bytes[..count]);
        self.filled += count;
        count
    }

    /// Reads bytes at `offset` from the page cache without blocking, possibly fewer than fit. Fails with `AGAIN` if none are
    /// cached.
    pub(crate) fn read_cached(&mut self, file: &File, offset: u64) -> rustix::io::Result<()> {
        let mut into = [IoSliceMut::new(self.unfilled())];
        match rustix::io::preadv2(file, &mut into, offset, ReadWriteFlags::NOWAIT) {
            // End of the file, or nothing cached (Linux 5.9, some network file systems). A blocking read tells them apart.
            Ok(0) => Err(Errno::AGAIN),
            Ok(count) => {
                self.filled += count;
                Ok(())
            }
            // Some file systems return this for reads past the end of the file.
            Err(Errno::INVAL) => Err(Errno::OPNOTSUPP),
            Err(error) => Err(error),
        }
    }

    /// Fills the rest of the buffer, whose first byte belongs at `offset`. It stops at the end of the file. May block.
    pub fn read(mut self, file: &File, offset: u64) -> io::Result<Self> {
        let next = offset + self.filled as u64;
        self.filled += read_at(self.unfilled(), file, next)?;
        Ok(self)
    }

    /// Converts the buffer without copying.
    pub fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

/// Fills `out` with the bytes at `offset`, and returns their number; it is less than wanted only at the end of the file.
pub fn read_at(out: &mut [u8], file: &File, offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < out.len() {
        match file.read_at(&mut out[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self.filled()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Free { memories, kept_max, memory_bytes } = &*self.pool.0;
        let mut memories = memories.lock();
        if memories.len() < *kept_max && self.memory.len() == *memory_bytes {
            memories.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_few_and_come_back() {
        let pool = TransferPool::new(3, ALIGNMENT);
        let reservations: Vec<_> = std::iter::from_fn(|| pool.reserve()).collect();
        assert_eq!(reservations.len(), 3);

        drop(reservations);
        assert!(pool.reserve().is_some());
    }

    #[test]
    fn a_read_continues_after_the_bytes_that_the_page_cache_had() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        let mut piece = Pool::of_pieces().piece(6);
        piece.fill(b"23");

        assert_eq!(piece.read(&file, 2).unwrap().filled(), b"234567");
    }
}
