use super::{Context, mark_degraded, mark_stale};
use crate::http::{body::Body, error::Error, headers, query::Query};
use crate::registry::Page;
use flotilla_proto::oci::{ErrorCode, RepositoryName};
use http::{Response, header};
use serde::Serialize;

/// Default number of repositories on one page.
const CATALOG_PAGE: usize = 100;
/// Default number of tags on one page. It is large because old clients read only the first page.
const TAGS_PAGE: usize = 100_000;

#[derive(Serialize)]
struct Tags<'a> {
    name: &'a str,
    tags: &'a [String],
}

#[derive(Serialize)]
struct Catalog<'a> {
    repositories: &'a [String],
}

/// end-8: lists the tags of a repository.
pub(crate) async fn list(request: &Context<'_>, name: &RepositoryName) -> Result<Response<Body>, Error> {
    let grant = request.grant(name)?;
    let (limit, last) = page(request, TAGS_PAGE, request.http_server.registry().settings().tags_page)?;
    let shown = request.cached().map_or(name, |(_, image)| image.name()).clone();
    let path = request.origin.path(&format!("/v2/{shown}/tags/list"));
    let write = move |page: Page| respond(&Tags { name: shown.as_str(), tags: &page.names }, &page, limit, &path);
    let Some((proxy, image)) = request.cached() else {
        let mut served = request.http_server.registry().served_tags(&grant, last.as_deref(), limit, write).await?;
        mark_degraded(&mut served.value, served.degraded);
        return Ok(served.value);
    };
    let found = proxy.tags(&grant, image, last.as_deref(), limit).await;
    let (page, is_stale) = found.map_err(|error| Error::Upstream(error, ErrorCode::NameUnknown))?;
    let mut response = write(page);
    mark_stale(&mut response, is_stale);
    Ok(response)
}

/// Lists the repositories.
pub(crate) async fn catalog(request: &Context<'_>) -> Result<Response<Body>, Error> {
    let listing = request.listing().ok_or(Error::Unauthenticated)?;
    let most = request.http_server.registry().settings().catalog_page;
    let (limit, last) = page(request, CATALOG_PAGE.min(most), most)?;
    let page = request.http_server.registry().repositories(&listing, last.as_deref(), limit).await?;
    Ok(respond(&Catalog { repositories: &page.names }, &page, limit, &request.origin.path("/v2/_catalog")))
}

/// Page size and start of the page, from the parameters `n` and `last`.
fn page(request: &Context<'_>, default: usize, max: usize) -> Result<(usize, Option<String>), Error> {
    let query = Query::of(&request.head.uri);
    Ok((page_size(&query, default, max)?, query.get("last").filter(|last| !last.is_empty())))
}

/// Page size from the parameter `n`, limited to `max`.
pub(super) fn page_size(query: &Query<'_>, default: usize, max: usize) -> Result<usize, Error> {
    match query.get("n").filter(|text| !text.is_empty()) {
        None => Ok(default),
        Some(text) if text.bytes().all(|b| b.is_ascii_digit()) => Ok(text.parse().unwrap_or(usize::MAX).min(max)),
        Some(_) => Err(Error::PageSize),
    }
}

fn respond(body: &impl Serialize, page: &Page, limit: usize, path: &str) -> Response<Body> {
    let mut response = headers::json(serde_json::to_vec(body).unwrap_or_default());
    if let Some(last) = &page.next_after {
        let last = last.replace('/', "%2F");
        let next = format!("<{path}?last={last}&n={limit}>; rel=\"next\"");
        response.headers_mut().insert(header::LINK, headers::value(next));
    }
    response
}
