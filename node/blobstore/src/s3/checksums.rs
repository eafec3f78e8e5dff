//! The checksums by which the store rejects a body that was damaged on its way.
//!
//! CRC-32C costs a fortieth of MD5 and SHA-256 together, but some stores refuse or ignore it. So it is only sent to a store that has
//! passed a trial. The others get both hashes: object lock needs MD5, and the signature covers SHA-256.
//!
//! MD5 and SHA-256 cost about three seconds of CPU per GiB. Azure and Google always get MD5.

use super::{Shared, body::Signed, error::by_code};
use crate::{
    Error,
    bucket::{Bucket as _, Multipart, Part, SHORT, hash},
    budget::Payload,
};
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use md5::Md5;
use sha2::Sha256;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::timeout;

/// Values of the headers of one request.
pub(super) struct Checksums {
    pub(super) crc32c: Option<String>,
    pub(super) md5: Option<String>,
    pub(super) signed: Signed,
}

pub(super) fn crc_text(crc32c: u32) -> String {
    BASE64_STANDARD.encode(crc32c.to_be_bytes())
}

impl Checksums {
    pub(super) async fn of(payload: &Payload, uses_crc: bool) -> Result<Self, Error> {
        if uses_crc {
            return Ok(Self::crc(payload.crc32c()));
        }
        Ok(Self {
            crc32c: None,
            md5: Some(BASE64_STANDARD.encode(hash::<Md5>(payload).await?)),
            signed: Signed(Some(hex::encode(hash::<Sha256>(payload).await?))),
        })
    }

    fn crc(crc32c: u32) -> Self {
        Self { crc32c: Some(crc_text(crc32c)), md5: None, signed: Signed(None) }
    }
}

/// `Some` if the store has answered with 400, and with a code by which this node can tell a damaged body from a refusal.
fn rejection<T, E: ProvideErrorMetadata>(result: Result<T, SdkError<E>>) -> Option<()> {
    let error = result.err()?;
    let status = error.raw_response()?.status().as_u16();
    let is_temporary = matches!(by_code(error.code()?, Some(status), String::new()), Error::Unavailable { .. });
    (status == 400 && is_temporary).then_some(())
}

impl Shared {
    /// Uses CRC-32C from now on, if the store takes a right one and rejects a wrong one, for an object and for a part. This may write
    /// the object `path`. The requests are not counted, because their failures say nothing about the health of the store.
    pub(super) async fn try_crcs(&self, path: &str) {
        let mut unfinished = None;
        let has_passed = timeout(SHORT, self.crc_trial(path, &mut unfinished)).await.ok().flatten().is_some();
        if let Some(upload) = unfinished.filter(|_| !has_passed) {
            _ = self.cancel(path, &upload.id).await;
        }
        self.uses_crcs.store(has_passed, Relaxed);
        tracing::info!(
            "writes to the bucket are checked by {}",
            if has_passed { "CRC-32C" } else { "MD5 and SHA-256" }
        );
    }

    async fn crc_trial(&self, path: &str, begun: &mut Option<Multipart>) -> Option<()> {
        let mut buffer = self.base.budget.buffer();
        buffer.push(Bytes::from_static(b"\n")).await.ok()?;
        let payload = buffer.freeze();
        let crc32c = payload.crc32c();
        rejection(self.send_object(path, &payload, Checksums::crc(!crc32c)).await)?;
        self.send_object(path, &payload, Checksums::crc(crc32c)).await.ok()?;
        let id = self.create_upload(path, true).send().await.ok()?.upload_id?;
        let upload = begun.insert(Multipart { id, has_crcs: true });
        rejection(self.send_part(path, upload, 1, &payload, Checksums::crc(!crc32c)).await)?;
        let tag = self.send_part(path, upload, 1, &payload, Checksums::crc(crc32c)).await.ok()?;
        self.complete_upload(path, upload, vec![Part { number: 1, tag, crc32c }]).send().await.ok().map(drop)
    }

    /// Goes back to the hashes after a refusal: a new policy of the bucket may demand them.
    pub(super) fn record_failed_write(&self, error: &Error) {
        if matches!(error, Error::Refused { .. }) && self.uses_crcs.swap(false, Relaxed) {
            tracing::info!(
                "the bucket has refused a write, so writes are checked by MD5 and SHA-256 until the next start"
            );
        }
    }
}
