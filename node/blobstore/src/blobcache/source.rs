//! Where the cache gets the blocks that it lacks: a member reads its store, and a stateless node asks other servers.

use super::block::Id;
use crate::{BlobStore, ByteStream, Key};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use futures_util::{StreamExt as _, stream};
use std::{ops::Range, sync::Arc};

/// Gets single blocks of one blob from other servers.
#[async_trait]
pub trait RemoteBlocks: Send + Sync {
    /// Number of blocks that a reader may hold, as far as they are admitted.
    fn read_ahead_max(&self) -> u64;

    /// Admits the fetch of one block, which holds the result until it ends. `None` if enough blocks are on their way; that never
    /// happens to a block that a reader waits for.
    fn admit(&self, is_awaited: bool) -> Option<Admitted>;

    /// The bytes of the block that has these offsets in the blob. They have matched their checksum.
    async fn fetch(&self, block: Range<u64>) -> Result<Vec<Bytes>, crate::Error>;
}

/// Counts a fetch as running until it is dropped.
pub type Admitted = Box<dyn Send + Sync>;

#[derive(Clone)]
pub(super) enum Source {
    Store(Arc<dyn BlobStore>),
    Remote(Arc<dyn RemoteBlocks>),
}

impl Source {
    pub(super) fn id(&self, segment: &wire::Segment, number: u64) -> Id {
        match self {
            Self::Store(_) => Id::of(segment, number),
            Self::Remote(_) => Id::of_checked(&segment.key, number),
        }
    }

    /// See [`RemoteBlocks::admit`]. A store admits everything.
    pub(super) fn admit(&self, is_awaited: bool) -> Option<Admitted> {
        match self {
            Self::Store(_) => Some(Box::new(())),
            Self::Remote(remote) => remote.admit(is_awaited),
        }
    }

    /// Reads whole blocks of an object. A remote source must be asked for one at a time.
    pub(super) async fn read(&self, segment: &wire::Segment, range: Range<u64>) -> Result<ByteStream, crate::Error> {
        match self {
            Self::Store(store) => store.read(&key_of(segment)?, range).await,
            Self::Remote(remote) => Ok(stream::iter(remote.fetch(range).await?).map(Ok).boxed()),
        }
    }

    /// Makes the next attempt read from the second store, if there is one.
    pub(super) async fn report_damage(&self, segment: &wire::Segment) {
        if let (Self::Store(store), Ok(key)) = (self, key_of(segment)) {
            store.use_copy(&key, segment.length).await;
        }
    }
}

fn key_of(segment: &wire::Segment) -> Result<Key, crate::Error> {
    segment.key.parse().map_err(|_| crate::Error::NotFound { key: segment.key.clone() })
}
