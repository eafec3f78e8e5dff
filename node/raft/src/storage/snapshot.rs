//! Transfers whole states between nodes. The sender reads one view and sends it as frames with checksums ([`SnapshotView`]). The
//! receiver writes them to a new file ([`Staging`]), which openraft then installs. Frames contain raw pairs in key order, so a
//! frame's bytes, the footer's SHA-256 and the state hash are the same on every node and version.

mod receive;
mod secrets;
mod send;

pub use receive::{Staged, Staging};
pub use send::{Chunks, SnapshotView};

use crate::types::{Malformed, TypeConfig};
use flotilla_metadata::layers::{ALL_KEYS, Layer};
use flotilla_proto::oci::{Algorithm, Hasher};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use std::io;

/// Version of the stream. Streams of other versions are refused.
pub const FORMAT: u32 = 2;
/// Largest uncompressed size of a frame in bytes, unless a single pair is larger. Requests may wait for a core while a frame is read.
const FRAME_BYTES_MAX: usize = 64 << 10;
/// Largest uncompressed size of a received frame in bytes. No pair comes near it.
const FRAME_BYTES_LIMIT: usize = 32 << 20;

/// A snapshot, as used by openraft.
pub type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;
/// Last entry and membership that a snapshot contains.
pub type SnapshotMeta = SnapshotMetaOf<TypeConfig>;

/// Data of a snapshot: either this node's, to send, or a peer's, to install.
pub enum SnapshotData {
    /// A durable state of this node.
    View(Box<SnapshotView>),
    /// A complete, durable file from a peer.
    Staged(Box<Staged>),
}

/// Reason why a received snapshot was refused. Its data is deleted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A frame, or the whole snapshot, does not match its checksum, size or order.
    #[error("damaged snapshot: {0}")]
    Damaged(&'static str),
    /// The sender's version uses a different format.
    #[error("snapshot format {0} is not known to this version")]
    Format(u32),
    /// It belongs to another cluster.
    #[error("the snapshot belongs to cluster {0:?}")]
    Cluster(String),
    /// Another snapshot is being received or installed.
    #[error("another snapshot is being received")]
    Busy,
    /// A message has a missing or invalid field.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The local disk failed.
    #[error("snapshot could not be written")]
    Io(#[from] io::Error),
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            error => Self::new(io::ErrorKind::InvalidData, error),
        }
    }
}

/// Appends a pair in the format of frames and hashes: u32 key length, key, u32 value length, value; big-endian.
fn push_pair(raw: &mut Vec<u8>, key: &[u8], value: &[u8]) -> io::Result<()> {
    for part in [key, value] {
        let length = u32::try_from(part.len()).map_err(io::Error::other)?;
        raw.extend_from_slice(&length.to_be_bytes());
        raw.extend_from_slice(part);
    }
    Ok(())
}

/// SHA-256 over all pairs of a state, whose values have their checksums.
pub(super) fn hash_pairs(state: &dyn Layer) -> io::Result<[u8; 32]> {
    let mut digest = Hasher::new(Algorithm::Sha256);
    let mut raw: Vec<u8> = Vec::new();
    let mut result: io::Result<()> = Ok(());
    let mut add = |key: &[u8], value: &[u8]| {
        raw.clear();
        result = push_pair(&mut raw, key, value);
        digest.update(&raw);
        result.is_ok()
    };
    state.visit(ALL_KEYS, &mut add).map_err(|error| io::Error::other(error.0))?;

    result?;
    Ok(digest.finish().raw().try_into().expect("SHA-256 has 32 bytes"))
}

/// Removes one length-prefixed part from the start of `raw`.
fn take_part<'a>(raw: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = raw.split_first_chunk::<4>()?;
    let (part, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    *raw = rest;
    Some(part)
}
