//! The wanted part of a list, and its place in the whole.

use super::{Error, sorted::MARKS};
use flotilla_metadata::{View, query::Listed};
use flotilla_proto::browse::{Order, Place};

/// Bytes that names may take in a page, with all their repetitions.
const NAME_BYTES_MAX: usize = 32_000;
/// Number of items that are counted for the place of a page.
const COUNTED_MAX: usize = 10_000;

/// The wanted part of a list.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// Only names that contain this text.
    pub text: String,
    /// Order of repositories and tags. It is by name until the cluster has an index by time.
    pub order: Order,
    /// Decoded `next` of the page before; empty for the first page.
    pub cursor: Vec<u8>,
    /// Largest number of items, at least 1.
    pub limit: usize,
    /// True if the tags of cosign are left out where their image shows them.
    pub folds: bool,
    /// True for the web page: the list is counted, and `text` also matches in another case, and digests.
    pub is_page: bool,
}

/// Some items of a list.
pub(super) struct Part {
    pub(super) items: Vec<Listed>,
    /// Cursor at which the list continues, if the search for items has reached a limit of its own.
    pub(super) stop: Option<Vec<u8>>,
}

impl From<Vec<Listed>> for Part {
    fn from(items: Vec<Listed>) -> Self {
        Self { items, stop: None }
    }
}

/// Returns the items after a cursor, at least up to a limit.
pub(super) type List<'a> = dyn Fn(&[u8], usize) -> Result<Part, Error> + 'a;

/// A page of a list.
pub(super) struct Page {
    pub(super) names: Vec<String>,
    pub(super) next: Option<String>,
    pub(super) place: Option<Place>,
}

impl Selection {
    /// The order that is possible. A list continues as it began: cursors by time begin with 0xff.
    pub(super) fn order(&self, view: &View) -> Result<Order, Error> {
        Ok(match self.cursor.first() {
            Some(0xff) => Order::Pushed,
            Some(first) => MARKS.iter().find(|(_, mark)| mark == first).map_or(Order::Name, |(order, _)| *order),
            None if self.order != Order::Pushed || view.has_push_order()? => self.order,
            None => Order::Name,
        })
    }

    /// True if the name contains the text. Faster than `str::contains`, which calls `memcmp` at every position of a short name.
    pub(super) fn matches(&self, name: &str) -> bool {
        let text = self.text.as_bytes();
        let is_text = |part: &[u8]| match self.is_page {
            true => part.eq_ignore_ascii_case(text),
            false => part[0] == text[0] && part == text,
        };
        text.is_empty() || name.as_bytes().windows(text.len()).any(is_text)
    }

    /// Reads the page. Long names make it shorter: `bytes` is the size in a page of a name of some length.
    pub(super) fn page(&self, bytes: &dyn Fn(usize) -> usize, list: &List<'_>) -> Result<Page, Error> {
        let Part { mut items, stop } = list(&self.cursor, self.limit + 1)?;
        let count = self.fitting(items.iter(), bytes);
        let next = if items.len() > count { items[..count].last().map(|last| last.cursor.clone()) } else { stop };
        items.truncate(count);
        let place = match self.is_page {
            true if self.cursor.is_empty() && next.is_none() => Some(Place { total: count, ..Place::default() }),
            true => self.place(items.first(), list(&[], COUNTED_MAX + 1)?, bytes),
            false => None,
        };
        Ok(Page { names: items.into_iter().map(|item| item.name).collect(), next: next.map(hex::encode), place })
    }

    /// Place of the page that begins with `first`; `None` if it is beyond the counted items.
    fn place(&self, first: Option<&Listed>, all: Part, bytes: &dyn Fn(usize) -> usize) -> Option<Place> {
        let (total, more) = (all.items.len().min(COUNTED_MAX), all.items.len() > COUNTED_MAX || all.stop.is_some());
        let before = match first {
            Some(first) => all.items[..total].iter().position(|item| item.cursor == first.cursor)?,
            None if more => return None,
            None => total,
        };
        let earlier = &all.items[..before - self.fitting(all.items[..before].iter().rev(), bytes)];
        let previous = earlier.last().map(|last| hex::encode(&last.cursor)).unwrap_or_default();
        Some(Place { before, total, more, previous: (before > 0).then_some(previous) })
    }

    /// Number of these items that one page takes.
    fn fitting<'a>(&self, items: impl Iterator<Item = &'a Listed>, bytes: &dyn Fn(usize) -> usize) -> usize {
        let sums = items.take(self.limit).scan(0, |sum, item| {
            *sum += bytes(item.name.len());
            (*sum <= NAME_BYTES_MAX).then_some(())
        });
        sums.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// First name, length and place of a page of the numbers below `length`, and the cursor after it.
    fn page(length: u16, name_bytes: usize, cursor: &str) -> (u16, usize, Option<Place>, Option<String>) {
        let (text, cursor) = (String::new(), hex::decode(cursor).unwrap());
        let selection = Selection { text, order: Order::Name, cursor, limit: 100, folds: true, is_page: true };
        let page = selection.page(&|_| name_bytes, &|after, limit| {
            let all = (0..length).map(|n| Listed { name: n.to_string(), cursor: n.to_be_bytes().into() });
            Ok(all.filter(|item| *item.cursor > *after).take(limit).collect::<Vec<_>>().into())
        });
        let Page { names, next, place } = page.unwrap();
        (names[0].parse().unwrap(), names.len(), place, next)
    }

    #[test]
    fn pages_know_their_place_and_the_way_back() {
        for (name_bytes, length) in [(1, 100), (1_000, 32)] {
            let (mut cursors, mut next) = (Vec::new(), Some(String::new()));
            while let Some(cursor) = next {
                let (first, count, place, after) = page(308, name_bytes, &cursor);
                let (before, previous) = (cursors.len() * length, cursors.last().cloned());
                assert_eq!((usize::from(first), count), (before, length.min(308 - before)));
                assert_eq!(place, Some(Place { before, total: 308, more: false, previous }));
                cursors.push(cursor);
                next = after;
            }
            assert_eq!(cursors.len(), 308_usize.div_ceil(length));
        }
        assert_eq!(page(20_000, 1, "").2, Some(Place { total: COUNTED_MAX, more: true, ..Place::default() }));
        assert!(matches!(page(20_000, 1, "4000"), (0x4001, 100, None, Some(_))));
    }
}
