//! Decides which blocks stay: a segmented LRU, with the rule of LIRS for its protected part.
//!
//! A new block is on probation, and only such blocks are evicted. A block becomes protected if it is read twice while the oldest
//! protected one is not read at all. So a new release replaces one that nobody pulls, but a scan does not, even if it is repeated.
//! Evicted blocks are remembered for a while, so this also holds for a release that is larger than the room for probation.
//!
//! Caches that count frequencies would defend an old release, which was pulled far more often than the new one.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    ops::Range,
};

/// Protected blocks leave this fraction of the capacity to the others.
const PROBATION_DIVISOR: u64 = 4;
/// Evicted blocks are remembered up to this multiple of the capacity, or up to this number if that is more. The second read of a
/// forgotten block counts as its first, so no part of an image beyond both limits is ever protected.
const REMEMBERED_FACTOR: u64 = 2;
const REMEMBERED_BLOCKS: usize = 1 << 15;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rank {
    Protected,
    Probation,
    Evicted,
}

struct Entry<V> {
    /// `None` after its eviction.
    value: Option<V>,
    size: u64,
    rank: Rank,
    /// Time of its last offer, which is its place in the queue of its rank.
    offered: u64,
    /// Time of its last read, and the offset at which that ended.
    read: u64,
    read_to: u64,
}

/// Methods return what they evict, so that the caller can drop it outside of its lock.
pub(super) struct Ranking<K, V> {
    capacity: u64,
    /// Counts the offers.
    clock: u64,
    entries: HashMap<K, Entry<V>>,
    /// By rank: the keys in the order of their offers, and the sum of their sizes.
    queues: [BTreeMap<u64, K>; 3],
    sizes: [u64; 3],
}

impl<K: Copy + Eq + Hash, V> Ranking<K, V> {
    pub(super) fn new(capacity: u64) -> Self {
        Self { capacity, clock: 0, entries: HashMap::new(), queues: Default::default(), sizes: [0; 3] }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.size_of(Rank::Protected) + self.size_of(Rank::Probation)
    }

    /// Adds a block, or notes a `read` of it. A read that only continues the last one does not count as a second.
    pub(super) fn offer(&mut self, key: K, size: u64, value: V, read: Option<Range<u64>>) -> Vec<V> {
        let mut entry = self.renew(key, size, value);
        if let Some(read) = read {
            if read.start < entry.read_to && self.deserves_protection(&entry) {
                entry.rank = Rank::Protected;
            }
            entry.read = self.clock;
            entry.read_to = read.end;
        }
        self.put(key, entry);
        self.trim()
    }

    /// Adds a block of the last run. It is protected, because it may have been before.
    pub(super) fn restore(&mut self, key: K, size: u64, value: V) -> Vec<V> {
        let entry = self.renew(key, size, value);
        self.put(key, Entry { rank: Rank::Protected, ..entry });
        self.trim()
    }

    pub(super) fn remove(&mut self, key: K) -> Option<V> {
        self.take(key)?.value
    }

    pub(super) fn resize(&mut self, capacity: u64) -> Vec<V> {
        self.capacity = capacity;
        self.trim()
    }

    fn renew(&mut self, key: K, size: u64, value: V) -> Entry<V> {
        self.clock += 1;
        let new = Entry { value: Some(value), size, rank: Rank::Probation, offered: self.clock, read: 0, read_to: 0 };
        match self.take(key) {
            Some(Entry { rank: Rank::Evicted, read, read_to, .. }) => Entry { read, read_to, ..new },
            Some(Entry { rank, read, read_to, .. }) => Entry { rank, read, read_to, ..new },
            None => new,
        }
    }

    fn deserves_protection(&self, entry: &Entry<V>) -> bool {
        let oldest = self.queues[Rank::Protected as usize].keys().next();
        self.size_of(Rank::Protected) + entry.size <= self.protected_max()
            || oldest.is_some_and(|oldest| entry.read > *oldest)
    }

