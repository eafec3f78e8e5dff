//! Reads a large blob over several connections, and returns its bytes in order.
//!
//! A read begins with the *main* connection, which has asked for all bytes. Further connections fetch the parts ahead of it into
//! memory, and the main one is closed when it reaches a part that has begun to arrive. If a part fails, the read begins anew from there
//! with a main connection. So the caller only ever sees the errors of a plain download. If the source refuses a part, or several
//! have failed, that connection reads all the rest.
//!
//! Nothing here verifies the bytes: the caller must compare their digest.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use std::{
    collections::VecDeque,
    fmt,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
};

/// Size in bytes from which a layer is worth several connections to a registry.
pub const LARGE_LAYER: u64 = 64 << 20;
/// Maximum number of connections for one blob.
pub const CONNECTIONS_MAX: usize = 8;
/// A part is an eighth of its blob, within these sizes.
const PART_BYTES_MIN: u64 = 4 << 20;
const PART_BYTES_MAX: u64 = 8 << 20;
/// Bytes per second that are worth several connections. Under a lower rate limit, one is enough.
const RATE_MIN: u64 = 2 << 20;
/// Number of pieces that a part holds. A part whose bytes arrive in tiny pieces pauses before it is complete.
const PIECES_MAX: usize = 4_096;
/// Number of failed parts after which a read keeps to one connection.
const FAILURES_MAX: u32 = 5;
/// Memory in the buffers of a connection.
const CONNECTION_BYTES: u64 = 1 << 20;

/// Bytes in order. An error ends the stream.
pub type Pieces<E> = BoxStream<'static, Result<Bytes, E>>;

/// Memory that is taken until this is dropped.
pub type Lease = Box<dyn Send + Sync>;

/// Memory that makes transfers faster, and that they can do without. Clones share it.
#[derive(Clone)]
pub struct SpareMemory(Arc<dyn Fn(u64) -> Option<Lease> + Send + Sync>);

impl SpareMemory {
    /// A share of another budget. `try_take` gets a number of bytes, and must not wait.
    pub fn new(try_take: impl Fn(u64) -> Option<Lease> + Send + Sync + 'static) -> Self {
        Self(Arc::new(try_take))
    }

    /// A budget of its own.
    pub fn with_limit(bytes: usize) -> Self {
        let free = Arc::new(Semaphore::new(bytes));
        Self::new(move |bytes| Some(Box::new(free.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok()?)))
    }

    /// `None` if so many bytes are not spare now.
    pub fn try_take(&self, bytes: u64) -> Option<Lease> {
        self.0(bytes)
    }
}

impl Default for SpareMemory {
    /// A new budget, which is enough for about four blobs at once.
    fn default() -> Self {
        Self::with_limit(256 << 20)
    }
}

impl fmt::Debug for SpareMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SpareMemory")
    }
}

/// The memory and the rate for the further connections of a transfer.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// For the parts that wait for their turn.
    pub memory: SpareMemory,
    /// The bytes per second to which the caller limits the transfer. A read stays at most one second ahead of that.
    pub rate: Option<u64>,
}

impl Limits {
    /// False if the rate is so low that one connection reaches it.
    pub fn allow_several_connections(&self) -> bool {
        self.rate.is_none_or(|rate| rate >= RATE_MIN)
    }

    fn part_bytes(&self, blob_bytes: u64) -> u64 {
        let share_of = |bytes: u64| bytes / CONNECTIONS_MAX as u64;
        share_of(blob_bytes).clamp(PART_BYTES_MIN, PART_BYTES_MAX).min(share_of(self.rate.unwrap_or(u64::MAX)))
    }
}

/// A blob of which any range can be read. Each stream continues by itself after a broken connection, and never has more bytes
/// than its range.
#[async_trait]
pub trait Ranges: Send + Sync + 'static {
    /// The error of a read.
    type Error: Send + 'static;

    /// Opens the main connection.
    async fn read(&self, range: Range<u64>) -> Result<Pieces<Self::Error>, Self::Error>;

    /// Opens a further connection. `None` if the source refuses it, or does not send just this range.
    async fn read_part(&self, range: Range<u64>) -> Result<Option<Pieces<Self::Error>>, Self::Error> {
        self.read(range).await.map(Some)
    }
}

/// The bytes `range` of `source`. `main` is a stream of the same range, if the caller has opened one already. The result is
/// shorter than the range only if the source is.
pub fn read<S: Ranges>(
    source: S,
    range: Range<u64>,
    main: Option<Pieces<S::Error>>,
    limits: Limits,
) -> Pieces<S::Error> {
    let reader = Reader {
        source: Arc::new(source),
        part_bytes: limits.part_bytes(range.end - range.start),
        stays_single: Arc::new(AtomicBool::new(!limits.allow_several_connections())),
        memory: limits.memory,
        rest: range,
        main,
        parts: VecDeque::new(),
        failures: 0,
    };
    let next = |mut reader: Reader<S>| async move { Ok(reader.next().await?.map(|piece| (piece, reader))) };
    stream::try_unfold(reader, next).fuse().boxed()
}

