//! Header names and values that are used in several places, and helpers to read requests and to write responses.

use super::body::Body;
use bytes::Bytes;
use flotilla_proto::{admin::addresses::CLUSTER_HEADER, oci::Digest};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};

/// `Docker-Content-Digest`
pub(crate) const DOCKER_CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// `Docker-Upload-UUID`
pub(crate) const DOCKER_UPLOAD_UUID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// `Docker-Distribution-Api-Version`
pub(crate) const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
/// `OCI-Subject`
pub(crate) const OCI_SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
/// `OCI-Namespace`: the registry that the client chose with the parameter `ns`
pub(crate) const OCI_NAMESPACE: HeaderName = HeaderName::from_static("oci-namespace");
/// `OCI-Tag`: a tag that was set with a query parameter
pub(crate) const OCI_TAG: HeaderName = HeaderName::from_static("oci-tag");
/// `OCI-Filters-Applied`
pub(crate) const OCI_FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");
/// `OCI-Chunk-Min-Length`
pub(crate) const OCI_CHUNK_MIN_LENGTH: HeaderName = HeaderName::from_static("oci-chunk-min-length");
/// `X-Request-Id`
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// `Flotilla-Cluster`: the ID of the cluster, if the request has this header
pub(super) const CLUSTER: HeaderName = HeaderName::from_static(CLUSTER_HEADER);
/// `Flotilla-Degraded-Read`: age in seconds of the local state that was read because no leader was reachable
pub(crate) const DEGRADED_READ: HeaderName = HeaderName::from_static("flotilla-degraded-read");

/// Longest sentence in a header. By default, nginx takes 4 KiB for all headers of a response, and a refusal can have three.
const TEXT_CHARS_MAX: usize = 800;

/// `registry/2.0`
pub(crate) const REGISTRY_2_0: HeaderValue = HeaderValue::from_static("registry/2.0");
/// `nosniff`
pub(crate) const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");
/// `application/json`
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// `application/vnd.oci.image.index.v1+json`
pub(crate) const OCI_INDEX: HeaderValue = HeaderValue::from_static("application/vnd.oci.image.index.v1+json");
/// `application/octet-stream`
pub(crate) const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");
/// `bytes`
pub(crate) const BYTES: HeaderValue = HeaderValue::from_static("bytes");
/// `max-age=31536000`: one year, for blobs, which never change
pub(crate) const CACHE_FOR_EVER: HeaderValue = HeaderValue::from_static("max-age=31536000");
/// `no-store`
pub(crate) const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
/// `0`
pub(crate) const ZERO: HeaderValue = HeaderValue::from_static("0");

/// Adds the configured response headers `own`. They replace headers with the same names.
pub(crate) fn add(fields: &mut HeaderMap, own: &HeaderMap) {
    for name in own.keys() {
        fields.remove(name);
    }
    for (name, value) in own {
        fields.append(name, value.clone());
    }
}

/// Header value of a text that consists of visible ASCII characters.
pub(crate) fn value(text: impl AsRef<str>) -> HeaderValue {
    HeaderValue::from_str(text.as_ref()).unwrap_or(HeaderValue::from_static(""))
}

/// Digest as a header value: bare (`Docker-Content-Digest`) and quoted (`ETag`).
pub(crate) fn digest_and_etag(digest: &Digest) -> (HeaderValue, HeaderValue) {
    let quoted = format!("\"{digest}\"");
    (value(quoted.trim_matches('"')), value(&quoted))
}

/// Response with a JSON document.
pub(crate) fn json(document: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(document.into())));
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

/// `Content-Length`, if it is present and a valid number.
pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.trim().parse().ok()
}

/// A sentence as it can stand in a header, also between quotes.
pub(super) fn plain_text(sentence: &str) -> String {
    let is_plain = |letter: char| matches!(letter, ' '..='~') && !matches!(letter, '"' | '\\');
    sentence.chars().take(TEXT_CHARS_MAX).map(|letter| if is_plain(letter) { letter } else { '?' }).collect()
}
