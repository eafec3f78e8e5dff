//! Copies one object between two stores, and checks its bytes on the way. A copy with wrong bytes never becomes visible.
//!
//! A write that replaces an object is read back. Its success alone proves nothing: after a failed request, a bucket's writer
//! accepts any object of the right length, and a store that has damaged an object may also lose the write.

use crate::storage::diagnosis::diagnose;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use flotilla_base::rate::Rate;
use flotilla_blobstore::{BlobStore, ByteStream, Error, Key, checksums::Check, read_objects};
use flotilla_proto::{
    metadata::OLD_TREE,
    oci::{Digest, Hasher},
    wire::metadata::Segment,
};
use futures_util::StreamExt as _;
use std::sync::Arc;

/// Number of objects that are copied at the same time.
pub(crate) const COPIES: usize = 16;
/// Size in bytes above which it pays to ask first if the target has the object.
const LARGE: u64 = 8 << 20;

/// Result of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Copied {
    /// Both stores have the object.
    Done,
    /// The source lacks the object, or has damaged it.
    SourceLost,
}

enum Failure {
    /// The source has delivered wrong bytes.
    Corrupt,
    Source(Error),
    Target(Error),
}

/// Makes sure that `to` has the object.
pub(crate) async fn copy(
    from: &Arc<dyn BlobStore>,
    to: &Arc<dyn BlobStore>,
    segment: &Segment,
    rate: &Rate,
) -> anyhow::Result<Copied> {
    let key = key_of(segment)?;
    if segment.length <= LARGE && write(from, to, &key, segment, rate).await.is_ok() {
        return Ok(Copied::Done);
    }
    match to.length(&key).await? {
        Some(length) if length == segment.length => {
            let has_source = from.length(&key).await? == Some(length);
            return Ok(if has_source { Copied::Done } else { Copied::SourceLost });
        }
        Some(_) => return replace(from, to, segment, rate).await,
        None => abort_unfinished(&**to, &key).await,
    }
    let written = outcome(write(from, to, &key, segment, rate).await, from, segment).await?;
    Ok(if written.is_some() { Copied::Done } else { Copied::SourceLost })
}

/// Writes the object although `to` has one under its key. That one stays if the source is not intact. Fails unless `to` then
/// returns the written bytes.
pub(crate) async fn replace(
    from: &Arc<dyn BlobStore>,
    to: &Arc<dyn BlobStore>,
    segment: &Segment,
    rate: &Rate,
) -> anyhow::Result<Copied> {
    let key = key_of(segment)?;
    // A bucket replaces an object in one step, but a directory refuses to.
    if to.links() && to.length(&key).await?.is_some() {
        if !is_intact(from, segment).await? {
            return Ok(Copied::SourceLost);
        }
        to.delete(vec![key.clone()]).await.into_iter().try_for_each(|deleted| deleted.result)?;
    }
    if to.links() {
        abort_unfinished(&**to, &key).await;
    }
    let written = outcome(write(from, to, &key, segment, rate).await, from, segment).await?;
    if written.is_none() {
        return Ok(Copied::SourceLost);
    }

    // The CRCs also cover an object whose record has no checksums.
    let stored = crc_if_intact(to, segment).await.context("cannot read a repaired object back")?;
    ensure!(stored == written, "object {key} is still damaged in {} after it was written again", to.describe());
    Ok(Copied::Done)
}

/// True if the store has the object with its length and its checksums.
pub(crate) async fn is_intact(store: &Arc<dyn BlobStore>, segment: &Segment) -> anyhow::Result<bool> {
    Ok(crc_if_intact(store, segment).await?.is_some())
}

/// The CRC-32C of the whole object; `None` if the store lacks it, or has damaged it.
async fn crc_if_intact(store: &Arc<dyn BlobStore>, segment: &Segment) -> anyhow::Result<Option<u32>> {
    let key = key_of(segment)?;
    let read = async {
        let mut source = Source::new(store, &key, segment, None);
        while source.next().await?.is_some() {}
        Ok(source.crc)
    };
    let Some(crc) = outcome(read.await, store, segment).await? else { return Ok(None) };

    let has_length = store.length(&key).await? == Some(segment.length);
    Ok(has_length.then_some(crc))
}

