//! Blobs.

use super::{ANSWER_BYTES_MAX, Registry, digest::compare, refused, required};
use crate::{Error, http::Reply, parallel::Pieces, retry};
use bytes::{Buf as _, Bytes};
use flotilla_proto::oci::{Digest, Hasher, RepositoryName};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Method, StatusCode, Uri, header};
use std::{ops::Range, time::Duration};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Longest wait for the next bytes of a download. Then it continues on a new connection.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of connections in a row that may end without a new byte.
const BREAKS_MAX: u32 = 5;

/// Download of a blob. If its connection breaks, it continues on a new one with a `Range` request.
#[derive(Debug)]
pub struct Blob {
    /// Size of the whole blob, if the registry states it.
    pub size: Option<u64>,
    pub(super) registry: Registry,
    pub(super) repository: RepositoryName,
    pub(super) digest: Digest,
    reply: Reply,
    /// Number of bytes at the start of the response to ignore.
    skip: u64,
    /// Offset of the next byte in the blob.
    at: u64,
    /// Offset of the end of the download, if known.
    end: Option<u64>,
    /// `None` for a part of the blob, and after the digest was checked.
    hasher: Option<Hasher>,
    /// Last bytes received, if the end is not known: they may be the last ones of the blob.
    held: Option<Bytes>,
    breaks: u32,
}

/// A response with content of a blob.
pub(super) struct Opened {
    reply: Reply,
    skip: u64,
    size: Option<u64>,
}

impl Opened {
    /// Interprets the response to a request for the bytes from the offset `from` on.
    pub(super) async fn of(reply: Reply, path: String, from: u64) -> Result<Self, Error> {
        match reply.status {
            // Registries may ignore `Range`.
            StatusCode::OK => {
                let size = reply.headers.get(header::CONTENT_LENGTH).and_then(|size| size.to_str().ok()?.parse().ok());
                Ok(Self { reply, skip: from, size })
            }
            StatusCode::PARTIAL_CONTENT => match content_range(&reply.headers) {
                Some((first, size)) if first == from => Ok(Self { reply, skip: 0, size }),
                _ => Err(Error::Header { request: path, name: "content-range" }),
            },
            _ => Err(refused(Method::GET, &path, &reply.read(ANSWER_BYTES_MAX).await?)),
        }
    }
}

impl Blob {
    /// Skips the check of the digest, for a caller that hashes the bytes itself.
    #[must_use]
    pub fn unverified(self) -> Self {
        Self { hasher: None, ..self }
    }

    /// True if the registry has ignored the range, so that the bytes before it are received in vain.
    pub fn is_skipping(&self) -> bool {
        self.skip > 0
    }

    /// The URL from which the bytes come, if the registry has redirected the download to another server.
    pub fn storage_url(&self) -> Option<&Uri> {
        self.reply.redirected_to.as_ref()
    }

    /// The offsets that are still to come; `None` if the registry has not stated the size.
    pub(super) fn rest(&self) -> Option<Range<u64>> {
        Some(self.at..self.end?)
    }

    /// The results of [`Blob::chunk`] as a stream.
    pub fn into_pieces(self) -> Pieces<Error> {
        stream::try_unfold(self, async |mut blob| Ok(blob.chunk().await?.map(|bytes| (bytes, blob)))).boxed()
    }

    /// Next bytes; `None` at the end. For a whole blob, the last bytes are only returned if all of them have the requested
    /// digest.
    ///
    /// # Errors
    /// [`Error::DigestMismatch`], or the last error if the download could not be continued. The download cannot be used
    /// afterwards.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        while self.end != Some(self.at) {
            match self.reply.chunk_within(STALL_TIMEOUT).await {
                Ok(Some(bytes)) => {
                    if let Some(bytes) = self.accept(bytes)? {
                        return Ok(Some(bytes));
                    }
                }
                Ok(None) if self.end.is_none() => self.end = Some(self.at),
                Ok(None) => self.resume(Error::Header { request: self.path(), name: "content-length" }).await?,
                Err(error) => self.resume(error).await?,
            }
        }
        self.verify()?;
        Ok(self.held.take())
    }

    /// Takes over received bytes, and returns those that the caller may have.
    fn accept(&mut self, mut bytes: Bytes) -> Result<Option<Bytes>, Error> {
        let skipped = self.skip.min(bytes.len() as u64);
        self.skip -= skipped;
        bytes.advance(usize::try_from(skipped).expect("at most the length of the bytes"));
        if let Some(end) = self.end {
            bytes.truncate(usize::try_from(end - self.at).unwrap_or(usize::MAX));
        }
        if bytes.is_empty() {
            return Ok(None);
        }
        self.breaks = 0;
        self.at += bytes.len() as u64;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&bytes);
        }
        if self.end.is_none() {
            return Ok(self.held.replace(bytes));
        }
        if self.end == Some(self.at) {
            self.verify()?;
        }
        Ok(Some(bytes))
    }

    fn verify(&mut self) -> Result<(), Error> {
        self.hasher.take().map_or(Ok(()), |hasher| compare(&self.digest, hasher.finish()))
    }

    /// Continues after `error`. Returns it if nothing has arrived on the last connections. A 429 is not retried: the limit also
    /// concerns the caller's other requests.
    async fn resume(&mut self, error: Error) -> Result<(), Error> {
        self.breaks += 1;
        if self.breaks > BREAKS_MAX {
            return Err(error);
        }
        let (registry, repository, digest, at, end) =
            (&self.registry, &self.repository, &self.digest, self.at, self.end);
        let open = || async move {
            match registry.open_part(repository, digest, at, end).await {
                Err(error) if error.limit().is_none() => Err(error),
                opened_or_limited => Ok(opened_or_limited),
            }
        };
        let opened = retry::Policy::default().run(open).await??;
        (self.reply, self.skip) = (opened.reply, opened.skip);
        Ok(())
    }

    fn path(&self) -> String {
        path(&self.repository, &self.digest)
    }
}

