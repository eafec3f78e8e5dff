//! Repairs the end of the log, where a crash may have left an incomplete record. Only such a record is removed. If a valid record
//! follows, the damage was not caused by an incomplete write, and the damaged entries may have been acknowledged.

use super::record::Types;
use crate::storage::{
    dir::{if_exists, make_dir, sync_dir},
    page_cache,
};
use raft_log::{
    RaftLogRecord,
    codeq::{Decode as _, OffsetReader},
};
use std::{
    fs::{self, File},
    io::{self, BufReader, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

/// Makes the end of the log in `dir` durable, and removes an incomplete record from it. Other damage is an error of kind
/// `InvalidData` that names the file and the position, and the file is not changed.
pub(super) fn cut(dir: &Path) -> io::Result<()> {
    // A new file stays empty until the one before it is on disk. So if it is empty, the one before it may end anywhere.
    for path in files(dir)?.iter().rev() {
        // The last process may have ended with a failed sync. A log file is small enough to check that at every start.
        page_cache::persist(path)?;
        cut_file(path)?;
        if fs::metadata(path)?.len() > 0 {
            break;
        }
    }
    Ok(())
}

fn cut_file(path: &Path) -> io::Result<()> {
    let mut file = File::options().read(true).write(true).open(path)?;
    let length = file.metadata()?.len();
    let Some((good, reason)) = first_damage(&file, length) else { return Ok(()) };
    file.seek(SeekFrom::Start(good))?;
    let mut rest = Vec::new();
    file.read_to_end(&mut rest)?;
    if let Some(at) = next_record::<Types>(&rest) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "{} is damaged at byte {good} ({reason}), but has valid records from byte {}",
                path.display(),
                good + at as u64
            ),
        ));
    }
    file.set_len(good)?;
    file.sync_all()?;
    tracing::warn!(path = %path.display(), at = good, bytes = length - good, reason, "removed an incomplete last log record");
    Ok(())
}

/// The log files in `dir`, oldest first.
pub(crate) fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for item in fs::read_dir(dir)? {
        files.extend([item?.path()].into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "wal")));
    }
    files.sort();
    Ok(files)
}

/// The part of the log that is lost if it is truncated where its damage begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The damaged file.
    pub path: PathBuf,
    /// Offset of the first record that cannot be read.
    pub at: u64,
    /// Bytes from there to the end of the log.
    pub bytes: u64,
}

/// Finds damage in the log files in `dir`. With `keep`, removes everything from the first damage on. The files that this changes
/// are in this new folder then, as they were.
pub fn loss(dir: &Path, keep: Option<&Path>) -> io::Result<Option<Loss>> {
    let files = if_exists(files(dir))?.unwrap_or_default();
    for (number, path) in files.iter().enumerate() {
        let file = File::options().read(true).write(true).open(path)?;
        let Some((at, _)) = first_damage(&file, file.metadata()?.len()) else { continue };
        let mut bytes = file.metadata()?.len() - at;
        for later in &files[number + 1..] {
            bytes += later.metadata()?.len();
        }
        if let Some(keep) = keep {
            let kept = |file: &Path| keep.join(file.file_name().unwrap_or_default());
            make_dir(keep)?;
            fs::copy(path, kept(path))?;
            File::open(kept(path))?.sync_all()?;
            // From the end, so that the log has no gap after a crash.
            files[number + 1..].iter().rev().try_for_each(|later| fs::rename(later, kept(later)))?;
            [keep, keep.parent().unwrap_or(keep), dir].into_iter().try_for_each(sync_dir)?;
            file.set_len(at)?;
            file.sync_all()?;
        }
        return Ok(Some(Loss { path: path.clone(), at, bytes }));
    }
    Ok(None)
}

/// Offset of the first record that cannot be read, and the reason.
fn first_damage(file: &File, length: u64) -> Option<(u64, String)> {
    let mut reader = OffsetReader::new(BufReader::with_capacity(1 << 20, file));
    loop {
        let begin = reader.offset() as u64;
        if begin == length {
            return None;
        }
        if let Err(error) = RaftLogRecord::<Types>::decode(&mut reader) {
            return Some((begin, error.to_string()));
        }
    }
}

/// Offset of the first valid record after the damaged one with which `bytes` begin.
pub(crate) fn next_record<T: raft_log::Types>(bytes: &[u8]) -> Option<usize> {
    (1..bytes.len()).find(|at| is_record::<T>(&bytes[*at..]))
}

/// True if `bytes` begin with a valid record. Records have checksums, so other data does not pass for one.
fn is_record<T: raft_log::Types>(mut bytes: &[u8]) -> bool {
    // A record begins with its kind, a small number as a big-endian u32. This check avoids decoding at almost every offset.
    bytes.starts_with(&[0, 0, 0]) && RaftLogRecord::<T>::decode(&mut bytes).is_ok()
}
