//! Endpoints of the OCI distribution specification, one file per kind of object.

mod base;
pub(super) mod blobs;
pub(super) mod blocks;
pub(crate) mod endpoint;
mod manifests;
mod referrers;
mod tags;
mod uploads;

pub(super) use uploads::CHUNK_BYTES_MIN;

use super::body::{Body, RequestBody};
use super::error::{Error, refused_write};
use super::headers;
use super::http_server::HttpServer;
use super::ollama;
use super::origin::Origin;
use super::request_info;
use super::route::is_read;
use crate::{
    auth::{Caller, Grant, Kind, Listing, Pull},
    proxy::{Image, Proxy},
    registry::Deleted,
    webhooks::Pulled,
};
use endpoint::Endpoint;
use flotilla_metadata::RequestInfo;
use flotilla_proto::oci::RepositoryName;
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use std::time::Duration;

/// `Warning` header for content from the cache that may be outdated (RFC 7234 §5.5).
const STALE: &str = "110 - \"the upstream does not respond or refuses requests: the response may be outdated\"";

/// Handles a request to an endpoint. `image` is set if its repository belongs to an upstream.
pub(crate) async fn answer(
    http_server: &HttpServer,
    head: &Parts,
    (endpoint, image): (&Endpoint, Option<&Image>),
    body: &RequestBody,
    caller: &Caller,
    origin: &Origin<'_>,
) -> Result<Response<Body>, Error> {
    let request = Context { http_server, head, body, caller, origin, endpoint, image };
    if endpoint.repository().is_none() && !http_server.admits(head, caller) {
        return Err(Error::Unauthenticated);
    }
    if !matches!(endpoint, Endpoint::Base) {
        http_server.enter(head, caller, endpoint.repository()).await?;
    }
    if let Some(image) = image
        && !matches!(head.method, Method::GET | Method::HEAD)
    {
        http_server.registry().check_local(image.repository())?;
    }

    let answer = dispatch(&request).await;
    // A rename is only looked for after a miss, so other pulls cost nothing more. A list of referrers is never missing.
    let is_miss = answer.is_err() || matches!(endpoint, Endpoint::Referrers(..));
    if is_miss && image.is_none() && is_read(&head.method) {
        return Box::pin(follow_rename(request, answer)).await;
    }
    answer
}

/// Answers a read of a former name from the renamed repository, and with its permissions. Otherwise the `first` answer stands.
async fn follow_rename(request: Context<'_>, first: Result<Response<Body>, Error>) -> Result<Response<Body>, Error> {
    let mut endpoint = request.endpoint.clone();
    let Some(name) = endpoint.repository_mut() else { return first };
    let Some(present) = request.http_server.registry().renamed(name) else { return first };
    *name = present;

    match (first, dispatch(&Context { endpoint: &endpoint, ..request }).await) {
        // The second refusal would tell the new name to a stranger.
        (Err(first @ Error::Denied(_)), Err(Error::Denied(_))) => Err(first),
        (_, second) => second,
    }
}

async fn dispatch(request: &Context<'_>) -> Result<Response<Body>, Error> {
    let Context { http_server, head, origin, caller, endpoint, .. } = *request;
    let is_head = head.method == Method::HEAD;
    match (endpoint, &head.method) {
        (Endpoint::Base, &Method::GET | &Method::HEAD) => Ok(base::get()),

        (Endpoint::Catalog, &Method::GET | &Method::HEAD) => tags::catalog(request).await,

        (Endpoint::Discover(name), &Method::GET | &Method::HEAD) => {
            if let Some(name) = name {
                request.grant::<Pull>(name)?;
            }
            Ok(base::discover())
        }

        (Endpoint::Referrers(name, digest), &Method::GET | &Method::HEAD) => {
            referrers::list(request, name, *digest).await
        }

        (Endpoint::Tags(name), &Method::GET | &Method::HEAD) => tags::list(request, name).await,

        (Endpoint::Manifest(name, reference), &Method::GET | &Method::HEAD) => {
            manifests::get(request, name, reference, is_head).await
        }
        (Endpoint::Manifest(name, reference), &Method::PUT) => manifests::put(request, name, reference).await,
        (Endpoint::Manifest(name, reference), &Method::DELETE) => manifests::delete(request, name, reference).await,

        (Endpoint::Blob(name, digest), &Method::GET | &Method::HEAD) => {
            let mut response = blobs::get(request, name, *digest, is_head).await?;
            if !is_head && ollama::asks_for_location(&head.headers) {
                Box::pin(ollama::add_location(http_server, origin, caller, (name, *digest), &mut response)).await?;
            }
            Ok(response)
        }
        (Endpoint::Blob(name, digest), &Method::DELETE) => blobs::delete(request, name, *digest).await,

        (Endpoint::Uploads(name), &Method::POST) => uploads::open(request, name).await,

        (Endpoint::Upload(name, id), &Method::GET | &Method::HEAD) => uploads::status(request, name, *id).await,
        (Endpoint::Upload(name, id), &Method::PATCH) => uploads::write(request, name, *id).await,
        (Endpoint::Upload(name, id), &Method::PUT) => uploads::finish(request, name, *id).await,
        (Endpoint::Upload(name, id), &Method::DELETE) => uploads::cancel(request, name, *id).await,

        (endpoint, _) => Err(Error::Method { allow: endpoint.methods() }),
    }
}

