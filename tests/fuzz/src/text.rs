//! Text files: each encoding with a byte order mark gives the same text, and a terminal obeys nothing that is shown.

use crate::text::{decode, decode_file, pem, visible};

/// Decodes the input as a file.
pub fn check(data: &[u8]) {
    let text = decode(data);
    assert!(!text.contains(['\r', '\u{feff}']), "{text:?}");
    assert!(!visible(&text).contains(char::is_control), "{text:?}");
    assert_eq!(pem(&pem(data)), pem(data));

    let Ok(strict) = decode_file(data) else { return };
    assert_eq!(strict, text);

    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let little_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    let big_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));
    for saved in [text.as_bytes(), marked.as_bytes(), &little_endian, &big_endian] {
        assert_eq!(decode_file(saved).ok().as_ref(), Some(&text), "{saved:?}");
    }
}
