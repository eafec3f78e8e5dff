//! Limits of a YAML text. The parser takes quadratic time for nested brackets, and copies what an alias names.

use std::cell::Cell;

/// Deepest nesting of sections and lists.
pub(super) const DEPTH_MAX: usize = 64;
/// Longest path of a key in bytes.
const PATH_BYTES_MAX: usize = 1_024;
/// Largest size of all values, with each alias replaced by its value, in bytes.
const EXPANDED_BYTES_MAX: usize = 16 << 20;
/// Size that each value counts for, in addition to its text.
const VALUE_BYTES: usize = 64;

/// Size of the values that were read so far.
#[derive(Default)]
pub(super) struct Size(Cell<usize>);

impl Size {
    /// Counts a value at this path and depth.
    pub(super) fn add_value(&self, path: &str, depth: usize) -> Result<(), String> {
        match () {
            () if depth > DEPTH_MAX => Err(too_deep()),
            () if path.len() > PATH_BYTES_MAX => Err(format!("a key is longer than {PATH_BYTES_MAX} bytes")),
            () => self.add_text(VALUE_BYTES),
        }
    }

    /// Counts the text of a value.
    pub(super) fn add_text(&self, bytes: usize) -> Result<(), String> {
        self.0.set(self.0.get() + bytes);
        if self.0.get() > EXPANDED_BYTES_MAX {
            return Err(format!(
                "there are too many values: with their aliases, the limit is {} MiB",
                EXPANDED_BYTES_MAX >> 20
            ));
        }
        Ok(())
    }
}

fn too_deep() -> String {
    format!("sections and lists are nested more than {DEPTH_MAX} levels deep")
}

/// Fails if far too many brackets are open at once. The parser reads the whole text before it reports anything, so this comes
/// first. Only a parser knows for sure which brackets are in quotes or comments, so they are counted with and without those.
pub(super) fn check_brackets(text: &str) -> Result<(), String> {
    let (mut all, mut outside, mut until, mut before) = (0_usize, 0_usize, None, b'\n');
    for byte in text.bytes() {
        let step = isize::from(b"[{".contains(&byte)) - isize::from(b"]}".contains(&byte));
        all = all.saturating_add_signed(step);
        match (until, byte) {
            (Some(end), _) => until = until.filter(|_| byte != end || end == b'"' && before == b'\\'),
            (None, b'"' | b'\'') if b"[{,: \n".contains(&before) => until = Some(byte),
            (None, b'#') if before.is_ascii_whitespace() => until = Some(b'\n'),
            (None, _) => outside = outside.saturating_add_signed(step),
        }
        if all.max(outside) > 4 * DEPTH_MAX {
            return Err(too_deep());
        }
        before = byte;
    }
    Ok(())
}
