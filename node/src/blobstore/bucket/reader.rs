use super::{Bucket, Content};
use crate::admission::{Charge, Pass};
use crate::blobstore::{ByteStream, Error, Key, Operation};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::{ops::Range, sync::Arc, time::Duration};

/// Longest wait for the next bytes of a response body.
const SILENCE: Duration = Duration::from_secs(20);
/// Consecutive interruptions without new bytes that a read tolerates.
const BREAKS_MAX: u32 = 5;

struct ObjectReader {
    bucket: Arc<dyn Bucket>,
    path: String,
    key: String,
    /// Remaining range. After `open`, it ends within the object.
    rest: Range<u64>,
    body: Option<Content>,
    breaks: u32,
    /// For the buffers of the connection, if a client sets the pace.
    _memory: Option<Charge>,
}

/// Streams a range. If the response body is interrupted, the stream resumes at the same offset; it fails after too many
/// interruptions without new bytes.
pub(in crate::blobstore) async fn read(
    bucket: Arc<dyn Bucket>,
    key: &Key,
    range: Range<u64>,
) -> Result<ByteStream, Error> {
    if range.is_empty() {
        return Ok(stream::empty().boxed());
    }
    let memory = match Pass::current() {
        Some(pass) => pass
            .read_from_bucket(range.end - range.start)
            .await
            .map_err(|refusal| Error::unavailable(refusal.to_string()))?,
        None => None,
    };
    let mut reader = ObjectReader {
        _memory: memory,
        path: bucket.base().path(key),
        bucket,
        key: key.to_string(),
        rest: range,
        body: None,
        breaks: 0,
    };
    reader.open().await?;
    if reader.rest.is_empty() {
        return Ok(stream::empty().boxed());
    }
    Ok(stream::unfold(Some(reader), |reader| async { reader?.next().await }).fuse().boxed())
}

impl ObjectReader {
    /// Requests the remaining range and limits it to the object's length.
    async fn open(&mut self) -> Result<(), Error> {
        let Range { start, end } = self.rest;
        let found = match self.bucket.get(&self.path, start..end).await {
            Err(Error::NotFound { .. }) => return Err(Error::NotFound { key: self.key.clone() }),
            other => other?,
        };
        self.rest.end = end.min(start + found.as_ref().map_or(0, |(length, _)| *length));
        self.body = found.map(|(_, body)| body);
        Ok(())
    }

    async fn next(mut self) -> Option<(Result<Bytes, Error>, Option<Self>)> {
        while !self.rest.is_empty() {
            let broken = match &mut self.body {
                Some(body) => match tokio::time::timeout(SILENCE, body.next()).await {
                    Ok(Some(Ok(bytes))) if bytes.is_empty() => continue,
                    Ok(Some(Ok(mut bytes))) => {
                        let wanted = self.rest.end - self.rest.start;
                        bytes.truncate(usize::try_from(wanted).unwrap_or(usize::MAX));
                        self.rest.start += bytes.len() as u64;
                        self.bucket.base().metrics.read.inc_by(bytes.len() as u64);
                        self.breaks = 0;
                        return Some((Ok(bytes), Some(self)));
                    }
                    Ok(Some(Err(error))) => error,
                    Ok(None) => "the body ended early".to_owned(),
                    Err(_) => format!("no data for {} s", SILENCE.as_secs()),
                },
                None => "not open".to_owned(),
            };
            self.body = None;
            self.breaks += 1;
            if self.breaks > BREAKS_MAX {
                return Some((Err(Error::unavailable(format!("GET {}: {broken}", self.path))), None));
            }
            self.bucket.base().metrics.retried(Operation::Read);
            tokio::time::sleep(Duration::from_millis(u64::from(rand::random_range(0..=50 * self.breaks)))).await;
            let end = self.rest.end;
            if let Err(error) = self.open().await {
                return Some((Err(error), None));
            }
            if self.rest.end != end {
                return Some((Err(Error::refused(format!("GET {}: the object became shorter", self.path))), None));
            }
        }
        None
    }
}
