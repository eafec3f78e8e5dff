//! Header names and values that are used in several places, and helpers to read requests and to write responses.

use super::body::Body;
use bytes::Bytes;
use flotilla_proto::{admin::addresses::CLUSTER_HEADER, oci::Digest};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};

/// `Docker-Content-Digest`
pub const DOCKER_CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// `Docker-Upload-UUID`
pub const DOCKER_UPLOAD_UUID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// `Docker-Distribution-Api-Version`
pub const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
/// `OCI-Subject`
pub const OCI_SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
/// `OCI-Namespace`: the registry that the client chose with the parameter `ns`
pub const OCI_NAMESPACE: HeaderName = HeaderName::from_static("oci-namespace");
/// `OCI-Tag`: a tag that was set with a query parameter
pub const OCI_TAG: HeaderName = HeaderName::from_static("oci-tag");
/// `OCI-Filters-Applied`
pub const OCI_FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");
/// `OCI-Chunk-Min-Length`
pub const OCI_CHUNK_MIN_LENGTH: HeaderName = HeaderName::from_static("oci-chunk-min-length");
/// `X-Request-Id`
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// `Flotilla-Cluster`: the ID of the cluster, if the request has this header
pub(super) const CLUSTER: HeaderName = HeaderName::from_static(CLUSTER_HEADER);
/// `Flotilla-Degraded-Read`: age in seconds of the local state that was read because no leader was reachable
pub const DEGRADED_READ: HeaderName = HeaderName::from_static("flotilla-degraded-read");

/// Longest sentence in a header. By default, nginx takes 4 KiB for all headers of a response, and a refusal can have three.
const TEXT_CHARS_MAX: usize = 800;

/// `registry/2.0`
pub const REGISTRY_2_0: HeaderValue = HeaderValue::from_static("registry/2.0");
/// `nosniff`
pub const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");
/// `application/json`
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// `application/vnd.oci.image.index.v1+json`
pub const OCI_INDEX: HeaderValue = HeaderValue::from_static("application/vnd.oci.image.index.v1+json");
/// `application/octet-stream`
pub const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");
/// `bytes`
pub const BYTES: HeaderValue = HeaderValue::from_static("bytes");
/// `max-age=31536000`: one year, for blobs, which never change
pub const CACHE_FOR_EVER: HeaderValue = HeaderValue::from_static("max-age=31536000");
/// `no-store`
pub const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
/// `0`
pub const ZERO: HeaderValue = HeaderValue::from_static("0");

/// Adds the configured response headers `own`. They replace headers with the same names.
pub fn add(fields: &mut HeaderMap, own: &HeaderMap) {
    for name in own.keys() {
        fields.remove(name);
    }
    for (name, value) in own {
        fields.append(name, value.clone());
    }
}

/// Header value of a text that consists of visible ASCII characters.
pub fn value(text: impl AsRef<str>) -> HeaderValue {
    HeaderValue::from_str(text.as_ref()).unwrap_or(HeaderValue::from_static(""))
}

/// Digest as a header value: bare (`Docker-Content-Digest`) and quoted (`ETag`).
pub fn digest_and_etag(digest: &Digest) -> (HeaderValue, HeaderValue) {
    let quoted = format!("\"{digest}\"");
    (value(quoted.trim_matches('"')), value(&quoted))
}

/// Response with a JSON document.
pub fn json(document: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(document.into())));
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

/// `Content-Length`, if it is present and a valid number.
pub fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.trim().parse().ok()
}

/// A sentence as it can stand in a header, also between quotes.
pub(super) fn plain_text(sentence: &str) -> String {
    let is_plain = |letter: char| matches!(letter, ' '..='~') && !matches!(letter, '"' | '\\');
    sentence.chars().take(TEXT_CHARS_MAX).map(|letter| if is_plain(letter) { letter } else { '?' }).collect()
}
