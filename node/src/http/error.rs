//! Maps errors to HTTP statuses and to the error codes of the specification. The matches that choose a status have no `_` arm, so
//! that every new error needs an explicit mapping.

use super::{body::Body, headers, refusal, v2::endpoint::PathError};
use crate::{auth, proxy, registry};
use bytes::Bytes;
use flotilla_blobstore as blobstore;
use flotilla_metadata as metadata;
use flotilla_proto::{
    admin::Refused,
    oci::{DigestError, ErrorCode, ManifestError, ReferenceError},
};
use http::{HeaderValue, Response, StatusCode, header};
use serde::Serialize;
use std::{collections::BTreeMap, iter::successors};
use tracing::{debug, error, warn};

/// Seconds after which a client should try again.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("5");

/// Error of a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The path matches no endpoint.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The endpoint does not support the method.
    #[error("method not supported; this endpoint supports: {allow}")]
    Method {
        /// Value of the `Allow` header.
        allow: &'static str,
    },
    /// A digest or digest algorithm in the query is invalid.
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// An upload was finished without a digest.
    #[error("the query parameter `digest` is missing")]
    DigestMissing,
    /// A header is malformed.
    #[error("the {0} header is malformed")]
    Header(&'static str),
    /// More `tag` parameters than one request may have.
    #[error("the query has more than 100 `tag` parameters")]
    TooManyTags,
    /// A push by tag has `tag` parameters.
    #[error("`tag` parameters are allowed only in a push by digest")]
    TagParameter,
    /// `n` is not a number.
    #[error("`n` must be a non-negative integer")]
    PageSize,
    /// More scopes than one token can hold.
    #[error("too many scopes for one token; request fewer")]
    TooManyScopes,
    /// The range is outside the blob.
    #[error("the range is outside the blob, which has {size} bytes")]
    RangeNotSatisfiable {
        /// Size of the blob.
        size: u64,
    },
    /// A parameter or the body of a request to the web page or its API is invalid.
    #[error("{0}")]
    Parameter(&'static str),
    /// A browser sent a change from a page of another origin.
    #[error(
        "the request does not come from a page of this registry (headers Origin and Sec-Fetch-Site); scripts use /api/v1, and \
         proxies must pass on Host unless http.host is set"
    )]
    ForeignPage,
    /// The caller is not in `access.observers`.
    #[error("only the users in access.observers may see the cluster")]
    NoObserver,
    /// The caller may create no robots.
    #[error(
        "only users with the `manage` permission may view and change robot accounts, using their password or an API password from the web UI"
    )]
    NoManager,
    /// The caller has no logins to see.
    #[error(
        "only users of LDAP and OpenID Connect have logins; they see them with their password or with one of the logins"
    )]
    NoPerson,
    /// A request to `/api/v1`, or a form, is refused.
    #[error(transparent)]
    Operation(#[from] Refused),
    /// The caller must authenticate.
    #[error("authentication is required")]
    Unauthenticated,
    /// The credentials are wrong or cannot be verified now.
    #[error(transparent)]
    NotVerified(#[from] auth::NotVerified),
    /// The policy denies the request.
    #[error(transparent)]
    Denied(#[from] auth::Denied),
    /// A trust rule blocks the image, as this sentence says.
    #[error("{0}")]
    Untrusted(String),
    /// The node is short of a resource, or the caller is over its rate.
    #[error("{reason}")]
    TooManyRequests {
        /// The sentence for the client.
        reason: String,
        /// Value of `Retry-After`.
        seconds: u64,
    },
    /// An upload states a greater length than this largest one.
    #[error("one request can upload at most {0} bytes to this store: send the blob in chunks")]
    UploadTooLarge(u64),
    /// The manifest is in the trash, and can be restored as this sentence says.
    #[error("manifest not found: {0}")]
    InTrash(String),
    /// The caller may scan no repository.
    #[error(
        "only callers with the `scan` permission may fetch scan jobs and post results, using their password rather than a token"
    )]
    NoScanner,
    /// An image of an upstream could not be served. If the upstream does not have the content, the code says so.
    #[error("{0}")]
    Upstream(#[source] proxy::Error, ErrorCode),
    /// The registry is read-only.
    #[error("{}", registry::Error::ReadOnly)]
    ReadOnly {
        /// Value of the `Allow` header.
        allow: &'static str,
    },
    /// This node is out of service because health checks of these kinds fail.
    #[error("health check failed: {0}; see /debug/health on the metrics port")]
    Unhealthy(String),
    /// A stateless node has got no answer from any member.
    #[error("no cluster member responded to this request; try again")]
    NoMember,
    /// A stateless node has got a request that was meant for a member.
    #[error("a stateless node has reached a stateless node, or itself: stateless.members must name only members")]
    Loop,
    /// A peer has asked a stateless node under another address than the one that the node advertises.
    #[error("this node is not the peer with that address; see its stateless.advertise")]
    NotThatPeer,
    /// The registry could not complete the operation.
    #[error(transparent)]
    Registry(#[from] registry::Error),
    /// The request was refused before it was handled.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl From<metadata::Error> for Error {
    fn from(error: metadata::Error) -> Self {
        Self::Registry(error.into())
    }
}

impl From<auth::Error> for Error {
    fn from(error: auth::Error) -> Self {
        match error {
            auth::Error::Metadata(error) => error.into(),
            auth::Error::Obstacle(obstacle) => obstacle.refusal().into(),
            auth::Error::Refused(refusal) => refusal.into(),
        }
    }
}

#[derive(Serialize)]
struct Entry<'a> {
    code: &'static str,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<serde_json::Value>,
}

/// Response that reports `error` to the client.
pub(crate) fn respond(error: &Error) -> Response<Body> {
    respond_with(error, None)
}

/// Like [`respond`], with this `detail` unless the error has its own.
pub(crate) fn respond_with(error: &Error, detail: Option<serde_json::Value>) -> Response<Body> {
    respond_saying(error, &message(error, classify(error).0), detail)
}

/// The same with another message.
pub(super) fn respond_saying(error: &Error, text: &str, detail: Option<serde_json::Value>) -> Response<Body> {
    let (status, code) = classify(error);
    let mut response = headers::json(document(error, text, code, detail));
    *response.status_mut() = status;
    if refusal::is_refusal(error) {
        refusal::add_text(&mut response, text);
    }
    let fields = response.headers_mut();
    if matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
        fields.insert(header::RETRY_AFTER, RETRY_AFTER);
    }
    match error {
        Error::Method { allow } | Error::ReadOnly { allow } => {
            fields.insert(header::ALLOW, HeaderValue::from_static(allow));
        }
        Error::Upstream(proxy::Error::Away { retry_after, .. }, _) => {
            fields.insert(header::RETRY_AFTER, HeaderValue::from(retry_after.as_secs().max(1)));
        }
        Error::TooManyRequests { seconds, .. } => {
            fields.insert(header::RETRY_AFTER, HeaderValue::from(*seconds));
        }
        Error::RangeNotSatisfiable { size } => {
            fields.insert(header::CONTENT_RANGE, headers::value(format!("bytes */{size}")));
        }
        _ => {}
    }
    response
}

