//! Keeps the names of long lists in memory, so that a search need not read each of them from the state's file.
//!
//! A list is the keys of all repositories, or of one repository's tags, in one order. A long search packs its range of the list
//! into one buffer, which never changes. Instead, the writer notes in a journal each name that it adds or removes. A search takes
//! its candidates from the buffer and from the journal, and looks the latter up in its own view. So it misses no match and gets no
//! key that its view lacks, whether that view is older or newer than the buffer. Once the journal has dropped a change that a
//! search needs, the range is packed again.

mod packed;
#[cfg(test)]
mod tests;

use flotilla_metadata::state::{
    keys::Table,
    tables::{Tables, TablesError},
};
use packed::PackedKeys;
use parking_lot::Mutex;
use quick_cache::{Weighter, unsync::Cache};
use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
    sync::Arc,
};

/// Number of keys that each search reads from the file. Most end within them, and need no buffer.
const DIRECT_KEYS: usize = 500;
/// Number of changes in the journal. A push makes about four.
const JOURNAL_MAX: usize = 4_096;
/// Memory of all buffers, and of one, in bytes. The rest of a longer list is read from the file.
const BYTES_MAX: u64 = 32 << 20;
const LIST_BYTES_MAX: usize = if cfg!(test) { 32 << 10 } else { 16 << 20 };
const REPOSITORY_ID_BYTES: usize = 16;

/// Takes the next key, and returns false to end the search.
type Visit<'a> = dyn FnMut(&[u8]) -> bool + 'a;

/// The number of changes of names that a view contains, since the cache was created.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(u64);

/// The cache of one state. Installing a snapshot replaces it.
pub(super) struct NameCache {
    /// By the end of their range, which all pages of a list or of a folder in it share.
    lists: Mutex<Cache<Vec<u8>, CachedList, ListBytes>>,
    journal: Mutex<Journal>,
}

#[derive(Clone)]
struct CachedList {
    keys: Arc<PackedKeys>,
    /// Of the view from which they were read.
    version: Version,
}

#[derive(Clone)]
struct ListBytes;

impl Weighter<Vec<u8>, CachedList> for ListBytes {
    fn weight(&self, _end: &Vec<u8>, list: &CachedList) -> u64 {
        list.keys.memory() as u64
    }
}

/// The keys that were last added or removed, the oldest first.
#[derive(Default)]
struct Journal {
    keys: VecDeque<Vec<u8>>,
    /// Number of changes before these.
    dropped: u64,
}

/// The prefix that all keys in the list of this key have; `None` for a table that is not searched.
pub(super) fn list_prefix(key: &[u8]) -> Option<&[u8]> {
    let is_in = |table: Table| key.first() == Some(&(table as u8));
    if is_in(Table::Repository) || is_in(Table::RepositoryPushed) {
        key.get(..1)
    } else if is_in(Table::Tag) || is_in(Table::TagPushed) {
        key.get(..1 + REPOSITORY_ID_BYTES)
    } else {
        None
    }
}

impl NameCache {
    pub(super) fn new() -> Self {
        let lists = Mutex::new(Cache::with_weighter(BYTES_MAX, ListBytes));
        Self { lists, journal: Mutex::default() }
    }

    /// Records that a key is added or removed, before any view has this change. Returns the version of the views that have it.
    pub(super) fn record(&self, key: &[u8]) -> Version {
        let mut journal = self.journal.lock();
        if journal.keys.len() == JOURNAL_MAX {
            journal.keys.pop_front();
            journal.dropped += 1;
        }
        journal.keys.push_back(key.to_vec());
        Version(journal.dropped + journal.keys.len() as u64)
    }

    /// The keys in a range that may differ between views from this version on; `None` if that is no longer known.
    fn changed_since(&self, version: Version, range: &Range<&[u8]>) -> Option<BTreeSet<Vec<u8>>> {
        let journal = self.journal.lock();
        let older = usize::try_from(version.0.checked_sub(journal.dropped)?).ok()?;
        Some(journal.keys.iter().skip(older).filter(|key| range.contains(&key.as_slice())).cloned().collect())
    }
}

/// A search for a text in one view.
pub(super) struct Search<'a> {
    pub(super) cache: &'a NameCache,
    pub(super) view: &'a dyn Tables,
    /// Of `view`.
    pub(super) version: Version,
    pub(super) text: &'a str,
}

impl Search<'_> {
    /// Implements [`Tables::search_keys`]. The range must lie within one list.
    pub(super) fn run(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), TablesError> {
        let Some(prefix) = list_prefix(start).filter(|_| !self.text.is_empty()) else {
            return self.view.keys(start, end, visit);
        };
        let Some(next) = self.visit_first_keys(start, end, visit)? else { return Ok(()) };

        let (packed, changed) = self.packed_list(prefix, start..end)?;
        let wants_more = self.visit_packed(&packed, changed, next.as_slice()..end, visit)?;

        // The file has the keys that neither of the two steps has reached.
        match packed.first_left_out() {
            Some(left_out) if wants_more => self.view.keys(left_out.max(&next), end, visit),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the key at which the search must go on, unless it has ended.
    fn visit_first_keys(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<Option<Vec<u8>>, TablesError> {
        let mut visited: usize = 0;
        let mut next: Option<Vec<u8>> = None;
        self.view.keys(start, end, &mut |key| {
            if visited == DIRECT_KEYS {
                next = Some(key.to_vec());
                return false;
            }
            visited += 1;
            visit(key)
        })?;
        Ok(next)
    }

    /// A buffer for a range, and the keys about which it may differ from the view: those that changed since the older of the two.
    fn packed_list(
        &self,
        prefix: &[u8],
        range: Range<&[u8]>,
    ) -> Result<(Arc<PackedKeys>, BTreeSet<Vec<u8>>), TablesError> {
        let cached = self.cache.lists.lock().get(range.end).cloned();
        if let Some(list) = cached
            && list.keys.start() <= range.start
            && let Some(changed) = self.cache.changed_since(list.version.min(self.version), &range)
        {
            return Ok((list.keys, changed));
        }

        let keys = Arc::new(PackedKeys::read(self.view, prefix, &range, LIST_BYTES_MAX)?);
        self.cache.lists.lock().insert(range.end.to_vec(), CachedList { keys: keys.clone(), version: self.version });
        Ok((keys, BTreeSet::new()))
    }

    /// Merges the matches of the buffer with the changed keys, in order. Returns false if `visit` has ended the search.
    fn visit_packed(
        &self,
        packed: &PackedKeys,
        changed: BTreeSet<Vec<u8>>,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<bool, TablesError> {
        let packed_part = range.start..packed.first_left_out().unwrap_or(range.end);
        let is_in_packed_part = |key: &Vec<u8>| packed_part.contains(&key.as_slice());
        let mut matches = packed.matches_from(range.start, self.text).peekable();

        for changed_key in changed.into_iter().filter(is_in_packed_part) {
            while let Some(key) = matches.next_if(|key| *key < changed_key) {
                if !visit(&key) {
                    return Ok(false);
                }
            }

            // Drops the buffer's copy of this key: only the view knows if it exists.
            matches.next_if_eq(&changed_key);
            let has_text = packed::find(&changed_key, self.text).is_some();
            if has_text && self.view.get(&changed_key)?.is_some() && !visit(&changed_key) {
                return Ok(false);
            }
        }
        Ok(matches.all(|key| visit(&key)))
    }
}
