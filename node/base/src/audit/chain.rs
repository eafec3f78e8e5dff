//! Writes lines with their place in the node's log (`flotilla_proto::audit`), so that `flotillactl audit verify` finds changes.
//!
//! A record in the data directory continues the log after a restart. It is written before each batch of lines, and once more when
//! the node stops. So after a kill it says how many lines may be missing. After a failure of the machine it may be older than the
//! log; then a new log begins.

use super::note;
use flotilla_proto::audit::End;
use parking_lot::Mutex;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tracing::error;

/// Name of the record in the data directory.
const RECORD: &str = "audit.state";
/// Length of the record in bytes, without the ID of the boot.
const RECORD_BYTES: usize = 32 + 20 + 64 + 20 + 4;

/// Writes whole lines. Returns the length of the lines that were written completely.
pub(super) type WriteLines = Box<dyn FnMut(&[u8]) -> usize + Send>;

/// State of a log that other threads use.
#[derive(Default)]
pub(super) struct Shared {
    /// Last line that this process has written.
    pub(super) end: Mutex<Option<End>>,
    /// Set when the node stops: the next flush completes the record.
    pub(super) closing: AtomicBool,
}

/// Writer of a log.
pub(super) struct Chain {
    write: WriteLines,
    record: File,
    /// ID of this boot of the machine.
    boot: String,
    /// `None` until the first line. Only then it is certain that no other process uses the data directory.
    end: Option<End>,
    /// Number of lines that may be missing because the last process was killed, if the log does not say so yet.
    unsure: usize,
    /// Number of lines that could not be written, if the log does not say so yet.
    lost: usize,
    shared: Arc<Shared>,
}

impl Chain {
    /// Opens the record in the data directory.
    pub(super) fn open(write: WriteLines, data_dir: &Path, shared: Arc<Shared>) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let record = options.open(data_dir.join(RECORD))?;
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned();
        Ok(Self { write, record, boot, end: None, unsure: 0, lost: 0, shared })
    }

    /// End of the log that the last process wrote, or of a new log.
    fn resume(&mut self) -> End {
        let mut text = vec![0; RECORD_BYTES + self.boot.len()];
        let record = self.record.read_exact_at(&mut text, 0).ok().and_then(|()| parse(&text));
        let record = record.filter(|(_, unsure, boot)| *unsure == 0 || *boot == self.boot);
        let (end, unsure) = match record {
            Some((end, unsure, _)) => (end, unsure),
            None => (End { log: rand::random(), ..End::default() }, 0),
        };
        self.unsure = unsure;
        end
    }

    /// Saves the end of the log. The last `unsure` lines may not be written.
    fn save(&self, End { log, number, hash }: End, unsure: usize) {
        let text = format!("{log:032x} {number:020} {} {unsure:020} {}", hex::encode(hash), self.boot);
        let written = self.record.write_all_at(text.as_bytes(), 0);
        // The first record of a process must reach the disk. Otherwise the one of a soft stop could come back after a failure of
        // the machine, and the log would continue with numbers that it already has.
        let saved = written.and_then(|()| if self.end.is_none() { self.record.sync_data() } else { Ok(()) });
        if let Err(error) = saved {
            error!(%error, "cannot save the end of the audit log in the data directory");
        }
    }

    fn write_batch(&mut self, lines: &[u8]) {
        let mut end = match self.end {
            Some(end) => end,
            None => self.resume(),
        };
        let first = match (self.unsure, self.lost) {
            (0, 0) => None,
            (0, lost) => Some(note("lost", lost as u64)),
            (unsure, _) => Some(note("crash", unsure as u64)),
        };
        let (mut text, mut ends) = (Vec::with_capacity(lines.len() * 2), vec![(0, end)]);
        for line in first.iter().map(String::as_bytes).chain(lines.split_inclusive(|byte| *byte == b'\n')) {
            end.append(line, &mut text);
            ends.push((text.len(), end));
        }
        let all = ends.len() - 1;
        self.save(end, self.unsure + all);
        let length = (self.write)(&text);
        let written = ends.partition_point(|(end, _)| *end <= length) - 1;
        let noted = usize::from(first.is_some() && written == 0);
        if written > 0 {
            // The log says now why lines may be missing.
            *(if self.unsure > 0 { &mut self.unsure } else { &mut self.lost }) = 0;
            *self.shared.end.lock() = Some(ends[written].1);
        }
        self.lost += all - written - noted;
        self.end = Some(ends[written].1);
    }
}

impl Write for Chain {
    /// `lines` must be whole lines.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.write_batch(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(end) = self.end.filter(|_| self.shared.closing.load(Relaxed)) {
            self.save(end, self.unsure);
        }
        Ok(())
    }
}

