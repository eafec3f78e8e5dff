//! Resumes a read that breaks off or stalls, at the byte where it stopped.

use super::{ByteStream, Error};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::{ops::Range, time::Duration};
use tokio::time::{sleep, timeout};

/// Longest wait for the next bytes of a response.
pub(super) const STALL_MAX: Duration = Duration::from_secs(20);
/// Interruptions in a row, without new bytes between them, that a read tolerates.
const BREAKS_MAX: u32 = 5;
/// Longest pause after the first interruption. It grows with each further one.
const PAUSE: Duration = Duration::from_millis(50);

/// An object whose read can be continued with a new request.
#[async_trait]
pub trait Reopen: Send + 'static {
    /// Time without bytes after which a response is given up.
    const STALL_LIMIT: Duration;

    /// The name of the object, for errors.
    fn name(&self) -> &str;

    /// Requests the bytes that are left.
    async fn reopen(&mut self, rest: Range<u64>) -> Result<ByteStream, Error>;
}

/// The bytes `range` of `object`, beginning with those of `response`.
pub fn resuming(object: impl Reopen, response: ByteStream, range: Range<u64>) -> ByteStream {
    let read = Read { object, response, rest: range };
    let pieces = stream::try_unfold(read, |mut read| async move { Ok(read.next().await?.map(|piece| (piece, read))) });
    pieces.fuse().boxed()
}

struct Read<O> {
    object: O,
    response: ByteStream,
    rest: Range<u64>,
}

impl<O: Reopen> Read<O> {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let mut breaks = 0;
        loop {
            let cause = match timeout(O::STALL_LIMIT, self.response.next()).await {
                Ok(Some(Ok(piece))) => {
                    self.rest.start += piece.len() as u64;
                    return Ok(Some(piece));
                }
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => error,
                Err(_) => {
                    let seconds = O::STALL_LIMIT.as_secs();
                    Error::unavailable(format!("GET {}: no data for {seconds} s", self.object.name()))
                }
            };

            breaks += 1;
            if breaks > BREAKS_MAX {
                return Err(cause);
            }

            // Free the connection and its memory before the next request asks for them.
            self.response = stream::empty().boxed();
            sleep((PAUSE * breaks).mul_f64(rand::random())).await;
            self.response = self.object.reopen(self.rest.clone()).await?;
        }
    }
}
