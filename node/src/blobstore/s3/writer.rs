use super::{SHORT, Shared, body, error::map, requests::BYTES};
use crate::blobstore::{
    Error, Key, ObjectWriter, Operation,
    budget::{BUFFER_MAX, Buffer, Payload},
};
use async_trait::async_trait;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;
use tracing::Instrument as _;

/// Length of every part except the last. R2 requires parts of equal length.
pub(super) const PART: usize = BUFFER_MAX;
const PARTS_MAX: i32 = 9_000;
const PARTS_IN_FLIGHT: usize = 3;
/// Timeout for sending a part or a small object, including retries.
const TRANSFER: Duration = Duration::from_secs(240);
/// Timeout of CompleteMultipartUpload. Some stores copy or hash the whole object first. The caller answers its client earlier.
const COMPLETE: Duration = Duration::from_secs(180);

/// Buffers up to one part. An object that fits into it is written by one PutObject, a longer one by a multipart upload.
pub(super) struct Writer {
    shared: Arc<Shared>,
    path: String,
    buffer: Buffer,
    upload: Option<Upload>,
    length: u64,
}

/// A multipart upload. Dropping it before CompleteMultipartUpload is sent aborts it in the background.
struct Upload {
    shared: Arc<Shared>,
    path: String,
    id: Arc<str>,
    running: JoinSet<Result<CompletedPart, Error>>,
    done: Vec<CompletedPart>,
    next: i32,
    /// True once CompleteMultipartUpload is sent. From then on the object may exist, so the upload must not be aborted.
    completing: bool,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, key: &Key) -> Self {
        let path = shared.path(key);
        let buffer = shared.budget.buffer();
        Self { shared, path, buffer, upload: None, length: 0 }
    }

    /// Sends the full buffer as a part; waits while `PARTS_IN_FLIGHT` parts are being sent.
    async fn flush(&mut self) -> Result<(), Error> {
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(Upload::create(self.shared.clone(), self.path.clone()).await?),
        };
        while upload.running.len() >= PARTS_IN_FLIGHT {
            upload.reap().await?;
        }
        let full = std::mem::replace(&mut self.buffer, self.shared.budget.buffer());
        upload.send(full.freeze().await?)
    }

    async fn put(&self, payload: Payload) -> Result<(), Error> {
        let request = self.shared.put_object(&self.path, BYTES, payload.md5());
        let request = request.content_length(payload.len() as i64).body(body::stream(&payload));
        let request = request.customize().interceptor(body::Signed::new(&payload)).send();
        let answer = async { request.await.map(drop).map_err(|error| map(error, "PUT", &self.path)) };
        match self.shared.send(Operation::Put, TRANSFER, answer).await {
            Err(error @ Error::Unavailable { .. }) => self.shared.arrived(&self.path, self.length, error).await,
            other => other,
        }
    }
}

/// Writes one byte, at once or as the only part of an upload. With a KMS key, parts need a further permission.
pub(super) async fn trial(shared: Arc<Shared>, key: &Key, has_parts: bool) -> Result<(), Error> {
    let mut writer = Box::new(Writer::new(shared.clone(), key));
    if has_parts {
        writer.upload = Some(Upload::create(shared, writer.path.clone()).await?);
    }
    writer.write(Bytes::from_static(b"\n")).await?;
    writer.finish().await.map(drop)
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
            Some(upload) => upload.complete(length).await?,
            None => {
                let last = std::mem::replace(&mut self.buffer, self.shared.budget.buffer());
                self.put(last.freeze().await?).await?;
            }
        }
        self.shared.metrics.written.inc_by(length);
        Ok(length)
    }

    async fn abort(mut self: Box<Self>) {
        if let Some(mut upload) = self.upload.take() {
            upload.running.shutdown().await;
            abort(&upload.shared, &upload.path, &upload.id).await;
            // Set last: if this call is dropped while it waits, `Upload::drop` still aborts the upload.
            upload.completing = true;
        }
    }
}

impl Upload {
    async fn create(shared: Arc<Shared>, path: String) -> Result<Self, Error> {
        let request = shared.create_upload(&path).send();
        let answer = async { request.await.map_err(|error| map(error, "CreateMultipartUpload", &path)) };
        let created = shared.send(Operation::Create, SHORT, answer).await?;
        let missing = || Error::refused(format!("CreateMultipartUpload {path}: the response has no upload ID"));
        let id = created.upload_id().ok_or_else(missing)?;
        let (id, running, done) = (id.into(), JoinSet::new(), Vec::new());
        Ok(Self { id, shared, path, running, done, next: 1, completing: false })
    }

    fn send(&mut self, payload: Payload) -> Result<(), Error> {
        if self.next > PARTS_MAX {
            return Err(Error::refused(format!(
                "{}: the object is larger than {PARTS_MAX} parts of 16 MiB",
                self.path
            )));
        }
        let number = self.next;
        self.next += 1;
        let (shared, path, id) = (self.shared.clone(), self.path.clone(), self.id.clone());
        let part = async move {
            let request = shared.upload_part(&path, &id, number, payload.md5());
            let request = request.content_length(payload.len() as i64).body(body::stream(&payload));
            let request = request.customize().interceptor(body::Signed::new(&payload)).send();
            let answer = async { request.await.map_err(|error| map(error, "UploadPart", &path)) };
            let sent = shared.send(Operation::Part, TRANSFER, answer).await?;
            Ok(CompletedPart::builder().part_number(number).set_e_tag(sent.e_tag).build())
        };
        self.running.spawn(part.in_current_span());
        Ok(())
    }

    /// Waits until one of the running parts is sent.
    async fn reap(&mut self) -> Result<(), Error> {
        match self.running.join_next().await {
            Some(Ok(part)) => self.done.push(part?),
            Some(Err(error)) => {
                let context = format!("{}: the task that sends a part was aborted", self.path);
                return Err(Error::Unavailable { context, source: Some(error.into()) });
            }
            None => {}
        }
        Ok(())
    }

    async fn complete(mut self, length: u64) -> Result<(), Error> {
        while !self.running.is_empty() {
            self.reap().await?;
        }
        let mut parts = std::mem::take(&mut self.done);
        parts.sort_by_key(CompletedPart::part_number);
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts)).build();
        self.completing = true;
        let request = self.shared.client.complete_multipart_upload().bucket(&self.shared.config.bucket);
        let request = request.key(&self.path).upload_id(&*self.id).multipart_upload(parts).send();
        let answer =
            async { request.await.map(drop).map_err(|error| map(error, "CompleteMultipartUpload", &self.path)) };
        match self.shared.send(Operation::Complete, COMPLETE, answer).await {
            Ok(()) => Ok(()),
            // This includes NoSuchUpload, which most stores return if an earlier attempt completed the upload.
            Err(error) => self.shared.arrived(&self.path, length, error).await,
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.completing || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (shared, path, id) = (self.shared.clone(), std::mem::take(&mut self.path), self.id.clone());
        let mut running = std::mem::take(&mut self.running);
        self.shared.lifecycle.spawn(async move {
            running.shutdown().await;
            abort(&shared, &path, &id).await;
        });
    }
}

async fn abort(shared: &Shared, path: &str, id: &str) {
    let request = shared.client.abort_multipart_upload().bucket(&shared.config.bucket).key(path).upload_id(id).send();
    let answer = async { request.await.map(drop).map_err(|error| map(error, "AbortMultipartUpload", path)) };
    if let Err(error) = shared.send(Operation::Abort, SHORT, answer).await {
        tracing::warn!(key = path, %error, "failed to abort a multipart upload; garbage collection will abort it");
    }
}
