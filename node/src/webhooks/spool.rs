//! A queue of lines in a directory. It consists of several files, so that its beginning can be deleted. One thread appends
//! lines, and one reader gets them in order. Lines are not synchronized to the disk: they survive the process, but perhaps not
//! the machine.

use flotilla_base::telemetry::AppendFile;
use prometheus_client::metrics::counter::Counter;
use std::{
    cmp::Ordering,
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, Seek, SeekFrom, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use tracing::error;

/// Number of files. If more are needed, the first one is deleted.
const FILES: usize = 16;
/// Number of bytes after which a read ends.
const READ_BYTES: u64 = 64 << 10;
/// Name of the file with the position of the reader.
const POSITION: &str = "position";

/// A place in the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    file: u64,
    offset: u64,
}

/// Appends whole lines to the queue.
pub(crate) struct Appender {
    directory: PathBuf,
    file_bytes_max: usize,
    number: u64,
    file: AppendFile,
    bytes: usize,
    /// Counts lines that nobody will read.
    lost: Counter,
}

impl Appender {
    /// Opens a queue of at most `size` bytes. If an earlier process was killed, there may be an incomplete line.
    pub(crate) fn open(directory: &Path, size: usize, lost: Counter) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut number = files(directory)?.pop().unwrap_or(1);
        let read = load(directory);
        let length = fs::metadata(directory.join(number.to_string())).map_or(0, |file| file.len());
        if (read.file, read.offset) > (number, length) {
            // After a failure of the machine, the file can be shorter than before. The reader would miss its next lines.
            number = read.file + 1;
        }
        let path = directory.join(number.to_string());
        let file = AppendFile::open(&path, lost.clone())?;
        let bytes = usize::try_from(fs::metadata(path)?.len()).unwrap_or(usize::MAX);
        Ok(Self { directory: directory.to_owned(), file_bytes_max: size / FILES, number, file, bytes, lost })
    }

    fn next_file(&mut self) -> io::Result<()> {
        let number = self.number + 1;
        self.file = AppendFile::open(&self.directory.join(number.to_string()), self.lost.clone())?;
        (self.number, self.bytes) = (number, 0);
        let files = files(&self.directory)?;
        for number in &files[..files.len().saturating_sub(FILES)] {
            // The reader may delete the file first.
            let lines = unread(&self.directory, *number).or_else(|error| if_missing(error).map(|()| 0))?;
            fs::remove_file(self.directory.join(number.to_string())).or_else(if_missing)?;
            if lines > 0 {
                self.lost.inc_by(lines);
                error!(lines, "the queue in {} is full: its oldest events are lost", self.directory.display());
            }
        }
        Ok(())
    }
}

