//! The requests that read, write and list objects.

use super::{Shared, checksums::Checksums, error::map, uploads::bucket_is_missing};
use crate::{
    Error, Operation,
    bucket::{Base, Bucket, COMPLETE, Content, Entry, Listing, Multipart, PAGE, Part, SHORT, TRANSFER},
    budget::Payload,
};
use async_trait::async_trait;
use aws_sdk_s3::types::Object;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{ops::Range, pin::Pin, sync::atomic::Ordering::Relaxed};

#[async_trait]
impl Bucket for Shared {
    fn base(&self) -> &Base {
        &self.base
    }

    async fn get(&self, path: &str, Range { start, end }: Range<u64>) -> Result<Option<(u64, Content)>, Error> {
        let request = self.client.get_object().bucket(&self.config.bucket).key(path);
        let request = request.range(format!("bytes={start}-{}", end - 1)).send();
        let answer = async {
            match request.await {
                Ok(found) => Ok(Some(found)),
                Err(error) if error.raw_response().is_some_and(|raw| raw.status().as_u16() == 416) => Ok(None),
                Err(error) => Err(map(error, "GET", path)),
            }
        };
        let Some(found) = self.base.send(Operation::Read, SHORT, answer).await? else { return Ok(None) };
        let length = found.content_length().and_then(|length| u64::try_from(length).ok());
        let length = length.ok_or_else(|| Error::refused(format!("GET {path}: the response has no length")))?;
        let ranged = found.content_range().is_some_and(|range| range.starts_with(&format!("bytes {start}-")));
        if (!ranged && start > 0) || (ranged && length > end - start) {
            return Err(Error::refused(format!("GET {path}: the store ignores ranges")));
        }
        let mut body = found.body;
        let content = stream::poll_fn(move |context| Pin::new(&mut body).poll_next(context));
        Ok(Some((length, content.map_err(|error| error.to_string()).boxed())))
    }

    async fn head(&self, path: &str) -> Result<Option<u64>, Error> {
        let request = self.client.head_object().bucket(&self.config.bucket).key(path);
        let answer = async { request.send().await.map_err(|error| map(error, "HEAD", path)) };
        match self.base.send(Operation::Length, SHORT, answer).await {
            Ok(found) => {
                let length = found.content_length().and_then(|length| u64::try_from(length).ok());
                length.map(Some).ok_or_else(|| Error::refused(format!("HEAD {path}: the response has no length")))
            }
            // The response to HEAD has no body, so it does not tell a missing object from a missing bucket.
            Err(Error::NotFound { .. }) => {
                let bucket = self.client.head_bucket().bucket(&self.config.bucket).send();
                let answer = async { bucket.await.map_err(|error| map(error, "HEAD bucket of", path)) };
                match self.base.send(Operation::Length, SHORT, answer).await {
                    Err(Error::NotFound { .. }) => {
                        Err(Error::refused(format!("bucket {} does not exist", self.config.bucket)))
                    }
                    // Some credentials may only read objects. Then the first answer counts.
                    Ok(_) | Err(Error::Refused { .. }) => Ok(None),
                    Err(error) => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    }

    async fn put(&self, path: &str, payload: &Payload) -> Result<(), Error> {
        let request = self.send_object(path, payload, Checksums::of(payload, self.uses_crcs.load(Relaxed)).await?);
        let answer = async { request.await.map_err(|error| map(error, "PUT", path)) };
        self.base.send(Operation::Put, TRANSFER, answer).await.inspect_err(|error| self.record_failed_write(error))
    }

    async fn create(&self, path: &str) -> Result<Multipart, Error> {
        let has_crcs = self.uses_crcs.load(Relaxed);
        let request = self.create_upload(path, has_crcs).send();
        let answer = async { request.await.map_err(|error| map(error, "CreateMultipartUpload", path)) };
        let missing = || Error::refused(format!("CreateMultipartUpload {path}: the response has no upload ID"));
        let begun = self
            .base
            .send(Operation::Create, SHORT, answer)
            .await
            .inspect_err(|error| self.record_failed_write(error))?;
        Ok(Multipart { id: begun.upload_id.ok_or_else(missing)?, has_crcs })
    }

    async fn put_part(&self, path: &str, upload: &Multipart, number: u16, payload: &Payload) -> Result<String, Error> {
        let request = self.send_part(path, upload, number, payload, Checksums::of(payload, upload.has_crcs).await?);
        let answer = async { request.await.map_err(|error| map(error, "UploadPart", path)) };
        self.base.send(Operation::Part, TRANSFER, answer).await.inspect_err(|error| self.record_failed_write(error))
    }

    async fn complete(&self, path: &str, upload: &Multipart, parts: Vec<Part>) -> Result<(), Error> {
        let request = self.complete_upload(path, upload, parts).send();
        let answer = async { request.await.map(drop).map_err(|error| map(error, "CompleteMultipartUpload", path)) };
        self.base.send(Operation::Complete, COMPLETE, answer).await.inspect_err(|error| self.record_failed_write(error))
    }

    async fn cancel(&self, path: &str, id: &str) -> Result<(), Error> {
        let request = self.client.abort_multipart_upload().bucket(&self.config.bucket).key(path).upload_id(id).send();
        let answer = async { request.await.map(drop).map_err(|error| map(error, "AbortMultipartUpload", path)) };
        self.base.send(Operation::Abort, SHORT, answer).await
    }

    async fn page(&self, under: &str, after: Option<&str>, token: Option<&str>) -> Result<Listing, Error> {
        let request = self.client.list_objects_v2().bucket(&self.config.bucket).prefix(under).max_keys(PAGE.into());
        let request = match token {
            Some(token) => request.continuation_token(token),
            None => request.set_start_after(after.map(str::to_owned)),
        };
        let answer = async { request.send().await.map_err(|error| map(error, "LIST", under)) };
        let answer = self.base.send(Operation::List, SHORT, answer).await.map_err(bucket_is_missing)?;
        let entry = |object: Object| Entry {
            length: object.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
            modified_ms: object.last_modified.and_then(|time| u64::try_from(time.to_millis().ok()?).ok()).unwrap_or(0),
            path: object.key.unwrap_or_default(),
        };
        let entries = answer.contents.unwrap_or_default().into_iter().map(entry).collect();
        Ok(Listing { entries, more: answer.is_truncated.unwrap_or(false), token: answer.next_continuation_token })
    }
}
