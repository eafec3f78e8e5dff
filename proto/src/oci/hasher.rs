//! Computes digests.

use super::{Algorithm, Digest};
use sha2::{Digest as _, Sha256, Sha512};

/// Incremental digest of a stream.
#[derive(Clone, Debug)]
pub struct Hasher(Function);

#[derive(Clone, Debug)]
enum Function {
    Sha256(Sha256),
    Sha512(Sha512),
}

impl Hasher {
    /// An empty hasher.
    pub fn new(algorithm: Algorithm) -> Self {
        Self(match algorithm {
            Algorithm::Sha256 => Function::Sha256(Sha256::new()),
            Algorithm::Sha512 => Function::Sha512(Sha512::new()),
        })
    }

    /// Hashes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.0 {
            Function::Sha256(function) => function.update(bytes),
            Function::Sha512(function) => function.update(bytes),
        }
    }

    /// Digest of all bytes.
    pub fn finish(self) -> Digest {
        let digest = match self.0 {
            Function::Sha256(function) => Digest::new(Algorithm::Sha256, &function.finalize()),
            Function::Sha512(function) => Digest::new(Algorithm::Sha512, &function.finalize()),
        };
        digest.expect("a hash has its algorithm's length")
    }
}

impl Digest {
    /// Digest of `bytes`.
    pub fn of(algorithm: Algorithm, bytes: &[u8]) -> Self {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }
}
