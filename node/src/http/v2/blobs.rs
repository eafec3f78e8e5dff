use super::{Context, blocks, deleted, empty, mark_degraded};
use crate::{
    auth::{Grant, Pull},
    http::{
        Client,
        body::Body,
        conditions,
        error::Error,
        headers,
        multipart::Multipart,
        ollama,
        range::{self, Wanted},
        site::is_flotilla,
    },
    proxy::{self, Arriving, Image, Kind, Proxy},
    registry::{self, Blob, LargePull, Registry, Served},
    stateless::{RemoteBlob, protocol::Wants},
    webhooks::Pulled,
};
use flotilla_blobstore::ByteStream;
use flotilla_proto::oci::{Digest, ErrorCode, RepositoryName};
use futures_util::{StreamExt, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use std::{future::ready, net::IpAddr, ops::Range};

/// `Warning` header for a deleted blob that manifests still reference.
const REFERENCED: &str = "299 - \"manifests of the repository still reference the blob: it is removed after them\"";

/// end-2: returns a blob, a part of it, or a redirect to it.
pub(crate) async fn get(
    request: &Context<'_>,
    name: &RepositoryName,
    digest: Digest,
    is_head: bool,
) -> Result<Response<Body>, Error> {
    let registry = request.http_server.registry();
    let grant = request.grant(name)?;
    // containerd does not ask for a manifest whose bytes it has got as a blob.
    if !is_head && let Some(body) = registry.trust().guarded_manifest(&grant, digest)? {
        Box::pin(request.http_server.admit((request.caller, request.origin), &grant, (digest, &body))).await?;
    }
    if let Some(cached) = request.cached() {
        return get_cached(request, cached, &grant, digest, is_head).await;
    }
    let (size, source, degraded) = match is_head {
        true => {
            let Served { value, degraded } = match request.http_server.access().policy().may_push(request.caller, name)
            {
                true => registry.stat_blob_for_push(&grant, digest).await?,
                false => registry.stat_blob(&grant, digest).await?,
            };
            (value.size, None, degraded)
        }
        false => {
            let Served { value, degraded } = registry.blob(&grant, digest).await?;
            (value.size, Some(Source::Store(registry.clone(), value)), degraded)
        }
    };
    add_event(request, name, digest, size);
    let mut response = respond(request, &grant, &digest, size, source).await?;
    mark_degraded(&mut response, degraded);
    Ok(response)
}

/// Like [`get`], for an image of an upstream.
async fn get_cached(
    request: &Context<'_>,
    (proxy, image): (&Proxy, &Image),
    grant: &Grant<Pull>,
    digest: Digest,
    is_head: bool,
) -> Result<Response<Body>, Error> {
    let registry = request.http_server.registry();
    let unknown = |error| Error::Upstream(error, ErrorCode::BlobUnknown);
    if is_head {
        let size = proxy.blob_size(grant, image, digest).await.map_err(unknown)?;
        add_event(request, grant.repository(), digest, size);
        return respond(request, grant, &digest, size, None).await;
    }
    let (size, source, degraded) = match proxy.blob(grant, image, digest).await.map_err(unknown)? {
        proxy::Blob::Stored(Served { value, degraded }) => {
            (value.size, Source::Store(registry.clone(), value), degraded)
        }
        proxy::Blob::Arriving(arriving) => (arriving.size(), Source::Upstream(arriving), None),
    };
    add_event(request, grant.repository(), digest, size);
    let is_hit = matches!(source, Source::Store(..));
    let mut response = respond(request, grant, &digest, size, Some(source)).await?;
    if response.status() == StatusCode::TEMPORARY_REDIRECT || blocks::is_in_place_of_blob(&response) {
        proxy.served(Kind::Blob, bytes_sent_by_others(&request.head.headers, &digest, size), is_hit);
    } else {
        let proxy = proxy.clone();
        response.body_mut().count_sent(move |bytes| proxy.served(Kind::Blob, bytes, is_hit));
    }
    mark_degraded(&mut response, degraded);
    Ok(response)
}

/// Estimates the bytes that a client gets from the store or from a stateless node.
fn bytes_sent_by_others(fields: &HeaderMap, digest: &Digest, size: u64) -> u64 {
    match wanted(fields, digest, size) {
        Wanted::Whole => size,
        // A further chunk, or a resumed download. The client's first request has counted the whole blob.
        Wanted::Part(part) if part.start > 0 && has_open_range(fields) => 0,
        Wanted::Part(part) => part.end - part.start,
        Wanted::Parts(parts) => parts.iter().map(|part| part.end - part.start).sum(),
        Wanted::Nothing => 0,
    }
}

/// True if the request asks for everything from some offset on.
fn has_open_range(fields: &HeaderMap) -> bool {
    fields.get(header::RANGE).is_some_and(|range| range.as_bytes().ends_with(b"-"))
}

/// Queues the event about a pull. As in registry:2, this includes requests for a part, and for a blob that the client has.
fn add_event(request: &Context<'_>, name: &RepositoryName, digest: Digest, size: u64) {
    request.pulled(&Pulled { repository: name, digest, size, manifest: None });
}

/// Source of a blob's bytes.
pub(in crate::http) enum Source {
    /// The blob store.
    Store(Registry, Blob),
    /// An upstream, while the blob is arriving.
    Upstream(Arriving),
    /// The copies of a stateless node, and the servers that it asks.
    Remote(RemoteBlob),
}

/// A client that can follow a redirect to the bucket.
pub(in crate::http) struct Redirectable {
    address: Option<IpAddr>,
    /// True if it uses several connections itself, so that the node would be no faster.
    reads_in_parallel: bool,
}

enum Sender {
    /// The client is redirected to this URL.
    Bucket(String),
    Node(Option<LargePull>),
}

impl Source {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Store(_, blob) => blob.size,
            Self::Upstream(arriving) => arriving.size(),
            Self::Remote(blob) => blob.offer().size,
        }
    }

    /// Decides who sends the wanted bytes to a client that may be redirected.
    async fn choose_sender(&self, wanted: &Wanted, client: Redirectable) -> Result<Sender, registry::Error> {
        let Self::Store(registry, blob) = self else { return Ok(Sender::Node(None)) };
        let length = if let Wanted::Part(part) = wanted { part.end - part.start } else { blob.size };
        if matches!(wanted, Wanted::Part(_)) && length <= registry.settings().redirect_above {
            return Ok(Sender::Node(None));
        }
        if length == blob.size
            && !client.reads_in_parallel
            && let Some(pull) = registry.begin_large_pull(blob)
        {
            registry.merge_for(blob, client.address);
            return Ok(Sender::Node(Some(pull)));
        }
        Ok(registry.blob_url(blob, client.address).await?.map_or(Sender::Node(None), Sender::Bucket))
    }

    pub(super) async fn read(self, range: Range<u64>) -> Result<ByteStream, registry::Error> {
        match self {
            Self::Store(registry, blob) => registry.read_blob(blob, range).await,
            Self::Upstream(arriving) => Ok(arriving.read_soon(range)),
            Self::Remote(blob) => Ok(blob.read(range).await?),
        }
    }

    async fn read_ranges(self, ranges: Vec<Range<u64>>) -> Result<ByteStream, registry::Error> {
        match self {
            Self::Store(registry, blob) => registry.read_ranges(blob, ranges.into()).await,
            Self::Upstream(arriving) => {
                Ok(stream::iter(ranges).flat_map(move |range| arriving.read_soon(range)).boxed())
            }
            Self::Remote(blob) => {
                let read = move |range| {
                    let blob = blob.clone();
                    async move { blob.read(range).await }
                };
                let mut parts = stream::iter(ranges).then(read).boxed();
                let first = parts.try_next().await?;
                Ok(stream::iter(first.map(Ok)).chain(parts).try_flatten().boxed())
            }
        }
    }
}