    fn protected_max(&self) -> u64 {
        self.capacity - self.capacity / PROBATION_DIVISOR
    }

    fn trim(&mut self) -> Vec<V> {
        while self.size_of(Rank::Protected) > self.protected_max()
            && let Some((key, entry)) = self.take_oldest(Rank::Protected)
        {
            self.put(key, Entry { rank: Rank::Probation, ..entry });
        }
        let mut evicted = Vec::new();
        while self.bytes() > self.capacity
            && let Some((key, mut entry)) = self.take_oldest(Rank::Probation)
        {
            evicted.extend(entry.value.take());
            // Pushes that nobody pulls must not displace the memory of pulls.
            if entry.read_to > 0 {
                self.put(key, Entry { rank: Rank::Evicted, ..entry });
            }
        }
        while self.size_of(Rank::Evicted) / REMEMBERED_FACTOR > self.capacity
            && self.queues[Rank::Evicted as usize].len() > REMEMBERED_BLOCKS
        {
            self.take_oldest(Rank::Evicted);
        }
        evicted
    }

    fn size_of(&self, rank: Rank) -> u64 {
        self.sizes[rank as usize]
    }

    fn put(&mut self, key: K, entry: Entry<V>) {
        self.queues[entry.rank as usize].insert(entry.offered, key);
        self.sizes[entry.rank as usize] += entry.size;
        self.entries.insert(key, entry);
    }

    fn take(&mut self, key: K) -> Option<Entry<V>> {
        let entry = self.entries.remove(&key)?;
        self.queues[entry.rank as usize].remove(&entry.offered);
        self.sizes[entry.rank as usize] -= entry.size;
        Some(entry)
    }

    fn take_oldest(&mut self, rank: Rank) -> Option<(K, Entry<V>)> {
        let key = *self.queues[rank as usize].values().next()?;
        Some((key, self.take(key)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads these blocks, and returns the number of misses.
    fn pull(ranking: &mut Ranking<u64, ()>, blocks: Range<u64>) -> usize {
        let misses = |block: &u64| {
            let is_missing = ranking.entries.get(block).is_none_or(|entry| entry.value.is_none());
            if is_missing {
                ranking.offer(*block, 1, (), None);
            }
            ranking.offer(*block, 1, (), Some(0..10));
            assert!(ranking.bytes() <= 100 && ranking.entries.len() <= 100 + REMEMBERED_BLOCKS);
            is_missing
        };
        blocks.filter(misses).count()
    }

    #[test]
    fn each_release_that_fits_is_kept_after_its_second_pull() {
        for size in [10, 30, 60, 75, 90, 100] {
            let mut ranking = Ranking::new(100);
            for release in 0..12 {
                let misses = [(); 6].map(|()| pull(&mut ranking, release * size..(release + 1) * size));
                assert_eq!(misses[2..], [0; 4], "release {release} of {size} blocks: {misses:?}");
            }
        }
    }

    #[test]
    fn scans_and_pushes_leave_what_is_still_pulled() {
        let mut ranking = Ranking::new(100);
        pull(&mut ranking, 0..70);
        for night in 1..5 {
            assert_eq!(pull(&mut ranking, 0..70), 0);
            pull(&mut ranking, 100..250);
            for block in night * 1_000..night * 1_000 + 40 {
                for read in [None, Some(0..5), Some(5..10)] {
                    ranking.offer(block, 1, (), read);
                }
            }
        }
    }

    #[test]
    fn a_part_of_an_image_that_is_too_large_is_kept() {
        let mut ranking = Ranking::new(100);
        pull(&mut ranking, 100_000..200_000);

        // Each image meets a cache that is full of the one before.
        for size in [150, 500, 5_000] {
            let hits = [(); 4].map(|()| size - pull(&mut ranking, size..2 * size) as u64);
            assert_eq!(hits[2..], [75, 75], "{size} blocks");
        }
    }
}
