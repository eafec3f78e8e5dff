//! A block that this node has, or is getting. It exists once, and for as long as a reader or a tier holds it.

use super::folder::CacheFile;
use crate::checksums;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Weak},
};
use tokio::sync::SetOnce;

/// The blocks that new readers may use. A block removes itself, so none may be dropped under this lock.
pub(super) type Index = Mutex<HashMap<Id, Weak<Block>>>;

/// The first bytes of the id of a block without a checksum.
const UNCHECKED: [u8; 4] = [0; 4];

/// The first half of a SHA-256 over the place of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Id(pub(super) [u8; 16]);

impl Id {
    pub(super) fn of(segment: &wire::Segment, number: u64) -> Self {
        match checksums::has_sums(segment) {
            true => Self::of_checked(&segment.key, number),
            false => Self::of_unchecked(&segment.key, number),
        }
    }

    /// Bytes of an object without checksums may have been wrong from the start. So their copies are not found after a restart, or
    /// once the object has got checksums.
    pub(super) fn of_unchecked(key: &str, number: u64) -> Self {
        static PROCESS: LazyLock<u64> = LazyLock::new(rand::random);
        let mut id = Self::salted(key, number, *PROCESS);
        id.0[..UNCHECKED.len()].copy_from_slice(&UNCHECKED);
        id
    }

    /// False for a result of [`Id::of_unchecked`].
    pub(super) fn outlasts_restart(self) -> bool {
        !self.0.starts_with(&UNCHECKED)
    }

    /// For a block that is known to have a checksum: one of a new object, or one from another server.
    pub(super) fn of_checked(key: &str, number: u64) -> Self {
        Self::salted(key, number, 0)
    }

    fn salted(key: &str, number: u64, salt: u64) -> Self {
        let hash = Sha256::new().chain_update(salt.to_be_bytes()).chain_update(number.to_be_bytes()).chain_update(key);
        let hash = hash.finalize();
        Self(std::array::from_fn(|at| hash[at]))
    }
}

/// Verified bytes.
pub(super) enum Content {
    /// A whole small object.
    Small(Bytes),
    /// Incomplete as long as the block has [`Block::unwritten`] bytes.
    File(Arc<CacheFile>),
    /// The disk had no room or was too slow, so the bytes stay in memory until their readers have sent them.
    Passing(Bytes),
}

/// Reason why a block has not arrived.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The store does not answer.
    Unavailable(String),
    /// A read from the store finds out the rest, and handles it.
    Other,
}

impl From<crate::Error> for Failure {
    fn from(error: crate::Error) -> Self {
        match error {
            _ if error.is_read_fault() => Self::Other,
            crate::Error::Unavailable { context, .. } => Self::Unavailable(context),
            _ => Self::Other,
        }
    }
}

pub(super) struct Block {
    pub(super) id: Id,
    pub(super) length: u64,
    content: SetOnce<Result<Content, Failure>>,
    unwritten: Mutex<Option<Arc<Vec<u8>>>>,
    index: Arc<Index>,
}

impl Block {
    /// A block without content. The caller adds it to the index.
    pub(super) fn new(id: Id, length: u64, index: &Arc<Index>) -> Arc<Self> {
        Arc::new(Self { id, length, content: SetOnce::new(), unwritten: Mutex::default(), index: index.clone() })
    }

    pub(super) fn settle(&self, result: Result<Content, Failure>) {
        _ = self.content.set(result);
    }

    /// `None` while it is on its way.
    pub(super) fn content(&self) -> Option<&Result<Content, Failure>> {
        self.content.get()
    }

    pub(super) async fn wait(&self) -> &Result<Content, Failure> {
        self.content.wait().await
    }

    /// Its bytes, while they are being written to its file.
    pub(super) fn unwritten(&self) -> Option<Arc<Vec<u8>>> {
        self.unwritten.lock().clone()
    }

    pub(super) fn set_unwritten(&self, bytes: Option<Arc<Vec<u8>>>) {
        *self.unwritten.lock() = bytes;
    }

    /// True if new readers find this block.
    pub(super) fn is_listed(&self) -> bool {
        self.is_in(&self.index.lock())
    }

    pub(super) fn unlist(&self) {
        let mut index = self.index.lock();
        if self.is_in(&index) {
            index.remove(&self.id);
        }
    }

    fn is_in(&self, index: &HashMap<Id, Weak<Self>>) -> bool {
        index.get(&self.id).is_some_and(|listed| std::ptr::eq(listed.as_ptr(), self))
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        self.unlist();
    }
}
