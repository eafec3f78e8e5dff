//! Responses to callers without permission. The status is always 401, with a challenge that names the missing permission, so that
//! clients authenticate (again). On a 403 they would give up.

use super::error::{self, Error};
use super::origin::Origin;
use super::v2::endpoint::Endpoint;
use super::{body::Body, headers, query::Query};
use crate::auth::{Access, Caller, NotVerified, Resource};
use http::{Method, Response, StatusCode, header, request::Parts};
use serde_json::{Value, json};

/// Permissions that a request to `endpoint` needs, as scopes of a token.
pub fn wanted(endpoint: &Endpoint, head: &Parts) -> Vec<Resource> {
    let Some(name) = endpoint.repository() else {
        return match endpoint {
            Endpoint::Catalog => vec![Resource::catalog()],
            _ => Vec::new(),
        };
    };
    let actions: &[&str] = match (&head.method, endpoint) {
        // Push permission includes reading the status of uploads and cancelling them.
        (_, Endpoint::Upload(..)) => &["pull", "push"],
        (&Method::GET | &Method::HEAD, _) => &["pull"],
        (&Method::DELETE, _) => &["delete"],
        _ => &["pull", "push"],
    };
    let mut wanted = vec![Resource::repository(name, actions)];
    if let Endpoint::Uploads(_) = endpoint
        && let Some(from) = Query::of(&head.uri).get("from").and_then(|from| from.parse().ok())
    {
        wanted.push(Resource::repository(&from, &["pull"]));
    }
    wanted
}

/// Response to a request that failed with `error` because of its caller.
pub fn respond(
    error: &Error,
    access: &Access,
    origin: &Origin<'_>,
    wanted: &[Resource],
    caller: Option<&Caller>,
) -> Response<Body> {
    let detail = wanted.iter().flat_map(|Resource { kind, name, actions }| {
        // In the format of registry:2.
        actions.iter().map(move |action| json!({ "Type": kind, "Class": "", "Name": name, "Action": action }))
    });
    let detail: Vec<Value> = detail.collect();
    let mut response = error::respond_with(error, (!detail.is_empty()).then_some(Value::Array(detail)));
    debug_assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
    let flaw = match (error, caller) {
        (Error::NotVerified(NotVerified::Token(_)), _) => Some("invalid_token"),
        (_, Some(Caller::Guest(_) | Caller::Bearer(..))) => Some("insufficient_scope"),
        _ => None,
    };
    if let Some(challenge) = access.challenge(&origin.realm_host(), origin.prefix, wanted, flaw) {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, headers::value(challenge));
    }
    response
}