/// Status and error code of an error.
pub(crate) fn classify(error: &Error) -> (StatusCode, ErrorCode) {
    match error {
        Error::Path(error) => path(error),
        Error::Method { .. } | Error::ReadOnly { .. } => (StatusCode::METHOD_NOT_ALLOWED, ErrorCode::Unsupported),
        Error::Digest(_) | Error::DigestMissing => (StatusCode::BAD_REQUEST, ErrorCode::DigestInvalid),
        Error::Header(_) => (StatusCode::BAD_REQUEST, ErrorCode::ManifestInvalid),
        Error::TooManyTags => (StatusCode::URI_TOO_LONG, ErrorCode::TagInvalid),
        Error::TagParameter => (StatusCode::BAD_REQUEST, ErrorCode::TagInvalid),
        Error::PageSize => (StatusCode::BAD_REQUEST, ErrorCode::PaginationNumberInvalid),
        Error::Untrusted(_) => (StatusCode::FORBIDDEN, ErrorCode::Untrusted),
        Error::TooManyRequests { .. } => (StatusCode::TOO_MANY_REQUESTS, ErrorCode::TooManyRequests),
        Error::UploadTooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::SizeInvalid),
        Error::InTrash(_) => (StatusCode::NOT_FOUND, ErrorCode::ManifestUnknown),
        Error::ForeignPage => (StatusCode::FORBIDDEN, ErrorCode::Denied),
        Error::TooManyScopes | Error::Parameter(_) => (StatusCode::BAD_REQUEST, ErrorCode::Unsupported),
        Error::RangeNotSatisfiable { .. } => (StatusCode::RANGE_NOT_SATISFIABLE, ErrorCode::RangeInvalid),
        // Always 401: on a 403 clients give up instead of authenticating again.
        Error::Unauthenticated
        | Error::NoObserver
        | Error::NoManager
        | Error::NoPerson
        | Error::NoScanner
        | Error::NotVerified(auth::NotVerified::Wrong | auth::NotVerified::Token(_) | auth::NotVerified::Ended(_))
        | Error::Denied(_) => (StatusCode::UNAUTHORIZED, ErrorCode::Unauthorized),
        Error::NotVerified(auth::NotVerified::Busy | auth::NotVerified::Source(_) | auth::NotVerified::Unavailable)
        | Error::Unhealthy(_)
        | Error::NoMember => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable),
        Error::Loop => (StatusCode::LOOP_DETECTED, ErrorCode::Unavailable),
        Error::NotThatPeer => (StatusCode::MISDIRECTED_REQUEST, ErrorCode::Unsupported),
        Error::Operation(refusal) => of_refusal(refusal),
        Error::Upstream(error, unknown) => match error {
            proxy::Error::Absent { .. } | proxy::Error::Denied(_) => (StatusCode::NOT_FOUND, *unknown),
            proxy::Error::Untrusted { .. } => (StatusCode::FORBIDDEN, ErrorCode::Untrusted),
            proxy::Error::Away { limited: true, .. } => (StatusCode::TOO_MANY_REQUESTS, ErrorCode::TooManyRequests),
            proxy::Error::Away { limited: false, .. } => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable),
            proxy::Error::Wrong(_) | proxy::Error::Unusable(..) | proxy::Error::Stalled(_) => {
                (StatusCode::BAD_GATEWAY, ErrorCode::Unavailable)
            }
            proxy::Error::Registry(error) => answer(error),
        },
        Error::Registry(error) => answer(error),
        Error::Refused(refusal) => refusal.answer(),
    }
}

