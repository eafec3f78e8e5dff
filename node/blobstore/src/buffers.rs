//! Reused buffers, in which a transfer hands bytes to another thread.
//!
//! New buffers would cost far more memory than is in use: when another thread frees them, mimalloc keeps up to a hundred of
//! them for each thread.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Alignment of each buffer. All disks accept it for direct I/O.
pub(super) const ALIGNMENT: usize = 4096;
/// A transfer fills one buffer while the other thread works on the previous one.
const BUFFERS_PER_SEAT: usize = 2;

/// Buffers of one size, for a limited number of transfers. Clones share them.
#[derive(Clone)]
pub struct Pool {
    seats: Arc<Semaphore>,
    free: Arc<Mutex<Vec<Memory>>>,
    free_max: usize,
    buffer_bytes: usize,
}

/// Permission of one transfer to use buffers of the pool.
pub struct Seat {
    pool: Pool,
    _permit: OwnedSemaphorePermit,
}

/// The memory of a buffer, which begins at the aligned offset `start`.
#[derive(Default)]
struct Memory {
    bytes: Vec<u8>,
    start: usize,
}

/// A buffer that returns to the pool on drop.
pub struct Buffer {
    memory: Memory,
    filled: usize,
    pool: Pool,
}

impl Pool {
    /// Allocates nothing yet.
    pub fn new(seats: usize, buffer_bytes: usize) -> Self {
        Self {
            seats: Arc::new(Semaphore::new(seats)),
            free: Arc::default(),
            free_max: seats * BUFFERS_PER_SEAT,
            buffer_bytes,
        }
    }

    /// Takes a seat; `None` if all are in use.
    pub fn seat(&self) -> Option<Seat> {
        let permit = self.seats.clone().try_acquire_owned().ok()?;
        Some(Seat { pool: self.clone(), _permit: permit })
    }
}

impl Seat {
    /// An empty buffer.
    pub fn buffer(&self) -> Buffer {
        let reused = self.pool.free.lock().pop();
        let memory = reused.unwrap_or_else(|| {
            let bytes = vec![0; self.pool.buffer_bytes + ALIGNMENT];
            let start = bytes.as_ptr().align_offset(ALIGNMENT).min(ALIGNMENT);
            Memory { bytes, start }
        });
        Buffer { memory, filled: 0, pool: self.pool.clone() }
    }
}

impl Buffer {
    pub fn filled(&self) -> &[u8] {
        &self.memory.bytes[self.memory.start..][..self.filled]
    }

    /// Copies as much of `bytes` as fits, and returns the number of bytes copied.
    pub fn fill(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.pool.buffer_bytes - self.filled);
        let from = self.memory.start + self.filled;

        self.memory.bytes[from..from + count].copy_from_slice(&bytes[..count]);
        self.filled += count;
        count
    }

    pub fn is_full(&self) -> bool {
        self.filled == self.pool.buffer_bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut free = self.pool.free.lock();
        if free.len() < self.pool.free_max {
            free.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seats_are_few_and_come_back() {
        let pool = Pool::new(3, ALIGNMENT);
        let seats: Vec<_> = std::iter::from_fn(|| pool.seat()).collect();
        assert_eq!(seats.len(), 3);

        drop(seats);
        assert!(pool.seat().is_some());
    }
}
