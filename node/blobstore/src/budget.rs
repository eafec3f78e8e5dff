use super::{
    Error, Key, Metrics,
    page_pool::{PAGE, PagePool},
};
use bytes::Bytes;
use flotilla_base::limits::{BEGUN_WAIT_MAX, Charge, Class, Pass, Pool, Resource};
use flotilla_client::parallel::{self, SpareMemory};
use memmap2::MmapMut;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};
use std::{
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Maximum size of one buffer.
pub(crate) const BUFFER_MAX: usize = 16 * PAGE;
/// Default limit of all upload buffers in memory, per process.
pub(crate) const MEMORY_DEFAULT: usize = 64 * 1024 * 1024;
/// Default limit of all upload buffers on disk, per process.
pub(crate) const SPILL_DEFAULT: usize = 2 * 1024 * 1024 * 1024;
/// Longest wait for a memory page; then the rest of the buffer is written to disk. Parts in flight return their pages soon,
/// stalled clients do not.
const MEMORY_WAIT: Duration = Duration::from_millis(25);
/// No upload gets spare memory for this time after a buffer has spilled: there are then many uploads, which together have enough
/// connections.
const CROWDED_TIME: Duration = Duration::from_secs(5);
/// Bytes collected before they are written to the spill file.
const BATCH: usize = 256 * 1024;

/// Memory and disk space shared by all upload buffers of a process. Clones share one budget.
#[derive(Clone)]
pub struct Budget(Arc<Inner>);

struct Inner {
    memory: Arc<Semaphore>,
    /// For the cache and replication. The uploads of clients are charged to their pass.
    disk: Arc<Pool>,
    folder: PathBuf,
    pages: PagePool,
    /// For buffers beyond `memory`, and for reads over several connections.
    spare: SpareMemory,
    last_spill: Mutex<Option<Instant>>,
    metrics: Metrics,
}

impl Budget {
    /// `memory` and `disk` are limits in bytes, rounded down to pages. `folder` must be local; it is created if missing.
    pub fn new(memory: usize, disk: usize, folder: PathBuf, spare: SpareMemory, metrics: Metrics) -> Self {
        let memory = Arc::new(Semaphore::new((memory / PAGE).clamp(1, Semaphore::MAX_PERMITS)));
        let disk = Pool::new(disk.max(BUFFER_MAX) as u64);
        Self(Arc::new(Inner {
            memory,
            disk,
            folder,
            pages: PagePool::default(),
            spare,
            last_spill: Mutex::default(),
            metrics,
        }))
    }

    pub(super) fn spare_memory(&self) -> &SpareMemory {
        &self.0.spare
    }

    /// The right to one page; `None` if none is free in time.
    async fn take_permit(&self) -> Option<OwnedSemaphorePermit> {
        let memory = self.0.memory.clone();
        // This does not overtake waiting buffers: the semaphore gives returned pages to them first.
        match memory.clone().try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) => tokio::time::timeout(MEMORY_WAIT, memory.acquire_owned()).await.ok()?.ok(),
        }
    }

    /// The budget for writing an object. One of the archive has its own disk space, so that it waits for nobody.
    pub(super) fn disk_for(&self, key: &Key) -> Disk {
        match Pass::current() {
            Some(pass) => Disk::OfClient(pass),
            None if Key::archived(key.as_str()).is_ok() => Disk::OfNode(Pool::new(SPILL_DEFAULT as u64)),
            None => Disk::OfNode(self.0.disk.clone()),
        }
    }

    /// An empty buffer. It takes its first page when the first byte arrives.
    pub(super) fn buffer(&self) -> Buffer {
        self.buffer_on(Disk::OfNode(self.0.disk.clone()))
    }

    /// The same with other disk space.
    pub(super) fn buffer_on(&self, disk: Disk) -> Buffer {
        Buffer {
            disk,
            budget: self.clone(),
            crc32c: 0,
            length: 0,
            segments: Vec::new(),
            page: None,
            leases: Vec::new(),
            spill: None,
            spare: None,
        }
    }

    /// An empty buffer that needs neither the budget's own memory nor the disk. `None` if no memory is spare, or
    /// if many uploads are running.
    pub(super) fn spare_buffer(&self) -> Option<Buffer> {
        if self.0.last_spill.lock().is_some_and(|at| at.elapsed() < CROWDED_TIME) {
            return None;
        }
        Some(Buffer { spare: Some(self.0.spare.try_take(BUFFER_MAX as u64)?), ..self.buffer() })
    }
}

