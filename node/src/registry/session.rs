//! The recorded session of an upload, and a request body that was received for it.

use super::hashing::UploadHasher;
use flotilla_blobstore::{Key, ObjectWriter, checksums::Sums};
use flotilla_proto::{oci::Algorithm, wire::metadata as wire};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// An open session, as recorded in the metadata.
pub(super) struct Session {
    pub(super) id: Uuid,
    pub(super) record: wire::Session,
    pub(super) store: wire::Store,
    /// Time without activity after which it ends.
    pub(super) idle: Duration,
    /// Time at which the record was read, right after a barrier or a change.
    pub(super) looked_up: Instant,
}

impl Session {
    pub(super) fn algorithm(&self) -> Option<Algorithm> {
        u8::try_from(self.record.algorithm).ok().and_then(Algorithm::from_byte)
    }
}

/// A completely received body. Dropping it discards the bytes.
pub(super) struct Received {
    /// The object with the bytes; `None` if the body was empty.
    pub(super) object: Option<(Key, Box<dyn ObjectWriter>)>,
    /// Number of bytes in the body.
    pub(super) length: u64,
    /// Hasher over all bytes of the session, including these.
    pub(super) hasher: UploadHasher,
    /// Block checksums of these bytes.
    pub(super) sums: Sums,
}
