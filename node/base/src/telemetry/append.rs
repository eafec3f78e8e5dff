//! A log file that other programs may rotate.

use super::Throttle;
use prometheus_client::metrics::counter::Counter;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use tracing::error;

/// Appends whole lines to a file, and creates a new one if it was renamed or removed. Lines that cannot be written are counted.
pub struct AppendFile {
    path: PathBuf,
    file: File,
    lost: Counter,
    reported: Throttle,
    /// True if the file ends with an incomplete line.
    torn: bool,
}

impl AppendFile {
    /// Opens the file, or creates it with access for its owner only. Lines that cannot be written are counted in `lost`.
    ///
    /// # Errors
    /// If it cannot be written to.
    pub fn open(path: &Path, lost: Counter) -> io::Result<Self> {
        let file = open(path)?;
        // A process that was killed may have written a part of its last line.
        let torn = ends_incomplete(path).unwrap_or(false);
        Ok(Self { path: path.to_owned(), file, lost, reported: Throttle::default(), torn })
    }

    /// Writes whole lines. Returns the length of the lines that were written completely; the others are lost.
    pub fn write_lines(&mut self, lines: &[u8]) -> usize {
        let Err((written, error)) = self.try_write(lines) else { return lines.len() };
        let lost = lines[written..].iter().filter(|byte| **byte == b'\n').count() as u64;
        self.lost.inc_by(lost);
        self.report(lost, &error);
        written
    }

    /// True if the path still leads to the open file.
    fn is_in_place(&self) -> bool {
        let id = |metadata: io::Result<fs::Metadata>| metadata.ok().map(|metadata| (metadata.dev(), metadata.ino()));
        let now = id(fs::metadata(&self.path));
        now.is_some() && now == id(self.file.metadata())
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.file = open(&self.path)?;
        self.torn = false;
        Ok(())
    }

    /// Writes whole lines. An error includes the number of bytes of the lines that were written completely.
    fn append(&mut self, lines: &[u8]) -> Result<(), (usize, io::Error)> {
        let mut at = 0;
        let failed = |file: &mut Self, at: usize, error| {
            let whole = lines[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            file.torn |= whole < at;
            (whole, error)
        };
        if self.torn {
            match self.file.write_all(b"\n") {
                Ok(()) => self.torn = false,
                Err(error) => return Err((0, error)),
            }
        }
        while at < lines.len() {
            match self.file.write(&lines[at..]) {
                Ok(0) => return Err(failed(self, at, io::ErrorKind::WriteZero.into())),
                Ok(more) => at += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(self, at, error)),
            }
        }
        Ok(())
    }

    fn try_write(&mut self, lines: &[u8]) -> Result<(), (usize, io::Error)> {
        if !self.is_in_place() {
            // If no new file can be created, the old one is better than none.
            if let Err(error) = self.reopen() {
                self.report(0, &error);
            }
        }
        let Err((written, _)) = self.append(lines) else { return Ok(()) };
        // A new file handle may work, for example if the file system was unmounted and mounted again.
        let torn = self.torn;
        let rest = match self.reopen() {
            Ok(()) => {
                self.torn = torn;
                self.append(&lines[written..])
            }
            Err(error) => Err((0, error)),
        };
        rest.map_err(|(more, error)| (written + more, error))
    }

    fn report(&mut self, lost: u64, error: &io::Error) {
        if self.reported.allows() {
            let path = self.path.display();
            match lost {
                0 => {
                    error!(%path, %error, "cannot create a new log file; still writing to the old one")
                }
                _ => error!(%path, %error, lost, "cannot write to a log file; lines are lost"),
            }
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// True if a file ends with an incomplete line.
fn ends_incomplete(path: &Path) -> io::Result<bool> {
    let length = fs::metadata(path).map(|file| if file.is_file() { file.len() } else { 0 })?;
    let Some(last) = length.checked_sub(1) else { return Ok(false) };
    let mut byte = [0];
    File::open(path)?.read_exact_at(&mut byte, last)?;
    Ok(byte != [b'\n'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_that_was_renamed_or_removed_is_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lines");
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        fs::write(&path, "before\n").unwrap();
        let mut file = AppendFile::open(&path, Counter::default()).unwrap();
        file.write_lines(b"one\n");
        fs::rename(&path, dir.path().join("lines.1")).unwrap();
        file.write_lines(b"two\nthree\n");
        assert_eq!((read("lines.1").as_str(), read("lines").as_str()), ("before\none\n", "two\nthree\n"));
        fs::remove_file(&path).unwrap();
        file.write_lines(b"four\n");
        assert_eq!(read("lines"), "four\n");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(file.lost.get(), 0);
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_and_the_next_ones_go_on() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lines");
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        let mut file = AppendFile::open(&path, Counter::default()).unwrap();
        assert_eq!((file.write_lines(b"one\ntwo\n"), file.lost.get()), (0, 2));
        fs::remove_file(&path).unwrap();
        file.write_lines(b"three\n");
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), file.lost.get()), ("three\n", 2));
    }

    #[test]
    fn while_it_cannot_be_made_anew_the_old_file_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, moved) = (dir.path().join("a"), dir.path().join("b"));
        fs::create_dir(&folder).unwrap();
        let mut file = AppendFile::open(&folder.join("lines"), Counter::default()).unwrap();
        fs::rename(&folder, &moved).unwrap();
        file.write_lines(b"one\n");
        assert_eq!((fs::read_to_string(moved.join("lines")).unwrap().as_str(), file.lost.get()), ("one\n", 0));
    }

    #[test]
    fn a_torn_line_is_ended_before_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lines");
        fs::write(&path, "par").unwrap();
        let mut file = AppendFile::open(&path, Counter::default()).unwrap();
        file.write_lines(b"whole\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "par\nwhole\n");
    }
}
