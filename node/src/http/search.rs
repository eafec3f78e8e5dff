//! `GET /v1/search`, for `docker search` and `podman search`. It finds what the web page finds by name.

use super::{
    HttpServer, Origin,
    audit::Who,
    body::Body,
    challenge,
    error::{self, Error},
    headers,
    query::Query,
    refusal::RefusedRequest,
    route::is_read,
    v2::endpoint::PathError,
};
use crate::{
    auth::{Caller, Resource},
    browse::Selection,
};
use flotilla_proto::{browse::Order, oci::RepositoryName};
use http::{Response, header, request::Parts};
use serde_json::json;

pub(super) const PATH: &str = "/v1/search";
/// Number of results unless the client asks for another, and the largest one. Both are docker's.
const RESULTS: usize = 25;
const RESULTS_MAX: usize = 100;

pub(super) async fn answer(
    http_server: &HttpServer,
    head: &Parts,
    origin: &Origin<'_>,
    who: &Who,
) -> Result<Response<Body>, Error> {
    if !is_read(&head.method) {
        return Err(Error::Method { allow: "GET, HEAD" });
    }
    let caller = http_server.caller(head, who).await;
    let result = match &caller {
        Ok(caller) => search(http_server, head, caller).await,
        Err(error) => Err((*error).into()),
    };
    match result {
        Err(error) if error::is_about_caller(&error) => {
            let request = RefusedRequest { http_server, head, origin, caller: caller.as_ref().ok(), repository: None };
            Ok(challenge::respond(&error, &request, &[Resource::catalog()]))
        }
        result => result,
    }
}

async fn search(http_server: &HttpServer, head: &Parts, caller: &Caller) -> Result<Response<Body>, Error> {
    let web = http_server.setup().web.as_ref().ok_or(PathError::NotFound)?;
    // podman sends no credentials here. Only after a refusal does it search the catalog with them.
    let may_have_login = http_server.access().checks_credentials() && !head.headers.contains_key("x-docker-token");
    let listing =
        http_server.access().policy().listing(caller).filter(|_| *caller != Caller::Anonymous || !may_have_login);
    let listing = listing.ok_or(Error::Unauthenticated)?;
    http_server.enter(head, caller, None).await?;

    let query = Query::of(&head.uri);
    let text: String = query.get("q").unwrap_or_default().trim().chars().take(RepositoryName::MAX).collect();
    let limit = query.get("n").map_or(Ok(RESULTS), |n| n.parse()).map_err(|_| Error::PageSize)?.clamp(1, RESULTS_MAX);
    let selection = Selection {
        text: text.to_lowercase(),
        order: Order::Name,
        cursor: Vec::new(),
        limit,
        folds: false,
        is_page: false,
    };
    let found = web.browser.repositories(&listing, String::new(), selection).await?.repositories;
    let results = Vec::from_iter(
        found.iter().map(|repository| json!({"name": repository.name, "description": "", "star_count": 0})),
    );
    let mut response =
        headers::json(json!({"query": text, "num_results": results.len(), "results": results}).to_string());
    response.headers_mut().insert(header::CACHE_CONTROL, headers::NO_STORE);
    Ok(response)
}