/// True if other credentials might help.
pub(crate) fn is_about_caller(error: &Error) -> bool {
    use auth::NotVerified::{Ended, Token, Wrong};
    matches!(
        error,
        Error::Unauthenticated
            | Error::NoObserver
            | Error::NoManager
            | Error::NoPerson
            | Error::NoScanner
            | Error::Denied(_)
            | Error::NotVerified(Wrong | Token(_) | Ended(_))
    )
}

/// Answer to a write that cannot succeed before the operator has acted. After a 5xx, docker would repeat the upload, and not show
/// the message.
const WRITE_REFUSED: (StatusCode, ErrorCode) = (StatusCode::FORBIDDEN, ErrorCode::Denied);

/// Message for clients about an error that only the operator of the registry can fix. `None` for all other errors.
pub(crate) fn operators_task(error: &Error) -> Option<&'static str> {
    let Error::Registry(error) = error else { return None };
    match error {
        registry::Error::Metadata(metadata::Error::Full) => {
            Some("the registry is out of disk space; an operator must free up space (see `flotillactl status`)")
        }
        registry::Error::NotStored(blobstore::Error::Full { .. }) => {
            Some("the registry's blob store is full; an operator must free up space (see `flotillactl storage`)")
        }
        registry::Error::NotStored(blobstore::Error::Refused { .. }) => {
            Some("the registry cannot write to its storage; contact the registry operator")
        }
        registry::Error::BlobStore(blobstore::Error::Refused { .. }) => {
            Some("the registry cannot read its storage; contact the registry operator")
        }
        _ => None,
    }
}

