//! Uploads that continue after a broken connection.
//!
//! A blob first goes in one request: every registry takes that, and stores one object. After a break, the rest goes in chunks,
//! because a registry keeps nothing of a request that is incomplete. A registry that refuses the chunks gets the whole blob again.
//!
//! registry:2 discards an upload when a chunk breaks, so there the upload starts over.
//!
//! A Flotilla also takes chunks in any order ([`ANY_ORDER`]), so a replication rule sends it a large blob in chunks from the start,
//! over several connections.

use super::{Error, Feed, Remote, Source as _, host::Chunks, remote::SILENCE_MAX};
use crate::{
    http::Body,
    parallel::{CONNECTIONS_MAX, LARGE_LAYER},
    registry::{Upload, refused},
    retry::is_transient,
};
use bytes::Bytes;
use flotilla_proto::oci::{Digest, ErrorCode, RepositoryName};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderName, Method, StatusCode, header};
use parking_lot::Mutex;
use std::{collections::HashMap, ops::Range, pin::pin, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

/// In the request that opens an upload, this header asks if chunks may come in any order; a Flotilla repeats it in its answer. A chunk
/// with it may then begin beyond the end of the upload. It is answered when all earlier chunks have arrived.
pub const ANY_ORDER: HeaderName = HeaderName::from_static("flotilla-any-order");

/// A break costs at most this part of a blob, within the limits of a chunk.
const PARTS: u64 = 32;
const CHUNK_BYTES_MIN: u64 = 64 << 10;
const CHUNK_BYTES_MAX: u64 = 32 << 20;
/// Smallest chunk that is sent beside others, and the number of these for all uploads together.
const PARALLEL_CHUNK_BYTES_MIN: u64 = 16 << 20;
const PARALLEL_CHUNKS_MAX: usize = 2 * CONNECTIONS_MAX;
/// After so many parallel attempts that have delivered no chunk, the link is taken to be too weak for several connections.
const FRUITLESS_PARALLEL_ATTEMPTS_MAX: u32 = 3;
/// Registries allow 10,000 chunks.
const CHUNKS_MAX: u64 = 9_000;
/// Number of breaks in a row without progress after which an upload fails.
const BREAKS_MAX: u32 = 5;
const PAUSE: Duration = Duration::from_millis(250);
/// Bytes that a registry is expected to store in a second, after it has got the last one.
const STORED_PER_SECOND: u64 = 10 << 20;
/// Maximum number of unfinished uploads that are remembered.
const REMEMBERED_MAX: usize = 1_000;

/// The uploads to one registry.
pub(super) struct Uploads {
    /// Those that have begun and not ended. A later copy of the same blob continues them.
    unfinished: Mutex<HashMap<(RepositoryName, Digest), Upload>>,
    parallel_chunks: Semaphore,
}

/// One attempt to send the rest of a blob.
struct Attempt {
    /// The upload that it continues.
    earlier: Option<Upload>,
    chunks: Chunks,
    may_send_in_parallel: bool,
    /// The number of bytes that the registry has confirmed.
    reached: u64,
    /// True if it has failed while it sent several chunks at once.
    has_failed_in_parallel: bool,
}

impl Default for Uploads {
    fn default() -> Self {
        Self { unfinished: Mutex::default(), parallel_chunks: Semaphore::new(PARALLEL_CHUNKS_MAX) }
    }
}

impl Uploads {
    fn note(&self, repository: &RepositoryName, digest: Digest, upload: &Upload) {
        let mut all = self.unfinished.lock();
        if all.len() >= REMEMBERED_MAX {
            all.clear();
        }
        all.insert((repository.clone(), digest), upload.clone());
    }
}

impl Remote {
    pub(super) async fn upload(&self, repository: &RepositoryName, feed: &Feed<'_>) -> Result<(), Error> {
        let (key, mut breaks, mut best) = ((repository.clone(), feed.digest), 0, 0);
        let mut parallel_attempts_left = FRUITLESS_PARALLEL_ATTEMPTS_MAX;
        loop {
            let earlier = self.uploads.unfinished.lock().get(&key).cloned();
            let chunks = if earlier.is_some() { self.host.chunks() } else { Chunks::Refused };
            let may_send_in_parallel = parallel_attempts_left > 0;
            let mut attempt =
                Attempt { earlier, chunks, may_send_in_parallel, reached: 0, has_failed_in_parallel: false };
            let result = self.attempt(repository, feed, &mut attempt).await;
            let reached = attempt.reached;
            feed.check()?;
            // 416: a chunk that seemed to be lost has arrived, or the chunks have the wrong size.
            let is_break =
                |error: &crate::Error| is_transient(error) || error.status().is_some_and(|status| status == 416);
            let refuses_chunks = |error: &crate::Error| match error.status().map(u16::from) {
                Some(416 | 500) => breaks > 1 && reached <= best,
                status => matches!(status, Some(400 | 404 | 405 | 413 | 501)),
            };
            match result {
                // A proxy may refuse all chunks.
                Err(Error::Registry(error)) if attempt.has_failed_in_parallel && reached == 0 && !is_break(&error) => {
                    parallel_attempts_left = 0;
                    self.uploads.unfinished.lock().remove(&key);
                }
                Err(Error::Registry(error)) if chunks != Chunks::Refused && refuses_chunks(&error) => {
                    self.host.refuses(chunks);
                    self.uploads.unfinished.lock().remove(&key);
                }
                Err(Error::Registry(error)) if is_break(&error) => {
                    parallel_attempts_left -= u32::from(attempt.has_failed_in_parallel && reached <= best);
                    (breaks, best) = (if reached > best { 1 } else { breaks + 1 }, best.max(reached));
                    if breaks > BREAKS_MAX || matches!(error, crate::Error::Connect { .. }) {
                        return Err(error.into());
                    }
                    sleep(PAUSE * breaks).await;
                }
                Err(error @ Error::Unread(..)) => return Err(error),
                ended => {
                    self.uploads.unfinished.lock().remove(&key);
                    return ended.map_err(|error| match error {
                        Error::Registry(error) if error.has_code(ErrorCode::DigestInvalid.as_str()) => {
                            Error::Missing(format!("the blob {}", feed.digest))
                        }
                        other => other,
                    });
                }
            }
        }
    }

    /// Sends what is left.
    async fn attempt(&self, repository: &RepositoryName, feed: &Feed<'_>, attempt: &mut Attempt) -> Result<(), Error> {
        let (digest, size, chunks) = (feed.digest, feed.size, attempt.chunks);
        let continued = match &attempt.earlier {
            Some(_) if self.size(repository, digest).await?.is_some() => return Ok(()),
            Some(upload) if chunks != Chunks::Refused => {
                self.progress(upload).await?.filter(|(_, offset)| *offset <= size)
            }
            Some(_) | None => None,
        };
        let (mut upload, mut offset) = match continued {
            Some(continued) => continued,
            None => (self.start_upload(repository).await?, 0),
        };
        self.uploads.note(repository, digest, &upload);
        let is_worth_connections = size - offset >= LARGE_LAYER && self.limits.allow_several_connections();
        if attempt.may_send_in_parallel && is_worth_connections && self.sends_in_parallel && self.host.takes_any_order()
        {
            attempt.reached = offset;
            let sent = self.send_in_parallel(feed, &upload, &mut attempt.reached).await;
            sent.inspect_err(|_| attempt.has_failed_in_parallel = true)?;
            offset = size;
        }

        let chunk = match chunks {
            Chunks::OfSize(bytes) => bytes,
            Chunks::Small | Chunks::Refused => (size / PARTS).min(CHUNK_BYTES_MAX),
        };
        let chunk = chunk.max(CHUNK_BYTES_MIN).max(size / CHUNKS_MAX).min(size);
        while chunks != Chunks::Refused && offset < size {
            attempt.reached = offset;
            let end = size.min(offset + chunk);
            let (range, body) =
                (format!("{offset}-{}", end - 1), Body::stream(feed.open(offset..end).await?, Some(end - offset)));
            self.watch(feed, SILENCE_MAX, self.registry.patch_upload(&mut upload, Some(&range), body)).await?;
            self.uploads.note(repository, digest, &upload);
            offset = end;
        }
        attempt.reached = offset;
        let body = if offset < size {
            Body::stream(feed.open(offset..size).await?, Some(size - offset))
        } else {
            Body::empty()
        };
        let patience = SILENCE_MAX + Duration::from_secs(size / STORED_PER_SECOND);
        Ok(self.watch(feed, patience, self.registry.finish_upload(&upload, &digest, body)).await?)
    }

    /// Sends all bytes from the offset `reached` on, and moves that forward as the registry confirms them.
    async fn send_in_parallel(&self, feed: &Feed<'_>, upload: &Upload, reached: &mut u64) -> Result<(), Error> {
        let size = feed.size;
        let chunk = (size / PARTS).clamp(PARALLEL_CHUNK_BYTES_MIN, CHUNK_BYTES_MAX).max(size / CHUNKS_MAX);
        let starts = (*reached..size).step_by(usize::try_from(chunk).unwrap_or(usize::MAX));
        let sends =
            stream::iter(starts).map(|start| self.send_beside_others(feed, upload, start..size.min(start + chunk)));

        let mut confirmed = sends.buffered(CONNECTIONS_MAX);
        while let Some(end) = confirmed.try_next().await? {
            *reached = end;
        }
        Ok(())
    }

    /// Sends one chunk, and returns its end.
    async fn send_beside_others(&self, feed: &Feed<'_>, upload: &Upload, range: Range<u64>) -> Result<u64, Error> {
        // The semaphore is fair, so a chunk never holds a turn while one that it waits for has none.
        let _turn = self.uploads.parallel_chunks.acquire().await;
        let place = format!("{}-{}", range.start, range.end - 1);
        let headers =
            [(header::CONTENT_TYPE, "application/octet-stream"), (header::CONTENT_RANGE, &place), (ANY_ORDER, "1")];
        let body = Body::stream(feed.open(range.clone()).await?, Some(range.end - range.start));

        let send = async {
            let answer = self.registry.raw(Method::PATCH, &upload.location, &headers, body).await?;
            let is_taken = answer.status == StatusCode::ACCEPTED;
            if is_taken { Ok(()) } else { Err(refused(Method::PATCH, &upload.location, &answer)) }
        };
        self.watch(feed, SILENCE_MAX, send).await?;
        Ok(range.end)
    }

    async fn start_upload(&self, repository: &RepositoryName) -> Result<Upload, crate::Error> {
        let path = format!("/v2/{repository}/blobs/uploads/");
        let question = self.sends_in_parallel.then_some((ANY_ORDER, "?"));
        let answer = self.send(Method::POST, &path, question.as_slice(), Bytes::new(), &[202]).await?;
        self.host.states_any_order(answer.headers.contains_key(ANY_ORDER));
        let stated = answer.text(&HeaderName::from_static("oci-chunk-min-length"));
        self.host.states_chunk(stated.and_then(|bytes| bytes.parse().ok()));
        Upload::of(&answer, &path)
    }

    /// An upload with the number of its bytes; `None` if the registry cannot continue it.
    async fn progress(&self, upload: &Upload) -> Result<Option<(Upload, u64)>, crate::Error> {
        let answer = match self.send(Method::GET, &upload.location, &[], Bytes::new(), &[204]).await {
            Err(error) if !is_transient(&error) || self.registry.is_unreachable_redirect(&error) => return Ok(None),
            answer => answer?,
        };
        let last = answer.text(&header::RANGE).and_then(|range| range.rsplit('-').next()?.parse::<u64>().ok());
        // `0-0` is also the range of an empty upload.
        let offset = last.map(|last| if last == 0 { 0 } else { last + 1 });
        Ok(offset.map(|offset| (Upload::of(&answer, "").unwrap_or_else(|_| upload.clone()), offset)))
    }

    /// Waits for a request as long as bytes of the feed go on leaving.
    async fn watch(
        &self,
        feed: &Feed<'_>,
        patience: Duration,
        request: impl Future<Output = Result<(), crate::Error>>,
    ) -> Result<(), crate::Error> {
        self.host.admit().await?;
        let mut request = pin!(request);
        loop {
            let before = feed.activity();
            match timeout(patience, &mut request).await {
                Ok(result) => return result.inspect_err(|error| self.host.note(error)),
                Err(_) if feed.activity() == before => return Err(self.silent()),
                Err(_) => {}
            }
        }
    }
}
