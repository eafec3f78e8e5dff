//! Responses to callers without permission. The status is always 401, with a challenge that names the missing permission, so that
//! clients authenticate (again). On a 403 they would give up.

use super::{
    body::Body,
    error::{self, Error},
    headers,
    query::Query,
    refusal::RefusedRequest,
    v2::endpoint::Endpoint,
};
use crate::auth::{Caller, NotVerified, Resource};
use http::{Method, Response, StatusCode, header, request::Parts};
use serde_json::{Value, json};

/// Permissions that a request to `endpoint` needs, as scopes of a token.
pub(crate) fn wanted(endpoint: &Endpoint, head: &Parts) -> Vec<Resource> {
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
pub(super) fn respond(error: &Error, request: &RefusedRequest<'_>, wanted: &[Resource]) -> Response<Body> {
    let detail = wanted.iter().flat_map(|Resource { kind, name, actions }| {
        // In the format of registry:2.
        actions.iter().map(move |action| json!({ "Type": kind, "Class": "", "Name": name, "Action": action }))
    });
    let detail: Vec<Value> = detail.collect();
    let text = request.text(error);
    let mut response = error::respond_saying(error, &text, (!detail.is_empty()).then_some(Value::Array(detail)));
    debug_assert_eq!(response.status(), StatusCode::UNAUTHORIZED);

    for challenge in challenges(error, request, wanted, &text) {
        response.headers_mut().append(header::WWW_AUTHENTICATE, headers::value(challenge));
    }
    response
}

/// The values of `WWW-Authenticate`, in the form with which this client prints `text` (`tests/it/trust/messages.rs`).
fn challenges(error: &Error, request: &RefusedRequest<'_>, wanted: &[Resource], text: &str) -> Vec<String> {
    let RefusedRequest { http_server, head, origin, caller, .. } = request;
    let with_code =
        |code: Option<&str>| http_server.access().challenge(&origin.realm_host(), origin.prefix, wanted, code);
    let has_token = matches!(caller, Some(Caller::Guest(_) | Caller::Bearer(..)));
    let has_credentials = caller.is_some_and(|caller| *caller != Caller::Anonymous);

    let account_lacks_right =
        has_credentials && matches!(error, Error::Denied(denied) if !request.needs_wider_token(denied));
    if !account_lacks_right {
        let code = match error {
            Error::NotVerified(NotVerified::Token(_)) => Some("invalid_token"),
            _ => has_token.then_some("insufficient_scope"),
        };
        return with_code(code).into_iter().collect();
    }

    let Some(plain) = with_code(None) else { return Vec::new() };
    let described = format!("error_description=\"{}\",error=\"insufficient_scope\"", headers::plain_text(text));
    let agent = head.headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let is_one_of = |names: &[&str]| names.iter().any(|name| agent.contains(name));
    // Only another server knows if it would issue a wider token, so its tokens always get the code.
    let has_foreign_token = matches!(caller, Some(Caller::Guest(_)));

    if is_one_of(&["containerd", "buildkit/"]) && !has_foreign_token {
        // With an error code, containerd would print nothing but that code.
        vec![plain]
    } else if has_token && plain.starts_with("Bearer") {
        // With this code, docker and podman print the description in place of the body.
        vec![format!("{plain},{described}")]
    } else if head.method == Method::HEAD && is_one_of(&["containers/", "libpod/", "skopeo/", "Buildah/"]) {
        // A push of podman ends at its first HEAD, of which it reads only such a description. It still logs in by `plain`.
        vec![plain, format!("Bearer {described}")]
    } else {
        vec![plain]
    }
}
