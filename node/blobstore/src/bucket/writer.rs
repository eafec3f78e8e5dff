use super::{ATTEMPT, BACKOFF, BACKOFF_MAX, Bucket, COMPLETE, Multipart, Part};
use crate::{
    Error, Key, ObjectWriter,
    budget::{BUFFER_MAX, Buffer, Disk},
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::backoff::Backoff;
use flotilla_client::parallel::CONNECTIONS_MAX;
use std::{sync::Arc, time::Duration};
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, sleep},
};
use tracing::Instrument as _;

/// Length of every part except the last. R2 requires parts of equal length.
const PART: usize = BUFFER_MAX;
const PARTS_MAX: u16 = 9_000;
/// Largest object: 140.6 GiB.
pub(crate) const OBJECT_BYTES_MAX: u64 = PARTS_MAX as u64 * PART as u64;
/// Number of parts that an upload sends at once from the budget of all uploads. Further ones need spare memory.
const PARTS_IN_FLIGHT: usize = 3;
/// The same while the buffers are used up: a part from the disk needs further memory for its connection.
const SPILLED_PARTS_IN_FLIGHT: usize = 2;
/// An upload sends further parts only while its last one was faster than this. If they share a slow link, they would time out.
const QUICK_PART: Duration = Duration::from_secs(ATTEMPT.as_secs() / 5);

/// Buffers up to one part. An object that fits into it is written by one request, a longer one by a multipart upload.
pub(crate) struct Writer {
    bucket: Arc<dyn Bucket>,
    path: String,
    buffer: Buffer,
    disk: Disk,
    upload: Option<Upload>,
    length: u64,
}

/// A multipart upload. Dropping it before its parts are joined aborts it in the background.
struct Upload {
    bucket: Arc<dyn Bucket>,
    path: String,
    begun: Arc<Multipart>,
    running: JoinSet<Result<Sent, Error>>,
    /// Number of the running parts that are in spare memory.
    running_spare: usize,
    is_quick: bool,
    done: Vec<Part>,
    next: u16,
    /// True once the store is asked to join the parts. From then on the object may exist, so the upload must not be aborted.
    completing: bool,
}

struct Sent {
    part: Part,
    was_spare: bool,
    time: Duration,
}

impl Writer {
    pub(crate) fn new(bucket: Arc<dyn Bucket>, key: &Key) -> Self {
        let base = bucket.base();
        let disk = base.budget.disk_for(key);
        Self {
            path: base.path(key),
            buffer: base.budget.buffer_on(disk.clone()),
            disk,
            bucket,
            upload: None,
            length: 0,
        }
    }

    /// Sends the full buffer as a part; waits while too many parts are being sent.
    async fn flush(&mut self) -> Result<(), Error> {
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(Upload::create(self.bucket.clone(), self.path.clone()).await?),
        };
        let ordinary_max = if self.buffer.has_spilled() { SPILLED_PARTS_IN_FLIGHT } else { PARTS_IN_FLIGHT };
        let is_spare = self.buffer.is_spare();
        while let Some(ended) = upload.running.try_join_next() {
            upload.record(ended)?;
        }
        while upload.running.len() >= CONNECTIONS_MAX || !is_spare && upload.running_ordinary() >= ordinary_max {
            upload.reap().await?;
        }

        // If the next part would have to wait for one of these, the store is the bottleneck.
        let is_held_up = upload.running_ordinary() + usize::from(!is_spare) >= ordinary_max;
        let budget = &self.bucket.base().budget;
        let spare = (is_held_up && upload.is_quick).then(|| budget.spare_buffer()).flatten();
        let next = spare.unwrap_or_else(|| budget.buffer_on(self.disk.clone()));
        upload.send(std::mem::replace(&mut self.buffer, next))
    }

    async fn put(&mut self) -> Result<(), Error> {
        let payload =
            std::mem::replace(&mut self.buffer, self.bucket.base().budget.buffer_on(self.disk.clone())).freeze();
        match self.bucket.put(&self.path, &payload).await {
            Err(error @ Error::Unavailable { .. }) => arrived(&*self.bucket, &self.path, self.length, error).await,
            other => other,
        }
    }
}

/// Writes a tiny object at once, and then another as the only part of an upload. Parts can need further permissions.
pub(crate) async fn trial(bucket: Arc<dyn Bucket>, key: &Key) -> Result<(), Error> {
    // With equal lengths, `arrived` would take the first object for the result of a failed upload.
    for (has_parts, content) in [(false, "\n"), (true, "\n\n")] {
        let mut writer = Box::new(Writer::new(bucket.clone(), key));
        if has_parts {
            writer.upload = Some(Upload::create(bucket.clone(), writer.path.clone()).await?);
        }
        writer.write(Bytes::from_static(content.as_bytes())).await?;
        writer.finish().await?;
    }
    Ok(())
}

