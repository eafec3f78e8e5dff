//! The orders that have no index. Each page sorts its whole list, so a long one is shown by name.

use super::{Error, Selection, selection::Page};
use flotilla_metadata::query::Listed;
use flotilla_proto::browse::Order;

/// Longest list that is sorted.
const SORTED_MAX: usize = 10_000;
/// The first byte of the cursors of each order. No name begins with it.
pub(super) const MARKS: [(Order, u8); 3] = [(Order::Version, 0xfc), (Order::Size, 0xfd), (Order::Pulled, 0xfe)];

impl Selection {
    /// The page in one of these orders; `None` for another order, or a list that is too long. `first` lists names up to a limit, and
    /// `number` returns the size or the last pull of one.
    pub(super) fn sorted_page(
        &self,
        order: Order,
        bytes: &dyn Fn(usize) -> usize,
        first: impl FnOnce(usize) -> Result<Vec<Listed>, Error>,
        mut number: impl FnMut(&str) -> Result<u64, Error>,
    ) -> Result<Option<Page>, Error> {
        let Some((_, mark)) = MARKS.into_iter().find(|(marked, _)| *marked == order) else { return Ok(None) };
        let mut all = first(SORTED_MAX + 1)?;
        if all.len() > SORTED_MAX {
            return if self.cursor.is_empty() {
                Ok(None)
            } else {
                Err(Error::Invalid("the list has become too long for this order"))
            };
        }
        for Listed { name, cursor } in &mut all {
            let key = if order == Order::Version { version_key(name) } else { (!number(name)?).to_be_bytes().into() };
            *cursor = [&[mark], key.as_slice(), name.as_bytes()].concat();
        }
        all.sort_unstable_by(|one, other| one.cursor.cmp(&other.cursor));
        let list = |after: &[u8], limit| {
            Ok(Vec::from_iter(all.iter().filter(|item| *item.cursor > *after).take(limit).cloned()).into())
        };
        self.page(bytes, &list).map(Some)
    }
}

/// Bytes that sort like versions: numbers by their value, and `1.0-rc1` before `1.0`.
fn version_key(name: &str) -> Vec<u8> {
    const DASH: u8 = 1;
    const END: u8 = 2;
    let name =
        name.strip_prefix('v').filter(|rest| rest.starts_with(|next: char| next.is_ascii_digit())).unwrap_or(name);
    let mut key = Vec::new();
    for run in name.as_bytes().chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            let digits = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
            key.extend([b'0', u8::try_from(digits.len()).unwrap_or(u8::MAX)]);
            key.extend(digits);
        } else {
            key.push(if run[0] == b'-' { DASH } else { run[0] });
        }
    }
    key.push(END);
    key
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_count_by_their_value() {
        let tags = [
            "0.9",
            "1.2",
            "1.2.0-rc2",
            "1.2.0-rc10",
            "1.2.0",
            "v1.03.0",
            "1.10.0",
            "99999999999999999999999",
            "latest",
            "pr-9",
            "pr-10",
        ];
        assert!(tags.is_sorted_by_key(|tag| super::version_key(tag)));
    }
}
