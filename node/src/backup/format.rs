//! Objects of the archive: their names and their content.
//!
//! All are under `backup/<cluster id>/<incarnation>/`. Their names contain everything that must be known before they are read, and
//! sort by index:
//!
//! - `log/<folder>/<last>-<first>-<term>-<time>-<sha256>-<random>`: the log entries `first..=last`. `term` is that of the entry
//!   before them, `time` the latest one of their proposals, and `folder` is `last` divided by 10,000.
//! - `snapshot/<index>-<term>-<mono>-<time>-<random>/<number>-<part|last>-<sha256>-<random>`: a part of the state after entry
//!   `index`. The snapshot only counts if its part `last` exists, which is written after all others.
//!
//! Small objects under `parent/`, `continues/` and `replaced/` link archives (`lineage`); `call/` and `answer/` are those of
//! `fencing::call`, `leader/` and `proof/` those of `degraded`, and `drill/` those of `last_drill`. In a second store,
//! `unneeded/<mono>-<sha256>-<random>` lists objects that may be deleted later (`second_store::expiry`).
//!
//! The content of the others is a line with the version, then protobuf messages, each preceded by its length: `cluster.Entry` as in
//! the log, `cluster.SnapshotChunk` as sent to other nodes, or `metadata.DeletesDone`. Secrets are overwritten with zeros.
//! A name is never written twice, so its last field is random.

use bytes::Bytes;
use flotilla_blobstore::{Key, KeyError, Listed};
use flotilla_proto::oci::{Algorithm, Digest, Hasher};
use prost::Message;

/// First line of each object.
const VERSION: &[u8] = b"flotilla archive 1\n";
/// Start of the first line in every version.
const ANY_VERSION: &[u8] = b"flotilla archive ";
/// Size in bytes at which an object is complete.
pub(crate) const OBJECT_BYTES: usize = 2 << 20;
/// Size in bytes of the pieces of a new object. Each can be freed as soon as it is written.
const PIECE_BYTES: usize = 256 << 10;
/// Number of log indexes for each folder. A directory store reads whole folders.
const FOLDER_INDEXES: u64 = 10_000;

/// Cluster and incarnation that an archive belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Incarnation of the cluster's blob store.
    pub incarnation: String,
}

impl Place {
    /// Prefix of all objects of this archive.
    pub(crate) fn prefix(&self) -> String {
        format!("{}{}/{}/", Key::ARCHIVE, self.cluster_id, self.incarnation)
    }

    /// Place of an object of any archive.
    pub(crate) fn of(key: &str) -> Option<Self> {
        let mut parts = key.strip_prefix(Key::ARCHIVE)?.split('/').map(str::to_owned);
        Some(Self { cluster_id: parts.next()?, incarnation: parts.next()? })
    }

    /// Prefix of the objects with log entries.
    pub(crate) fn logs(&self) -> String {
        format!("{}log/", self.prefix())
    }

    /// Prefix of the snapshots.
    pub(crate) fn snapshots(&self) -> String {
        format!("{}snapshot/", self.prefix())
    }

    /// Prefix of the notes about unneeded objects.
    pub(crate) fn notes(&self) -> String {
        format!("{}unneeded/", self.prefix())
    }

    /// Key of a new note, written at the replicated time `mono_ms`.
    pub(crate) fn record_key(&self, mono_ms: u64, sha256: &str) -> Result<Key, KeyError> {
        Key::archived(&format!("{}{mono_ms:020}-{sha256}-{}", self.notes(), random()))
    }

    /// The replicated time in the key of a note.
    pub(crate) fn record_mono(key: &str) -> Option<u64> {
        key.rsplit('/').next()?.split('-').next()?.parse().ok()
    }

    /// Text that sorts after all objects whose last entry is `index` or an earlier one, and before all others.
    pub(crate) fn logs_after(&self, index: u64) -> String {
        // The character after the index is `-` in names, which sorts before the dot.
        format!("{}{:016}/{index:020}.", self.logs(), index / FOLDER_INDEXES)
    }
}

/// Name of an object with log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogName {
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry.
    pub last: u64,
    /// Term of the entry before the first one; 0 if it is unknown.
    pub term_before: u64,
    /// Latest time of a proposal in the entries, in Unix milliseconds; 0 if there is none.
    pub wall_ms: u64,
}

impl LogName {
    /// Key of a new object.
    pub(crate) fn key(&self, place: &Place, sha256: &str) -> Result<Key, KeyError> {
        let Self { first, last, term_before, wall_ms } = self;
        let (logs, folder, random) = (place.logs(), last / FOLDER_INDEXES, random());
        let name = format!("{last:020}-{first:020}-{term_before}-{wall_ms}-{sha256}-{random}");
        Key::archived(&format!("{logs}{folder:016}/{name}"))
    }

