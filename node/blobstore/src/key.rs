use flotilla_proto::{metadata::OLD_TREE, oci::Digest};
use std::{fmt, str::FromStr};

/// Longest key in bytes, so that a root prefix still fits into the 1,024 bytes of S3.
const LENGTH_MAX: usize = 512;

/// Key of an object, relative to the store's root: `<cluster-id>/<incarnation>/<hour>/<2 hex>/<session-id>-<boot-id>-<n>` for blob
/// data. Objects of the archive (`backup`) have other keys, see [`Key::archived`], and so have those of registry:2
/// ([`Key::old`]).
///
/// The segments contain only ASCII letters, digits, `-` and `_`, so a key is a valid path and S3 key without escaping.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(String);

/// The text is not a valid object key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an object key is <cluster-id>/<incarnation>/<hour>/<2 hex>/<session-id>-<boot-id>-<n>")]
pub struct KeyError;

impl Key {
    /// Common prefix of the keys of the archive.
    pub const ARCHIVE: &str = "backup/";
    /// Path in the old tree of the folder that stops the garbage collector of registry:2 (`adopt::guard`).
    pub const OLD_GUARD: &str = "repositories/0-flotilla-guard/";

    /// Creates the key of the `n`-th object that process `boot_id` writes in session `session_id`. `hour` is the replicated
    /// monotonic hour in which the session was opened. Fails if an ID is empty or contains an unsafe character.
    pub fn new(
        cluster_id: &str,
        incarnation: &str,
        hour: u64,
        session_id: &str,
        boot_id: &str,
        n: u64,
    ) -> Result<Self, KeyError> {
        if [cluster_id, incarnation, session_id, boot_id].iter().any(|id| !is_word(id)) {
            return Err(KeyError);
        }
        let name = format!("{session_id}-{boot_id}-{n}");
        // Spreads the objects of one hour over 256 folders and S3 partitions.
        let shard = crc32fast::hash(name.as_bytes()) & 0xff;
        format!("{cluster_id}/{incarnation}/{hour}/{shard:02x}/{name}").parse()
    }

    /// Key of an object of the archive: `backup/` and path segments. `parse` does not accept such keys.
    pub fn archived(text: &str) -> Result<Self, KeyError> {
        let is_path = text.strip_prefix(Self::ARCHIVE).is_some_and(|path| path.split('/').all(is_word));
        if is_path && text.len() <= LENGTH_MAX { Ok(Self(text.to_owned())) } else { Err(KeyError) }
    }

    /// Key of a file of registry:2, by its path in the old tree. `parse` accepts only those of blobs.
    pub fn old(path: &str) -> Result<Self, KeyError> {
        if path.split('/').any(|part| part == "..") { Err(KeyError) } else { Ok(Self(format!("{OLD_TREE}{path}"))) }
    }

    /// Key of the file in which registry:2 keeps a blob or a manifest.
    pub fn old_blob(digest: &Digest) -> Self {
        let hex = digest.hex().to_string();
        Self(format!("{OLD_TREE}blobs/{}/{}/{hex}/data", digest.algorithm(), &hex[..2]))
    }

    /// The digest whose [`Key::old_blob`] has this path in the old tree.
    pub fn old_digest(path: &str) -> Option<Digest> {
        let [_, algorithm, _, hex, _] = Vec::from_iter(path.split('/'))[..] else { return None };
        format!("{algorithm}:{hex}").parse().ok().filter(|digest| Self::old_blob(digest).0[OLD_TREE.len()..] == *path)
    }

    /// Key of any object that the store lists: blob data, a part of the archive, or a file of registry:2.
    pub(super) fn listed(text: &str) -> Option<Self> {
        text.parse()
            .or_else(|_| Self::archived(text))
            .or_else(|_| Self::old(text.strip_prefix(OLD_TREE).ok_or(KeyError)?))
            .ok()
    }

