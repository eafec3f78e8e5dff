use flotilla_proto::oci::{Algorithm, Digest};
use sha2::block_api::{compress256, compress512};

const SHA256_INITIAL: [u32; 8] =
    [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19];
const SHA512_INITIAL: [u64; 8] = [
    0x6a09e667f3bcc908,
    0xbb67ae8584caa73b,
    0x3c6ef372fe94f82b,
    0xa54ff53a5f1d36f1,
    0x510e527fade682d1,
    0x9b05688c2b3e6c1f,
    0x1f83d9abfb41bd6b,
    0x5be0cd19137e2179,
];

/// Version of the stored state's layout; its first byte.
const VERSION: u8 = 1;
/// Length of the header: version, algorithm and byte count.
const HEAD: usize = 10;
/// Longest block, that of SHA-512.
const BLOCK_MAX: usize = 128;

/// Incremental digest of a stream. Its state can be stored between requests and restored on another node.
///
/// Layout of the stored state: version (1 byte), algorithm (1 byte), number of bytes hashed so far (8 bytes, big endian),
/// chaining words (big endian), then the `count % block size` bytes of the unfinished block.
#[derive(Clone)]
pub struct ResumableHasher {
    words: Words,
    bytes: u64,
    pending: [u8; BLOCK_MAX],
}

#[derive(Clone, Copy)]
enum Words {
    Sha256([u32; 8]),
    Sha512([u64; 8]),
}

/// The bytes are not a hash state that this version can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a hash state of version {VERSION}")]
pub struct StateError;

impl ResumableHasher {
    /// An empty hasher.
    pub fn new(algorithm: Algorithm) -> Self {
        let words = match algorithm {
            Algorithm::Sha256 => Words::Sha256(SHA256_INITIAL),
            Algorithm::Sha512 => Words::Sha512(SHA512_INITIAL),
        };
        Self { words, bytes: 0, pending: [0; BLOCK_MAX] }
    }

    /// Restores a hasher from a stored [`ResumableHasher::state`].
    pub fn from_state(stored: &[u8]) -> Result<Self, StateError> {
        let (head, rest) = stored.split_at_checked(HEAD).ok_or(StateError)?;
        let algorithm = Algorithm::from_byte(head[1]).filter(|_| head[0] == VERSION).ok_or(StateError)?;
        let mut hasher = Self::new(algorithm);
        hasher.bytes = head[2..].iter().fold(0, |count, byte| count << 8 | u64::from(*byte));
        let (words, pending) = rest.split_at_checked(algorithm.size()).ok_or(StateError)?;
        match &mut hasher.words {
            Words::Sha256(state) => {
                for (word, stored) in state.iter_mut().zip(words.as_chunks().0) {
                    *word = u32::from_be_bytes(*stored);
                }
            }
            Words::Sha512(state) => {
                for (word, stored) in state.iter_mut().zip(words.as_chunks().0) {
                    *word = u64::from_be_bytes(*stored);
                }
            }
        }
        if pending.len() != hasher.pending_bytes() {
            return Err(StateError);
        }
        hasher.pending[..pending.len()].copy_from_slice(pending);
        Ok(hasher)
    }

    /// The state to store.
    pub fn state(&self) -> Vec<u8> {
        let pending = &self.pending[..self.pending_bytes()];
        let mut out = Vec::with_capacity(HEAD + self.algorithm().size() + pending.len());
        out.extend_from_slice(&[VERSION, self.algorithm() as u8]);
        out.extend_from_slice(&self.bytes.to_be_bytes());
        self.append_words(&mut out);
        out.extend_from_slice(pending);
        out
    }

    /// Digest algorithm.
    pub fn algorithm(&self) -> Algorithm {
        match self.words {
            Words::Sha256(_) => Algorithm::Sha256,
            Words::Sha512(_) => Algorithm::Sha512,
        }
    }

    /// Number of bytes hashed so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Hashes the next bytes. Takes about 0.5 ns per byte with SHA instructions, and never blocks.
    pub fn update(&mut self, mut data: &[u8]) {
        let block = self.block_size();
        let filled = self.pending_bytes();
        self.bytes += data.len() as u64;
        if filled > 0 {
            let (head, rest) = data.split_at(data.len().min(block - filled));
            self.pending[filled..filled + head.len()].copy_from_slice(head);
            data = rest;
            if filled + head.len() < block {
                return;
            }
            let full = self.pending;
            self.compress(&full[..block]);
        }
        let (blocks, tail) = data.split_at(data.len() - data.len() % block);
        self.compress(blocks);
        self.pending[..tail.len()].copy_from_slice(tail);
    }

    /// Digest of all bytes hashed.
    pub fn finish(mut self) -> Digest {
        let (block, filled) = (self.block_size(), self.pending_bytes());
        // Padding (FIPS 180-4 §5.1): a one bit, zeros, then the length in bits in the last 8 (SHA-512: 16) bytes of a block.
        let length_bytes = block / 8;
        let mut last = [0; 2 * BLOCK_MAX];
        last[..filled].copy_from_slice(&self.pending[..filled]);
        last[filled] = 0x80;
        let end = if filled + 1 + length_bytes <= block { block } else { 2 * block };
        let bits = (u128::from(self.bytes) * 8).to_be_bytes();
        last[end - length_bytes..end].copy_from_slice(&bits[bits.len() - length_bytes..]);
        self.compress(&last[..end]);
        let mut raw = Vec::with_capacity(64);
        self.append_words(&mut raw);
        Digest::new(self.algorithm(), &raw).expect("the words are as long as the digest")
    }