/// Response for a blob of `size` bytes. A `HEAD` request needs no source.
async fn respond(
    request: &Context<'_>,
    grant: &Grant<Pull>,
    digest: &Digest,
    size: u64,
    source: Option<Source>,
) -> Result<Response<Body>, Error> {
    let fields = &request.head.headers;
    let (plain, etag) = headers::digest_and_etag(digest);
    let mut response = if !conditions::must_send(fields, digest)? {
        // A 304 has the `Cache-Control` of the full response (RFC 9110 §15.4.5).
        let mut response = empty(StatusCode::NOT_MODIFIED);
        response.headers_mut().insert(header::CACHE_CONTROL, headers::CACHE_FOR_EVER);
        response
    } else if let Some(source) = &source
        && Wants::of(fields).is_some()
        && let Some(offer) =
            Box::pin(blocks::offer(request, grant, *digest, source, &wanted(fields, digest, size))).await
    {
        offer
    } else if let Some(source) = source {
        let client = request.head.extensions.get::<Client>().map(|client| client.0);
        // The address of a proxy says nothing about the network of its client.
        let client = client.filter(|client| !request.http_server.setup().origins.trusts(*client));
        // The clients of a stateless node may be unable to reach the store.
        let is_direct = Wants::of(fields).is_none();
        // The client would repeat these at the store, which compares them with an entity tag of its own.
        let needs_our_etag = fields.contains_key(header::IF_MATCH) || fields.contains_key(header::IF_RANGE);
        // A lazy pull asks for two bytes, and then sends all its ranges to where those came from. It follows no later redirect,
        // and a store would answer its lists of ranges with the whole blob.
        let wanted = wanted(fields, digest, size);
        let may_be_lazy = matches!(wanted, Wanted::Part(_))
            && !has_open_range(fields)
            && !request.http_server.registry().settings().redirects_closed_ranges;
        let may_redirect = is_direct && !needs_our_etag && !may_be_lazy && !ollama::asks_for_location(fields);
        let redirectable =
            may_redirect.then(|| Redirectable { address: client, reads_in_parallel: is_flotilla(fields) });
        send(source, size, wanted, redirectable).await?
    } else {
        // `Range` has no meaning for a HEAD (RFC 9110 §14.2).
        content(StatusCode::OK, size, headers::OCTET_STREAM)
    };
    response.headers_mut().insert(headers::DOCKER_CONTENT_DIGEST, plain);
    response.headers_mut().insert(header::ETAG, etag);
    Ok(response)
}

