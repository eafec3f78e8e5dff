//! Builds every request that writes. Buckets refuse writes that lack a header: with object lock `Content-MD5`, and with some
//! policies the encryption or the ACL.

use super::Shared;
use aws_sdk_s3::{
    operation::{
        create_multipart_upload::builders::CreateMultipartUploadFluentBuilder,
        put_object::builders::PutObjectFluentBuilder, upload_part::builders::UploadPartFluentBuilder,
    },
    types::ServerSideEncryption,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};

/// Content type of all objects but the marker.
pub(super) const BYTES: &str = "application/octet-stream";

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
    /// Writes a whole object. The caller adds the body.
    pub(super) fn put_object(&self, path: &str, content_type: &str, md5: [u8; 16]) -> PutObjectFluentBuilder {
        let request = new_object!(self.client.put_object(), &self.config, path);
        request.content_type(content_type).content_md5(BASE64_STANDARD.encode(md5))
    }

    /// Begins an object of several parts.
    pub(super) fn create_upload(&self, path: &str) -> CreateMultipartUploadFluentBuilder {
        new_object!(self.client.create_multipart_upload(), &self.config, path).content_type(BYTES)
    }

    /// Writes a part. The caller adds the body.
    pub(super) fn upload_part(&self, path: &str, upload: &str, number: i32, md5: [u8; 16]) -> UploadPartFluentBuilder {
        let request = self.client.upload_part().bucket(&self.config.bucket).key(path).upload_id(upload);
        request.part_number(number).content_md5(BASE64_STANDARD.encode(md5))
    }
}