    fn block_size(&self) -> usize {
        match self.words {
            Words::Sha256(_) => 64,
            Words::Sha512(_) => 128,
        }
    }

    fn pending_bytes(&self) -> usize {
        // Less than a block, so it fits into `usize`.
        (self.bytes % self.block_size() as u64) as usize
    }

    fn compress(&mut self, blocks: &[u8]) {
        match &mut self.words {
            Words::Sha256(state) => compress256(state, blocks.as_chunks().0),
            Words::Sha512(state) => compress512(state, blocks.as_chunks().0),
        }
    }

    fn append_words(&self, out: &mut Vec<u8>) {
        match &self.words {
            Words::Sha256(state) => state.iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes())),
            Words::Sha512(state) => state.iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes())),
        }
    }
}

impl std::fmt::Debug for ResumableHasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResumableHasher")
            .field("algorithm", &self.algorithm())
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use sha2::Digest as _;

    fn plain(algorithm: Algorithm, data: &[u8]) -> Digest {
        let raw = match algorithm {
            Algorithm::Sha256 => sha2::Sha256::digest(data).to_vec(),
            Algorithm::Sha512 => sha2::Sha512::digest(data).to_vec(),
        };
        Digest::new(algorithm, &raw).unwrap()
    }

    const BOTH: [Algorithm; 2] = [Algorithm::Sha256, Algorithm::Sha512];

    fn sample(length: usize) -> Vec<u8> {
        (0..length).map(|i| (i * 31 % 251) as u8).collect()
    }

    #[test]
    fn a_state_restores_at_every_offset() {
        let data = sample(700);
        for algorithm in BOTH {
            for at in 0..=data.len() {
                let mut hasher = ResumableHasher::new(algorithm);
                hasher.update(&data[..at]);
                let mut restored = ResumableHasher::from_state(&hasher.state()).unwrap();
                assert_eq!((restored.bytes(), restored.algorithm()), (at as u64, algorithm));
                assert_eq!(restored.clone().finish(), plain(algorithm, &data[..at]), "{algorithm} {at}");
                restored.update(&data[at..]);
                assert_eq!(restored.finish(), plain(algorithm, &data), "{algorithm} {at}");
            }
        }
    }

    #[test]
    fn stored_states_of_version_1_always_decode() {
        let mut hasher = ResumableHasher::new(Algorithm::Sha256);
        hasher.update(&[b'a'; 67]);
        let stored = hex::decode(GOLDEN_SHA256).unwrap();
        assert_eq!(hasher.state(), stored);
        assert_eq!(ResumableHasher::from_state(&stored).unwrap().finish(), plain(Algorithm::Sha256, &[b'a'; 67]));

        let mut hasher = ResumableHasher::new(Algorithm::Sha512);
        hasher.update(&[b'a'; 129]);
        let stored = hex::decode(GOLDEN_SHA512).unwrap();
        assert_eq!(hasher.state(), stored);
        assert_eq!(ResumableHasher::from_state(&stored).unwrap().finish(), plain(Algorithm::Sha512, &[b'a'; 129]));
    }

    const GOLDEN_SHA256: &str =
        "01010000000000000043df5bb81ce81e0626fb45a8944fd40f31b25e6816d6d499c1ab90492900635e66616161";
    const GOLDEN_SHA512: &str = "0102000000000000008103bf7c6e55c11b040d48757f45285fdced46689bfc9026c0281701a1424c80f5ca31738befe6afee30f5fe8d4e41e2489379d57c74895af44b1e84ebc1bab8b061";

    #[test]
    fn damaged_states_are_refused() {
        let mut hasher = ResumableHasher::new(Algorithm::Sha256);
        hasher.update(b"some bytes");
        let state = hasher.state();
        for length in 0..state.len() {
            assert!(ResumableHasher::from_state(&state[..length]).is_err(), "{length}");
        }
        for (at, value) in [(0, 2), (1, 9), (9, 11)] {
            let mut odd = state.clone();
            odd[at] = value;
            assert!(ResumableHasher::from_state(&odd).is_err(), "{at}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn random_splits_hash_like_sha2(data in prop::collection::vec(any::<u8>(), 0..3000), cuts in prop::collection::vec(0usize..400, 0..40)) {
            for algorithm in BOTH {
                let (mut hasher, mut rest) = (ResumableHasher::new(algorithm), &data[..]);
                for (i, cut) in cuts.iter().enumerate() {
                    let (head, tail) = rest.split_at(rest.len().min(*cut));
                    hasher.update(head);
                    if i % 3 == 0 {
                        hasher = ResumableHasher::from_state(&hasher.state()).unwrap();
                    }
                    rest = tail;
                }
                hasher.update(rest);
                prop_assert_eq!(hasher.finish(), plain(algorithm, &data));
            }
        }
    }
}
