use crate::Error;
use flotilla_proto::oci::{Algorithm, Digest};

/// SHA-256 digest of `bytes`.
pub fn digest_of(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

/// Checks content that is completely in memory.
pub(super) fn verify(expected: &Digest, bytes: &[u8]) -> Result<(), Error> {
    compare(expected, Digest::of(expected.algorithm(), bytes))
}

/// Fails if the content has another digest.
pub(super) fn compare(expected: &Digest, actual: Digest) -> Result<(), Error> {
    if *expected == actual {
        return Ok(());
    }
    Err(Error::DigestMismatch { expected: Box::new(*expected), actual: Box::new(actual) })
}
