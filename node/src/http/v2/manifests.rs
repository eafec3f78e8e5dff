use super::{Context, deleted, empty, endpoint::PathError, mark_degraded, mark_stale};
use crate::{
    auth::{Grant, Pull},
    http::{
        body::{Body, CollectError},
        conditions,
        error::Error,
        headers,
        query::Query,
    },
    proxy::{Image, Kind, Proxy},
    registry::{
        self, Condition, Deletion, Initiator, Manifest, NewManifest, Puller, Served,
        past_pulls::{self, Asked, PastPull},
    },
    webhooks::Pulled,
};
use bytes::Bytes;
use flotilla_client::transfer::{AUTOMATIC, PULLED, PUSHED, TIME_UNKNOWN};
use flotilla_proto::{
    metadata::PushTime,
    oci::{Digest, ErrorCode, MANIFEST_BYTES_MAX, ManifestError, Reference, ReferenceError, RepositoryName, Tag},
    time,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use tracing::warn;

/// Maximum number of `tag` parameters in one PUT (the specification requires at least 10).
const TAGS_MAX: usize = 100;
/// Maximum number of `OCI-Tag` headers in a response. If there are more tags, a header holds several. (Some clients accept at
/// most 100 headers.)
const TAG_FIELDS_MAX: usize = 50;
/// `Warning` header for images with layers that are stored elsewhere.
const ELSEWHERE: &str = "299 - \"some layers are not stored in this registry: their URLs must stay reachable\"";
/// `Warning` header for manifests that state a wrong size for a blob, or none.
const WRONG_SIZE: &str =
    "299 - \"the manifest does not state the right size of each blob: some clients cannot pull it\"";
/// `Warning` header for a deleted manifest that indexes still list.
const LISTED: &str =
    "299 - \"indexes of the repository still list the manifest: its tags are deleted, and it is removed after them\"";

/// `Warning` header for a cached tag that keeps its previous image.
const HELD: &str =
    "299 - \"the tag has moved at the upstream; its new image is served when it has been known for proxy.minage\"";

/// end-3: returns a manifest with the bytes and media type of its push. `Accept` is ignored.
pub(crate) async fn get(
    request: &Context<'_>,
    name: &RepositoryName,
    reference: &Reference,
    is_head: bool,
) -> Result<Response<Body>, Error> {
    let registry = request.http_server.registry();
    let grant = request.grant(name)?;
    let fields = &request.head.headers;
    if let Some(cached) = request.cached() {
        return get_cached(request, cached, &grant, reference, is_head).await;
    }
    let explain = |error: registry::Error| {
        let is_unknown = matches!(error, registry::Error::ManifestUnknown(_));
        let advice = is_unknown.then(|| {
            registry.misses().note(&grant, reference, is_use(request, &grant) && !fields.contains_key(PUSHED))
        });
        advice.flatten().map_or_else(|| error.into(), Error::InTrash)
    };
    let (manifest, body, degraded) = if is_head || conditions::has_any(fields) {
        let Served { value, degraded } = registry.stat_manifest(&grant, reference).await.map_err(explain)?;
        (value, None, degraded)
    } else {
        let Served { value, degraded } = registry.manifest(&grant, reference).await.map_err(explain)?;
        (value.manifest, Some(value.body), degraded)
    };
    let mut response = headers_of(fields, &manifest)?;
    crate::http::site::announce(fields, &mut response);
    if let Reference::Tag(tag) = reference
        && fields.contains_key(PUSHED)
        && let Some(pushed) = registry.pushed(&grant, tag, manifest.digest)?
    {
        response.headers_mut().insert(PUSHED, headers::value(time::rfc3339(pushed.wall)));
        if pushed.is_unknown {
            response.headers_mut().insert(TIME_UNKNOWN, HeaderValue::from_static("1"));
        }
    }
    if !is_head && response.status() == StatusCode::OK {
        let body = match body {
            Some(body) => body,
            None => registry.manifest(&grant, &Reference::Digest(manifest.digest)).await?.value.body,
        };
        admit(request, &grant, (manifest.digest, body), &mut response).await?;
    }
    note_pull(request, &grant, reference, &manifest, &response);
    mark_degraded(&mut response, degraded);
    Ok(response)
}

/// Like [`get`], for an image of an upstream.
async fn get_cached(
    request: &Context<'_>,
    (proxy, image): (&Proxy, &Image),
    grant: &Grant<Pull>,
    reference: &Reference,
    is_head: bool,
) -> Result<Response<Body>, Error> {
    let found = proxy.manifest(grant, image, reference, is_head).await;
    let found = found.map_err(|error| Error::Upstream(error, ErrorCode::ManifestUnknown))?;
    let mut response = headers_of(&request.head.headers, &found.manifest)?;
    mark_degraded(&mut response, found.degraded);
    mark_stale(&mut response, found.is_stale);
    if found.is_held {
        response.headers_mut().append(header::WARNING, HeaderValue::from_static(HELD));
    }
    let body = found.body.filter(|_| !is_head && response.status() == StatusCode::OK);
    let bytes = body.as_ref().map_or(0, Bytes::len) as u64;
    if let Some(body) = body {
        let registry = request.http_server.registry();
        if registry.trust().has_rule(grant)? {
            // The cache may lack the blobs that show that this is no image. Without them, it is judged as one.
            let fetch = |blob| async move { _ = proxy.store_blob(grant, image, blob).await };
            _ = Box::pin(registry.trust().probe(grant, found.manifest.digest, &body, fetch)).await;
        }
        admit(request, grant, (found.manifest.digest, body), &mut response).await?;
    }
    note_pull(request, grant, reference, &found.manifest, &response);
    proxy.served(Kind::Manifest, bytes, found.is_hit);
    Ok(response)
}

/// Gives the response its body, if the trust rules allow that.
async fn admit(
    request: &Context<'_>,
    grant: &Grant<Pull>,
    (digest, body): (Digest, Bytes),
    response: &mut Response<Body>,
) -> Result<(), Error> {
    // Boxed, so that the futures of all other requests stay small.
    let warning = Box::pin(request.http_server.admit((request.caller, request.origin), grant, (digest, &body))).await?;
    if let Some(warning) = warning {
        response.headers_mut().append(header::WARNING, warning);
    }
    *response.body_mut() = Body::Full(Some(body));
    Ok(())
}

/// See [`Puller::counts`].
fn is_use(request: &Context<'_>, grant: &Grant<Pull>) -> bool {
    let fields = &request.head.headers;
    let puller = Puller {
        caller: request.caller,
        user_agent: fields.get(header::USER_AGENT).map_or(&[], HeaderValue::as_bytes),
        is_replication: fields.contains_key(flotilla_client::registry::SITE),
    };
    puller.counts(&request.http_server.access().policy(), grant.repository())
}

/// Remembers a pull, and queues its event. There is no event if the client already has the manifest.
fn note_pull(
    request: &Context<'_>,
    grant: &Grant<Pull>,
    reference: &Reference,
    manifest: &Manifest,
    response: &Response<Body>,
) {
    let pulls = request.http_server.registry().pulls();
    let is_download = request.head.method == http::Method::GET && response.status() == StatusCode::OK;
    if is_download {
        pulls.note_download(grant, manifest.digest, request.caller);
    }
    if is_use(request, grant) {
        pulls.note(grant, manifest.digest);
        if is_download {
            pulls.count(grant, manifest);
        }
    }
    if response.status() == StatusCode::OK {
        let Manifest { digest, media_type, size } = manifest;
        let manifest = Some((media_type.as_str(), reference));
        request.pulled(&Pulled { repository: grant.repository(), digest: *digest, size: *size, manifest });
    }
}

/// Response for a manifest, still without a body. The status is 304 if the client has the manifest.
fn headers_of(asked: &HeaderMap, manifest: &Manifest) -> Result<Response<Body>, Error> {
    let (plain, etag) = headers::digest_and_etag(&manifest.digest);
    let mut response = empty(StatusCode::OK);
    if conditions::must_send(asked, &manifest.digest)? {
        let fields = response.headers_mut();
        fields.insert(header::CONTENT_LENGTH, HeaderValue::from(manifest.size));
        fields.insert(header::CONTENT_TYPE, headers::value(&manifest.media_type));
    } else {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    response.headers_mut().insert(headers::DOCKER_CONTENT_DIGEST, plain);
    response.headers_mut().insert(header::ETAG, etag);
    Ok(response)
}

/// end-7: pushes a manifest; a push by digest can also set tags. `If-Match` and `If-None-Match` are compared with the current
/// target of the reference; for a push by digest with one tag, with that of the tag.
pub(crate) async fn put(
    request: &Context<'_>,
    name: &RepositoryName,
    reference: &Reference,
) -> Result<Response<Body>, Error> {
    let grant = request.grant(name)?;
    let fields = &request.head.headers;
    let tags = tag_parameters(&Query::of(&request.head.uri), reference)?;
    let too_large = || Error::from(registry::Error::from(ManifestError::TooLarge));
    if headers::content_length(fields).is_some_and(|length| length > MANIFEST_BYTES_MAX as u64) {
        return Err(too_large());
    }
    let mut types = fields.get_all(header::CONTENT_TYPE).iter();
    let content_type = match (types.next(), types.next()) {
        (None, _) => None,
        (Some(value), None) => Some(value.to_str().map_err(|_| Error::Header("Content-Type"))?),
        (Some(_), Some(_)) => return Err(Error::Header("Content-Type")),
    };
    let body = request.body.collect(MANIFEST_BYTES_MAX).await.map_err(|error| match error {
        CollectError::TooLarge => too_large(),
        CollectError::Incomplete(error) => registry::Error::BodyIncomplete(error).into(),
    })?;
    let holds = |current: Option<&Digest>| conditions::permit_write(fields, current);
    let condition: Option<Condition<'_>> = if conditions::has_any(fields) { Some(&holds) } else { None };
    let time_in = |field: header::HeaderName, title: &'static str| {
        fields.get(field).map(|value| value.to_str().ok().and_then(time::parse).ok_or(Error::Header(title))).transpose()
    };
    let is_unknown = fields.contains_key(TIME_UNKNOWN);
    let pushed = time_in(PUSHED, "Flotilla-Pushed")?.map(|wall| PushTime { wall, is_unknown });
    let new = NewManifest { reference, tags: tags.clone(), content_type, body, condition, pushed };
    let pulled = time_in(PULLED, "Flotilla-Pulled")?;
    let put = request.http_server.registry().put_manifest(&grant, new).await?;
    if let Some(at_wall) = pulled {
        let pull = PastPull { digest: put.digest, at_wall };
        let recorded = past_pulls::record(
            &**request.http_server.registry().metadata(),
            grant.repository(),
            &[pull],
            Asked::BeforeCopy,
        )
        .await;
        recorded.map_err(registry::Error::from)?;
    }

    let location = request.origin.location(&format!("/v2/{name}/manifests/{}", put.digest));
    let mut response = empty(StatusCode::CREATED);
    let fields = response.headers_mut();
    fields.insert(header::LOCATION, headers::value(location));
    fields.insert(headers::DOCKER_CONTENT_DIGEST, headers::value(put.digest.to_string()));
    if let Some(subject) = put.subject {
        fields.insert(headers::OCI_SUBJECT, headers::value(subject.to_string()));
    }
    for group in tags.chunks(tags.len().div_ceil(TAG_FIELDS_MAX).max(1)) {
        let group: Vec<&str> = group.iter().map(Tag::as_str).collect();
        fields.append(headers::OCI_TAG, headers::value(group.join(", ")));
    }
    if put.elsewhere > 0 {
        fields.append(header::WARNING, HeaderValue::from_static(ELSEWHERE));
    }
    if put.wrong_size {
        fields.append(header::WARNING, HeaderValue::from_static(WRONG_SIZE));
    }
    Ok(response)
}

/// Values of the `tag` parameters. Only a PUT by digest may have them.
fn tag_parameters(query: &Query<'_>, reference: &Reference) -> Result<Vec<Tag>, Error> {
    let mut tags: Vec<Tag> = Vec::new();
    for (n, text) in query.all("tag").enumerate() {
        if matches!(reference, Reference::Tag(_)) {
            return Err(Error::TagParameter);
        }
        if n == TAGS_MAX {
            return Err(Error::TooManyTags);
        }
        let tag = text.parse().map_err(|error| PathError::Reference(ReferenceError::Tag(error)))?;
        if !tags.contains(&tag) {
            tags.push(tag);
        }
    }
    Ok(tags)
}

/// end-9: deletes a tag, or a manifest with all its tags. A manifest that an index lists is removed after the index.
pub(crate) async fn delete(
    request: &Context<'_>,
    name: &RepositoryName,
    reference: &Reference,
) -> Result<Response<Body>, Error> {
    let grant = request.grant(name)?;
    let (registry, fields) = (request.http_server.registry(), &request.head.headers);
    let holds = |current: Option<&Digest>| conditions::permit_write(fields, current);
    let condition: Option<Condition<'_>> = if conditions::has_any(fields) { Some(&holds) } else { None };
    let initiator = if fields.contains_key(AUTOMATIC) { Initiator::Replication } else { Initiator::Client };
    let Deletion { effect, runs_in } = registry.delete_reference(&grant, reference, condition, initiator).await?;

    let mut response = deleted(effect, LISTED);
    if !runs_in.is_empty() {
        let warning = format!("the image runs in {}", runs_in.join(", "));
        warn!(repository = %name, %reference, "{warning}");
        response.headers_mut().append(header::WARNING, headers::value(format!("299 - \"{warning}\"")));
    }
    Ok(response)
}
