//! Iteration over tables of any size with little memory.

use super::super::keys::{self, Table, key, prefix_end};
use super::super::records::decode;
use super::super::tables::{Tables, TablesError};
use prost::Message;

/// Number of pairs read at a time; smaller for tables with large values.
fn page(table: Table) -> usize {
    match table {
        Table::ManifestBody | Table::TrashBody => 8,
        Table::Manifest | Table::Trash => 100,
        _ => 1_000,
    }
}

/// Calls `take` for every pair whose key starts with the table and `fields`, in ascending order. `take` gets the rest of the
/// key.
pub(super) fn each_pair(
    tables: &dyn Tables,
    table: Table,
    fields: &[&[u8]],
    mut take: impl FnMut(&[u8], Vec<u8>) -> Result<(), TablesError>,
) -> Result<(), TablesError> {
    let prefix = key(table, fields);
    let end = prefix_end(&prefix);
    let mut start = prefix.clone();
    loop {
        let pairs = tables.scan(&start, &end, page(table))?;
        let Some((last, _)) = pairs.last() else { return Ok(()) };
        start = keys::after(last.clone());
        for (entry, value) in pairs {
            take(&entry[prefix.len()..], value)?;
        }
    }
}

/// Like [`each_pair`], with decoded records.
pub(super) fn each<M: Message + Default>(
    tables: &dyn Tables,
    table: Table,
    fields: &[&[u8]],
    mut take: impl FnMut(&[u8], M) -> Result<(), TablesError>,
) -> Result<(), TablesError> {
    each_pair(tables, table, fields, |entry, value| take(entry, decode(&key(table, &[entry]), value)?))
}

/// Number of pairs whose keys start with the table and `fields`.
pub(super) fn count(tables: &dyn Tables, table: Table, fields: &[&[u8]]) -> Result<u64, TablesError> {
    let mut count = 0;
    each_pair(tables, table, fields, |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Counts occurrences of digests. It stores only the first bytes of each digest, which are enough to tell digests apart, in a
/// sorted list instead of a tree.
#[derive(Clone, Default)]
pub(super) struct Tally(Vec<[u8; Tally::BYTES]>);

impl Tally {
    const BYTES: usize = 17;

    fn short(digest: &[u8]) -> [u8; Self::BYTES] {
        let mut short = [0; Self::BYTES];
        let length = digest.len().min(Self::BYTES);
        short[..length].copy_from_slice(&digest[..length]);
        short
    }

    /// Adds one occurrence.
    pub(super) fn add(&mut self, digest: &[u8]) {
        self.0.push(Self::short(digest));
    }

    /// Sorts the digests, so that they can be looked up.
    pub(super) fn counts(mut self) -> Counts {
        self.0.sort_unstable();
        Counts { met: self.0, at: 0, passed: false }
    }
}

/// A finished [`Tally`]. Digests must be looked up in ascending order.
pub(super) struct Counts {
    met: Vec<[u8; Tally::BYTES]>,
    at: usize,
    passed: bool,
}

impl Counts {
    /// Number of occurrences of a digest.
    pub(super) fn of(&mut self, digest: &[u8]) -> u64 {
        let asked = Tally::short(digest);
        let before = self.met[self.at..].partition_point(|met| *met < asked);
        let same = self.met[self.at + before..].partition_point(|met| *met == asked);
        self.passed |= before > 0;
        self.at += before + same;
        same as u64
    }

    /// True if the tally contains digests that were not looked up.
    pub(super) fn has_others(&self) -> bool {
        self.passed || self.at < self.met.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_counted_and_others_are_noticed() {
        let tally = || {
            let mut tally = Tally::default();
            [b"bb".as_slice(), b"dd", b"bb", b"ee"].into_iter().for_each(|digest| tally.add(digest));
            tally.counts()
        };
        let asked = |counts: &mut Counts, digests: &[&[u8]]| digests.iter().map(|it| counts.of(it)).collect::<Vec<_>>();
        let mut counts = tally();
        assert_eq!(asked(&mut counts, &[b"aa", b"bb", b"cc", b"dd"]), [0, 2, 0, 1]);
        assert!(counts.has_others());
        assert_eq!((counts.of(b"ee"), counts.has_others()), (1, false));
        let mut counts = tally();
        assert_eq!(asked(&mut counts, &[b"dd", b"ee"]), [1, 1]);
        assert!(counts.has_others());
    }
}
