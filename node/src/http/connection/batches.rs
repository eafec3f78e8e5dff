//! Joins the frames of HTTP/2 into large writes. hyper flushes after each frame of 16 KiB, which costs a system call and two TLS
//! records. Here its flushes do nothing, and the bytes leave when a batch is full or the connection has nothing more to do.

use flotilla_blobstore::buffers::SKEW;
use parking_lot::Mutex;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const BATCH_BYTES: usize = 128 << 10;
/// Unused bytes at the start of a batch, for the reason of [`SKEW`]. It differs from that of the pieces that are copied into it.
const START: usize = 16 * SKEW;

/// hyper owns one handle, and the task that polls it another. So the lock is never contended.
pub(super) struct Batches<T>(Arc<Mutex<Batch<T>>>);

struct Batch<T> {
    wire: T,
    /// Without memory while nothing is to be sent.
    bytes: Vec<u8>,
    /// Set once the batch is leaving: the offset of the next byte. It takes no more bytes then, so a slow client holds little.
    leaving: Option<usize>,
}

impl<T: AsyncWrite + Unpin> Batch<T> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let at = self.leaving.get_or_insert(START);
        while *at < self.bytes.len() {
            match ready!(Pin::new(&mut self.wire).poll_write(cx, &self.bytes[*at..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => *at += written,
            }
        }
        self.bytes = Vec::new();
        ready!(Pin::new(&mut self.wire).poll_flush(cx))?;
        self.leaving = None;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> Batches<T> {
    pub(super) fn new(wire: T) -> Self {
        Self(Arc::new(Mutex::new(Batch { wire, bytes: Vec::new(), leaving: None })))
    }

    pub(super) fn handle(&self) -> Self {
        Self(self.0.clone())
    }

    /// Polls the connection that has the other handle, and sends what it has written.
    pub(super) fn drive<F: Future>(
        &self,
        connection: Pin<&mut F>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<F::Output>> {
        let result = connection.poll(cx);
        let mut batch = self.0.lock();
        let was_blocked = batch.leaving.is_some();
        if batch.poll_send(cx)?.is_ready() && was_blocked {
            // The connection may wait for this room.
            cx.waker().wake_by_ref();
        }
        result.map(Ok)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Batches<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().wire).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Batches<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut batch = self.0.lock();
        if batch.leaving.is_some() || batch.bytes.len() == START + BATCH_BYTES {
            ready!(batch.poll_send(cx))?;
        }
        let bytes = &mut batch.bytes;
        if bytes.is_empty() {
            bytes.reserve_exact(START + BATCH_BYTES);
            bytes.resize(START, 0);
        }
        let before = bytes.len();
        for piece in pieces {
            bytes.extend_from_slice(&piece[..piece.len().min(START + BATCH_BYTES - bytes.len())]);
        }
        Poll::Ready(Ok(bytes.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut batch = self.0.lock();
        ready!(batch.poll_send(cx))?;
        Pin::new(&mut batch.wire).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::poll_fn, pin::pin};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    #[tokio::test]
    async fn all_bytes_reach_a_slow_client_before_it_answers() {
        let sent: Vec<u8> = (0..3 * BATCH_BYTES + 7).map(|at| (at % 251) as u8).collect();
        let (wire, mut client) = duplex(1_000);
        let batches = Batches::new(wire);
        let mut connection = pin!(async {
            let mut wire = batches.handle();
            for frame in sent.chunks(16_393) {
                wire.write_all(frame).await.unwrap();
                wire.flush().await.unwrap();
            }
            wire.read_u8().await.unwrap()
        });
        let mut received = vec![0; sent.len()];
        let answer = async {
            client.read_exact(&mut received).await.unwrap();
            client.write_u8(9).await.unwrap();
        };
        let (answer, ()) = tokio::join!(poll_fn(|cx| batches.drive(connection.as_mut(), cx)), answer);
        assert!(answer.unwrap() == 9 && received == sent);
    }
}