    /// Common prefix of all keys of a store.
    pub fn prefix(cluster_id: &str, incarnation: &str) -> String {
        format!("{cluster_id}/{incarnation}/")
    }

    /// Common prefix of the keys of all sessions that were opened in `hour`.
    pub fn hour_prefix(cluster_id: &str, incarnation: &str, hour: u64) -> String {
        format!("{cluster_id}/{incarnation}/{hour}/")
    }

    /// Hour in which the upload session of this object was opened; 0 for an object of the archive.
    pub fn hour(&self) -> u64 {
        self.0.split('/').nth(2).and_then(|hour| hour.parse().ok()).unwrap_or(0)
    }

    /// The key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// True if `text` is not empty and contains only safe characters.
fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}

impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        if let Some(path) = text.strip_prefix(OLD_TREE) {
            return Self::old_digest(path).map(|digest| Self::old_blob(&digest)).ok_or(KeyError);
        }
        let mut parts = text.split('/');
        let mut next = || parts.next().filter(|part| is_word(part)).ok_or(KeyError);
        let (_cluster_id, _incarnation, hour, shard, name) = (next()?, next()?, next()?, next()?, next()?);
        let number = |part: &str| part.bytes().all(|b| b.is_ascii_digit()) && part.parse::<u64>().is_ok();
        let is_shard = shard.len() == 2 && shard.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let mut ids = name.rsplitn(3, '-');
        let is_name = ids.next().is_some_and(number)
            && ids.next().is_some_and(|id| !id.is_empty())
            && ids.next().is_some_and(|id| !id.is_empty());
        if parts.next().is_some() || text.len() > LENGTH_MAX || !number(hour) || !is_shard || !is_name {
            return Err(KeyError);
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minted_key_parses_to_itself() {
        let key = Key::new("c1", "i-1", 42, "0198-aa", "boot_7", 3).unwrap();
        assert!(key.as_str().starts_with(&Key::hour_prefix("c1", "i-1", 42)));
        assert!(key.as_str().starts_with(&Key::prefix("c1", "i-1")));
        assert_eq!(key.hour(), 42);
        assert!(key.as_str().ends_with("/0198-aa-boot_7-3"));
        assert_eq!(key.to_string().parse::<Key>(), Ok(key));
    }

    #[test]
    fn a_key_of_the_archive_is_not_taken_for_blob_data() {
        let key = Key::archived("backup/c/i/log/1-2").unwrap();
        assert_eq!(key.as_str().parse::<Key>(), Err(KeyError));
        assert_eq!(Key::listed(key.as_str()), Some(key));
        for text in ["", "backup/", "backup/c//log", "backup/../flotilla", "c/i/1/00/s-b-1", "backup/c/i.tmp"] {
            assert_eq!(Key::archived(text), Err(KeyError), "{text:?}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        assert_eq!(Key::new("..", "i", 1, "s", "b", 1), Err(KeyError));
        assert_eq!(Key::new("c", "", 1, "s", "b", 1), Err(KeyError));
        assert_eq!(Key::new(&"c".repeat(600), "i", 1, "s", "b", 1), Err(KeyError));
        for text in [
            "",
            "/",
            "c/i/1/00/s-b",
            "c/i/1/00/s-b-x",
            "c/i/1/00/--1",
            "c/i/1/0g/s-b-1",
            "c/i/1/000/s-b-1",
            "c/i/x/00/s-b-1",
            "c/i/1/00/s-b-1/x",
            "/c/i/1/00/s-b-1",
            "c/../1/00/s-b-1",
            "c/i/1/00/../s-b-1",
            "c/i/1/00/s.-b-1",
            "c//1/00/s-b-1",
            "c/i/1/00/s-b-1\0",
            "c/i/1/00/s-b-99999999999999999999",
        ] {
            assert_eq!(text.parse::<Key>(), Err(KeyError), "{text:?}");
        }
    }
}
