use super::{Shared, blocking, failed};
use crate::{
    ByteStream, Error, Key,
    buffers::{PIECE, read_at},
};
use bytes::Bytes;
use flotilla_base::limits::SMALL_PIECE;
use futures_util::{StreamExt, stream};
use rustix::{fs::Advice, io::Errno};
use std::{fs::File, io, num::NonZeroU64, ops::Range, sync::Arc};

/// Ranges up to this length are read in one piece by the task that opens the file.
const SMALL: u64 = 64 * 1024;
/// For ranges longer than this, the kernel is advised to read further ahead.
const LONG: u64 = 1024 * 1024;

/// Reads a range piece by piece, as the consumer polls the stream. Bytes in the page cache are read directly, which takes a few
/// microseconds. Only reads that need the disk run on the blocking pool.
struct FileReader {
    shared: Arc<Shared>,
    key: Key,
    file: Arc<File>,
    rest: Range<u64>,
}

/// Opens the object and reads the first piece, in one task on the blocking pool.
pub(super) async fn read(shared: Arc<Shared>, key: Key, range: Range<u64>) -> Result<ByteStream, Error> {
    if range.is_empty() {
        return Ok(stream::empty().boxed());
    }
    let wanted = range.end - range.start;
    let (opening, opening_key, start) = (shared.clone(), key.clone(), range.start);
    // Allocated here, because the allocator would retain memory that a pool thread allocated and this thread frees.
    // The first piece of a longer range is small, because its download may still have to wait for memory.
    let memory = vec![0; if wanted <= SMALL { usize::try_from(wanted).unwrap_or_default() } else { SMALL_PIECE }];
    let (file, bytes) = blocking(move || {
        let path = opening.path(&opening_key);
        let file = opening.afresh(&path, |path| File::open(path)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => opening.missing(&opening_key),
            _ => failed(&path, error),
        })?;
        if wanted > LONG {
            // Only a hint: the read works without it.
            rustix::fs::fadvise(&file, start, NonZeroU64::new(wanted), Advice::Sequential).unwrap_or_default();
        }
        let first = small(&file, start, memory);
        Ok((file, first.map_err(|error| failed(&path, error))?))
    })
    .await?;
    shared.metrics.read.inc_by(bytes.len() as u64);
    if bytes.is_empty() || bytes.len() as u64 == wanted {
        return Ok(stream::iter((!bytes.is_empty()).then_some(Ok(bytes))).boxed());
    }
    let rest = range.start + bytes.len() as u64..range.end;
    let reader = FileReader { shared, key, file: Arc::new(file), rest };
    let first = stream::iter([Ok(bytes)]);
    Ok(first.chain(stream::unfold(reader, FileReader::next)).fuse().boxed())
}

impl FileReader {
    /// The next piece; `None` at the end of the range or of the file.
    async fn next(mut self) -> Option<(Result<Bytes, Error>, Self)> {
        let length = (self.rest.end - self.rest.start).min(PIECE as u64);
        if length == 0 {
            return None;
        }
        let mut piece = self.shared.pieces.piece(length);
        match piece.read_cached(&self.file, self.rest.start) {
            Ok(()) => {}
            Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::INTR) => {
                let (file, start) = (self.file.clone(), self.rest.start);
                let (shared, key) = (self.shared.clone(), self.key.clone());
                let read = move || piece.read(&file, start).map_err(|error| failed(&shared.path(&key), error));
                match blocking(read).await {
                    Ok(read) => piece = read,
                    Err(error) => return Some((Err(error), self)),
                }
            }
            Err(error) => {
                let error = failed(&self.shared.path(&self.key), error.into());
                return Some((Err(error), self));
            }
        }
        let bytes = piece.into_bytes();
        if bytes.is_empty() {
            return None;
        }
        self.rest.start += bytes.len() as u64;
        self.shared.metrics.read.inc_by(bytes.len() as u64);
        Some((Ok(bytes), self))
    }
}

/// Fills `out` with the bytes at `start`; fewer only at the end of the file.
fn small(file: &File, start: u64, mut out: Vec<u8>) -> io::Result<Bytes> {
    let filled = read_at(&mut out, file, start)?;
    out.truncate(filled);
    Ok(out.into())
}
