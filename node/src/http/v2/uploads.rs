use super::{Context, empty};
use crate::auth::{Grant, Push};
use crate::http::{body::Body, error, error::Error, headers, query::Query, range};
use crate::registry::{self, Chunk, Committed, Source, Upload};
use flotilla_client::transfer::ANY_ORDER;
use flotilla_proto::oci::{Algorithm, Digest, RepositoryName};
use http::{HeaderValue, Response, StatusCode, header};
use uuid::Uuid;

/// Recommended minimum size of each chunk except the last one. With it, the 10,000 chunks of an upload hold as much as one request
/// can. Smaller chunks are accepted. So much of a chunk out of order is discarded, which leaves the connection usable.
pub(in crate::http) const CHUNK_BYTES_MIN: usize = 16 << 20;

/// end-4a, 4b, 11: opens an upload, accepts a whole blob, or mounts one.
pub(crate) async fn open(request: &Context<'_>, name: &RepositoryName) -> Result<Response<Body>, Error> {
    let registry = request.http_server.registry();
    let grant = request.grant(name)?;
    let query = Query::of(&request.head.uri);
    if let Some(mount) = query.get("mount") {
        // An invalid digest or repository name is treated like a missing blob: an upload is opened.
        let from = query.get("from").filter(|from| !from.is_empty()).map(|from| from.parse::<RepositoryName>());
        let source = match from {
            Some(Ok(from)) => request.grant(&request.http_server.stored_name(from)).ok().map(Source::Repository),
            Some(Err(_)) => None,
            None => request.listing().and_then(|listing| listing.everything()).map(Source::Any),
        };
        if let (Ok(digest), Some(source)) = (mount.parse::<Digest>(), source)
            && registry.mount(&source, &grant, digest).await?.is_some()
        {
            request.http_server.metrics().upload_ended("mounted");
            return Ok(created(request, name, &digest));
        }
    } else if let Some(digest) = query.get("digest") {
        let digest = digest.parse()?;
        let whole = Chunk { start: None, ..chunk(request, &grant).await? };
        match registry.upload(&grant, digest, whole).await {
            Ok(committed) => return Ok(finished(request, name, &committed)),
            // Scripts for registry:2 send the digest first, and the blob to the location in the response.
            Err(registry::Error::DigestMismatch { .. }) if request.body.received() == 0 => {}
            Err(error) => return Err(error.into()),
        }
    }
    let algorithm = match query.get("digest-algorithm") {
        Some(algorithm) => algorithm.parse()?,
        None => Algorithm::Sha256,
    };
    let upload = registry.open_upload(&grant, algorithm).await?;
    let mut response = progress(request, StatusCode::ACCEPTED, name, upload);
    response.headers_mut().insert(headers::OCI_CHUNK_MIN_LENGTH, HeaderValue::from(CHUNK_BYTES_MIN));
    if request.head.headers.contains_key(ANY_ORDER) {
        response.headers_mut().insert(ANY_ORDER, HeaderValue::from_static("1"));
    }
    Ok(response)
}

/// end-13: progress of an upload.
pub(crate) async fn status(request: &Context<'_>, name: &RepositoryName, id: Uuid) -> Result<Response<Body>, Error> {
    let upload = request.http_server.registry().upload_status(&request.grant(name)?, id).await?;
    Ok(progress(request, StatusCode::NO_CONTENT, name, upload))
}

/// end-5: adds a chunk to an upload.
pub(crate) async fn write(request: &Context<'_>, name: &RepositoryName, id: Uuid) -> Result<Response<Body>, Error> {
    let grant = request.grant(name)?;
    let registry = request.http_server.registry();
    let chunk = chunk(request, &grant).await?;
    let written = if request.head.headers.contains_key(ANY_ORDER) {
        Box::pin(registry.write_chunk_in_any_order(&grant, id, chunk)).await
    } else {
        registry.write_chunk(&grant, id, chunk).await
    };
    match written {
        Ok(upload) => {
            request.http_server.metrics().uploaded(request.body.received());
            Ok(progress(request, StatusCode::ACCEPTED, name, upload))
        }
        Err(error) => with_progress(request, name, error),
    }
}