impl Write for Appender {
    /// `lines` must be whole lines. Those that cannot be written are lost.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if self.bytes >= self.file_bytes_max
            && let Err(error) = self.next_file()
        {
            error!(%error, "cannot begin a new file in {}", self.directory.display());
        }
        self.bytes += self.file.write_lines(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the next lines, each with the position after it. Deletes files that were read completely.
pub(crate) fn read(directory: &Path, from: Position) -> io::Result<Vec<(Position, Vec<u8>)>> {
    let mut at = from;
    loop {
        let Some(next) = files(directory)?.into_iter().find(|number| *number > at.file) else {
            return read_file(directory, at);
        };
        // There is a later file, so nothing is appended to this one any more.
        let lines = read_file(directory, at)?;
        if !lines.is_empty() {
            return Ok(lines);
        }
        if at.file > 0 {
            fs::remove_file(directory.join(at.file.to_string())).or_else(if_missing)?;
        }
        at = Position { file: next, offset: 0 };
    }
}

fn read_file(directory: &Path, mut at: Position) -> io::Result<Vec<(Position, Vec<u8>)>> {
    let mut file = match File::open(directory.join(at.file.to_string())) {
        Ok(file) => file,
        Err(error) => return if_missing(error).map(|()| Vec::new()),
    };
    file.seek(SeekFrom::Start(at.offset))?;
    let (mut file, mut lines, end) = (BufReader::new(file), Vec::new(), at.offset + READ_BYTES);
    while at.offset < end {
        let mut line = Vec::new();
        at.offset += file.read_until(b'\n', &mut line)? as u64;
        if line.pop() != Some(b'\n') {
            break;
        }
        lines.push((at, line));
    }
    Ok(lines)
}

/// Number of lines in a file that the reader has not processed yet.
fn unread(directory: &Path, number: u64) -> io::Result<u64> {
    let (at, text) = (load(directory), fs::read(directory.join(number.to_string()))?);
    let start = match at.file.cmp(&number) {
        Ordering::Less => 0,
        Ordering::Equal => usize::try_from(at.offset).unwrap_or(usize::MAX).min(text.len()),
        Ordering::Greater => text.len(),
    };
    Ok(text[start..].iter().filter(|byte| **byte == b'\n').count() as u64)
}

/// Position from which the reader of an earlier process continues.
pub(crate) fn load(directory: &Path) -> Position {
    let text = fs::read_to_string(directory.join(POSITION)).unwrap_or_default();
    let mut numbers = text.split(' ').map(|number| number.trim().parse().unwrap_or_default());
    Position { file: numbers.next().unwrap_or_default(), offset: numbers.next().unwrap_or_default() }
}

/// Records the position of the reader.
pub(crate) fn save(directory: &Path, at: Position) -> io::Result<()> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(directory.join(POSITION))?;
    // The length never changes, so the file is never empty.
    file.write_all_at(format!("{:020} {:020}\n", at.file, at.offset).as_bytes(), 0)
}

/// Numbers of the files, in order.
fn files(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        numbers.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn if_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(lines: &[(Position, Vec<u8>)]) -> Vec<&str> {
        lines.iter().map(|(_, line)| std::str::from_utf8(line).unwrap()).collect()
    }

    #[test]
    fn the_next_process_continues_after_the_last_line_that_was_read() {
        let dir = tempfile::tempdir().unwrap();
        let (queue, lost) = (dir.path().join("queue"), Counter::default());
        let mut first = Appender::open(&queue, 1 << 20, lost.clone()).unwrap();
        first.write_all(b"one\ntwo\nthree\n").unwrap();
        let lines = read(&queue, load(&queue)).unwrap();
        assert_eq!(texts(&lines), ["one", "two", "three"]);
        save(&queue, lines[1].0).unwrap();
        // The first process was killed while it was writing a line.
        OpenOptions::new().append(true).open(queue.join("1")).unwrap().write_all(b"fo").unwrap();
        let mut second = Appender::open(&queue, 1 << 20, lost.clone()).unwrap();
        second.write_all(b"five\n").unwrap();
        let lines = read(&queue, load(&queue)).unwrap();
        assert_eq!(texts(&lines), ["three", "fo", "five"]);
        assert!(read(&queue, lines[2].0).unwrap().is_empty());
        assert_eq!(lost.get(), 0);
    }

    #[test]
    fn lines_after_a_failure_of_the_machine_are_read_although_the_file_is_shorter_than_before() {
        for kept in [0, 4] {
            let (dir, lost) = (tempfile::tempdir().unwrap(), Counter::default());
            let mut first = Appender::open(dir.path(), 1 << 20, lost.clone()).unwrap();
            first.write_all(b"one\ntwo\n").unwrap();
            save(dir.path(), read(dir.path(), load(dir.path())).unwrap()[1].0).unwrap();
            let file = OpenOptions::new().write(true).open(dir.path().join("1")).unwrap();
            file.set_len(kept).unwrap();
            let mut second = Appender::open(dir.path(), 1 << 20, lost).unwrap();
            second.write_all(b"new\n").unwrap();
            assert_eq!(texts(&read(dir.path(), load(dir.path())).unwrap()), ["new"]);
        }
    }

    #[test]
    fn only_lines_that_were_not_read_count_as_lost() {
        let (dir, lost) = (tempfile::tempdir().unwrap(), Counter::default());
        let mut queue = Appender::open(dir.path(), FILES * 100, lost.clone()).unwrap();
        queue.write_all(&b"123456789\n".repeat(10)).unwrap();
        save(dir.path(), read(dir.path(), load(dir.path())).unwrap()[6].0).unwrap();
        for _ in 0..FILES * 10 {
            queue.write_all(b"123456789\n").unwrap();
        }
        assert_eq!(lost.get(), 3);
    }

    #[test]
    fn the_oldest_lines_are_lost_if_nobody_reads_them() {
        let (dir, lost) = (tempfile::tempdir().unwrap(), Counter::default());
        let mut queue = Appender::open(dir.path(), FILES * 100, lost.clone()).unwrap();
        for number in 0..1_000 {
            queue.write_all(format!("{number:09}\n").as_bytes()).unwrap();
        }
        let (mut at, mut left) = (load(dir.path()), Vec::new());
        loop {
            let lines = read(dir.path(), at).unwrap();
            let Some((next, _)) = lines.last() else { break };
            at = *next;
            left.extend(lines.into_iter().map(|(_, line)| line));
        }
        assert_eq!((lost.get(), left.len()), (840, FILES * 10));
        assert_eq!(left.last().unwrap(), b"000000999");
        assert_eq!(files(dir.path()).unwrap(), [100], "the others are deleted");
    }
}