/// The source of a buffer's disk space.
#[derive(Clone)]
pub(super) enum Disk {
    OfClient(Arc<Pass>),
    OfNode(Arc<Pool>),
}

impl Disk {
    /// Takes `wanted` bytes while space is plenty, and otherwise the whole `rest` of the buffer: buffers that all grew step by step
    /// would wait for one another. Also returns the number of bytes.
    async fn take(&self, wanted: usize, rest: usize) -> Result<(Charge, usize), Error> {
        let pool = match self {
            Self::OfClient(pass) => pass.pool(Resource::Spill),
            Self::OfNode(pool) => pool,
        };
        let bytes = if pool.used() + wanted as u64 <= pool.capacity() / 2 { wanted.min(rest) } else { rest };
        let charge = match self {
            Self::OfClient(pass) => pass.take(Resource::Spill, bytes as u64).await.ok(),
            Self::OfNode(pool) => pool.take(&Arc::default(), Class::Begun, bytes as u64, BEGUN_WAIT_MAX).await,
        };
        Ok((charge.ok_or_else(|| Error::unavailable("there is no disk space for an upload buffer"))?, bytes))
    }
}

/// A part of the budget, which a gauge counts until it is dropped.
struct Lease<T> {
    _part: T,
    bytes: i64,
    gauge: Gauge<i64>,
}

impl<T> Lease<T> {
    fn new(part: T, bytes: usize, gauge: &Gauge<i64>) -> Self {
        gauge.inc_by(bytes as i64);
        Self { _part: part, bytes: bytes as i64, gauge: gauge.clone() }
    }
}

impl<T> Drop for Lease<T> {
    fn drop(&mut self) {
        self.gauge.dec_by(self.bytes);
    }
}

/// A page in memory. It returns to the budget when the last reference to its bytes is dropped.
struct Page {
    /// `None` only while the page is dropped.
    memory: Option<MmapMut>,
    filled: usize,
    budget: Budget,
    /// A page of a spare buffer has no permit.
    _lease: Lease<Option<OwnedSemaphorePermit>>,
}

impl Page {
    fn new(permit: Option<OwnedSemaphorePermit>, budget: &Budget) -> io::Result<Self> {
        let lease = Lease::new(permit, PAGE, &budget.0.metrics.buffered);
        Ok(Self { memory: Some(budget.0.pages.take()?), filled: 0, budget: budget.clone(), _lease: lease })
    }

    fn room(&self) -> usize {
        PAGE - self.filled
    }

    /// `bytes` must fit.
    fn append(&mut self, bytes: &[u8]) {
        self.memory.as_deref_mut().unwrap_or_default()[self.filled..][..bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }
}

impl AsRef<[u8]> for Page {
    fn as_ref(&self) -> &[u8] {
        &self.memory.as_deref().unwrap_or_default()[..self.filled]
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        if let Some(memory) = self.memory.take() {
            self.budget.0.pages.put_back(memory);
        }
    }
}

/// Body of one request to the store, while it is received: pages in memory, then an unlinked file if the memory budget is
/// exhausted.
pub(super) struct Buffer {
    budget: Budget,
    crc32c: u32,
    length: usize,
    segments: Vec<Segment>,
    page: Option<Page>,
    disk: Disk,
    /// Reserved disk space.
    leases: Vec<Lease<Charge>>,
    spill: Option<Spill>,
    /// Set if spare memory covers all its pages.
    spare: Option<parallel::Lease>,
}

/// Part of a buffer that did not fit into memory.
#[derive(Default)]
struct Spill {
    /// Created for the first batch, so that a small upload needs no disk.
    file: Option<Arc<File>>,
    reserved: usize,
    written: usize,
    /// The next batch. It is a copy, so that the connection can reuse its read buffer (see `buffers`).
    pending: Vec<u8>,
}

/// Part of a payload.
#[derive(Clone)]
pub(super) enum Segment {
    Memory(Bytes),
    File { file: Arc<File>, length: usize },
}

/// A complete buffer that can be sent repeatedly. Its pages return to the budget when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Payload(Arc<Frozen>);

struct Frozen {
    segments: Vec<Segment>,
    length: usize,
    crc32c: u32,
    _leases: Vec<Lease<Charge>>,
    _spare: Option<parallel::Lease>,
}

impl Payload {
    pub(super) fn segments(&self) -> &[Segment] {
        &self.0.segments
    }