impl Registry {
    /// Size of a blob in bytes; `None` if it is not in this repository. end-2
    pub async fn head_blob(&self, repository: &RepositoryName, digest: &Digest) -> Result<Option<u64>, Error> {
        let path = path(repository, digest);
        let answer = self.raw(Method::HEAD, &path, &[], ()).await?;
        match answer.status {
            StatusCode::OK => {
                let length = required(&answer.headers, "content-length", &path)?.parse();
                length.map(Some).map_err(|_| Error::Header { request: path, name: "content-length" })
            }
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(refused(Method::HEAD, &path, &answer)),
        }
    }

    /// Starts the download of a blob, or of a part of it. Only a whole blob is verified. end-2
    pub async fn get_blob(
        &self,
        repository: &RepositoryName,
        digest: &Digest,
        part: Option<Range<u64>>,
    ) -> Result<Blob, Error> {
        let hasher = part.is_none().then(|| Hasher::new(digest.algorithm()));
        let (from, to) = part.map_or((0, None), |part| (part.start, Some(part.end)));
        let opened = self.open_part(repository, digest, from, to).await?;
        Ok(Blob { hasher, ..self.download(repository, digest, opened, from, to) })
    }

    /// Like [`Registry::get_blob`] for a part that reaches to the end of the blob. The request leaves that end open, so that a
    /// Flotilla may redirect it.
    pub(crate) async fn get_rest_of_blob(
        &self,
        repository: &RepositoryName,
        digest: &Digest,
        rest: Range<u64>,
    ) -> Result<Blob, Error> {
        let opened = self.open_part(repository, digest, rest.start, None).await?;
        Ok(self.download(repository, digest, opened, rest.start, Some(rest.end)))
    }

    /// A download that begins with this response, and is not verified.
    pub(super) fn download(
        &self,
        repository: &RepositoryName,
        digest: &Digest,
        Opened { reply, skip, size }: Opened,
        from: u64,
        to: Option<u64>,
    ) -> Blob {
        let end = size.into_iter().chain(to).min();
        Blob {
            size,
            registry: self.clone(),
            repository: repository.clone(),
            digest: *digest,
            reply,
            skip,
            at: end.map_or(from, |end| end.min(from)),
            end,
            hasher: None,
            held: None,
            breaks: 0,
        }
    }

    /// Opens a blob for reading. Does **not** verify the content; for that, use [`Registry::get_blob`]. end-2
    pub async fn open_blob(&self, repository: &RepositoryName, digest: &Digest) -> Result<Reply, Error> {
        self.open_part(repository, digest, 0, None).await.map(|opened| opened.reply)
    }

    /// Streams a blob into `sink` and returns its size in bytes. After an error, the caller must discard the written content.
    /// end-2
    pub async fn pull_blob(
        &self,
        repository: &RepositoryName,
        digest: &Digest,
        sink: &mut (impl AsyncWrite + Unpin),
    ) -> Result<u64, Error> {
        let mut blob = self.get_blob(repository, digest, None).await?;
        while let Some(bytes) = blob.chunk().await? {
            sink.write_all(&bytes).await.map_err(Error::Sink)?;
        }
        sink.flush().await.map_err(Error::Sink)?;
        Ok(blob.at)
    }

    /// Requests the bytes of a blob from `from` to before `to`.
    async fn open_part(
        &self,
        repository: &RepositoryName,
        digest: &Digest,
        from: u64,
        to: Option<u64>,
    ) -> Result<Opened, Error> {
        let path = path(repository, digest);
        let range = range_header(from, to);
        let is_part = from > 0 || to.is_some();
        let headers: Vec<_> = is_part.then_some((header::RANGE, range.as_str())).into_iter().collect();
        Opened::of(self.open(Method::GET, &path, &headers, ()).await?, path, from).await
    }
}

/// The value of `Range` for the bytes from `from` to before `to`.
pub(super) fn range_header(from: u64, to: Option<u64>) -> String {
    match to {
        Some(to) => format!("bytes={from}-{}", to.saturating_sub(1).max(from)),
        None => format!("bytes={from}-"),
    }
}

pub(super) fn path(repository: &RepositoryName, digest: &Digest) -> String {
    format!("/v2/{repository}/blobs/{digest}")
}

/// First offset and total size in `Content-Range: bytes <first>-<last>/<size>`. The size can be `*`.
fn content_range(headers: &HeaderMap) -> Option<(u64, Option<u64>)> {
    let range = headers.get(header::CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?;
    let (first, rest) = range.split_once('-')?;
    let (_, size) = rest.split_once('/')?;
    Some((first.trim().parse().ok()?, size.parse().ok()))
}
