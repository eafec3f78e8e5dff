use crate::blobstore::Error;
use aws_sdk_s3::error::{DisplayErrorContext, ProvideErrorMetadata, SdkError};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;

/// Converts the error of a request. `action` and `path` describe the request.
pub(super) fn map<E>(error: SdkError<E, HttpResponse>, action: &str, path: &str) -> Error
where
    E: std::error::Error + ProvideErrorMetadata + Send + Sync + 'static,
{
    let status = error.raw_response().map(|response| response.status().as_u16());
    let code = error.code().unwrap_or_default().to_owned();
    let context = match (&error, error.message()) {
        (SdkError::ServiceError(_), Some(message)) => format!("{action} {path}: {code} {message}"),
        (SdkError::ServiceError(_), None) => format!("{action} {path}: {}", status.unwrap_or_default()),
        _ => format!("{action} {path}: {}", DisplayErrorContext(&error)),
    };
    match by_code(&code, status, context) {
        Error::NotFound { .. } => Error::NotFound { key: path.to_owned() },
        Error::Unavailable { context, .. } => Error::Unavailable { context, source: Some(Box::new(error)) },
        Error::Refused { context, .. } => Error::Refused { context, source: Some(Box::new(error)) },
        full => full,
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
        // Temporary errors. They include clock skew, expired tokens that are renewed, conflicts with other requests, bytes that
        // were damaged on the way, and uploads that the store has dropped: a new upload may succeed.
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
            | "XAmzContentSHA256Mismatch"
            | "NoSuchUpload",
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