    pub(super) fn len(&self) -> usize {
        self.0.length
    }

    pub(super) fn crc32c(&self) -> u32 {
        self.0.crc32c
    }
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn has_spilled(&self) -> bool {
        self.spill.is_some()
    }

    pub(super) fn is_spare(&self) -> bool {
        self.spare.is_some()
    }

    /// Appends `bytes`; waits while the budget is exhausted.
    pub(super) async fn push(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes);
        self.length += bytes.len();
        while !bytes.is_empty() && self.spill.is_none() {
            match self.page.as_mut().filter(|page| page.room() > 0) {
                None => self.turn_page().await,
                Some(page) => page.append(&bytes.split_to(bytes.len().min(page.room()))),
            }
        }

        while let Some(spill) = self.spill.as_mut().filter(|_| !bytes.is_empty()) {
            let room = BATCH - spill.pending.len();
            spill.pending.reserve_exact(room);
            spill.pending.extend_from_slice(&bytes.split_to(bytes.len().min(room)));
            if spill.pending.len() == BATCH {
                self.write_spill().await?;
            }
        }
        Ok(())
    }

    /// Takes the next page, or starts to spill to disk if no page is free in time.
    async fn turn_page(&mut self) {
        let permit = if self.is_spare() { None } else { self.budget.take_permit().await };
        self.keep_page();
        let has_memory = self.is_spare() || permit.is_some();
        self.page = has_memory.then(|| Page::new(permit, &self.budget).ok()).flatten();
        if self.page.is_none() {
            self.spill = Some(Spill::default());
        }
    }

    fn keep_page(&mut self) {
        if let Some(page) = self.page.take() {
            self.segments.push(Segment::Memory(Bytes::from_owner(page)));
        }
    }

    async fn write_spill(&mut self) -> Result<(), Error> {
        let Some(spill) = &mut self.spill else { return Ok(()) };
        // A small object, like a part of the metadata backup, never gets here. It is no sign of many uploads.
        *self.budget.0.last_spill.lock() = Some(Instant::now());

        let batch = std::mem::take(&mut spill.pending);
        spill.written += batch.len();
        if spill.written > spill.reserved {
            let rest = (BUFFER_MAX - self.segments.len() * PAGE).max(spill.written) - spill.reserved;
            let (charge, bytes) = self.disk.take((spill.written - spill.reserved).next_multiple_of(PAGE), rest).await?;
            self.leases.push(Lease::new(charge, bytes, &self.budget.0.metrics.spilled));
            spill.reserved += bytes;
        }
        let file = match &spill.file {
            Some(file) => file.clone(),
            None => {
                let folder = self.budget.0.folder.clone();
                self.budget.0.metrics.spills.inc();
                spill.file.insert(Arc::new(blocking(move || unlinked(&folder)).await?)).clone()
            }
        };

        // The next batch reuses the memory.
        spill.pending = blocking(move || (&*file).write_all(&batch).map(|()| batch)).await?;
        spill.pending.clear();
        Ok(())
    }