/// Parses a record: the end of the log, the number of lines that may be missing, and the ID of the boot.
fn parse(text: &[u8]) -> Option<(End, usize, &str)> {
    let words: Vec<_> = std::str::from_utf8(text).ok()?.split(' ').collect();
    let &[log, number, hash, unsure, boot] = words.as_slice() else { return None };
    let hash = hex::decode(hash).ok()?.try_into().ok()?;
    let end = End { log: u128::from_str_radix(log, 16).ok()?, number: number.parse().ok()?, hash };
    Some((end, unsure.parse().ok()?, boot))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_proto::audit::{Line, hash};
    use std::{path::PathBuf, sync::atomic::AtomicUsize};
    use tempfile::TempDir;

    const PUSH: &[u8] = b"{\"time\":\"t\",\"event\":\"push\"}\n";

    /// A file, and a data directory.
    struct World {
        dir: TempDir,
        /// Number of bytes that fit on the disk.
        room: Arc<AtomicUsize>,
    }

    impl World {
        fn new() -> Self {
            Self { dir: tempfile::tempdir().unwrap(), room: Arc::new(AtomicUsize::new(usize::MAX)) }
        }

        fn file(&self) -> PathBuf {
            self.dir.path().join("lines")
        }

        /// A new process.
        fn process(&self) -> Chain {
            let mut file = OpenOptions::new().append(true).create(true).open(self.file()).unwrap();
            let room = self.room.clone();
            let write = move |lines: &[u8]| {
                let fits = &lines[..lines.len().min(room.load(Relaxed))];
                let whole = fits.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
                file.write_all(&lines[..whole]).unwrap();
                whole
            };
            Chain::open(Box::new(write), self.dir.path(), Arc::default()).unwrap()
        }

        /// Log, number, event and `lines` of each line. Checks the hashes of consecutive lines.
        fn lines(&self) -> Vec<(u128, u64, String, u64)> {
            let text = fs::read(self.file()).unwrap();
            let mut last = None;
            let lines = text.split_inclusive(|byte| *byte == b'\n').map(|text| {
                let Line { log, number, previous, event, lines, .. } = Line::parse(text).unwrap();
                if let Some((_, before)) = last.filter(|last: &((u128, u64), _)| last.0 == (log, number - 1)) {
                    assert_eq!(previous, before, "line {number}");
                }
                last = Some(((log, number), hash(text)));
                (log, number, event.to_owned(), lines)
            });
            lines.collect()
        }
    }

    fn shown(lines: &[(u128, u64, String, u64)]) -> Vec<(u64, &str, u64)> {
        lines.iter().map(|(_, number, event, lines)| (*number, event.as_str(), *lines)).collect()
    }

    #[test]
    fn a_log_goes_on_after_a_stop_and_tells_of_a_kill() {
        let world = World::new();
        let mut first = world.process();
        first.write_all(&[PUSH, PUSH].concat()).unwrap();
        first.shared.closing.store(true, Relaxed);
        first.flush().unwrap();
        let mut second = world.process();
        second.write_all(PUSH).unwrap();
        second.write_all(&[PUSH, PUSH].concat()).unwrap();
        second.flush().unwrap();
        world.process().write_all(PUSH).unwrap();
        let lines = world.lines();
        let wanted = [(1, "push", 0), (2, "push", 0), (3, "push", 0), (4, "push", 0), (5, "push", 0)];
        assert_eq!(shown(&lines), [wanted.as_slice(), &[(6, "crash", 2), (7, "push", 0)]].concat());
        assert!(lines.iter().all(|line| line.0 == lines[0].0), "one log");
    }

    #[test]
    fn after_a_failure_of_the_machine_a_new_log_begins() {
        let world = World::new();
        world.process().write_all(PUSH).unwrap();
        let mut next = world.process();
        next.record.write_all_at(b"00000000", RECORD_BYTES as u64).unwrap();
        next.write_all(PUSH).unwrap();
        let lines = world.lines();
        assert_eq!(shown(&lines), [(1, "push", 0), (1, "push", 0)]);
        assert_ne!(lines[0].0, lines[1].0);
    }

    #[test]
    fn lines_that_do_not_fit_on_the_disk_are_counted_in_the_log() {
        let world = World::new();
        let mut chain = world.process();
        chain.write_all(PUSH).unwrap();
        let end = chain.end;
        world.room.store(0, Relaxed);
        chain.write_all(PUSH).unwrap();
        assert_eq!((chain.end, *chain.shared.end.lock()), (end, end));
        // Enough for the line that tells of the lost one, but not for the next one.
        world.room.store(300, Relaxed);
        chain.write_all(PUSH).unwrap();
        world.room.store(usize::MAX, Relaxed);
        chain.write_all(PUSH).unwrap();
        chain.write_all(PUSH).unwrap();
        let wanted = [(1, "push", 0), (2, "lost", 1), (3, "lost", 1), (4, "push", 0), (5, "push", 0)];
        assert_eq!(shown(&world.lines()), wanted);
    }
}