/// Data that every handler gets.
pub(super) struct Context<'a> {
    pub(super) http_server: &'a HttpServer,
    pub(super) head: &'a Parts,
    pub(super) body: &'a RequestBody,
    pub(super) origin: &'a Origin<'a>,
    caller: &'a Caller,
    endpoint: &'a Endpoint,
    image: Option<&'a Image>,
}

impl Context<'_> {
    /// Permission of the caller for a repository. Every handler calls this first. So only callers with write permission learn
    /// that the registry is read-only.
    pub(super) fn grant<K: Kind>(&self, repository: &RepositoryName) -> Result<Grant<K>, Error> {
        let grant = self.http_server.access().policy().grant(self.caller, repository)?;
        if matches!(self.head.method, Method::GET | Method::HEAD) {
            return Ok(grant);
        }
        let allow = if matches!(self.endpoint, Endpoint::Uploads(_)) { "" } else { "GET, HEAD" };
        self.http_server.registry().check_write(&grant).map_err(|error| refused_write(error, allow))?;
        let replicated = match super::site::replicated(&self.head.headers) {
            Some(claimed) => self.http_server.sites().accept_mark(self.caller, claimed)?,
            None => None,
        };
        Ok(grant.for_request(self.info()).replicating(replicated))
    }

    /// Description of the request for events.
    pub(super) fn info(&self) -> RequestInfo {
        request_info::describe(self.head, self.caller, self.origin)
    }

    /// Queues an event about a pull, if an endpoint wants it.
    pub(super) fn pulled(&self, content: &Pulled<'_>) {
        if let Some(pulls) = self.http_server.pulls() {
            pulls.add(content, &request_info::parts(self.head, self.caller, self.origin));
        }
    }

    /// The requested image, if it belongs to an upstream, and the cache that has it.
    pub(super) fn cached(&self) -> Option<(&Proxy, &Image)> {
        self.http_server.proxy().zip(self.image)
    }

    /// Repositories that the caller may list; `None` if it may not list any.
    pub(super) fn listing(&self) -> Option<Listing> {
        self.http_server.access().policy().listing(self.caller)
    }
}

/// A response without a body.
fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    *response.status_mut() = status;
    response
}

/// Response to a delete. It has the warning if the content is still needed, and therefore removed later.
fn deleted(effect: Deleted, warning: &'static str) -> Response<Body> {
    let mut response = empty(StatusCode::ACCEPTED);
    if effect == Deleted::Later {
        response.headers_mut().insert(header::WARNING, HeaderValue::from_static(warning));
    }
    response
}

/// Marks a response from the cache that the upstream could not confirm.
fn mark_stale(response: &mut Response<Body>, is_stale: bool) {
    if is_stale {
        response.headers_mut().insert(header::WARNING, HeaderValue::from_static(STALE));
    }
}

/// Marks a response that was read from local state because no leader was reachable.
fn mark_degraded(response: &mut Response<Body>, degraded: Option<Duration>) {
    if let Some(age) = degraded {
        response.headers_mut().insert(headers::DEGRADED_READ, HeaderValue::from(age.as_secs()));
    }
}
