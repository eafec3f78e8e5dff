//! Reads a range of an object in a bucket.

use super::{Bucket, Content};
use crate::{
    ByteStream, Error, Key, Operation,
    resume::{Reopen, STALL_MAX, resuming},
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::limits::{Charge, Pass};
use futures_util::{StreamExt as _, stream};
use std::{ops::Range, sync::Arc, time::Duration};

/// Streams a range, and resumes in the same bucket if the response is interrupted.
pub(crate) async fn read(bucket: Arc<dyn Bucket>, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
    let response = Object::open(bucket, key, &range).await?.get(range.clone()).await?;
    let existing = range.start..range.start + response.bytes_left;
    Ok(resuming(response.object.clone(), response.into_stream(), existing))
}

/// Streams a range with a single request.
pub(crate) async fn read_once(bucket: Arc<dyn Bucket>, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
    Ok(Object::open(bucket, key, &range).await?.get(range).await?.into_stream())
}

struct Object {
    bucket: Arc<dyn Bucket>,
    key: Key,
    path: String,
    /// For the buffers of the connection, if a client sets the pace.
    _memory: Option<Charge>,
}

impl Object {
    /// Waits for the memory that a read of `range` needs.
    async fn open(bucket: Arc<dyn Bucket>, key: &Key, range: &Range<u64>) -> Result<Arc<Self>, Error> {
        let memory = match Pass::current() {
            Some(pass) => pass
                .read_from_bucket(range.end.saturating_sub(range.start))
                .await
                .map_err(|refusal| Error::unavailable(refusal.to_string()))?,
            None => None,
        };
        Ok(Arc::new(Self { path: bucket.base().path(key), bucket, key: key.clone(), _memory: memory }))
    }

    /// Requests the part of `range` that lies within the object.
    async fn get(self: Arc<Self>, range: Range<u64>) -> Result<Response, Error> {
        let found = if range.is_empty() { Ok(None) } else { self.bucket.get(&self.path, range.clone()).await };
        match found {
            Ok(Some((length, body))) => {
                Ok(Response { object: self, body, bytes_left: length.min(range.end - range.start) })
            }
            Ok(None) => Ok(Response { object: self, body: stream::empty().boxed(), bytes_left: 0 }),
            Err(Error::NotFound { .. }) => Err(Error::NotFound { key: self.key.to_string() }),
            Err(error) => Err(error),
        }
    }
}

#[async_trait]
impl Reopen for Arc<Object> {
    const STALL_LIMIT: Duration = STALL_MAX;

    fn name(&self) -> &str {
        &self.path
    }

    async fn reopen(&mut self, rest: Range<u64>) -> Result<ByteStream, Error> {
        self.bucket.base().metrics.retried(Operation::Read);
        let response = self.clone().get(rest.clone()).await?;
        if response.bytes_left != rest.end - rest.start {
            return Err(Error::refused(format!("GET {}: the object became shorter", self.path)));
        }
        Ok(response.into_stream())
    }
}

struct Response {
    object: Arc<Object>,
    body: Content,
    bytes_left: u64,
}

impl Response {
    fn into_stream(self) -> ByteStream {
        let next = |mut response: Self| async move { Ok(response.next().await?.map(|piece| (piece, response))) };
        stream::try_unfold(self, next).fuse().boxed()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while self.bytes_left > 0 {
            let piece = self.body.next().await.unwrap_or_else(|| Err("the body ended early".to_owned()));
            let mut piece = piece.map_err(|cause| Error::read_fault(format!("GET {}: {cause}", self.object.path)))?;
            if piece.is_empty() {
                continue;
            }

            piece.truncate(usize::try_from(self.bytes_left).unwrap_or(usize::MAX));
            self.bytes_left -= piece.len() as u64;
            self.object.bucket.base().metrics.read.inc_by(piece.len() as u64);
            return Ok(Some(piece));
        }
        Ok(None)
    }
}
