use super::*;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MIB: u64 = 1 << 20;
const SIZE: u64 = 128 * MIB + 12_345;
/// Each connection carries one piece in a step. Pieces do not end where parts do.
const PIECE: u64 = 300_000;
const STEP: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// Of the parts that begin at or after this offset.
    Refuses(u64),
    Truncates(u64),
    /// Only the part at this offset.
    Fails(u64),
    NeverAnswersParts,
}

#[derive(Default)]
struct Counts {
    mains: u32,
    parts: u32,
    sent: u64,
}

#[derive(Clone)]
struct Source {
    content: Bytes,
    fault: Fault,
    counts: Arc<Mutex<Counts>>,
}

impl Source {
    fn new(fault: Fault) -> Self {
        let pattern: Vec<u8> = (0..65_521_u32).map(|offset| (offset * 31 + offset / 256) as u8).collect();
        let content = Bytes::from(pattern.repeat(SIZE as usize / pattern.len() + 1)).slice(..SIZE as usize);
        Self { content, fault, counts: Arc::default() }
    }

    fn send(&self, range: Range<u64>) -> Pieces<()> {
        let source = self.clone();
        let piece = move |start: u64| {
            let source = source.clone();
            async move {
                sleep(STEP).await;
                let piece = source.content.slice(start as usize..range.end.min(start + PIECE) as usize);
                source.counts.lock().sent += piece.len() as u64;
                Ok(piece)
            }
        };
        stream::iter((range.start..range.end).step_by(PIECE as usize)).then(piece).boxed()
    }

    /// Reads all from `start` on. Returns the time as a share of that of one connection.
    async fn check_read(&self, start: u64, limits: Limits) -> f64 {
        let began = Instant::now();
        let mut pieces = read(self.clone(), start..SIZE, None, limits);
        let mut offset = start as usize;
        while let Some(piece) = pieces.next().await {
            let piece = piece.unwrap();
            assert!(self.content[offset..].starts_with(&piece), "wrong bytes at {offset} with {:?}", self.fault);
            offset += piece.len();
        }
        assert_eq!(offset as u64, SIZE, "{:?}", self.fault);
        began.elapsed().div_duration_f64(STEP * (SIZE - start).div_ceil(PIECE) as u32)
    }
}

#[async_trait]
impl Ranges for Source {
    type Error = ();

    async fn read(&self, range: Range<u64>) -> Result<Pieces<()>, ()> {
        self.counts.lock().mains += 1;
        Ok(self.send(range))
    }

    async fn read_part(&self, range: Range<u64>) -> Result<Option<Pieces<()>>, ()> {
        self.counts.lock().parts += 1;
        match self.fault {
            Fault::Refuses(from) if range.start >= from => Ok(None),
            Fault::Truncates(from) if range.start >= from => Ok(Some(self.send(range.start..range.end - 1))),
            Fault::Fails(at) if range.start == at => Err(()),
            Fault::NeverAnswersParts => std::future::pending().await,
            _ => Ok(Some(self.send(range))),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn eight_connections_deliver_the_bytes_in_order() {
    for start in [0, 777] {
        let source = Source::new(Fault::None);
        let share = source.check_read(start, Limits::default()).await;
        let counts = source.counts.lock();
        assert!(share < 0.15, "{share}");
        assert_eq!((counts.mains, counts.parts), (1, 16));
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_refusal_or_many_failures_one_connection_reads_the_rest() {
    for (fault, mains, parts_max) in
        [(Fault::Refuses(0), 1, 7), (Fault::Refuses(80 * MIB), 2, 16), (Fault::Truncates(0), 6, 45)]
    {
        let source = Source::new(fault);
        source.check_read(0, Limits::default()).await;
        let counts = source.counts.lock();
        assert!(counts.mains == mains && counts.parts <= parts_max, "{fault:?}: {} {}", counts.mains, counts.parts);
    }
}

#[tokio::test(start_paused = true)]
async fn after_one_failure_the_read_goes_on_over_several_connections() {
    assert!(Source::new(Fault::Fails(16 * MIB)).check_read(0, Limits::default()).await < 0.25);
}

#[tokio::test(start_paused = true)]
async fn parts_that_get_no_answer_hold_up_nothing() {
    assert!(Source::new(Fault::NeverAnswersParts).check_read(0, Limits::default()).await < 1.01);
}

#[tokio::test(start_paused = true)]
async fn a_read_stays_within_its_memory_and_its_rate_and_returns_the_memory() {
    for (memory, rate, ahead_max) in
        [(0, None, 0), (20 * MIB, None, 16 * MIB), (256 * MIB, Some(4 * MIB), 4 * MIB), (256 * MIB, Some(MIB), 0)]
    {
        let source = Source::new(Fault::None);
        let limits = Limits { memory: SpareMemory::with_limit(memory as usize), rate };

        let mut stalled = read(source.clone(), 0..SIZE, None, limits.clone());
        stalled.next().await.unwrap().unwrap();
        sleep(Duration::from_secs(60)).await;
        let ahead = source.counts.lock().sent - PIECE;
        assert!((ahead_max / 2..=ahead_max).contains(&ahead), "{ahead} bytes with {memory} and {rate:?}");
        drop(stalled);

        source.check_read(0, limits.clone()).await;
        assert!(limits.memory.try_take(memory).is_some());
    }
}
