//! Sorted keys in one buffer, which can be searched for a text without a step for each key.

use flotilla_metadata::state::tables::{Tables, TablesError};
use memchr::memchr2_iter;
use std::ops::Range;

/// The keys in a range, or the first ones of them. All have the same prefix.
#[derive(Default)]
pub(super) struct PackedKeys {
    start: Vec<u8>,
    prefix: Vec<u8>,
    /// The keys without their prefix, one after the other.
    suffixes: Vec<u8>,
    /// The place of each key in `suffixes`.
    places: Vec<Range<u32>>,
    first_left_out: Option<Vec<u8>>,
}

impl PackedKeys {
    /// Reads keys until they take `bytes_max`, which must fit into a `u32`.
    pub(super) fn read(
        view: &dyn Tables,
        prefix: &[u8],
        range: &Range<&[u8]>,
        bytes_max: usize,
    ) -> Result<Self, TablesError> {
        let mut packed = Self { start: range.start.to_vec(), prefix: prefix.to_vec(), ..Self::default() };
        view.keys(range.start, range.end, &mut |key| {
            let Some(suffix) = key.strip_prefix(prefix) else { return false };
            if packed.memory() >= bytes_max {
                packed.first_left_out = Some(key.to_vec());
                return false;
            }

            let start = packed.suffixes.len() as u32;
            packed.suffixes.extend_from_slice(suffix);
            packed.places.push(start..packed.suffixes.len() as u32);
            true
        })?;

        packed.suffixes.shrink_to_fit();
        packed.places.shrink_to_fit();
        Ok(packed)
    }

    /// In bytes.
    pub(super) fn memory(&self) -> usize {
        self.suffixes.len() + size_of_val(self.places.as_slice())
    }

    /// The first key for which there was no room.
    pub(super) fn first_left_out(&self) -> Option<&[u8]> {
        self.first_left_out.as_deref()
    }

    /// The start of the range that was read.
    pub(super) fn start(&self) -> &[u8] {
        &self.start
    }

    /// The keys from `first` on that contain `text` after the prefix, in order. A match across two keys also yields the first of
    /// them, so the caller must check each.
    pub(super) fn matches_from<'a>(&'a self, first: &[u8], text: &'a str) -> impl Iterator<Item = Vec<u8>> + use<'a> {
        let skipped = self.places.partition_point(|place| self.key_at(place).as_slice() < first);
        let mut places = &self.places[skipped..];

        std::iter::from_fn(move || {
            let start = places.first()?.start as usize;
            let end = places.last()?.end as usize;
            let offset = start + find(&self.suffixes[start..end], text)?;

            let index = places.partition_point(|place| place.end as usize <= offset);
            let key = self.key_at(&places[index]);
            places = &places[index + 1..];
            Some(key)
        })
    }

    fn key_at(&self, place: &Range<u32>) -> Vec<u8> {
        [self.prefix.as_slice(), &self.suffixes[place.start as usize..place.end as usize]].concat()
    }
}

/// The first offset of `text` in any letter case; `None` for an empty text.
pub(super) fn find(bytes: &[u8], text: &str) -> Option<usize> {
    let text = text.as_bytes();
    let first = text.first()?;
    let is_at = |offset: &usize| bytes[*offset..].get(..text.len()).is_some_and(|part| part.eq_ignore_ascii_case(text));
    memchr2_iter(first.to_ascii_lowercase(), first.to_ascii_uppercase(), bytes).find(is_at)
}
