//! Text that people have written: files in the encodings of their editors, and names that are shown on a terminal.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::Encoding;
use std::{
    borrow::Cow,
    fmt::Write as _,
    fs::File,
    io::{self, Read},
    path::Path,
};

/// Largest configuration file, and largest file with keys, certificates or a password, in bytes.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

const MARK: char = '\u{feff}';

/// Reads a text file of at most `limit` bytes, and decodes it with [`decode_file`].
///
/// # Errors
/// If the file cannot be read, is larger, or is no text.
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    decode_file(&read_bytes(path, limit)?)
}

/// Reads a file of at most `limit` bytes.
///
/// # Errors
/// If the file cannot be read, or is larger.
pub fn read_bytes(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    read_limited(File::open(path)?, limit)
}

/// Reads at most `limit` bytes of text from standard input.
///
/// # Errors
/// As for [`read`].
pub fn read_stdin(limit: u64) -> io::Result<String> {
    decode_file(&read_limited(io::stdin(), limit)?)
}

fn read_limited(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > limit {
        true => Err(io::Error::other(format!("the file is too large: the limit is {} MiB", limit >> 20))),
        false => Ok(bytes),
    }
}

/// Decodes text as a browser does: by its byte order mark, or else as UTF-8 or the legacy encoding that fits best. Each line break
/// becomes `\n`, and the marks of joined files are removed.
pub fn decode(bytes: &[u8]) -> String {
    decode_lossily(bytes).0
}

/// Decodes a file that must be text as a whole.
///
/// # Errors
/// If some of its bytes are no text in that encoding.
pub fn decode_file(bytes: &[u8]) -> io::Result<String> {
    let (text, has_errors) = decode_lossily(bytes);
    if has_errors || text.contains('\0') {
        let reason = "the text mixes encodings, or is UTF-16 without a byte order mark: save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(text)
}

/// Also returns true if it has replaced invalid bytes.
fn decode_lossily(bytes: &[u8]) -> (String, bool) {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(bytes, true);
    // A Western domain makes Windows-1252 the answer unless the text clearly has another script.
    let encoding: &Encoding = detector.guess(Some(b"de"), Utf8Detection::Allow);
    let (text, _, has_errors) = encoding.decode(bytes);
    (text.replace("\r\n", "\n").replace('\r', "\n").replace(MARK, ""), has_errors)
}

/// Decodes and tidies a PEM file. Parsers silently skip a block whose first line is indented, or follows the end of another block
/// without a line break, as in joined files.
pub fn pem(bytes: &[u8]) -> Vec<u8> {
    let text = decode(bytes).replace("----------BEGIN ", "-----\n-----BEGIN ");
    text.lines().flat_map(|line| [line.trim(), "\n"]).collect::<String>().into_bytes()
}

/// Escapes the characters that a terminal would obey: control characters, line breaks, and changes of the writing direction. The
/// escapes are those of JSON, so a line of JSON keeps its meaning.
pub fn visible(text: &str) -> Cow<'_, str> {
    let is_obeyed = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !text.contains(is_obeyed) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        match c {
            '\n' => shown.push_str("\\n"),
            '\r' => shown.push_str("\\r"),
            '\t' => shown.push_str("\\t"),
            // Writing to a string cannot fail.
            c if is_obeyed(c) => _ = write!(shown, "\\u{:04x}", u32::from(c)),
            c => shown.push(c),
        }
    }
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes].map(|bytes| text.encode_utf16().flat_map(bytes).collect())
    }

    #[test]
    fn every_way_to_save_a_text_gives_the_same_text() {
        let text = "a: 1\n# Jörg’s… ありがとうございました\n\nb";
        for ends in ["\n", "\r\n", "\r"] {
            let saved = text.replace('\n', ends);
            let marked = format!("{MARK}{saved}");
            let [little, big] = utf16(&marked);
            for bytes in [saved.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(decode_file(bytes).unwrap(), text);
            }
        }
        assert_eq!(decode(format!("{MARK}ö\r\n{MARK}ä\n").as_bytes()), "ö\nä\n", "joined files");
    }

    #[test]
    fn western_names_and_passwords_are_read_as_windows_saves_them() {
        assert_eq!(decode(b"# J\xf6rg\x92s\x85 5 \x80"), "# Jörg’s… 5 €");
        let words =
            "Jörg Müller Straße François Ångström Søren Ægir Þór Guðrún Muñoz João città naïve £100 §1 päß ÖÄÜ é";
        for word in words.split(' ').chain([words]) {
            for text in [word.to_owned(), format!("{word}:$2y$04$KCS4BpyY8w6O\n"), format!("1;{word};x7{word}9\n")] {
                let latin_1: Vec<u8> = text.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
                assert_eq!(decode(&latin_1), text);
            }
        }
    }

    #[test]
    fn a_file_that_mixes_encodings_gets_a_message_with_the_cause() {
        let [appended, unmarked] = utf16("appended by PowerShell\r\n");
        for bytes in [[&b"a: 1\n"[..], &appended].concat(), unmarked, b"\xef\xbb\xbfa: J\xf6rg\n".to_vec()] {
            assert!(decode_file(&bytes).unwrap_err().to_string().contains("save it as UTF-8"));
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert!(read(Path::new("/dev/zero"), 1 << 20).unwrap_err().to_string().contains("the limit is 1 MiB"));
    }

    #[test]
    fn escaped_text_means_the_same_in_json() {
        let text = "é\x1b[2K\n\r\t\x7f\u{9b}\u{202e}\u{2028}";
        assert_eq!(visible(text), r"é\u001b[2K\n\r\t\u007f\u009b\u202e\u2028");
        let json = serde_json::to_string(text).unwrap();
        assert_eq!(serde_json::from_str::<String>(&visible(&json)).unwrap(), text);
    }
}