/// end-6: finishes an upload. The request has the digest and may have the last chunk.
pub(crate) async fn finish(request: &Context<'_>, name: &RepositoryName, id: Uuid) -> Result<Response<Body>, Error> {
    let grant = request.grant(name)?;
    let digest = Query::of(&request.head.uri).get("digest").ok_or(Error::DigestMissing)?;
    let digest = digest.parse()?;
    match request.http_server.registry().finish_upload(&grant, id, digest, chunk(request, &grant).await?).await {
        Ok(committed) => Ok(finished(request, name, &committed)),
        Err(error) => with_progress(request, name, error),
    }
}

/// end-14: cancels an upload. Push permission is enough, even if deletes are disabled.
pub(crate) async fn cancel(request: &Context<'_>, name: &RepositoryName, id: Uuid) -> Result<Response<Body>, Error> {
    request.http_server.registry().cancel_upload(&request.grant(name)?, id).await?;
    request.http_server.metrics().upload_ended("cancelled");
    let mut response = empty(StatusCode::NO_CONTENT);
    response.headers_mut().insert(headers::DOCKER_UPLOAD_UUID, headers::value(id.to_string()));
    Ok(response)
}

/// The request body, with its start from `Content-Range`. A header that cannot be read is ignored, as in registry:2.
/// Fails before the first byte is read if the body could never be kept.
async fn chunk(request: &Context<'_>, grant: &Grant<Push>) -> Result<Chunk, Error> {
    let registry = request.http_server.registry();
    let length = request.body.length().unwrap_or(0);
    let length_max = registry.blob_store().object_bytes_max();
    if length > length_max {
        return Err(Error::UploadTooLarge(length_max));
    }
    registry.check_length(grant, length)?;
    request.body.reserve_upload().await?;
    let field = request.head.headers.get(header::CONTENT_RANGE);
    let start = field.and_then(|value| range::start(value.to_str().ok()?));
    Ok(Chunk { body: request.body.stream(), start })
}

fn finished(request: &Context<'_>, name: &RepositoryName, committed: &Committed) -> Response<Body> {
    request.http_server.metrics().uploaded(request.body.received());
    request.http_server.metrics().upload_ended("committed");
    created(request, name, &committed.digest)
}

fn created(request: &Context<'_>, name: &RepositoryName, digest: &Digest) -> Response<Body> {
    let location = request.origin.location(&format!("/v2/{name}/blobs/{digest}"));
    let mut response = empty(StatusCode::CREATED);
    let fields = response.headers_mut();
    fields.insert(header::LOCATION, headers::value(location));
    fields.insert(headers::DOCKER_CONTENT_DIGEST, headers::value(digest.to_string()));
    response
}

/// Response with the location and progress of an upload.
fn progress(request: &Context<'_>, status: StatusCode, name: &RepositoryName, upload: Upload) -> Response<Body> {
    let mut response = empty(status);
    insert_progress(request, &mut response, name, upload);
    response
}

fn insert_progress(
    request: &Context<'_>,
    response: &mut Response<Body>,
    name: &RepositoryName,
    Upload { id, offset }: Upload,
) {
    // Nobody reads `_state`. It is there because registry:2 has it, and scripts append `&digest=` to the location.
    let location = request.origin.location(&format!("/v2/{name}/blobs/uploads/{id}?_state={id}"));
    let fields = response.headers_mut();
    fields.insert(header::LOCATION, headers::value(location));
    fields.insert(header::RANGE, headers::value(format!("0-{}", offset.saturating_sub(1))));
    fields.insert(headers::DOCKER_UPLOAD_UUID, headers::value(id.to_string()));
}

/// Adds the upload's progress to the response to a chunk out of order, so that the client can resume.
fn with_progress(
    request: &Context<'_>,
    name: &RepositoryName,
    error: registry::Error,
) -> Result<Response<Body>, Error> {
    match error {
        registry::Error::OffsetMismatch { id, offset } => {
            let mut response = error::respond(&error.into());
            insert_progress(request, &mut response, name, Upload { id, offset });
            Ok(response)
        }
        error => Err(error.into()),
    }
}