/// Checks if the object was written completely although the request failed. Returns `error` if not. It cannot tell the object from
/// an earlier one of the same length, so a caller that writes a key again must check the result itself.
async fn arrived(bucket: &dyn Bucket, path: &str, length: u64, error: Error) -> Result<(), Error> {
    match bucket.head(path).await {
        Ok(Some(found)) if found == length => {
            tracing::info!(key = path, %error, "a write request failed, but the store has an object of its length");
            Ok(())
        }
        _ => Err(error),
    }
}

#[async_trait]
impl ObjectWriter for Writer {
    async fn write(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        self.length += bytes.len() as u64;
        while !bytes.is_empty() {
            if self.buffer.len() == PART {
                self.flush().await?;
            }
            let piece = bytes.split_to(bytes.len().min(PART - self.buffer.len()));
            self.buffer.push(piece).await?;
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<u64, Error> {
        let length = self.length;
        if length == 0 {
            return Ok(0);
        }
        if self.upload.is_some() {
            self.flush().await?;
        }
        match self.upload.take() {
            Some(upload) => {
                // The empty buffer may hold spare memory.
                self.buffer = self.bucket.base().budget.buffer();
                upload.complete(length).await?;
            }
            None => self.put().await?,
        }
        self.bucket.base().metrics.written.inc_by(length);
        Ok(length)
    }

    async fn abort(mut self: Box<Self>) {
        if let Some(mut upload) = self.upload.take() {
            upload.running.shutdown().await;
            abort(&*upload.bucket, &upload.path, &upload.begun.id).await;
            // Set last: if this call is dropped while it waits, `Upload::drop` still aborts the upload.
            upload.completing = true;
        }
    }
}

impl Upload {
    async fn create(bucket: Arc<dyn Bucket>, path: String) -> Result<Self, Error> {
        let begun = bucket.create(&path).await?.into();
        Ok(Self {
            begun,
            bucket,
            path,
            running: JoinSet::new(),
            running_spare: 0,
            is_quick: false,
            done: Vec::new(),
            next: 1,
            completing: false,
        })
    }

    /// Number of the running parts that use the budget of all uploads.
    fn running_ordinary(&self) -> usize {
        self.running.len() - self.running_spare
    }

    fn send(&mut self, buffer: Buffer) -> Result<(), Error> {
        if self.next > PARTS_MAX {
            return Err(Error::refused(format!(
                "{}: the object is larger than {PARTS_MAX} parts of 16 MiB",
                self.path
            )));
        }
        let number = self.next;
        self.next += 1;
        let (bucket, path, begun) = (self.bucket.clone(), self.path.clone(), self.begun.clone());
        let was_spare = buffer.is_spare();
        self.running_spare += usize::from(was_spare);
        let payload = buffer.freeze();
        let part = async move {
            let began = Instant::now();
            let tag = bucket.put_part(&path, &begun, number, &payload).await?;
            Ok(Sent { part: Part { number, tag, crc32c: payload.crc32c() }, was_spare, time: began.elapsed() })
        };
        self.running.spawn(part.in_current_span());
        Ok(())
    }

    /// Waits until one of the running parts is sent.
    async fn reap(&mut self) -> Result<(), Error> {
        self.running.join_next().await.map_or(Ok(()), |ended| self.record(ended))
    }

    fn record(&mut self, ended: Result<Result<Sent, Error>, JoinError>) -> Result<(), Error> {
        let Sent { part, was_spare, time } = ended.map_err(|error| Error::Unavailable {
            context: format!("{}: the task that sends a part was aborted", self.path),
            source: Some(error.into()),
        })??;
        self.done.push(part);
        self.running_spare -= usize::from(was_spare);
        self.is_quick = time < QUICK_PART;
        Ok(())
    }

    async fn complete(mut self, length: u64) -> Result<(), Error> {
        while !self.running.is_empty() {
            self.reap().await?;
        }
        let mut parts = std::mem::take(&mut self.done);
        parts.sort_unstable_by_key(|part| part.number);
        self.completing = true;

        // A store goes on joining the parts after a gateway has given up with 504, and Ceph answers 500 until it is done. Giving
        // up here would make the client send the whole layer again.
        let deadline = Instant::now() + COMPLETE;
        let mut backoff = Backoff::new(BACKOFF, BACKOFF_MAX);
        loop {
            let Err(error) = self.bucket.complete(&self.path, &self.begun, parts.clone()).await else { return Ok(()) };

            // Also after NoSuchUpload, which most stores return if an earlier attempt completed the upload.
            match arrived(&*self.bucket, &self.path, length, error).await {
                Err(error) if error.is_uncertain() && Instant::now() < deadline => sleep(backoff.next_pause()).await,
                result => return result,
            }
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.completing || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (bucket, path, id) = (self.bucket.clone(), std::mem::take(&mut self.path), self.begun.id.clone());
        let mut running = std::mem::take(&mut self.running);
        self.bucket.base().lifecycle.spawn(async move {
            running.shutdown().await;
            abort(&*bucket, &path, &id).await;
        });
    }
}

async fn abort(bucket: &dyn Bucket, path: &str, id: &str) {
    if let Err(error) = bucket.cancel(path, id).await {
        tracing::warn!(key = path, %error, "failed to abort a multipart upload; garbage collection or a rule of the store will remove it");
    }
}
