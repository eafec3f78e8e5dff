use crate::{Error, bucket::causes};
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;

/// Converts the error of a request. `action` and `path` describe the request.
pub(super) fn map<E>(error: SdkError<E, HttpResponse>, action: &str, path: &str) -> Error
where
    E: std::error::Error + ProvideErrorMetadata + Send + Sync + 'static,
{
    let status = error.raw_response().map(|response| response.status().as_u16());
    let region = error.raw_response().and_then(|response| response.headers().get("x-amz-bucket-region"));
    let code = error.code().unwrap_or_default();
    let cause = match (&error, error.message()) {
        (SdkError::ServiceError(_), Some(message)) => format!("{code} {message}"),
        (SdkError::ServiceError(_), None) => format!("{} {code}", status.unwrap_or_default()).trim_end().to_owned(),
        _ => causes(&error),
    };
    let advice = match (status, code, region) {
        (Some(301 | 307 | 400), _, Some(region)) => format!("; the bucket is in {region}: check storage.s3.region"),
        (Some(403), "AccessDenied" | "", _) => format!("; the keys need {}", permission(action)),
        _ => String::new(),
    };
    match by_code(code, status, format!("{action} {path}: {cause}")) {
        Error::NotFound { .. } => Error::NotFound { key: path.to_owned() },
        Error::Refused { context, .. } => Error::refused(context + &advice),
        Error::Unavailable { context, .. } if action == "GET" && status == Some(500) => Error::read_fault(context),
        other => other,
    }
}

/// The permissions that an action needs on AWS.
fn permission(action: &str) -> &'static str {
    match action.split(' ').next().unwrap_or_default() {
        "GET" | "HEAD" => "s3:GetObject, and s3:ListBucket to learn that an object is missing",
        "LIST" => "s3:ListBucket",
        "DELETE" | "DeleteObjects" => "s3:DeleteObject",
        "ListMultipartUploads" => "s3:ListBucketMultipartUploads",
        "ListParts" => "s3:ListMultipartUploadParts",
        "AbortMultipartUpload" => "s3:AbortMultipartUpload",
        "GetBucketVersioning" => "s3:GetBucketVersioning",
        "GetBucketLifecycleConfiguration" => "s3:GetLifecycleConfiguration",
        _ => "s3:PutObject, and the bucket's policy may demand `encrypt`, `keyid` or `objectacl`",
    }
}

/// Selects the error by the store's error code, or by the HTTP status if the code is empty or unknown. `status` is `None` if
/// there was no complete response.
pub(super) fn by_code(code: &str, status: Option<u16>, context: String) -> Error {
    match (code, status) {
        ("NoSuchKey" | "NotFound", _) | ("", Some(404)) => Error::NotFound { key: String::new() },
        ("QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" | "InsufficientStorage", _)
        | (_, Some(507)) => Error::Full { context },
        // Garage: only the message tells a quota from a missing permission.
        ("AccessDenied", _) if context.contains("quota is reached") => Error::Full { context },
        ("NotImplemented", _) | (_, Some(501)) => Error::refused(context),
        // The store has dropped the upload, or a late copy of a request is just replacing a part.
        ("InvalidPart" | "NoSuchUpload", _) => Error::upload_lost(context),
        // Temporary errors. They include clock skew, expired tokens that are renewed, conflicts with other requests, and bytes
        // that were damaged on the way.
        (
            "SlowDown"
            | "RequestTimeout"
            | "RequestTimeTooSkewed"
            | "ExpiredToken"
            | "OperationAborted"
            | "InternalError"
            | "ServiceUnavailable"
            | "Throttling"
            | "ThrottlingException"
            | "TooManyRequests"
            | "IncompleteBody"
            | "BadDigest"
            | "InvalidDigest"
            | "XAmzContentChecksumMismatch"
            | "XAmzContentSHA256Mismatch",
            _,
        )
        | (_, None | Some(200..300 | 408 | 409 | 425 | 429 | 500..)) => Error::unavailable(context),
        (_, Some(_)) => Error::refused(context),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_object_is_told_from_a_missing_bucket_and_a_refusal() {
        let error = |code, status| by_code(code, status, String::new());
        assert!(matches!(error("NoSuchKey", Some(404)), Error::NotFound { .. }));
        assert!(matches!(error("NoSuchBucket", Some(404)), Error::Refused { .. }));
        assert!(matches!(error("NoSuchUpload", Some(404)), Error::Unavailable { .. }));
        for code in ["InvalidPart", "BadDigest", "InvalidDigest", "XAmzContentChecksumMismatch"] {
            assert!(matches!(error(code, Some(400)), Error::Unavailable { .. }), "{code}");
        }
        assert!(matches!(error("AccessDenied", Some(403)), Error::Refused { .. }));
        assert!(matches!(error("SlowDown", Some(503)), Error::Unavailable { .. }));
        assert!(matches!(error("", Some(501)), Error::Refused { .. }));
        assert!(matches!(error("", None), Error::Unavailable { .. }));
    }

    #[test]
    fn a_full_store_is_told_from_one_that_is_away() {
        let size = "PUT a: AccessDenied Forbidden: Bucket size quota is reached, maximum total size: 9";
        let objects = "PUT a: AccessDenied Forbidden: Object quota is reached, maximum objects for this bucket: 9";
        for (code, status, message) in [
            ("XMinioStorageFull", 507, ""),
            ("XMinioAdminBucketQuotaExceeded", 400, ""),
            ("QuotaExceeded", 403, ""),
            ("", 507, ""),
            ("AccessDenied", 403, size),
            ("AccessDenied", 403, objects),
        ] {
            let error = by_code(code, Some(status), message.to_owned());
            assert!(matches!(error, Error::Full { .. }), "{error:?}");
        }
    }
}