/// Message for a request that an outage prevents. It names no node: anybody may read it.
fn outage(error: &Error) -> Option<&'static str> {
    match error {
        Error::Registry(registry::Error::MissingWhileDegraded) => {
            Some("the registry has no leader, and this content is missing from its last known state; try again later")
        }
        Error::Registry(registry::Error::Metadata(metadata::Error::NoQuorum(_))) => {
            Some("this request needs the cluster leader, but no leader is reachable; try again later")
        }
        Error::Registry(registry::Error::Metadata(metadata::Error::NotBackedUp)) => Some(metadata::backup::MISSING),
        Error::Registry(registry::Error::Metadata(metadata::Error::HeldBack)) => Some(
            "the registry rejects writes until this node has reached its storage; try again later, or ask an operator",
        ),
        _ => None,
    }
}

/// Status and error code of a registry error.
fn answer(error: &registry::Error) -> (StatusCode, ErrorCode) {
    use registry::Error;
    match error {
        Error::NameUnknown(_) => (StatusCode::NOT_FOUND, ErrorCode::NameUnknown),
        Error::BlobUnknown(_) => (StatusCode::NOT_FOUND, ErrorCode::BlobUnknown),
        Error::ManifestUnknown(_) => (StatusCode::NOT_FOUND, ErrorCode::ManifestUnknown),
        Error::ManifestInvalid(ManifestError::TooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::ManifestInvalid),
        Error::ManifestInvalid(_) | Error::LayerUrl(_) => (StatusCode::BAD_REQUEST, ErrorCode::ManifestInvalid),
        Error::ManifestBlobUnknown(_) | Error::PlatformsUnknown(_) => {
            (StatusCode::BAD_REQUEST, ErrorCode::ManifestBlobUnknown)
        }
        Error::PreconditionFailed => (StatusCode::PRECONDITION_FAILED, ErrorCode::ManifestInvalid),
        Error::DigestMismatch { .. } => (StatusCode::BAD_REQUEST, ErrorCode::DigestInvalid),
        Error::UploadUnknown(_) => (StatusCode::NOT_FOUND, ErrorCode::BlobUploadUnknown),
        Error::UploadFull(_) | Error::BodyIncomplete(_) => (StatusCode::BAD_REQUEST, ErrorCode::BlobUploadInvalid),
        Error::OffsetMismatch { .. } => (StatusCode::RANGE_NOT_SATISFIABLE, ErrorCode::RangeInvalid),
        Error::BlobDamaged(_) | Error::CommitRunning(_) | Error::MissingWhileDegraded => {
            (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable)
        }
        Error::Conflict(_) => (StatusCode::CONFLICT, ErrorCode::Denied),
        Error::Forbidden(_) | Error::Immutable(_) | Error::OverQuota(_) => (StatusCode::FORBIDDEN, ErrorCode::Denied),
        Error::Refused(refusal) => of_refusal(refusal),
        Error::Invalid(_) => (StatusCode::BAD_REQUEST, ErrorCode::Unsupported),
        Error::Busy => (StatusCode::TOO_MANY_REQUESTS, ErrorCode::TooManyRequests),
        Error::Cached(_) | Error::ReadOnly | Error::DeletesDisabled => {
            (StatusCode::METHOD_NOT_ALLOWED, ErrorCode::Unsupported)
        }
        Error::Metadata(error) => match error {
            metadata::Error::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::ManifestInvalid),
            metadata::Error::Unexpected(_) => (StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Unknown),
            // Another node may succeed, or this one later.
            metadata::Error::NoQuorum(_)
            | metadata::Error::HeldBack
            | metadata::Error::NotBackedUp
            | metadata::Error::Overloaded
            | metadata::Error::Refused(_)
            | metadata::Error::Storage(_)
            | metadata::Error::Stopping => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable),
            metadata::Error::Full => WRITE_REFUSED,
        },
        Error::NotStored(error) => match error {
            blobstore::Error::Full { .. } | blobstore::Error::Refused { .. } => WRITE_REFUSED,
            blobstore::Error::NotFound { .. } | blobstore::Error::Unavailable { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable)
            }
        },
        Error::BlobStore(_) => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable),
        Error::Internal(_) => (StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Unknown),
    }
}