pub(crate) fn key_of(segment: &Segment) -> anyhow::Result<Key> {
    segment.key.parse().with_context(|| format!("invalid object key in the metadata: {}", segment.key))
}

/// Interprets the result of a read of `segment` from `source`: the CRC-32C of its bytes, or `None` if `source` has lost it.
async fn outcome(
    result: Result<u32, Failure>,
    source: &Arc<dyn BlobStore>,
    segment: &Segment,
) -> anyhow::Result<Option<u32>> {
    let crc = match result {
        Ok(crc) => Ok(Some(crc)),
        Err(Failure::Corrupt) => Ok(None),
        Err(Failure::Source(error)) => {
            diagnose(&**source, &[(key_of(segment)?, segment.length)], error).await.map(|_| None)
        }
        Err(Failure::Target(error)) => Err(error),
    };
    crc.with_context(|| format!("object {}", segment.key))
}

/// Removes what an interrupted copy has left. Credentials without the right to do so leave it to a lifecycle rule.
pub(crate) async fn abort_unfinished(store: &dyn BlobStore, key: &Key) {
    let folder = key.as_str().trim_end_matches(|letter| letter != '/');
    for upload in store.uploads(folder).await.unwrap_or_default().iter().filter(|upload| upload.key == *key) {
        _ = store.abort(upload).await;
    }
}

/// Returns the CRC-32C of the written bytes.
async fn write(
    from: &Arc<dyn BlobStore>,
    to: &Arc<dyn BlobStore>,
    key: &Key,
    segment: &Segment,
    rate: &Rate,
) -> Result<u32, Failure> {
    let mut source = Source::new(from, key, segment, rate.per_second());
    // No write begins for an object that the source lacks.
    let mut next = source.next().await?;
    let mut writer = to.writer(key.clone()).await.map_err(Failure::Target)?;
    let pour = async {
        while let Some(piece) = next.take() {
            rate.pay(piece.len() as u64).await;
            writer.write(piece).await.map_err(Failure::Target)?;
            next = source.next().await?;
        }
        Ok(source.crc)
    };
    match pour.await {
        Ok(crc) => writer.finish().await.map(|_| crc).map_err(Failure::Target),
        Err(failure) => {
            writer.abort().await;
            Err(failure)
        }
    }
}

/// The bytes of an object. They end with an error unless they are those of its record.
struct Source {
    pieces: ByteStream,
    left: u64,
    check: Check,
    /// CRC-32C of all bytes so far.
    crc: u32,
    /// For a file of registry:2, which has no checksums: the digest in its key.
    digest: Option<(Digest, Hasher)>,
}

impl Source {
    fn new(store: &Arc<dyn BlobStore>, key: &Key, segment: &Segment, rate: Option<u64>) -> Self {
        let (check, _) = Check::new(segment, 0..segment.length);
        let digest = segment.key.strip_prefix(OLD_TREE).and_then(Key::old_digest).filter(|_| segment.crcs.is_empty());
        Self {
            pieces: read_objects(store.clone(), vec![(key.clone(), segment.length)], rate),
            left: segment.length,
            check,
            crc: 0,
            digest: digest.map(|digest| (digest, Hasher::new(digest.algorithm()))),
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let Some(piece) = self.pieces.next().await.transpose().map_err(Failure::Source)? else {
            let has_digest = self.digest.take().is_none_or(|(digest, hasher)| hasher.finish() == digest);
            return if self.left == 0 && has_digest { Ok(None) } else { Err(Failure::Corrupt) };
        };
        self.left = self.left.checked_sub(piece.len() as u64).ok_or(Failure::Corrupt)?;
        self.check.update(&piece).map_err(|_| Failure::Corrupt)?;
        self.crc = crc32c::crc32c_append(self.crc, &piece);
        if let Some((_, hasher)) = &mut self.digest {
            hasher.update(&piece);
        }
        Ok(Some(piece))
    }
}
