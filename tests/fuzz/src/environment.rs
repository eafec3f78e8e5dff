//! The environment file for systemd: what is written is read back unchanged, and no error shows a value.

use crate::{client_environment::for_systemd, text::decode_file};

const SECRET: &str = "hush-hush";

/// Reads the input as a file. Each `%` in it stands for a secret.
pub fn check(data: &[u8]) {
    let Ok(text) = decode_file(data) else { return };
    match for_systemd(&text.replace('%', SECRET)) {
        Ok(written) => {
            let again = for_systemd(&written).unwrap_or_else(|error| panic!("{written:?}: {error}"));
            assert_eq!(again, written);
        }
        Err(error) => assert!(!error.to_string().contains(SECRET), "{error}"),
    }
}