fn of_refusal(refusal: &Refused) -> (StatusCode, ErrorCode) {
    let (status, code) = refusal.status_and_code();
    (StatusCode::from_u16(status).unwrap_or(StatusCode::CONFLICT), code)
}

fn path(error: &PathError) -> (StatusCode, ErrorCode) {
    match error {
        PathError::NotFound | PathError::BehindProxy(_) => (StatusCode::NOT_FOUND, ErrorCode::Unsupported),
        PathError::Upstream => (StatusCode::NOT_FOUND, ErrorCode::NameUnknown),
        PathError::Name(_) => (StatusCode::BAD_REQUEST, ErrorCode::NameInvalid),
        PathError::Reference(ReferenceError::Tag(_)) => (StatusCode::BAD_REQUEST, ErrorCode::TagInvalid),
        PathError::Reference(ReferenceError::Digest(_)) | PathError::Digest(_) => {
            (StatusCode::BAD_REQUEST, ErrorCode::DigestInvalid)
        }
        PathError::NoSuchTag => (StatusCode::NOT_FOUND, ErrorCode::ManifestUnknown),
        PathError::UploadId => (StatusCode::NOT_FOUND, ErrorCode::BlobUploadUnknown),
    }
}

/// Message for the client. Details of server errors are only logged.
pub(crate) fn message(error: &Error, status: StatusCode) -> String {
    let is_public = match error {
        Error::Upstream(error, _) => !matches!(error, proxy::Error::Registry(_)),
        _ => matches!(
            error,
            Error::Unhealthy(_)
                | Error::NoMember
                | Error::Loop
                | Error::NotVerified(auth::NotVerified::Source(_))
                | Error::Registry(registry::Error::CommitRunning(_) | registry::Error::BlobDamaged(_))
        ),
    };
    let internal = status.is_server_error() && !is_public;
    match operators_task(error).or_else(|| outage(error)) {
        Some(text) => text.to_owned(),
        None if internal && status == StatusCode::SERVICE_UNAVAILABLE => {
            "the registry is temporarily unavailable; try again".to_owned()
        }
        None if internal => "internal error".to_owned(),
        // The causes are only logged: the exact flaw of a token would help an attacker to forge one.
        None if matches!(error, Error::NotVerified(_)) => error.to_string(),
        None => with_causes(error),
    }
}

/// Response body.
fn document(error: &Error, text: &str, code: ErrorCode, detail: Option<serde_json::Value>) -> Bytes {
    let entry = |detail| Entry { code: code.as_str(), message: text, detail };
    let errors = match error {
        Error::Registry(registry::Error::ManifestBlobUnknown(missing) | registry::Error::PlatformsUnknown(missing)) => {
            missing.iter().map(|digest| entry(Some(serde_json::json!({ "digest": digest.to_string() })))).collect()
        }
        _ => vec![entry(detail)],
    };
    serde_json::to_vec(&BTreeMap::from([("errors", errors)])).unwrap_or_default().into()
}

/// Logs an error that a client gets with this status.
pub(crate) fn report(error: &Error, status: StatusCode) {
    if let Some(task) = operators_task(error) {
        error!("{task}: {}", with_causes(error));
    } else if !status.is_server_error() {
        debug!(status = status.as_u16(), "request refused: {}", with_causes(error));
    } else if status == StatusCode::SERVICE_UNAVAILABLE {
        warn!("request failed with a temporary error: {}", with_causes(error));
    } else {
        error!("request failed: {}", with_causes(error));
    }
}