    /// Completes the buffer.
    pub(super) fn freeze(mut self) -> Payload {
        self.keep_page();
        if let Some(spill) = self.spill.take() {
            self.segments.extend(spill.file.map(|file| Segment::File { file, length: spill.written }));
            if !spill.pending.is_empty() {
                self.segments.push(Segment::Memory(spill.pending.into()));
            }
        }
        let Self { segments, length, leases, crc32c, spare, .. } = self;
        Payload(Arc::new(Frozen { segments, length, crc32c, _leases: leases, _spare: spare }))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Error> {
    let result = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    result.map_err(|source| {
        // Never `Full`, which is about the store: other nodes may have room.
        let context = "failed to write an upload buffer to the local disk".to_owned();
        Error::Unavailable { context, source: Some(source.into()) }
    })
}

/// Creates a file without a name. It disappears when its last handle is closed, also after a crash.
pub(super) fn unlinked(folder: &Path) -> io::Result<File> {
    let open = || rustix::fs::open(folder, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
    let opened = match open() {
        Err(Errno::NOENT) => std::fs::create_dir_all(folder).map(|()| open())?,
        other => other,
    };
    match opened {
        Ok(file) => Ok(file.into()),
        // The file system does not support `O_TMPFILE`.
        Err(Errno::OPNOTSUPP | Errno::ISDIR | Errno::INVAL) => {
            let path = folder.join(format!("spill-{}", uuid::Uuid::new_v4().simple()));
            let file = File::options().read(true).write(true).create_new(true).open(&path)?;
            std::fs::remove_file(&path)?;
            Ok(file)
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    fn content(payload: &Payload) -> Vec<u8> {
        let mut out = Vec::new();
        for segment in payload.segments() {
            match segment {
                Segment::Memory(bytes) => out.extend_from_slice(bytes),
                Segment::File { file, length } => {
                    let at = out.len();
                    out.resize(at + length, 0);
                    file.read_exact_at(&mut out[at..], 0).unwrap();
                }
            }
        }
        out
    }

    #[tokio::test]
    async fn stalled_buffers_do_not_stop_others() {
        let folder = tempfile::tempdir().unwrap();
        let metrics = Metrics::default();
        let budget =
            Budget::new(4 * PAGE, 64 * PAGE, folder.path().join("spill"), SpareMemory::default(), metrics.clone());
        let mut stalled = Vec::new();
        for _ in 0..6 {
            let mut buffer = budget.buffer();
            buffer.push(Bytes::from(vec![7; 700_000])).await.unwrap();
            stalled.push(buffer);
        }
        let bytes: Vec<u8> = (0..5_000_000u32).map(|at| (at % 253) as u8).collect();
        let mut buffer = budget.buffer();
        for piece in bytes.chunks(99_999) {
            buffer.push(Bytes::copy_from_slice(piece)).await.unwrap();
        }
        let payload = buffer.freeze();
        assert_eq!(payload.len(), bytes.len());
        assert!(content(&payload) == bytes);
        assert!(metrics.spilled.get() > 0 && metrics.buffered.get() == 4 * PAGE as i64);
        drop((payload, stalled));
        assert_eq!((metrics.spilled.get(), metrics.buffered.get()), (0, 0));
        assert_eq!(std::fs::read_dir(folder.path().join("spill")).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn buffers_that_spill_never_wait_for_one_another() {
        let folder = tempfile::tempdir().unwrap();
        let budget = Budget::new(PAGE, 32 * PAGE, folder.path().to_owned(), SpareMemory::default(), Metrics::default());
        let fill = |budget: Budget| async move {
            let mut buffer = budget.buffer();
            for _ in 0..BUFFER_MAX / 65_536 {
                buffer.push(Bytes::from(vec![7; 65_536])).await.unwrap();
                tokio::task::yield_now().await;
            }
            buffer.freeze().len()
        };
        let all = futures_util::future::join_all((0..5).map(|_| fill(budget.clone())));
        let lengths = tokio::time::timeout(Duration::from_secs(20), all).await.expect("no deadlock");
        assert_eq!(lengths, [BUFFER_MAX; 5]);
    }

    #[tokio::test]
    async fn uploads_that_fill_the_disk_space_hold_up_neither_another_caller_nor_the_archive() {
        use futures_util::FutureExt as _;
        let folder = tempfile::tempdir().unwrap();
        let budget =
            Budget::new(PAGE, BUFFER_MAX, folder.path().to_owned(), SpareMemory::default(), Metrics::default());
        let admission = flotilla_base::limits::Admission::new(None, 512 * PAGE as u64, 0);
        let [slow, other] = ["slow", "other"].map(|caller| {
            let pass = Pass::new(&admission, Class::Push, 0, None);
            pass.identify(caller.into(), None);
            Disk::OfClient(pass)
        });
        let mut held = Vec::new();
        for disk in [slow, Disk::OfNode(budget.0.disk.clone())] {
            held.extend(std::iter::from_fn(|| disk.take(PAGE, BUFFER_MAX).now_or_never()));
        }
        assert_eq!(held.len(), 256 + 12 + 8);
        for disk in [other, budget.disk_for(&Key::archived("backup/c/i/log/1").unwrap())] {
            let mut buffer = budget.buffer_on(disk);
            buffer.push(Bytes::from(vec![7; BUFFER_MAX])).await.unwrap();
            assert_eq!(content(&buffer.freeze()).len(), BUFFER_MAX);
        }
    }

    #[tokio::test]
    async fn a_buffer_that_spills_lets_go_of_each_received_piece() {
        let folder = tempfile::tempdir().unwrap();
        let budget =
            Budget::new(PAGE, BUFFER_MAX, folder.path().to_owned(), SpareMemory::default(), Metrics::default());
        let mut buffer = budget.buffer();
        let mut sent = Vec::new();

        for (value, length) in [(1, PAGE), (2, 1), (3, BATCH - 1), (4, 2 * BATCH + 1)] {
            let piece = Bytes::from(vec![value; length]);
            buffer.push(piece.clone()).await.unwrap();
            assert!(piece.is_unique(), "it holds the piece of {length} bytes");
            sent.extend_from_slice(&piece);
        }

        assert!(buffer.has_spilled());
        assert!(content(&buffer.freeze()) == sent);
    }

    #[tokio::test]
    async fn only_a_spill_that_reaches_the_disk_withholds_spare_memory() {
        let folder = tempfile::tempdir().unwrap();
        let budget = Budget::new(PAGE, 32 * PAGE, folder.path().to_owned(), SpareMemory::default(), Metrics::default());
        let mut upload = budget.buffer();
        let mut other = budget.buffer();
        upload.push(Bytes::from(vec![7; PAGE])).await.unwrap();

        other.push(Bytes::from_static(b"a log entry")).await.unwrap();
        assert!(other.has_spilled() && budget.spare_buffer().is_some());
        other.push(Bytes::from(vec![7; BATCH])).await.unwrap();
        assert!(budget.spare_buffer().is_none());
    }

    #[tokio::test]
    async fn a_spare_buffer_leaves_the_budget_to_others_and_returns_its_memory() {
        let spare = SpareMemory::with_limit(BUFFER_MAX);
        let budget = Budget::new(PAGE, BUFFER_MAX, "/nowhere".into(), spare, Metrics::default());
        let mut buffer = budget.spare_buffer().unwrap();
        buffer.push(Bytes::from(vec![3; BUFFER_MAX])).await.unwrap();
        assert!(!buffer.has_spilled() && budget.0.memory.available_permits() == 1);

        let payload = buffer.freeze();
        assert!(budget.spare_buffer().is_none());
        drop(payload);
        assert!(budget.spare_buffer().is_some());
    }

    #[tokio::test]
    async fn a_buffer_in_memory_holds_its_bytes_and_their_checksum() {
        let budget =
            Budget::new(MEMORY_DEFAULT, SPILL_DEFAULT, "/nowhere".into(), SpareMemory::default(), Metrics::default());
        let mut buffer = budget.buffer();
        let bytes = vec![3; 2 * PAGE + 1];
        buffer.push(Bytes::from(bytes.clone())).await.unwrap();
        assert_eq!(buffer.len(), bytes.len());
        let payload = buffer.freeze();
        assert!(content(&payload) == bytes);
        assert_eq!(payload.crc32c(), crc32c::crc32c(&bytes));
    }
}