/// The part of a blob that a `GET` asks for.
pub(in crate::http) fn wanted(fields: &HeaderMap, digest: &Digest, size: u64) -> Wanted {
    let mut ranges = fields.get_all(header::RANGE).iter();
    let range = match (ranges.next(), ranges.next()) {
        (Some(range), None) if conditions::range_applies(fields, digest) => range.to_str().ok(),
        _ => None,
    };
    range::wanted(range, size)
}

/// Response with the wanted part of a blob.
pub(in crate::http) async fn send(
    source: Source,
    size: u64,
    wanted: Wanted,
    client: Option<Redirectable>,
) -> Result<Response<Body>, Error> {
    if let Wanted::Parts(parts) = wanted {
        // No redirect: object stores return only one range per request.
        return several(source, size, parts).await;
    }
    let is_satisfiable = !matches!(wanted, Wanted::Nothing);
    let sender = match client.filter(|_| is_satisfiable) {
        Some(client) => source.choose_sender(&wanted, client).await?,
        None => Sender::Node(None),
    };
    let large_pull = match sender {
        Sender::Node(large_pull) => large_pull,
        // Only for a GET: the store signs its URL for one method, and a HEAD needs no data from the store.
        Sender::Bucket(url) => {
            let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
            response.headers_mut().insert(header::LOCATION, headers::value(url));
            return Ok(response);
        }
    };
    let (mut response, part) = match wanted {
        Wanted::Part(part) => (partial_content(&part, size), part),
        Wanted::Nothing => return Err(Error::RangeNotSatisfiable { size }),
        Wanted::Whole | Wanted::Parts(_) => (content(StatusCode::OK, size, headers::OCTET_STREAM), 0..size),
    };
    let length = part.end - part.start;
    if length > 0 {
        let mut stream = source.read(part).await?;
        if let Some(pull) = large_pull {
            stream = pull.measure(stream);
        }
        *response.body_mut() = Body::Stream { stream, left: length };
    }
    Ok(response)
}

