//! The download of a large blob over several connections.

use super::{
    Blob, Registry,
    blob::{Opened, path, range_header},
    redirected,
};
use crate::{
    Error,
    parallel::{self, LARGE_LAYER, Limits, Pieces, Ranges},
    retry,
};
use async_trait::async_trait;
use flotilla_proto::oci::{Digest, RepositoryName};
use http::{Method, Uri, header};
use parking_lot::Mutex;
use std::{io, ops::Range, time::Duration};
use tokio::time::timeout;

/// Longest wait for the head of a response.
const ANSWER_MAX: Duration = Duration::from_secs(60);

struct LargeBlob {
    registry: Registry,
    repository: RepositoryName,
    digest: Digest,
    size: Option<u64>,
    /// The last target of a redirect. Parts come straight from there, so the registry has no further requests to count.
    storage_url: Mutex<Option<Uri>>,
}

impl Blob {
    /// Like [`Blob::into_pieces`], over several connections if the download is large. The caller must verify the digest.
    pub fn into_parallel_pieces(self, limits: Limits) -> Pieces<Error> {
        let rest = self.rest().filter(|rest| rest.end - rest.start >= LARGE_LAYER && !self.is_skipping());
        let Some(rest) = rest else { return self.unverified().into_pieces() };

        let source = LargeBlob {
            registry: self.registry.clone(),
            repository: self.repository.clone(),
            digest: self.digest,
            size: self.size,
            storage_url: Mutex::new(self.storage_url().cloned()),
        };
        parallel::read(source, rest, Some(self.unverified().into_pieces()), limits)
    }
}

impl LargeBlob {
    async fn open_part(&self, range: Range<u64>) -> Result<Blob, Error> {
        let storage_url = self.storage_url.lock().clone();
        if let Some(url) = storage_url {
            match self.open_at_storage(&url, range.clone()).await {
                // A signed URL expires, and the registry then has a new one.
                Err(error) if error.limit().is_none() => {}
                opened_or_limited => return opened_or_limited,
            }
        }

        let blob = self.registry.get_blob(&self.repository, &self.digest, Some(range)).await?;
        *self.storage_url.lock() = blob.storage_url().cloned();
        Ok(blob)
    }

    async fn open_at_storage(&self, url: &Uri, range: Range<u64>) -> Result<Blob, Error> {
        let Self { registry, repository, digest, .. } = self;
        let wanted = range_header(range.start, Some(range.end));
        let request = redirected::request(&Method::GET, url, &[(header::RANGE, wanted.as_str())], None)?;
        let opened = Opened::of(registry.0.client.send(request).await?, path(repository, digest), range.start).await?;
        Ok(registry.download(repository, digest, opened, range.start, Some(range.end)))
    }
}

#[async_trait]
impl Ranges for LargeBlob {
    type Error = Error;

    /// This waits for the end of a short 429, which the parts may have caused.
    async fn read(&self, range: Range<u64>) -> Result<Pieces<Error>, Error> {
        let open = || in_time(self.registry.get_blob(&self.repository, &self.digest, Some(range.clone())));
        Ok(retry::Policy::default().run(open).await?.into_pieces())
    }

    async fn read_part(&self, range: Range<u64>) -> Result<Option<Pieces<Error>>, Error> {
        // A 429 goes into the inner result, so that it is not retried.
        let open = || async {
            match in_time(self.open_part(range.clone())).await {
                Err(error) if error.limit().is_none() => Err(error),
                opened_or_limited => Ok(opened_or_limited),
            }
        };
        let part = retry::Policy::default().run(open).await?.ok();
        Ok(part.filter(|part| !part.is_skipping() && part.size == self.size).map(Blob::into_pieces))
    }
}

async fn in_time(open: impl Future<Output = Result<Blob, Error>>) -> Result<Blob, Error> {
    let late = |late| Error::Exchange { address: "the registry".to_owned(), source: io::Error::from(late).into() };
    timeout(ANSWER_MAX, open).await.map_err(late)?
}
