//! The table of contents of a tar file. No entry is ever written to a path of its own.

use crate::{
    platform::{FileExt as _, TEMP_VARIABLE},
    words::size,
};
use flate2::read::MultiGzDecoder;
use std::{
    cell::Cell,
    collections::HashMap,
    fs::File,
    io::{self, BufWriter, Read, Seek as _},
    ops::Range,
    path::Path,
};

/// Default for the largest size of a compressed archive after unpacking.
pub const UNPACKED_BYTES_MAX: u64 = 100 << 30;
const ENTRIES_MAX: usize = 1_000_000;
const NAME_BYTES_MAX: usize = 1_024;
/// Limit for the headers of one entry, with its long names and extended attributes. They are read into memory.
const HEADER_BYTES_MAX: usize = 1 << 20;
/// The largest window of `zstd --long`, which takes 2 GiB of memory.
const ZSTD_WINDOW_LOG_MAX: u32 = 31;
/// Longest chain of links.
const LINKS_MAX: usize = 8;
pub(super) const BLOCK: u64 = 512;

/// Places of the files in a tar file, by their names.
pub(super) type Spots = HashMap<String, Range<u64>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    pub(super) fn of(start: &[u8]) -> Self {
        match start {
            [0x1f, 0x8b, ..] => Self::Gzip,
            // The second is a frame to skip, with which pzstd begins.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            _ => Self::None,
        }
    }
}

/// A path without `.` and `..`. Fails if it leads out of the archive.
pub(super) fn inner_path(path: &str) -> io::Result<String> {
    let outside = || io::Error::other(format!("it names the path {path:.200?}, which is outside of it"));
    if path.len() > NAME_BYTES_MAX {
        return Err(io::Error::other(format!("it has a name of more than {NAME_BYTES_MAX} bytes")));
    }
    if path.starts_with('/') {
        return Err(outside());
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop().ok_or_else(outside)?,
            name => parts.push(name),
        }
    }
    Ok(parts.join("/"))
}

/// Opens a tar file. A compressed one is first unpacked into a temporary file without a name. Blocks.
pub(super) fn open(path: &Path, unpacked_max: u64) -> io::Result<(File, Spots)> {
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("expected a file or a folder; save the content of a pipe first"));
    }

    let mut file = File::open(path)?;
    let mut start = [0; 4];
    let length = file.read(&mut start)?;
    file.rewind()?;

    let file = match Compression::of(&start[..length]) {
        Compression::None => file,
        Compression::Gzip => unpack(MultiGzDecoder::new(file), unpacked_max)?,
        Compression::Zstd => {
            let mut decoder = zstd::Decoder::new(file)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            unpack(decoder, unpacked_max)?
        }
    };
    let spots = scan(&file)?;
    Ok((file, spots))
}

fn unpack(content: impl Read, bytes_max: u64) -> io::Result<File> {
    let no_room = |error| {
        io::Error::other(format!(
            "cannot unpack it in {}: {error}; set {TEMP_VARIABLE} to another folder",
            std::env::temp_dir().display()
        ))
    };
    let mut file = BufWriter::with_capacity(1 << 20, tempfile::tempfile().map_err(no_room)?);
    let length =
        io::copy(&mut content.take(bytes_max.saturating_add(1)), &mut file).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => no_room(error),
            _ => io::Error::other(format!("the file is cut off or damaged: {error}")),
        })?;
    if length > bytes_max {
        return Err(io::Error::other(format!(
            "it unpacks to more than {}; if that is expected, raise --max-unpacked-mib",
            size(bytes_max)
        )));
    }
    file.rewind().map_err(no_room)?;
    Ok(file.into_inner()?)
}

/// A file of which only `budget` more bytes can be read, however far it is skipped.
struct Headers<'a> {
    file: &'a File,
    budget: &'a Cell<usize>,
}

impl Read for Headers<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        self.budget.set(self.budget.get().checked_sub(length).ok_or(io::ErrorKind::FileTooLarge)?);
        Ok(length)
    }
}

impl io::Seek for Headers<'_> {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

fn unreadable(error: io::Error) -> io::Error {
    io::Error::other(match error.kind() {
        io::ErrorKind::FileTooLarge => "it has an entry whose name or attributes are larger than 1 MiB",
        _ => "the file is cut off, or is not a tar file; only gzip and zstd are unpacked",
    })
}

fn scan(file: &File) -> io::Result<Spots> {
    let length = file.metadata()?.len();
    let budget = Cell::new(HEADER_BYTES_MAX);
    let mut spots = Spots::new();
    let mut links = HashMap::new();
    for (number, entry) in tar::Archive::new(Headers { file, budget: &budget }).entries_with_seek()?.enumerate() {
        let entry = entry.map_err(unreadable)?;
        budget.set(HEADER_BYTES_MAX);
        let kind = entry.header().entry_type();
        if kind.is_pax_global_extensions() {
            continue;
        }
        let name = inner_path(&String::from_utf8_lossy(&entry.path_bytes()))?;
        let spot = entry.raw_file_position()..entry.raw_file_position().saturating_add(entry.size());
        if spot.end > length {
            return Err(io::Error::other("the file is cut off"));
        }
        if number >= ENTRIES_MAX {
            return Err(io::Error::other("it has more than a million entries"));
        }
        let target = String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
        if kind.is_file() {
            spots.insert(name, spot);
        } else if kind.is_symlink() && !target.starts_with('/') {
            // `docker save` stores a layer that occurs twice as a link.
            links.insert(name.clone(), inner_path(&format!("{name}/../{target}"))?);
        } else if kind.is_symlink() || kind.is_hard_link() {
            links.insert(name, inner_path(&target)?);
        }
    }
    // An empty block follows the last entry.
    let end = spots.values().map(|spot| spot.end.next_multiple_of(BLOCK)).max().unwrap_or(0);
    let mut last = [0; BLOCK as usize];
    if end + BLOCK > length
        || file.read_exact_at(&mut last, (length / BLOCK - 1) * BLOCK).map(|()| last != [0; BLOCK as usize])?
    {
        return Err(io::Error::other("the file is cut off"));
    }
    for (name, target) in &links {
        let mut chain = std::iter::successors(Some(target), |link| links.get(*link)).take(LINKS_MAX);
        if let Some(spot) = chain.find_map(|target| spots.get(target).cloned()) {
            spots.insert(name.clone(), spot);
        }
    }
    Ok(spots)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn a_long_name_is_refused_before_it_is_read() {
        const NAME_BYTES: u64 = 600 << 20;
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::GNULongName);
        header.set_size(NAME_BYTES);
        header.set_cksum();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(header.as_bytes()).unwrap();
        file.set_len(NAME_BYTES + 4 * BLOCK).unwrap();
        file.rewind().unwrap();

        assert!(scan(&file).unwrap_err().to_string().contains("larger than 1 MiB"));
        assert!(file.stream_position().unwrap() < 4 << 20);
    }
}
