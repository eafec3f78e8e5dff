//! The meaning of the crate's errors.

use crate::{Error, bucket::causes};
use http::{StatusCode, Uri, response::Parts};
use object_store::client::HttpError;

/// Longest part of a response in a message, in characters.
const MESSAGE_MAX: usize = 300;

/// A response with an error, from the store or from a service that issues tokens or signatures.
#[derive(Debug, thiserror::Error)]
#[error("{host} answers {}{code} {message}", status.as_u16())]
pub(super) struct Answered {
    host: String,
    status: StatusCode,
    /// Empty, or with a space in front.
    code: String,
    message: String,
}

impl Answered {
    pub(super) fn new(uri: &Uri, head: &Parts, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0);
        // Azure's further lines are the ID and the time of the request.
        let message = element("Message").map_or(&*body, |message| message.lines().next().unwrap_or_default());
        let details = element("Details").or(element("AuthenticationErrorDetail")).unwrap_or_default();
        let words: Vec<&str> = message.split_whitespace().chain(details.split_whitespace()).collect();
        Self {
            host: uri.host().unwrap_or_default().to_owned(),
            status: head.status,
            code: element("Code").map(|code| format!(" {code:.MESSAGE_MAX$}")).unwrap_or_default(),
            message: words.join(" ").chars().take(MESSAGE_MAX).collect(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The store says that the object does not exist.
    Missing,
    /// The range begins after the end of the object.
    PastTheEnd,
    Throttled,
    /// The store has failed internally. That is retried, but its cause may also be a damaged object.
    Internal,
    Temporary,
    /// The store has dropped a multipart upload, or one of its parts.
    UploadLost,
    Full,
    Refused,
}

/// A failed request.
pub(super) struct Failure {
    pub(super) kind: Kind,
    pub(super) text: String,
}

impl Failure {
    pub(super) fn of(error: &object_store::Error) -> Self {
        let first: &(dyn std::error::Error + 'static) = error;
        let chain = || std::iter::successors(Some(first), |error| error.source());
        if let Some(answer) = chain().find_map(|error| error.downcast_ref::<Answered>()) {
            let code = answer.code.trim_start();
            return Self { kind: kind(answer.status.as_u16(), code), text: format!("{answer}{}", advice(code)) };
        }
        if let object_store::Error::InvalidPath { source } = error {
            return Self { kind: Kind::Refused, text: format!("{source}; delete this object, or move it elsewhere") };
        }
        let cause = chain().find_map(|error| error.downcast_ref::<HttpError>()).and_then(std::error::Error::source);
        Self { kind: Kind::Temporary, text: cause.map_or_else(|| error.to_string(), causes) }
    }

    /// `action` and `path` describe the request.
    pub(super) fn into_error(self, action: &str, path: &str) -> Error {
        let context = format!("{action} {path}: {}", self.text);
        match self.kind {
            Kind::Missing => Error::NotFound { key: path.to_owned() },
            Kind::Internal if action == "GET" => Error::read_fault(context),
            Kind::Throttled | Kind::Internal | Kind::Temporary => Error::unavailable(context),
            Kind::UploadLost => Error::upload_lost(context),
            Kind::Full => Error::Full { context },
            Kind::PastTheEnd | Kind::Refused => Error::refused(context),
        }
    }
}

fn kind(status: u16, code: &str) -> Kind {
    match (status, code) {
        (404, "BlobNotFound" | "NoSuchKey") => Kind::Missing,
        (416, _) => Kind::PastTheEnd,
        // Azure answers either of its two codes when a partition has too much load.
        (429, _) | (_, "ServerBusy" | "OperationTimedOut" | "SlowDown") => Kind::Throttled,
        (507, _) | (_, "AccountSizeOverQuota") => Kind::Full,
        (500, _) => Kind::Internal,
        (501, _) => Kind::Refused,
        (_, "InvalidBlockList" | "InvalidPart" | "NoSuchUpload") => Kind::UploadLost,
        // Bytes that were damaged on the way, and a 404 that may be that of a proxy.
        (_, "Md5Mismatch" | "BadDigest" | "IncompleteBody" | "RequestTimeout" | "Conflict")
        | (404, "")
        | (200..300 | 408 | 500.., _) => Kind::Temporary,
        _ => Kind::Refused,
    }
}

fn advice(code: &str) -> &'static str {
    match code {
        "AuthenticationFailed" => "; check storage.azure.accountname, its key, and the clock of this machine",
        "AuthorizationPermissionMismatch" => {
            "; the identity needs the role Storage Blob Data Contributor, and to sign also Storage Blob Delegator"
        }
        "AuthorizationFailure" => {
            "; check storage.azure.accountkey or the identity, and that the account's firewall admits this machine"
        }
        "KeyBasedAuthenticationNotPermitted" => "; remove storage.azure.accountkey to use an identity",
        "ContainerNotFound" => "; create the container, or correct storage.azure.container",
        "BlobArchived" => "; move it to an online tier, and remove the rule that has archived it",
        "SnapshotsPresent" => "; the blob stays until you delete its snapshots",
        "NoSuchBucket" => "; create the bucket, or correct storage.gcs.bucket",
        "AccessDenied" => "; the service account needs the role roles/storage.objectUser on the bucket",
        _ => "",
    }
}
