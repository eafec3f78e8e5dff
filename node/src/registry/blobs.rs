//! Reading and unlinking blobs.

use super::{Error, Inner, Registry, Served, pushes::Use, read::Read};
use crate::auth::{Delete, Grant, Pull};
use bytes::Bytes;
use flotilla_blobstore::{
    self as blobstore, ByteStream, Key, blobcache,
    checksums::{BLOCK, Check},
};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{
    metadata::changes::{TouchLinksOutcome, UnlinkOutcome},
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use futures_util::{StreamExt, TryStreamExt as _, stream};
use std::{collections::VecDeque, net::IpAddr, ops::Range, sync::Arc};
use tracing::error;

/// Number of blocks that are read directly from the store after the cache has failed, before it is tried again.
const DIRECT_BLOCKS: u64 = 16;

/// A blob that a repository holds.
#[derive(Clone, Debug)]
pub(crate) struct Blob {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    /// Objects that hold its bytes, in order; empty if the blob is not to be read.
    pub(crate) segments: Vec<wire::Segment>,
    /// Id of the list of these objects. It is that of the upload session which has written them.
    pub(crate) segment_list: Bytes,
}

/// Effect of a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    /// The blob or manifest is gone.
    Now,
    /// Manifests of the repository still need it. It is removed after they are deleted.
    Later,
}

