//! Direct I/O for large objects, which bypasses the page cache. The bytes must reach the disk before the client gets its
//! response anyway. Copying them into the cache first would cost memory bandwidth and evict objects that are being pulled.
//!
//! Direct I/O needs aligned buffers. Their number is limited and they are reused; an object that gets none is written through
//! the cache.

use crate::buffers::{ALIGNMENT, Buffer, TransferPool};
use rustix::fs::OFlags;
use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
};

/// Bytes per write.
pub(super) const BUFFER: usize = 1 << 20;
/// Alignment of offsets, lengths and memory that all disks accept.
const BLOCK: usize = ALIGNMENT;
/// Maximum number of objects written this way at the same time.
const OBJECTS_MAX: usize = 16;

/// Buffer pool of one store.
pub(super) fn pool() -> TransferPool {
    TransferPool::new(OBJECTS_MAX, BUFFER)
}

/// Writes the filled part at offset `at`, and returns its length. The offset is aligned if all previous buffers were full.
pub(super) fn write(buffer: &Buffer, file: &File, at: u64) -> io::Result<u64> {
    let bytes = buffer.filled();
    let (blocks, tail) = bytes.split_at(bytes.len() - bytes.len() % BLOCK);
    match file.write_all_at(blocks, at) {
        // The file system accepts direct I/O, but requires another alignment.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            through_cache(file)?;
            file.write_all_at(blocks, at)?;
        }
        done => done?,
    }
    if !tail.is_empty() {
        through_cache(file)?;
        file.write_all_at(tail, at + blocks.len() as u64)?;
    }
    Ok(bytes.len() as u64)
}

/// Creates a file for direct I/O, or for normal I/O if the file system does not support it.
pub(super) fn create(path: &Path) -> io::Result<File> {
    let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
    match OpenOptions::new().write(true).create_new(true).custom_flags(flags).open(path) {
        // Linux creates the file before it rejects the flag, so the file may exist now.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            OpenOptions::new().write(true).create(true).truncate(true).open(path)
        }
        done => done,
    }
}

fn through_cache(file: &File) -> io::Result<()> {
    let flags = rustix::fs::fcntl_getfl(file)?;
    Ok(rustix::fs::fcntl_setfl(file, flags - OFlags::DIRECT)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_length_is_written_as_it_is() {
        let folder = tempfile::tempdir().expect("folder");
        let pool = pool();
        for length in [1, BLOCK - 1, BLOCK, BLOCK + 1, BUFFER - 1, BUFFER, BUFFER + 1, 3 * BUFFER + 77] {
            let bytes: Vec<u8> = (0..length).map(|at| u8::try_from(at % 251).expect("small")).collect();
            let path = folder.path().join(length.to_string());
            let file = create(&path).expect("created");
            let reservation = pool.reserve().expect("free");
            let (mut rest, mut at) = (&bytes[..], 0);
            while !rest.is_empty() {
                let mut buffer = reservation.buffer();
                let filled = buffer.fill(rest);
                rest = &rest[filled..];
                at += write(&buffer, &file, at).expect("written");
            }
            assert!(std::fs::read(&path).expect("read") == bytes, "{length}");
        }
    }
}