    /// Parses the key of an object under [`Place::logs`].
    pub(crate) fn parse(key: &str) -> Option<Self> {
        let [last, first, term_before, wall_ms] = numbers(key.rsplit('/').next()?)?;
        (first <= last && last < u64::MAX).then_some(Self { first, last, term_before, wall_ms })
    }
}

/// Name of a snapshot: the folder of its parts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotName {
    /// Index of the last entry that the state contains.
    pub index: u64,
    /// Term of this entry.
    pub term: u64,
    /// Replicated time of the state in milliseconds.
    pub mono_ms: u64,
    /// Wall time of the state in Unix milliseconds.
    pub wall_ms: u64,
    /// Tells snapshots of the same state apart.
    pub random: String,
}

impl SnapshotName {
    /// Name of a new snapshot.
    pub(crate) fn new(index: u64, term: u64, mono_ms: u64, wall_ms: u64) -> Self {
        Self { index, term, mono_ms, wall_ms, random: random() }
    }

    /// Key of a new object for part `number`.
    pub(crate) fn key(&self, place: &Place, number: u32, is_last: bool, sha256: &str) -> Result<Key, KeyError> {
        let Self { index, term, mono_ms, wall_ms, random: id } = self;
        let folder = format!("{}{index:020}-{term}-{mono_ms}-{wall_ms}-{id}", place.snapshots());
        let (kind, random) = (if is_last { "last" } else { "part" }, random());
        Key::archived(&format!("{folder}/{number:06}-{kind}-{sha256}-{random}"))
    }

    /// Parses the key of an object under [`Place::snapshots`]: the snapshot, the number of the part, and true for the last part.
    pub(crate) fn parse(key: &str) -> Option<(Self, u32, bool)> {
        let mut path = key.rsplit('/');
        let (part, folder) = (path.next()?, path.next()?);
        let [index, term, mono_ms, wall_ms] = numbers(folder)?;
        let random = folder.rsplit('-').next()?.to_owned();
        let mut fields = part.split('-');
        let number = fields.next()?.parse().ok()?;
        Some((Self { index, term, mono_ms, wall_ms, random }, number, fields.next()? == "last"))
    }
}

/// The first four fields of a name.
fn numbers(name: &str) -> Option<[u64; 4]> {
    let mut fields = name.split('-').map(|field| field.parse::<u64>().ok());
    let mut next = || fields.next().flatten();
    Some([next()?, next()?, next()?, next()?])
}

fn random() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// An object of the archive, as listed by the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    /// Its key.
    pub key: Key,
    /// Length in bytes.
    pub length: u64,
}

impl Object {
    /// `None` if this version writes no such keys.
    pub(crate) fn new(listed: &Listed) -> Option<Self> {
        Some(Self { key: Key::archived(&listed.key).ok()?, length: listed.length })
    }
}

/// Content of a new object, collected in pieces.
pub(crate) struct Content {
    pieces: Vec<Bytes>,
    open: Vec<u8>,
    sum: Hasher,
    /// Length so far, in bytes.
    pub length: usize,
}

impl Default for Content {
    fn default() -> Self {
        Self { pieces: Vec::new(), open: VERSION.to_vec(), sum: Hasher::new(Algorithm::Sha256), length: VERSION.len() }
    }
}

impl Content {
    /// Appends a message.
    pub(crate) fn push(&mut self, message: &impl Message) {
        let message = message.encode_length_delimited_to_vec();
        self.length += message.len();
        self.open.extend_from_slice(&message);
        if self.open.len() >= PIECE_BYTES {
            self.close_piece();
        }
    }

    /// The bytes in order, and their SHA-256.
    pub(crate) fn finish(mut self) -> (Vec<Bytes>, String) {
        self.close_piece();
        (self.pieces, self.sum.finish().hex())
    }

    fn close_piece(&mut self) {
        self.sum.update(&self.open);
        self.pieces.push(std::mem::take(&mut self.open).into());
    }
}

/// Reason why the content of an object cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unusable {
    /// It differs from what was written.
    #[error("it is damaged")]
    Damaged,
    /// A newer version has written it.
    #[error("it was written by a newer version of Flotilla")]
    Newer,
}

/// Encoded messages of an object. They share its memory. The name of the object contains the checksum of `content`.
pub(crate) fn messages(key: &Key, content: &Bytes) -> Result<Vec<Bytes>, Unusable> {
    let sum = key.as_str().rsplit('-').nth(1);
    if sum != Some(Digest::of(Algorithm::Sha256, content).hex().as_str()) {
        return Err(Unusable::Damaged);
    }
    if !content.starts_with(VERSION) {
        return Err(if content.starts_with(ANY_VERSION) { Unusable::Newer } else { Unusable::Damaged });
    }
    let (mut rest, mut messages) = (content.slice(VERSION.len()..), Vec::new());
    while !rest.is_empty() {
        let length = prost::decode_length_delimiter(&mut rest).map_err(|_| Unusable::Damaged)?;
        if length > rest.len() {
            return Err(Unusable::Damaged);
        }
        messages.push(rest.split_to(length));
    }
    Ok(messages)
}
