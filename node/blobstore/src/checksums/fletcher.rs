//! The block checksum of blobs that were pushed below feature level 4. It misses some changes of two bits, but stored sums must stay readable.

use super::SUM;

/// Number of words that are summed in parallel by SIMD instructions.
const LANES: usize = 8;
const ROW: usize = LANES * 8;

/// Incremental checksum: the sums of the words, the sums of those sums after each row (they detect a changed order), and the
/// length.
#[derive(Default)]
pub(super) struct Fletcher {
    words: [u64; LANES],
    sums: [u64; LANES],
    length: u64,
    /// The bytes after the last complete row.
    begun: Vec<u8>,
}

impl Fletcher {
    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        self.length += bytes.len() as u64;
        if !self.begun.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(ROW - self.begun.len()));
            self.begun.extend_from_slice(part);
            bytes = rest;
            if self.begun.len() == ROW {
                let mut row = std::mem::take(&mut self.begun);
                self.add(&row);
                row.clear();
                self.begun = row;
            }
        }
        let (rows, rest) = bytes.split_at(bytes.len() - bytes.len() % ROW);
        self.add(rows);
        self.begun.extend_from_slice(rest);
    }

    /// Adds complete rows. The compiler vectorizes this loop with indices, but not with iterators, which are twenty times slower.
    fn add(&mut self, rows: &[u8]) {
        let (mut words, mut sums) = (self.words, self.sums);
        for row in rows.as_chunks::<ROW>().0 {
            let row = row.as_chunks::<8>().0;
            for lane in 0..LANES {
                words[lane] = words[lane].wrapping_add(u64::from_le_bytes(row[lane]));
                sums[lane] = sums[lane].wrapping_add(words[lane]);
            }
        }
        (self.words, self.sums) = (words, sums);
    }

    pub(super) fn finish(mut self) -> [u8; SUM] {
        let mut last = std::mem::take(&mut self.begun);
        last.resize(last.len().next_multiple_of(ROW), 0);
        self.add(&last);
        let mut folded = crc32fast::Hasher::new();
        for number in self.words.iter().chain(&self.sums).chain([&self.length]) {
            folded.update(&number.to_le_bytes());
        }
        folded.finalize().to_be_bytes()
    }
}
