//! Errors of the registry client.

use crate::http::Answer;
use flotilla_proto::oci::Digest;
use http::{HeaderMap, Method, StatusCode, header, uri::Authority};
use serde::Deserialize;
use std::{
    fmt, io,
    sync::Arc,
    time::{Duration, SystemTime},
};

/// One entry of a registry's error body.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct OciError {
    /// The code, such as `BLOB_UNKNOWN`. It is text, because registries also use their own codes.
    pub code: String,
    /// Human-readable message.
    #[serde(default)]
    pub message: String,
}

/// A response with an unexpected status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Method of the request.
    pub method: Method,
    /// Path and query of the request.
    pub path: String,
    /// Status of the response.
    pub status: StatusCode,
    /// All headers, such as `ratelimit-remaining`.
    pub headers: HeaderMap,
    /// Entries of the error body; empty if there is none or it is not OCI JSON.
    pub errors: Vec<OciError>,
    /// `Retry-After` of the response, relative to its arrival.
    pub retry_after: Option<Duration>,
}

impl Refusal {
    /// Reads status, error body and `Retry-After` of `answer`.
    pub fn of(method: Method, path: String, answer: &Answer) -> Self {
        Self {
            method,
            path,
            status: answer.status,
            headers: answer.headers.clone(),
            errors: answer.oci_errors(),
            retry_after: answer.text(&header::RETRY_AFTER).and_then(retry_after),
        }
    }

    /// True if the error body contains `code`.
    pub fn has_code(&self, code: &str) -> bool {
        self.errors.iter().any(|error| error.code == code)
    }
}

/// Parses `Retry-After`: seconds, or a date. A date in the past means now.
pub fn retry_after(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => {
            let date = httpdate::parse_http_date(text).ok()?;
            #[expect(clippy::disallowed_methods, reason = "the header names a point in wall time")]
            let now = SystemTime::now();
            Some(date.duration_since(now).unwrap_or_default())
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} failed with status {}", self.method, self.path, self.status)?;
        for error in &self.errors {
            write!(f, "; {}: {}", error.code, error.message)?;
        }
        Ok(())
    }
}

/// An error of another library.
type Source = Box<dyn std::error::Error + Send + Sync>;