/// The error and its causes in one line.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in successors(error.source(), |cause| cause.source()) {
        let more = cause.to_string();
        if !text.ends_with(&more) {
            text = format!("{text}: {more}");
        }
    }
    text
}

/// Reason for refusing a request before it is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// Not HTTP, or framed in a way that other servers may parse differently.
    #[error("the request is not valid HTTP")]
    Malformed,
    /// The `Host` header is missing, repeated or invalid.
    #[error("the request must have exactly one valid Host header")]
    Host,
    /// Neither a path nor a URL.
    #[error("the request target is not a valid path or URL")]
    Target,
    /// See `limits::TARGET_BYTES_MAX`.
    #[error("the request target is longer than 8 KiB")]
    TargetTooLong,
    /// See `limits::HEAD_BYTES_MAX` and `HEADERS_MAX`.
    #[error("the request headers are too large: the limits are 100 headers and 32 KiB")]
    HeadTooLarge,
    /// HTTP/2 is disabled in the configuration.
    #[error("HTTP/2 is disabled")]
    Http2,
    /// See `Limits::head`.
    #[error("the request headers did not arrive in time")]
    HeadLate,
    /// See `limits.bodyprogress`.
    #[error("the request body did not arrive in time")]
    BodyLate,
    /// See `limits.requests` and `limits.connections`.
    #[error("too many concurrent requests or connections")]
    Overloaded,
}

impl Refusal {
    /// HTTP status and error code.
    pub(super) fn answer(self) -> (StatusCode, ErrorCode) {
        match self {
            Self::Malformed | Self::Host | Self::Target => (StatusCode::BAD_REQUEST, ErrorCode::Unsupported),
            Self::Http2 => (StatusCode::HTTP_VERSION_NOT_SUPPORTED, ErrorCode::Unsupported),
            Self::TargetTooLong => (StatusCode::URI_TOO_LONG, ErrorCode::Unsupported),
            Self::HeadTooLarge => (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, ErrorCode::Unsupported),
            Self::HeadLate | Self::BodyLate => (StatusCode::REQUEST_TIMEOUT, ErrorCode::Unsupported),
            Self::Overloaded => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable),
        }
    }
}

/// The refusal of a write by `Registry::check_write`. `allow` are the methods that work in read-only mode.
pub(super) fn refused_write(error: registry::Error, allow: &'static str) -> Error {
    match error {
        registry::Error::ReadOnly => Error::ReadOnly { allow },
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn clients_are_told_what_is_wrong_with_the_store_but_not_where_it_is() {
        let context = || "PUT https://10.0.0.9/bucket".to_owned();
        let full = blobstore::Error::Full { context: context() };
        let refused = || blobstore::Error::Refused { context: context(), source: None };
        let away = blobstore::Error::Unavailable { context: context(), source: None };
        let lost = format!("sha256:{}", "a".repeat(64)).parse().unwrap();
        for (error, status, words) in [
            (registry::Error::NotStored(full), 403_u16, "blob store is full"),
            (registry::Error::NotStored(refused()), 403, "cannot write to its storage"),
            (metadata::Error::Full.into(), 403, "out of disk space"),
            (registry::Error::BlobStore(refused()), 503, "cannot read its storage"),
            (registry::Error::NotStored(away), 503, "try again"),
            (registry::Error::BlobDamaged(lost), 503, "are missing or damaged in the blob store; push the blob again"),
        ] {
            let response = respond(&error.into());
            assert_eq!(response.status(), status, "{words}");
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let text = String::from_utf8_lossy(&body);
            assert!(text.contains(words) && !text.contains("10.0.0.9"), "{text}");
            assert_eq!(text.contains("\"DENIED\""), status == 403, "{text}");
        }
    }
}
