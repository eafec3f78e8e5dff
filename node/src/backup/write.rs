//! Writes objects of the archive.

use super::format::{Content, OBJECT_BYTES, Place, SnapshotName};
use anyhow::Context;
use bytes::Bytes;
use flotilla_base::workers::pace::Pace;
use flotilla_blobstore::{self as blobstore, BlobStore, Key};
use flotilla_proto::wire::cluster::snapshot_chunk::Part;
use flotilla_raft::StateCopy;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time limit for an object, in addition to its transfer at [`BYTES_PER_SECOND`]. The next attempt uses another connection.
const OBJECT_WAIT: Duration = Duration::from_secs(10);
/// Lowest transfer rate that is accepted.
const BYTES_PER_SECOND: usize = 100 << 10;

/// Writes an object. Each piece is freed as soon as it is written.
pub(crate) async fn object(store: &dyn BlobStore, key: Key, pieces: Vec<Bytes>) -> anyhow::Result<()> {
    let bytes: usize = pieces.iter().map(Bytes::len).sum();
    let limit = OBJECT_WAIT + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64);
    let name = key.to_string();
    let write = async {
        let mut writer = store.writer(key).await?;
        for piece in pieces {
            writer.write(piece).await?;
        }
        writer.finish().await.map(drop)
    };
    let written: Result<Result<(), blobstore::Error>, _> = tokio::time::timeout(limit, write).await;
    let written = written.with_context(|| format!("{name} was not written within {} s", limit.as_secs()))?;
    written.with_context(|| format!("cannot write {name}"))
}

/// A snapshot without its last part, so that it does not count yet.
pub(crate) struct Unfinished {
    pub(crate) name: SnapshotName,
    bytes: u64,
    key: Key,
    pieces: Vec<Bytes>,
}

impl Unfinished {
    /// Writes the last part. Returns the name of the snapshot and its length in bytes.
    pub(crate) async fn finish(self, store: &dyn BlobStore) -> anyhow::Result<(SnapshotName, u64)> {
        object(store, self.key, self.pieces).await?;
        Ok((self.name, self.bytes))
    }
}

/// Writes a snapshot of `state`. `pace` limits the bytes of the state that are read per second. Returns the name of the snapshot and
/// its length in bytes, or `None` if `stop` was cancelled first.
pub(super) async fn snapshot(
    store: &dyn BlobStore,
    place: &Place,
    state: StateCopy,
    pace: Option<Pace>,
    stop: &CancellationToken,
) -> anyhow::Result<Option<(SnapshotName, u64)>> {
    match snapshot_parts(store, place, state, pace, stop).await? {
        Some(unfinished) => unfinished.finish(store).await.map(Some),
        None => Ok(None),
    }
}

/// Like [`snapshot`], without the last part.
pub(crate) async fn snapshot_parts(
    store: &dyn BlobStore,
    place: &Place,
    mut state: StateCopy,
    mut pace: Option<Pace>,
    stop: &CancellationToken,
) -> anyhow::Result<Option<Unfinished>> {
    let name = SnapshotName::new(state.last.index, state.last.term, state.cluster.mono, state.cluster.wall);
    let (mut content, mut number, mut bytes) = (Content::default(), 0, 0);
    // One thread reads all chunks: each thread that had one would keep its memory.
    let (sender, mut chunks) = tokio::sync::mpsc::channel(1);
    let reader = tokio::task::spawn_blocking(move || {
        while let Some(chunk) = state.chunk().transpose() {
            if sender.blocking_send(chunk).is_err() {
                break;
            }
        }
    });
    loop {
        let chunk = chunks.recv().await.context("the state has no end")?.context("the state could not be read")?;
        let is_last = matches!(chunk.part, Some(Part::Footer(_)));
        content.push(&chunk);
        if content.length >= OBJECT_BYTES || is_last {
            bytes += content.length as u64;
            let (pieces, sha256) = std::mem::take(&mut content).finish();
            let key = name.key(place, number, is_last, &sha256)?;
            if is_last {
                // The reader closes the database, which may delete its file.
                reader.await.context("the state could not be closed")?;
                return Ok(Some(Unfinished { name, bytes, key, pieces }));
            }
            object(store, key, pieces).await?;
            number += 1;
        }
        if let (Some(pace), Some(Part::Frame(frame))) = (&mut pace, &chunk.part) {
            pace.spend(frame.raw_length.into());
            if !pace.wait(stop).await {
                return Ok(None);
            }
        }
    }
}