/// Errors of the client.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The base address or the target of a redirect is invalid.
    #[error("invalid address '{url}': {reason}")]
    Address {
        /// The address.
        url: String,
        /// Description of the problem.
        reason: &'static str,
    },
    /// A path or header of the request is not valid HTTP.
    #[error("the request is not valid HTTP")]
    Request(#[source] http::Error),
    /// The connection could not be opened.
    #[error("cannot connect to {address}")]
    Connect {
        /// `host:port`.
        address: String,
        /// Cause.
        #[source]
        source: Source,
    },
    /// The connection failed during the request or response. The request may have taken effect.
    #[error("the connection to {address} failed during a request")]
    Exchange {
        /// `host:port`.
        address: String,
        /// Cause.
        #[source]
        source: Source,
    },
    /// A certificate or key of the settings is invalid.
    #[error("invalid certificate or key")]
    Certificate(#[source] Source),
    /// The registry rejected the request.
    #[error("{0}")]
    Refused(Box<Refusal>),
    /// The login that the registry asks for failed. The request was not processed.
    #[error("failed to log in to {address}")]
    Login {
        /// `host:port` of the registry.
        address: String,
        /// Cause. All requests that waited for this login have the same.
        #[source]
        source: Arc<Error>,
    },
    /// The credential helper failed.
    #[error("the credential helper '{command}' failed")]
    Helper {
        /// The program.
        command: String,
        /// Cause.
        #[source]
        source: Source,
    },
    /// A header that the specification requires is missing or invalid.
    #[error("{request}: the response header '{name}' is missing or invalid")]
    Header {
        /// Method and path.
        request: String,
        /// Name of the header.
        name: &'static str,
    },
    /// A response body does not contain the expected JSON.
    #[error("{request}: the response body does not contain the expected JSON")]
    Json {
        /// Method and path.
        request: String,
        /// Cause.
        #[source]
        source: serde_json::Error,
    },
    /// The received content does not have the requested digest.
    #[error("digest mismatch: expected {expected}, got {actual}")]
    DigestMismatch {
        /// Requested digest.
        expected: Box<Digest>,
        /// Digest of the received content.
        actual: Box<Digest>,
    },
    /// A response body is longer than the caller's limit.
    #[error("the response body is longer than {max} bytes")]
    TooLong {
        /// The limit in bytes.
        max: usize,
    },
    /// Writing to the caller's sink failed.
    #[error("failed to write the pulled content")]
    Sink(#[source] io::Error),
}

/// Cause of an [`Error::Exchange`].
#[derive(Debug, thiserror::Error)]
#[error("the server sent the headers of a response, but no body")]
pub(crate) struct MissingBody;

impl Error {
    pub(crate) fn exchange(server: &Authority, source: impl Into<Source>) -> Self {
        Self::Exchange { address: server.to_string(), source: source.into() }
    }

    /// I/O error that caused this error, if any.
    pub fn io(&self) -> Option<&io::Error> {
        std::iter::successors(std::error::Error::source(self), |error| error.source())
            .find_map(|error| error.downcast_ref())
    }

    /// This error and its causes. An I/O error is followed by the error that it wraps.
    fn chain(&self) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
        std::iter::successors(Some(self as &(dyn std::error::Error + 'static)), |error| {
            match (error.downcast_ref::<io::Error>(), error.downcast_ref::<Arc<Self>>()) {
                (Some(error), _) => error.get_ref().map(|inner| inner as &(dyn std::error::Error + 'static)),
                (_, Some(shared)) => Some(&**shared),
                _ => error.source(),
            }
        })
    }

    /// The innermost error of this type, for example the reason why a login or a connection has failed.
    pub fn root(&self) -> &Self {
        self.chain().filter_map(|error| error.downcast_ref()).last().unwrap_or(self)
    }

    /// True if the certificate of the server is not trusted, has expired, or is for another name.
    pub fn is_distrust(&self) -> bool {
        let is_invalid = |error| matches!(error, Some(&rustls::Error::InvalidCertificate(_)));
        matches!(self.root(), Self::Certificate(_)) || self.chain().any(|error| is_invalid(error.downcast_ref()))
    }

    /// True if the body of a response has not begun within [`crate::http::Settings::first_byte_timeout`].
    pub fn is_missing_body(&self) -> bool {
        self.chain().any(|error| error.downcast_ref::<MissingBody>().is_some())
    }

    /// Response that rejected the request or its login, with all headers. For a login, it came from the token server.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::Login { source, .. } => source.refusal(),
            _ => None,
        }
    }

    /// The response, if the registry or its token server refused the request because there were too many (429).
    pub fn limit(&self) -> Option<&Refusal> {
        self.refusal().filter(|refusal| refusal.status == StatusCode::TOO_MANY_REQUESTS)
    }

    /// Status of the response, if the registry rejected the request. `None` if the login failed.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Refused(refusal) => Some(refusal.status),
            _ => None,
        }
    }

    /// True if the registry rejected the request with `code`, such as `BLOB_UNKNOWN`.
    pub fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.has_code(code))
    }

    /// Short name for counting errors by kind. Each status has its own (`status_503`).
    pub fn kind(&self) -> String {
        let word = match self {
            Self::Address { .. } => "address",
            Self::Request(_) => "request",
            Self::Connect { .. } => "connect",
            Self::Exchange { .. } => "exchange",
            Self::Certificate(_) => "certificate",
            Self::Refused(refusal) => return format!("status_{}", refusal.status.as_u16()),
            Self::Login { .. } => "login",
            Self::Helper { .. } => "helper",
            Self::Header { .. } => "header",
            Self::Json { .. } => "json",
            Self::DigestMismatch { .. } => "digest_mismatch",
            Self::TooLong { .. } => "too_long",
            Self::Sink(_) => "sink",
        };
        word.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_refusal_carries_codes_and_retry_after() {
        let mut headers = HeaderMap::new();
        headers.insert(header::RETRY_AFTER, "3".parse().expect("valid"));
        let body = Bytes::from_static(br#"{"errors":[{"code":"UNAVAILABLE","message":"later","detail":{"a":1}}]}"#);
        let answer = Answer { status: StatusCode::SERVICE_UNAVAILABLE, headers, body };
        let refusal = Refusal::of(Method::GET, "/v2/".to_owned(), &answer);
        assert_eq!(refusal.retry_after, Some(Duration::from_secs(3)));
        let error = Error::Refused(Box::new(refusal));
        assert!(error.has_code("UNAVAILABLE") && !error.has_code("UNKNOWN"));
        assert_eq!(error.kind(), "status_503");
        assert_eq!(error.to_string(), "GET /v2/ failed with status 503 Service Unavailable; UNAVAILABLE: later");
    }

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        assert_eq!(retry_after("120"), Some(Duration::from_secs(120)));
        #[expect(clippy::disallowed_methods, reason = "the header names a point in wall time")]
        let date = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(60));
        assert!(
            retry_after(&date).is_some_and(|wait| wait > Duration::from_secs(50) && wait <= Duration::from_secs(60))
        );
        assert_eq!(retry_after("Fri, 31 Dec 1999 23:59:59 GMT"), Some(Duration::ZERO));
        assert_eq!(retry_after("soon"), None);
    }

    #[test]
    fn a_body_that_is_no_oci_json_gives_no_codes() {
        let body = Bytes::from_static(b"<html>");
        let answer = Answer { status: StatusCode::BAD_GATEWAY, headers: HeaderMap::new(), body };
        assert!(Refusal::of(Method::GET, "/v2/".to_owned(), &answer).errors.is_empty());
    }
}
