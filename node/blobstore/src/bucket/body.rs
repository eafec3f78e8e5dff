use crate::{
    Error,
    budget::{Payload, Segment},
};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use sha2::{Digest, digest::Output};
use std::{
    io,
    os::unix::fs::FileExt,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::task::JoinHandle;

/// Bytes per read of a spill file. Each connection holds several such reads.
const CHUNK: usize = 64 * 1024;
/// Maximum size of a frame from memory. The connection may copy a frame into its own buffer.
const STEP: usize = 64 * 1024;

/// The body of a request that sends a payload. Bytes in memory are not copied.
pub(crate) struct Body {
    payload: Payload,
    next: usize,
    /// Offset in segment `next`.
    offset: usize,
    sent: usize,
    read: Option<JoinHandle<io::Result<Bytes>>>,
}

impl Body {
    pub(crate) fn new(payload: &Payload) -> Self {
        Self { payload: payload.clone(), next: 0, offset: 0, sent: 0, read: None }
    }
}

/// Hashes a payload. A part does this in its own task, while the request of the client goes on.
pub(crate) async fn hash<D: Digest>(payload: &Payload) -> Result<Output<D>, Error> {
    let mut body = Body::new(payload);
    let mut hasher = D::new();
    let mut crc = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Error::unavailable(format!("cannot read an upload buffer: {error}")))?;
        let bytes = frame.into_data().unwrap_or_default();
        hasher.update(&bytes);
        crc = crc32c::crc32c_append(crc, &bytes);
        if bytes.len() >= STEP {
            tokio::task::yield_now().await;
        }
    }
    if crc != payload.crc32c() {
        return Err(Error::unavailable("an upload buffer was damaged on the local disk"));
    }
    Ok(hasher.finalize())
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = &mut *self;
        let (bytes, length) = match this.payload.segments().get(this.next) {
            None => return Poll::Ready(None),
            Some(Segment::Memory(bytes)) => {
                let step = STEP.min(bytes.len() - this.offset);
                (bytes.slice(this.offset..this.offset + step), bytes.len())
            }
            Some(Segment::File { file, length }) => {
                let (offset, step) = (this.offset, CHUNK.min(length - this.offset));
                let read = this.read.get_or_insert_with(|| {
                    let file = file.clone();
                    // Allocated here, because the allocator would retain memory that a pool thread allocated and this
                    // thread frees.
                    let mut out = vec![0; step];
                    tokio::task::spawn_blocking(move || {
                        file.read_exact_at(&mut out, offset as u64)?;
                        Ok(out.into())
                    })
                });
                let bytes = ready!(Pin::new(read).poll(cx)).unwrap_or_else(|error| Err(io::Error::other(error)));
                this.read = None;
                (bytes?, *length)
            }
        };
        this.offset += bytes.len();
        if this.offset == length {
            (this.next, this.offset) = (this.next + 1, 0);
        }
        this.sent += bytes.len();
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.next == self.payload.segments().len()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact((self.payload.len() - self.sent) as u64)
    }
}