/// Response for one part of `size` bytes, still without a body.
pub(super) fn partial_content(part: &Range<u64>, size: u64) -> Response<Body> {
    let mut response = content(StatusCode::PARTIAL_CONTENT, part.end - part.start, headers::OCTET_STREAM);
    let range = format!("bytes {}-{}/{size}", part.start, part.end - 1);
    response.headers_mut().insert(header::CONTENT_RANGE, headers::value(range));
    response
}

/// Response with the headers for blob content, still without a body.
fn content(status: StatusCode, length: u64, media_type: HeaderValue) -> Response<Body> {
    let mut response = empty(status);
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    fields.insert(header::CONTENT_TYPE, media_type);
    fields.insert(header::ACCEPT_RANGES, headers::BYTES);
    fields.insert(header::CACHE_CONTROL, headers::CACHE_FOR_EVER);
    response
}

/// Response with several ranges. The first one is opened before this returns, so that its failure becomes an error response.
async fn several(source: Source, size: u64, parts: Vec<Range<u64>>) -> Result<Response<Body>, Error> {
    let Multipart { content_type, heads, tail, length } = Multipart::new(&parts, size, "application/octet-stream");
    let pieces = source.read_ranges(parts.clone()).await?;
    let mut parts = parts.into_iter().zip(heads);
    let mut left_in_part = 0;
    let framed = pieces.flat_map(move |piece| {
        let head = (left_in_part == 0).then(|| parts.next()).flatten().map(|(part, head)| {
            left_in_part = part.end - part.start;
            Ok(head)
        });
        left_in_part -= piece.as_ref().map_or(0, |bytes| bytes.len() as u64);
        stream::iter(head.into_iter().chain([piece]))
    });
    let mut response = content(StatusCode::PARTIAL_CONTENT, length, headers::value(content_type));
    let stream = framed.chain(stream::once(ready(Ok(tail)))).boxed();
    *response.body_mut() = Body::Stream { stream, left: length };
    Ok(response)
}

/// end-10: removes a blob from a repository, at once or after the manifests that reference it.
pub(crate) async fn delete(
    request: &Context<'_>,
    name: &RepositoryName,
    digest: Digest,
) -> Result<Response<Body>, Error> {
    let effect = request.http_server.registry().delete_blob(&request.grant(name)?, digest).await?;
    Ok(deleted(effect, REFERENCED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirected_pull_in_chunks_counts_each_byte_once() {
        let digest: Digest = format!("sha256:{}", "0".repeat(64)).parse().unwrap();
        let count = |range: &'static str| {
            let fields = HeaderMap::from_iter([(header::RANGE, HeaderValue::from_static(range))]);
            bytes_sent_by_others(&fields, &digest, 100)
        };
        assert_eq!(bytes_sent_by_others(&HeaderMap::new(), &digest, 100), 100);
        assert_eq!(["bytes=0-", "bytes=40-", "bytes=80-"].map(count), [100, 0, 0]);
        assert_eq!(["bytes=0-39", "bytes=40-99", "bytes=0-9,-5"].map(count), [40, 60, 15]);
    }
}
