//! Prepares a file in the page cache before it is opened: loads it, or recovers it from a failed `fsync`.
//!
//! Linux reports a failed write only once, and keeps its pages in the cache, marked as clean. A restarted process reads them as if
//! they were durable, and no later sync writes them. The hole shows only after the next reboot, when acknowledged data follows it.
//!
//! Each start compares the newest log file with the disk, and rewrites the missing blocks. After an unclean exit it
//! does the same for the state file, which costs one more sequential read.

use rustix::fs::{Advice, fadvise};
use std::{
    fs::File,
    io::{self, BufReader},
    num::NonZeroU64,
    os::unix::fs::FileExt as _,
    path::Path,
};

/// Bytes that are compared at a time. The kernel evicts only whole folios, so this is a multiple of their largest size.
const CHUNK: usize = 4 << 20;
/// Unit in which differences are rewritten.
const BLOCK: usize = 4096;

/// Reads the file sequentially. On a network disk, that is many times faster than a request for each page.
pub(super) fn preload(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;

    // The reader of the file reports an unreadable part, if that holds anything of value.
    _ = io::copy(&mut BufReader::with_capacity(CHUNK, file), &mut io::sink());
    Ok(())
}

/// Makes everything that can be read from the file durable: compares the cache with the disk, and rewrites the blocks that differ.
///
/// This reads the whole file. Unlike a copy, it needs no free space, and writes nothing if the disk is up to date. Only evicting
/// the cache would not do: ext4 can fail all reads of a lost block until it is written again.
pub(super) fn persist(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;

    // Dirty pages cannot be evicted. The error may be an old one; the comparison finds whatever it has lost.
    if let Err(error) = file.sync_data() {
        tracing::warn!(path = %path.display(), %error, "a write to this file has failed");
    }

    let length = file.metadata()?.len();
    let mut rewritten_bytes = 0;
    for offset in (0..length).step_by(CHUNK) {
        let size = usize::try_from(length - offset).map_or(CHUNK, |rest| rest.min(CHUNK));
        // An unreadable chunk is not cached. If it holds anything of value, the reader of the file reports that.
        let Some(cached) = read(&file, offset, size) else { continue };

        fadvise(&file, offset, NonZeroU64::new(CHUNK as u64), Advice::DontNeed)?;
        rewritten_bytes += rewrite_differences(&file, offset, &cached)?;
    }

    if rewritten_bytes > 0 {
        file.sync_data()?;
        tracing::warn!(path = %path.display(), bytes = rewritten_bytes, "rewrote data that had not reached the disk");
    }
    Ok(())
}

/// Writes the blocks of `expected` that the file does not have at `offset`. Returns their size in bytes.
fn rewrite_differences(file: &File, offset: u64, expected: &[u8]) -> io::Result<usize> {
    let is_on_disk = |offset, bytes: &[u8]| read(file, offset, bytes.len()).is_some_and(|found| found == bytes);
    if is_on_disk(offset, expected) {
        return Ok(0);
    }

    let mut rewritten_bytes = 0;
    for (block, offset) in expected.chunks(BLOCK).zip((offset..).step_by(BLOCK)) {
        if !is_on_disk(offset, block) {
            file.write_all_at(block, offset)?;
            rewritten_bytes += block.len();
        }
    }
    Ok(rewritten_bytes)
}

/// `None` if the range cannot be read.
fn read(file: &File, offset: u64, size: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; size];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocks_that_differ_are_rewritten() {
        let file = tempfile::tempfile().unwrap();
        let offset = CHUNK as u64;
        let expected = vec![7; 3 * BLOCK + 100];
        file.write_all_at(&expected, offset).unwrap();
        assert_eq!(rewrite_differences(&file, offset, &expected).unwrap(), 0);

        // The second block has other bytes, and the last one cannot be read.
        file.write_all_at(&[0], offset + BLOCK as u64).unwrap();
        file.set_len(offset + 3 * BLOCK as u64).unwrap();
        assert_eq!(rewrite_differences(&file, offset, &expected).unwrap(), BLOCK + 100);
        assert_eq!(read(&file, offset, expected.len()), Some(expected));
    }
}