impl Registry {
    /// Checks that a repository holds a blob, and returns its size. A damaged blob counts as absent, so that clients push it
    /// again. A client may skip the push of an existing blob, so the blob must stay: if nothing references its link, the lease of
    /// the link is renewed first, at most once per half of its length.
    pub(crate) async fn stat_blob(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Served<Blob>, Error> {
        let name = grant.repository();
        let find = |view: &View, age| {
            let Some(repository) = view.repository(name)? else { return Ok(None) };
            let Some(blob) = view.blob(repository.id, &digest)?.filter(|blob| !blob.suspect) else { return Ok(None) };
            Ok(Some((blob, view.link_must_renew(repository.id, &digest, age)?)))
        };
        let found = self.find(Read::Immutable, find).await?.ok_or(Error::BlobUnknown(digest))?;
        let (blob, must_renew) = found.value;
        if must_renew && !self.is_degraded() {
            self.touch_link(name, digest).await?;
        }
        let blob = Blob { digest, size: blob.size, segments: Vec::new(), segment_list: blob.segment_list };
        Ok(Served { value: blob, degraded: found.degraded })
    }

    /// Like [`Registry::stat_blob`], for a caller who may push. A purge then waits for that push before it frees the blob.
    pub(crate) async fn stat_blob_for_push(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Served<Blob>, Error> {
        let request = self.claim_layer(grant.repository().as_str(), &digest, Use::Check);
        let blob = self.stat_blob(grant, digest).await?;
        request.confirm();
        Ok(blob)
    }

    pub(super) async fn touch_link(&self, name: &RepositoryName, digest: Digest) -> Result<(), Error> {
        let stored = Bytes::from(digest.to_bytes());
        let command = wire::TouchLinks { repository: name.to_string(), digests: vec![stored] };
        match self.change(command).await? {
            TouchLinksOutcome::LinksTouched(touched) if touched.missing.is_empty() => Ok(()),
            TouchLinksOutcome::LinksTouched(_) | TouchLinksOutcome::RepositoryUnknown(_) => {
                Err(Error::BlobUnknown(digest))
            }
        }
    }

    /// A blob, ready for [`Registry::read_blob`].
    pub(crate) async fn blob(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Served<Blob>, Error> {
        let find = |view: &View, _| match linked(view, grant.repository(), digest)? {
            Some(blob) => Ok(Some((view.segments(&blob.segment_list, blob.segments)?, blob))),
            None => Ok(None),
        };
        let found = self.find(Read::Immutable, find).await?.ok_or(Error::BlobUnknown(digest))?;
        let (segments, blob) = found.value;
        if blob.suspect {
            return Err(Error::BlobDamaged(digest));
        }
        let value = Blob { digest, size: blob.size, segments, segment_list: blob.segment_list };
        Ok(Served { value, degraded: found.degraded })
    }

    /// Reads whole objects from the store, past the cache and without their checksums. The caller must compare a digest.
    /// `rate` has the bytes per second to which it limits itself.
    pub(super) fn read_segments(&self, segments: &[wire::Segment], rate: Option<u64>) -> Result<ByteStream, Error> {
        let objects = segments.iter().map(|segment| Ok((key(segment)?, segment.length)));
        Ok(blobstore::read_objects(self.0.blobs.clone(), objects.collect::<Result<_, Error>>()?, rate))
    }

    /// The first `bytes` of a blob, or all if it has fewer.
    pub(crate) async fn read_start(&self, blob: Blob, bytes: u64) -> Result<Vec<u8>, Error> {
        let end = blob.size.min(bytes);
        let pieces: Vec<_> = self.read_blob(blob, 0..end).await?.try_collect().await?;
        Ok(pieces.concat())
    }

    /// A URL from which the client at this address can read the whole blob. `None` if this node sends it: because of the rules
    /// for redirects, because the store has no URLs, or because the blob does not consist of exactly one object.
    pub(crate) async fn blob_url(&self, blob: &Blob, client: Option<IpAddr>) -> Result<Option<String>, Error> {
        match blob.segments.as_slice() {
            [] => Ok(None),
            [segment] => self.object_url(segment, client).await,
            _ => {
                self.merge_for(blob, client);
                Ok(None)
            }
        }
    }

    /// Has the objects of a blob merged, if it has several and the client at this address could be redirected to a single one.
    pub(crate) fn merge_for(&self, blob: &Blob, client: Option<IpAddr>) {
        if blob.segments.len() > 1 && self.0.settings.may_redirect(client) {
            self.merges().enqueue(blob.digest, blob.size);
        }
    }

    /// Like [`Registry::blob_url`], for one object of a blob.
    pub(crate) async fn object_url(
        &self,
        segment: &wire::Segment,
        client: Option<IpAddr>,
    ) -> Result<Option<String>, Error> {
        let settings = &self.0.settings;
        let sends_own_copy = || {
            settings.redirect_networks.is_some()
                && self.0.blob_cache().is_some_and(|blob_cache| blob_cache.has(segment))
        };
        let redirects = settings.may_redirect(client) && segment.length > settings.redirect_above && !sends_own_copy();
        Ok(if redirects { self.0.blobs.presign(&key(segment)?, settings.url_life).await? } else { None })
    }

    /// Reads the bytes `range` of a blob; the range must lie within its size. The first object is opened before this returns.
    pub(crate) async fn read_blob(&self, blob: Blob, range: Range<u64>) -> Result<ByteStream, Error> {
        self.read_ranges(blob, [range].into()).await
    }

    /// The same for several ranges, one after the other. No piece of the stream has bytes of two ranges.
    pub(crate) async fn read_ranges(&self, blob: Blob, mut ranges: VecDeque<Range<u64>>) -> Result<ByteStream, Error> {
        ranges.retain(|range| !range.is_empty());
        let range = ranges.pop_front().unwrap_or_default();
        let Blob { digest, segments, .. } = blob;
        let mut reader = BlobReader {
            registry: self.0.clone(),
            digest,
            segments: segments.into(),
            at: range.start,
            end: range.end,
            later_ranges: ranges,
            current: None,
            cached: None,
            cache_failed_at: None,
            ready: VecDeque::new(),
            reread: false,
            has_used_copy: false,
        };
        if reader.at < reader.end {
            reader.open().await.inspect_err(|error| reader.record_failure(error))?;
        }
        Ok(stream::unfold(Some(reader), |reader| async move {
            let mut reader = reader?;
            match reader.next().await {
                Ok(Some(bytes)) => Some((Ok(bytes), Some(reader))),
                Ok(None) => None,
                Err(error) => {
                    reader.record_failure(&error);
                    Some((Err(error), None))
                }
            }
        })
        .boxed())
    }

    /// Removes a blob from a repository, unless manifests still reference it. Garbage collection removes it after the last of
    /// them.
    pub(crate) async fn delete_blob(&self, grant: &Grant<Delete>, digest: Digest) -> Result<Deleted, Error> {
        let name = grant.repository();
        let command = wire::DeleteBlobLink { repository: name.to_string(), digest: digest.to_bytes().into() };
        match self.write(grant, command).await? {
            UnlinkOutcome::Done(_) => Ok(Deleted::Now),
            UnlinkOutcome::BlobReferenced(_) => Ok(Deleted::Later),
            UnlinkOutcome::RepositoryUnknown(_) => Err(Error::NameUnknown(name.clone())),
            UnlinkOutcome::BlobUnknown(_) => Err(Error::BlobUnknown(digest)),
        }
    }
}

/// The blob, if the repository holds it.
pub(super) fn linked(
    view: &View,
    name: &RepositoryName,
    digest: Digest,
) -> Result<Option<metadata::query::Blob>, metadata::Error> {
    match view.repository(name)? {
        Some(repository) => view.blob(repository.id, &digest),
        None => Ok(None),
    }
}

pub(super) fn key(segment: &wire::Segment) -> Result<Key, Error> {
    segment.key.parse().map_err(|_| Error::Internal(format!("invalid object key {:?}", segment.key)))
}

/// Reads a range of a blob from its segments and verifies the block checksums. The last bytes of each block, or of the requested
/// part of it, are returned only after the block was verified: a response with damaged bytes is never complete.
struct BlobReader {
    registry: Arc<Inner>,
    digest: Digest,
    segments: Arc<[wire::Segment]>,
    /// Offset in the blob of the next byte to return.
    at: u64,
    end: u64,
    later_ranges: VecDeque<Range<u64>>,
    current: Option<Open>,
    /// Takes the place of `current` while the cache supplies the bytes.
    cached: Option<blobcache::Reader>,
    cache_failed_at: Option<u64>,
    /// Bytes to return next.
    ready: VecDeque<Bytes>,
    /// True if the record of the blob was already read a second time.
    reread: bool,
    /// True if the read has already gone on in the second store.
    has_used_copy: bool,
}

/// An object that is being read.
struct Open {
    key: Key,
    /// Offset in the object of the first requested byte.
    start: u64,
    stream: ByteStream,
    check: Check,
    /// Number of bytes left to read before the requested range.
    before: u64,
    /// Number of bytes left to read in the requested range.
    wanted: u64,
    /// Number of bytes left to read after the requested range, only to verify its last block.
    behind: u64,
    /// The last requested bytes, held back until the rest of their block was read.
    held: Option<Bytes>,
}

impl Open {
    /// Verifies the next bytes and returns the requested ones. The last ones are held back until the rest of their block was
    /// read.
    fn take(&mut self, mut bytes: Bytes) -> Result<Option<Bytes>, Range<u64>> {
        let all = self.before + self.wanted + self.behind;
        bytes.truncate(usize::try_from(all).unwrap_or(usize::MAX));
        self.check.update(&bytes)?;
        let before = self.before.min(bytes.len() as u64);
        self.before -= before;
        // The cast is safe: `before` is at most the length of `bytes`.
        let mut piece = bytes.split_off(before as usize);
        let wanted = self.wanted.min(piece.len() as u64);
        self.behind -= piece.len() as u64 - wanted;
        self.wanted -= wanted;
        piece.truncate(wanted as usize);
        if self.wanted == 0 && self.behind > 0 && !piece.is_empty() {
            self.held = Some(piece);
            return Ok(None);
        }
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }

    fn is_over(&self) -> bool {
        self.before + self.wanted + self.behind == 0
    }
}

impl BlobReader {
    /// Waits until the next byte can be read, through the cache if possible.
    async fn open(&mut self) -> Result<(), blobstore::Error> {
        if let Some(blob_cache) = self.registry.blob_cache().cloned() {
            let mut ranges = self.later_ranges.clone();
            ranges.push_front(self.at..self.end);
            let mut cached =
                blobcache::Reader::new(blob_cache, self.registry.blobs.clone(), self.segments.clone(), ranges);
            if cached.wait().await? {
                self.cached = Some(cached);
                return Ok(());
            }
        }
        self.open_object().await
    }

    /// Opens the object that holds the next byte. If the object is missing, the blob may have moved to other objects: its record
    /// is read again, once.
    async fn open_object(&mut self) -> Result<(), blobstore::Error> {
        loop {
            let (key, segment, mut wanted) = self.place()?;
            if self.registry.blob_cache().is_some() {
                wanted.end = wanted.end.min((wanted.start / BLOCK + DIRECT_BLOCKS) * BLOCK);
            }
            let (check, read) = Check::new(&segment, wanted.clone());
            match self.registry.blobs.read(&key, read.clone()).await {
                Ok(stream) => {
                    let (before, behind) = (wanted.start - read.start, read.end - wanted.end);
                    let start = wanted.start;
                    let wanted = wanted.end - wanted.start;
                    self.current = Some(Open { key, start, stream, check, before, wanted, behind, held: None });
                    return Ok(());
                }
                Err(error @ blobstore::Error::NotFound { .. }) => self.move_on(error)?,
                Err(error) => return Err(error),
            }
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, blobstore::Error> {
        loop {
            if let Some(bytes) = self.ready.pop_front() {
                self.at += bytes.len() as u64;
                return Ok(Some(bytes));
            }
            if self.at >= self.end {
                let Some(range) = self.later_ranges.pop_front() else { return Ok(None) };
                self.at = range.start;
                self.end = range.end;
            }
            if let Some(cached) = &mut self.cached {
                match cached.next().await? {
                    Some(bytes) => self.ready.push_back(bytes),
                    None => {
                        self.cached = None;
                        // The cache gets a second try, so that clients still share their fetches, and leave no gap in it.
                        if self.cache_failed_at.replace(self.at) == Some(self.at) {
                            self.open_object().await?;
                        }
                    }
                }
                continue;
            }
            let Some(open) = &mut self.current else {
                self.open().await?;
                continue;
            };
            match open.stream.next().await {
                Some(Ok(bytes)) => match open.take(bytes) {
                    Ok(piece) => {
                        self.ready.extend(piece);
                        if open.is_over() {
                            self.ready.extend(open.held.take());
                            self.current = None;
                        }
                    }
                    Err(block) => {
                        let key = open.key.clone();
                        if !self.go_on_in_copy().await? {
                            return Err(self.wrong(key, block));
                        }
                    }
                },
                Some(Err(error @ blobstore::Error::NotFound { .. })) => {
                    self.current = None;
                    self.move_on(error)?;
                }
                Some(Err(error)) => return Err(error),
                None => {
                    if !self.go_on_in_copy().await? {
                        self.recheck_object();
                        return Err(self.damaged("the object is shorter than recorded"));
                    }
                }
            }
        }
    }

    /// Closes a damaged object, and has later reads use the second store if that has it. Returns true if this read can go on there:
    /// it has returned no byte that was not verified.
    async fn go_on_in_copy(&mut self) -> Result<bool, blobstore::Error> {
        let start = self.current.take().map(|open| open.start);
        let (key, segment, rest) = self.place()?;
        let is_verified = start == Some(rest.start) || rest.start.is_multiple_of(BLOCK);
        let has_copy = self.registry.blobs.use_copy(&key, segment.length).await;
        Ok(has_copy && is_verified && !std::mem::replace(&mut self.has_used_copy, true))
    }

    /// Key and segment of the object that holds the byte `at`, and the requested range within this object.
    fn place(&self) -> Result<(Key, wire::Segment, Range<u64>), blobstore::Error> {
        let mut begin = 0;
        for segment in self.segments.iter() {
            let end = begin + segment.length;
            if self.at < end {
                let key = segment.key.parse().map_err(|_| self.damaged("an object key in the metadata is invalid"))?;
                return Ok((key, segment.clone(), self.at - begin..self.end.min(end) - begin));
            }
            begin = end;
        }
        Err(self.damaged("the segments are shorter than the blob"))
    }

    /// Reports a block that does not match its checksum; the response breaks off.
    fn wrong(&self, key: Key, block: Range<u64>) -> blobstore::Error {
        self.recheck_object();
        self.damaged(&format!("bytes {} to {} of object {key} do not match their checksum", block.start, block.end))
    }

    fn record_failure(&self, error: &blobstore::Error) {
        if error.is_read_fault() {
            self.recheck_object();
        }
    }

    /// Reads the record of the blob again. Returns the error `gone` if the segments are unchanged or the record was already read
    /// again.
    fn move_on(&mut self, gone: blobstore::Error) -> Result<(), blobstore::Error> {
        let again = || -> Result<Option<Vec<wire::Segment>>, metadata::Error> {
            let view = self.registry.metadata.view()?;
            let blob = view.blob_anywhere(&self.digest)?;
            blob.map(|blob| view.segments(&blob.segment_list, blob.segments)).transpose()
        };
        let fresh = again().ok().flatten().filter(|fresh| {
            !self.reread && !fresh.iter().map(|new| &new.key).eq(self.segments.iter().map(|old| &old.key))
        });
        let Some(fresh) = fresh else {
            error!(oci.digest = %self.digest, error = %gone, "an object of a blob is missing from the blob store");
            self.recheck_object();
            return Err(gone);
        };
        self.reread = true;
        self.segments = fresh.into();
        Ok(())
    }

    /// Has the object with the byte `at` checked in the background.
    fn recheck_object(&self) {
        if let Ok((_, segment, rest)) = self.place() {
            self.registry.recheck(self.digest, segment, rest.start);
        }
    }

    fn damaged(&self, what: &str) -> blobstore::Error {
        error!(oci.digest = %self.digest, "blob is damaged: {what}");
        blobstore::Error::Refused { context: format!("reading blob {}: {what}", self.digest), source: None }
    }
}