struct Reader<S: Ranges> {
    source: Arc<S>,
    memory: SpareMemory,
    part_bytes: u64,
    /// The offsets that are still to be returned.
    rest: Range<u64>,
    /// Has all of `rest`.
    main: Option<Pieces<S::Error>>,
    /// In order, and without gaps between them.
    parts: VecDeque<Part>,
    failures: u32,
    /// True once no further part may begin.
    stays_single: Arc<AtomicBool>,
}

/// A range that a task of its own fetches. Dropping it ends the task.
struct Part {
    /// The offsets that have not left `pieces`.
    rest: Range<u64>,
    pieces: mpsc::Receiver<Bytes>,
    _task: JoinSet<()>,
    _memory: Lease,
}

enum Arrival<E> {
    Main(Option<Result<Bytes, E>>),
    Part(Option<Bytes>),
}

impl<S: Ranges> Reader<S> {
    async fn next(&mut self) -> Result<Option<Bytes>, S::Error> {
        while !self.rest.is_empty() {
            self.drop_useless_parts();
            let offset = self.rest.start;
            if self.main.is_none() && self.parts.is_empty() {
                self.main = Some(self.source.read(self.rest.clone()).await?);
            }
            self.begin_parts();

            let due_part = self.parts.front_mut().filter(|part| part.rest.start <= offset);
            let arrival = match (due_part, &mut self.main) {
                // A server may leave a second request waiting for as long as the first one runs.
                (Some(part), Some(main)) => tokio::select! {
                    biased;
                    piece = part.next_from(offset) => Arrival::Part(piece),
                    piece = main.next() => Arrival::Main(piece),
                },
                (Some(part), None) => Arrival::Part(part.next_from(offset).await),
                (None, Some(main)) => Arrival::Main(main.next().await),
                (None, None) => Arrival::Part(None),
            };

            let piece = match arrival {
                Arrival::Main(None) => break,
                Arrival::Main(Some(piece)) => piece?,
                Arrival::Part(Some(piece)) => {
                    self.main = None;
                    piece
                }
                Arrival::Part(None) => {
                    self.failures += 1;
                    self.stays_single.fetch_or(self.failures >= FAILURES_MAX, Ordering::Relaxed);
                    self.parts.clear();
                    continue;
                }
            };
            self.rest.start += piece.len() as u64;
            return Ok(Some(piece));
        }
        Ok(None)
    }

    fn drop_useless_parts(&mut self) {
        let main_reads_all = self.main.is_some() && self.stays_single.load(Ordering::Relaxed);
        self.parts.retain(|part| part.rest.end > self.rest.start && !main_reads_all);
    }

    fn begin_parts(&mut self) {
        let parts_max = CONNECTIONS_MAX - usize::from(self.main.is_some());
        while self.parts.len() < parts_max && !self.stays_single.load(Ordering::Relaxed) {
            let start = self.parts.back().map_or(self.rest.start + self.part_bytes, |last| last.rest.end);
            let range = start..self.rest.end.min(start + self.part_bytes);
            if range.is_empty() {
                return;
            }
            let Some(memory) = self.memory.try_take(self.part_bytes + CONNECTION_BYTES) else { return };
            self.parts.push_back(self.begin_part(range, memory));
        }
    }

    fn begin_part(&self, range: Range<u64>, memory: Lease) -> Part {
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let source = self.source.clone();
        let stays_single = self.stays_single.clone();
        let wanted = range.clone();

        let mut task = JoinSet::new();
        task.spawn(async move {
            let Ok(opened) = source.read_part(wanted).await else { return };
            let Some(mut stream) = opened else { return stays_single.store(true, Ordering::Relaxed) };
            while let Some(Ok(piece)) = stream.next().await {
                _ = sender.send(piece).await;
            }
        });
        Part { rest: range, pieces, _task: task, _memory: memory }
    }
}

impl Part {
    /// Its next bytes, without those before `offset`, which the main connection has delivered. `None` if its fetch has failed.
    async fn next_from(&mut self, offset: u64) -> Option<Bytes> {
        loop {
            let piece = self.pieces.recv().await?;
            let known = usize::try_from(offset - self.rest.start).unwrap_or(usize::MAX);
            self.rest.start += piece.len() as u64;
            if known < piece.len() {
                return Some(piece.slice(known..));
            }
        }
    }
}

#[cfg(test)]
mod tests;
