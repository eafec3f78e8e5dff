//! The memory of responses.
//!
//! A connection buffers about 1 MiB of a download, however slow its client is. Under pressure, a new download gets small pieces
//! instead, and the next one only after the last has left.

use super::{CONNECTION_BYTES, Charge, FREE_BYTES_MAX, Pass, Refusal, Resource, pass::CURRENT};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Poll, ready},
};
use tokio::sync::oneshot;

pub const SMALL_PIECE: usize = 32 << 10;
/// Memory of a download with small pieces: one piece, its encrypted copy, and the connection.
const SMALL_BYTES: u64 = 128 << 10;
/// Pieces get small once this fraction of the budget is used.
const PRESSURE_DIVISOR: u64 = 3;

/// Bytes that keep a value until they are sent.
struct Holding<T> {
    bytes: Bytes,
    _held: T,
}

impl<T> AsRef<[u8]> for Holding<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Charge {
    /// Keeps the charge until the last reference to the bytes is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Holding { bytes, _held: self })
    }
}

impl Pass {
    /// Charges a response in memory until it is sent.
    pub fn send_bytes(&self, bytes: Bytes) -> Result<Bytes, Refusal> {
        if bytes.len() as u64 <= FREE_BYTES_MAX {
            return Ok(bytes);
        }
        let charge = self.take_now(bytes.len() as u64)?;
        self.count_bytes(bytes.len());
        Ok(charge.attach(bytes))
    }

    /// Waits for the memory of a connection that reads `length` bytes from a bucket; `None` if they need none.
    pub async fn read_from_bucket(&self, length: u64) -> Result<Option<Charge>, Refusal> {
        if length <= FREE_BYTES_MAX {
            return Ok(None);
        }
        let bytes = length.min(CONNECTION_BYTES);
        if self.has_begun() {
            return self.take(Resource::Memory, bytes).await.map(Some);
        }
        // Both at once: downloads that each held a half would wait for one another.
        let mut charge = self.take(Resource::Memory, bytes + self.choose_pieces(length)).await?;
        let own = charge.split_off(bytes);
        _ = self.body.set(charge);
        Ok(Some(own))
    }

    /// Decides about the size of the pieces, and returns the memory that they need.
    fn choose_pieces(&self, length: u64) -> u64 {
        let memory = self.pool(Resource::Memory);
        let are_small = length <= SMALL_BYTES || memory.used() >= memory.capacity() / PRESSURE_DIVISOR;
        self.has_small_pieces.store(are_small, Ordering::Relaxed);
        if are_small { SMALL_BYTES } else { CONNECTION_BYTES }
    }

    /// Waits for the memory of a download, and returns its bytes at a pace that stays within it.
    pub async fn send_stream<E>(
        self: Arc<Self>,
        mut source: impl Stream<Item = Result<Bytes, E>> + Unpin,
        length: u64,
    ) -> Result<impl Stream<Item = Result<Bytes, E>>, Refusal> {
        if length > FREE_BYTES_MAX && !self.has_begun() {
            self.hold(self.choose_pieces(length)).await?;
        }
        let mut last_sent: Option<oneshot::Receiver<()>> = None;
        Ok(stream::poll_fn(move |context| {
            if let Some(sent) = &mut last_sent {
                _ = ready!(Pin::new(sent).poll(context));
                last_sent = None;
            }
            let bytes = match ready!(CURRENT.sync_scope(self.clone(), || source.poll_next_unpin(context))) {
                Some(Ok(bytes)) => bytes,
                other => return Poll::Ready(other),
            };
            self.count_bytes(bytes.len());
            let signal;
            (signal, last_sent) = self.has_small_pieces.load(Ordering::Relaxed).then(oneshot::channel).unzip();
            // The last pieces outlast this stream.
            Poll::Ready(Some(Ok(Bytes::from_owner(Holding { bytes, _held: (self.clone(), signal) }))))
        }))
    }
}
