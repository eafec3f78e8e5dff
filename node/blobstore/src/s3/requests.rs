//! Builds every request that writes. Buckets refuse writes that lack a header: with object lock a checksum, and with some
//! policies the encryption or the ACL.

use super::{
    Shared, body,
    checksums::{Checksums, crc_text},
};
use crate::{
    bucket::{Multipart, Part},
    budget::Payload,
};
use aws_sdk_s3::{
    error::SdkError,
    operation::{
        complete_multipart_upload::builders::CompleteMultipartUploadFluentBuilder,
        create_multipart_upload::builders::CreateMultipartUploadFluentBuilder,
        put_object::{PutObjectError, builders::PutObjectFluentBuilder},
        upload_part::UploadPartError,
    },
    types::{ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart, ServerSideEncryption},
};

/// Content type of all objects but the marker.
const BYTES: &str = "application/octet-stream";

/// Adds the place and the configured properties of a new object. The builders of the SDK have no trait in common.
macro_rules! new_object {
    ($request:expr, $config:expr, $path:expr) => {{
        let config = $config;
        let encryption =
            if config.key_id.is_some() { ServerSideEncryption::AwsKms } else { ServerSideEncryption::Aes256 };
        $request
            .bucket(&config.bucket)
            .key($path)
            .set_server_side_encryption(config.encrypt.then_some(encryption))
            .set_ssekms_key_id(config.key_id.clone())
            .set_storage_class(config.storage_class.as_deref().map(Into::into))
            .set_acl(config.object_acl.as_deref().map(Into::into))
    }};
}

impl Shared {
    /// Writes a whole object. The caller adds the body and its checksum.
    pub(super) fn put_object(&self, path: &str, content_type: &str) -> PutObjectFluentBuilder {
        new_object!(self.client.put_object(), &self.config, path).content_type(content_type)
    }

    pub(super) async fn send_object(
        &self,
        path: &str,
        payload: &Payload,
        sums: Checksums,
    ) -> Result<(), SdkError<PutObjectError>> {
        let request = self.put_object(path, BYTES).set_content_md5(sums.md5).set_checksum_crc32_c(sums.crc32c);
        let request = request.content_length(payload.len() as i64).body(body::stream(payload));
        request.customize().interceptor(sums.signed).send().await.map(drop)
    }

    /// Begins an object of several parts.
    pub(super) fn create_upload(&self, path: &str, has_crcs: bool) -> CreateMultipartUploadFluentBuilder {
        let request = new_object!(self.client.create_multipart_upload(), &self.config, path);
        request.content_type(BYTES).set_checksum_algorithm(has_crcs.then_some(ChecksumAlgorithm::Crc32C))
    }

    /// Returns the tag of the part.
    pub(super) async fn send_part(
        &self,
        path: &str,
        upload: &Multipart,
        number: u16,
        payload: &Payload,
        sums: Checksums,
    ) -> Result<String, SdkError<UploadPartError>> {
        let request = self.client.upload_part().bucket(&self.config.bucket).key(path).upload_id(&upload.id);
        let request = request.part_number(number.into()).set_content_md5(sums.md5).set_checksum_crc32_c(sums.crc32c);
        let request = request.content_length(payload.len() as i64).body(body::stream(payload));
        Ok(request.customize().interceptor(sums.signed).send().await?.e_tag.unwrap_or_default())
    }

    pub(super) fn complete_upload(
        &self,
        path: &str,
        upload: &Multipart,
        parts: Vec<Part>,
    ) -> CompleteMultipartUploadFluentBuilder {
        let describe = |part: Part| {
            CompletedPart::builder()
                .part_number(part.number.into())
                .set_e_tag(Some(part.tag).filter(|tag| !tag.is_empty()))
                .set_checksum_crc32_c(upload.has_crcs.then(|| crc_text(part.crc32c)))
                .build()
        };
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts.into_iter().map(describe).collect()));
        let request = self.client.complete_multipart_upload().bucket(&self.config.bucket).key(path);
        request.upload_id(&upload.id).multipart_upload(parts.build())
    }
}
