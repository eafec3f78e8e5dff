//! The recorded session of an upload, and a request body that was received for it.

use super::{Error, blocks::Sums};
use crate::blobstore::{Key, ObjectWriter, ResumableHasher};
use flotilla_proto::{oci::Algorithm, wire::metadata as wire};
use tokio::time::Instant;
use uuid::Uuid;

/// An open session, as recorded in the metadata.
pub(super) struct Session {
    pub(super) id: Uuid,
    pub(super) record: wire::Session,
    pub(super) store: wire::Store,
    /// Feature level of the cluster.
    pub(super) feature_level: u32,
    /// Time at which the record was read, right after a barrier or a change.
    pub(super) looked_up: Instant,
}

impl Session {
    pub(super) fn algorithm(&self) -> Option<Algorithm> {
        u8::try_from(self.record.algorithm).ok().and_then(Algorithm::from_byte)
    }

    /// A hasher over the bytes received so far.
    pub(super) fn hasher(&self) -> Result<ResumableHasher, Error> {
        if self.record.hash_state.is_empty() {
            let algorithm = self.algorithm().ok_or_else(|| Error::Internal("unknown digest algorithm".into()))?;
            return Ok(ResumableHasher::new(algorithm));
        }
        ResumableHasher::from_state(&self.record.hash_state).map_err(|error| Error::Internal(error.to_string()))
    }
}

/// A completely received body. Dropping it discards the bytes.
pub(super) struct Received {
    /// The object with the bytes; `None` if the body was empty.
    pub(super) object: Option<(Key, Box<dyn ObjectWriter>)>,
    /// Number of bytes in the body.
    pub(super) length: u64,
    /// Hasher over all bytes of the session, including these.
    pub(super) hasher: ResumableHasher,
    /// Block checksums of these bytes.
    pub(super) sums: Sums,
}
