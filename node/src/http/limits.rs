//! Limits for single clients and for all of them together, and the responses to requests beyond them.

use super::body::Body;
use super::connection::header_case::HeaderCase;
use super::error::{self, Error, Refusal};
use super::headers;
use http::{HeaderMap, HeaderValue, Method, Version, header, request::Parts};
use std::time::Duration;

/// Maximum length of a request target in bytes. The request line may be slightly longer.
pub(super) const TARGET_BYTES_MAX: usize = 8 << 10;
/// Maximum size of a request head in bytes.
pub(super) const HEAD_BYTES_MAX: usize = 32 << 10;
/// Maximum number of headers in one request.
pub(super) const HEADERS_MAX: usize = 100;

/// Limits of one listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Maximum number of open connections. Further ones get a 503 and are closed.
    pub connections: usize,
    /// Maximum number of requests with unfinished responses. Further ones get a 503.
    pub requests: usize,
    /// Maximum time from the first byte of a request to the end of its head.
    pub head: Duration,
    /// Maximum time before the first request on a connection, and between two requests.
    pub idle: Duration,
    /// Time in which a client must send or receive at least 1 KiB of a body. A body that is read into memory may take twice as
    /// long in total.
    pub progress: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 20_000,
            requests: 4_096,
            head: Duration::from_secs(30),
            // Longer than load balancers keep idle connections (Google's: 600 s), so that none sends a request while we close.
            idle: Duration::from_secs(620),
            progress: Duration::from_secs(60),
        }
    }
}

/// Marks a request that exceeds [`Limits::requests`]. It is refused unless it is a probe.
#[derive(Clone, Copy)]
pub(super) struct Overloaded;

impl Refusal {
    /// The response as HTTP/1.1 bytes, for a connection that is closed after it. The response to a `HEAD` has no body.
    pub(super) fn bytes(self, is_head: bool, own: &HeaderMap, case: HeaderCase) -> Vec<u8> {
        let mut response = error::respond(&Error::Refused(self));
        let fields = response.headers_mut();
        fields.insert(headers::API_VERSION, headers::REGISTRY_2_0);
        fields.insert(header::X_CONTENT_TYPE_OPTIONS, headers::NOSNIFF);
        headers::add(fields, own);
        let body = match response.body() {
            Body::Full(Some(bytes)) => &bytes[..],
            _ => &[],
        };
        let framing = HeaderMap::from_iter([
            (header::CONTENT_LENGTH, HeaderValue::from(body.len())),
            (header::CONNECTION, HeaderValue::from_static("close")),
        ]);

        let mut bytes = format!("HTTP/1.1 {}\r\n", response.status()).into_bytes();
        for (name, value) in framing.iter().chain(response.headers()) {
            bytes.extend([case.apply(name.as_str()).as_slice(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(if is_head { &[] } else { body });
        bytes
    }
}

/// Error in a request head that hyper accepts; `None` if the head is valid.
pub(super) fn flaw(head: &Parts) -> Option<Error> {
    if head.version <= Version::HTTP_11 && !host_is_sound(head.version, &head.headers) {
        return Some(Refusal::Host.into());
    }
    if head.version <= Version::HTTP_11 && !coding_is_sound(&head.headers) {
        return Some(Refusal::Malformed.into());
    }
    if head.uri.path_and_query().is_some_and(|target| !target.as_str().bytes().all(|byte| byte.is_ascii_graphic())) {
        return Some(Refusal::Target.into());
    }
    if head.uri.path_and_query().is_some_and(|target| target.as_str().len() > TARGET_BYTES_MAX) {
        return Some(Refusal::TargetTooLong.into());
    }
    if matches!(head.method, Method::CONNECT | Method::TRACE) {
        return Some(Error::Method { allow: "GET, HEAD, POST, PUT, PATCH, DELETE" });
    }
    (!head.uri.path().starts_with('/')).then(|| Refusal::Target.into())
}

/// True if the request has exactly one valid `Host`; in HTTP/1.0 it may be absent. Servers interpret other requests differently
/// (RFC 9112, 3.2).
fn host_is_sound(version: Version, headers: &HeaderMap) -> bool {
    let mut hosts = headers.get_all(header::HOST).iter();
    match (hosts.next(), hosts.next()) {
        (None, _) => version < Version::HTTP_11,
        (Some(host), None) => is_host(host.as_bytes()),
        (Some(_), Some(_)) => false,
    }
}

/// True for `host`, `host:port`, `[address]:port` and an empty value (RFC 9110, 7.2).
fn is_host(text: &[u8]) -> bool {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+;=%".contains(byte);
    let (host, port) = match text.strip_prefix(b"[") {
        Some(rest) => match rest.iter().position(|byte| *byte == b']') {
            Some(end) => (&rest[..end], &rest[end + 1..]),
            None => return false,
        },
        None => text.split_at(text.iter().position(|byte| *byte == b':').unwrap_or(text.len())),
    };
    let bracketed = text.starts_with(b"[");
    let port = port.strip_prefix(b":").unwrap_or(port);
    let port_is_sound = port.iter().all(u8::is_ascii_digit);
    port_is_sound && host.iter().all(|byte| plain(byte) || bracketed && *byte == b':')
}

/// True if `Transfer-Encoding` is absent or exactly `chunked`: all servers agree on the end of such a body (RFC 9112, 6.1).
fn coding_is_sound(headers: &HeaderMap) -> bool {
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    match (codings.next(), codings.next()) {
        (None, _) => true,
        (Some(coding), None) => coding.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked"),
        (Some(_), Some(_)) => false,
    }
}
