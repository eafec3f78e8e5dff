use super::Who;
use crate::{
    auth::{Caller, robots},
    http::{body::Body, connection::client::Client, headers, query::Query, route::Route, v2::endpoint::Endpoint},
};
use flotilla_base::audit::cut;
use flotilla_metadata::clock;
use flotilla_proto::oci::{Digest, Reference, RepositoryName, Tag};
use http::{Method, Response, StatusCode, header, request::Parts};
use serde::Serialize;
use std::net::IpAddr;

/// One line of the audit log. Absent fields are unknown or do not apply.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    event: &'static str,
    outcome: &'static str,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    auth: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    login: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<IpAddr>,
    method: &'a str,
    #[serde(flatten)]
    object: Object,
    request: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent: Option<String>,
}

/// Target of a request. Every field has a strict grammar, so no other text of a client can get into the log.
#[derive(Default, Serialize)]
struct Object {
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repository: Option<String>,
    /// Source repository of a mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reference: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    upload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    robot: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allow: Vec<String>,
}

/// Audit line of a request, with its newline; `None` if such requests are not audited.
pub(in crate::http) fn line(
    head: &Parts,
    route: &Route,
    who: &Who,
    id: &str,
    response: &Response<Body>,
) -> Option<Vec<u8>> {
    let status = response.status();
    let event = event(head, route, who, status)?;
    write(&Line { object: object(head, route, response), ..describe(event, status, head, who, id) })
}

/// An event of the web page or its API.
pub(in crate::http) struct Act<'a> {
    pub event: &'static str,
    pub status: StatusCode,
    pub repository: Option<&'a RepositoryName>,
    pub reference: Option<&'a Reference>,
    /// Value of `auth`, unless the header `Authorization` decides it.
    pub auth: Option<&'static str>,
}

/// Audit line of such an event, with its newline.
pub(in crate::http) fn web_line(head: &Parts, who: &Who, id: &str, act: &Act<'_>) -> Option<Vec<u8>> {
    let line = describe(act.event, act.status, head, who, id);
    let object = Object {
        object: act.reference.map(|reference| if matches!(reference, Reference::Tag(_)) { "tag" } else { "manifest" }),
        repository: act.repository.map(ToString::to_string),
        reference: act.reference.map(ToString::to_string),
        ..Object::default()
    };
    write(&Line { object, auth: act.auth.unwrap_or(line.auth), ..line })
}

/// The same for a change of the robot with this name and list.
pub(in crate::http) fn robot_line(
    head: &Parts,
    who: &Who,
    id: &str,
    act: &Act<'_>,
    name: &str,
    allow: &[String],
) -> Option<Vec<u8>> {
    let line = describe(act.event, act.status, head, who, id);
    let (robot, allow) = (robots::is_any_name(name).then(|| name.to_owned()), robots::valid(allow));
    let object = Object { object: Some("robot"), robot, allow, ..Object::default() };
    write(&Line { object, auth: act.auth.unwrap_or(line.auth), ..line })
}

fn describe<'a>(event: &'static str, status: StatusCode, head: &'a Parts, who: &'a Who, id: &'a str) -> Line<'a> {
    Line {
        event,
        time: clock::rfc3339(clock::wall_ms()),
        outcome: match status.as_u16() {
            // Wrong credentials can get an anonymous token.
            ..400 if event == "login" && who.sender.get().is_some() && who.caller().is_none() => "refused",
            ..400 => "ok",
            400..500 => "refused",
            _ => "failed",
        },
        status: status.as_u16(),
        user: who.name().map(cut),
        auth: who.caller().map_or_else(|| scheme(head), Caller::method),
        login: who.login.get().and_then(Option::as_deref),
        from: head.extensions.get::<Client>().map(|client| client.0),
        method: cut(head.method.as_str()),
        object: Object::default(),
        request: id,
        agent: head.headers.get(header::USER_AGENT).map(|agent| match agent.to_str() {
            Ok(text) => cut(text).to_owned(),
            Err(_) => cut(&agent.as_bytes().escape_ascii().to_string()).to_owned(),
        }),
    }
}

fn write(line: &Line<'_>) -> Option<Vec<u8>> {
    let mut text = serde_json::to_vec(line).ok()?;
    text.push(b'\n');
    Some(text)
}

/// Name of the event; `None` if the request is not audited.
fn event(head: &Parts, route: &Route, who: &Who, status: StatusCode) -> Option<&'static str> {
    let has_credentials = head.headers.contains_key(header::AUTHORIZATION);
    let endpoint = match route {
        Route::Endpoint(Endpoint::Base, _) | Route::Token => {
            return match who.caller() {
                // Not a login: the client sent no credentials (as in its first request), or the registry does not check them.
                Some(Caller::Anonymous) => None,
                // The request ended before authentication and had no credentials.
                None if !has_credentials && who.sender.get().is_none() => None,
                _ => Some("login"),
            };
        }
        Route::Endpoint(endpoint, _) => endpoint,
        Route::Search => &Endpoint::Catalog,
        Route::Root
        | Route::Probe(_)
        | Route::Site
        | Route::Blocks(_)
        | Route::Ui(_)
        | Route::Api(_)
        | Route::Moved(_)
        | Route::Nothing(_) => {
            return None;
        }
    };
    // A 403 is not about the caller: the store is full.
    if status == StatusCode::UNAUTHORIZED {
        return Some("denied");
    }
    match (endpoint, &head.method) {
        (Endpoint::Manifest(..), &Method::GET) if status == StatusCode::FORBIDDEN => Some("blocked"),
        (Endpoint::Manifest(..), &Method::PUT) => Some("push"),
        (Endpoint::Manifest(_, Reference::Tag(_)), &Method::DELETE) => Some("untag"),
        (Endpoint::Manifest(_, Reference::Digest(_)) | Endpoint::Blob(..), &Method::DELETE) => Some("delete"),
        (Endpoint::Uploads(_), &Method::POST) => {
            let query = Query::of(&head.uri);
            match status {
                // An upload was opened, which changes no content.
                StatusCode::ACCEPTED => None,
                _ if query.get("mount").is_some() => Some("mount"),
                _ if query.get("digest").is_some() => Some("push"),
                _ => None,
            }
        }
        (Endpoint::Upload(..), &Method::PUT) => Some("push"),
        (Endpoint::Upload(..), &Method::DELETE) => Some("cancel"),
        _ => None,
    }
}

fn object(head: &Parts, route: &Route, response: &Response<Body>) -> Object {
    let Route::Endpoint(endpoint, _) = route else { return Object::default() };
    let repository = endpoint.repository().map(|name| name.as_str().to_owned());
    let mut object = Object { repository, ..Object::default() };
    let query = Query::of(&head.uri);
    let named = |name: &str| query.get(name)?.parse::<Digest>().ok();
    let mut digest = None;
    match endpoint {
        Endpoint::Base => {}
        Endpoint::Catalog => object.object = Some("catalog"),
        Endpoint::Discover(_) => object.object = Some("extensions"),
        Endpoint::Tags(_) => object.object = Some("tags"),
        Endpoint::Referrers(_, subject) => (object.object, digest) = (Some("referrers"), Some(*subject)),
        Endpoint::Manifest(_, reference) => {
            object.object = Some("manifest");
            object.reference = Some(reference.to_string());
            if let Reference::Digest(named) = reference {
                digest = Some(*named);
            } else if head.method == Method::DELETE {
                object.object = Some("tag");
            }
        }
        Endpoint::Blob(_, named) => (object.object, digest) = (Some("blob"), Some(*named)),
        Endpoint::Uploads(_) => {
            object.object = Some("blob");
            digest = named("mount").or_else(|| named("digest"));
            if query.get("mount").is_some() {
                object.source =
                    query.get("from").and_then(|from| from.parse::<RepositoryName>().ok()).map(|from| from.to_string());
            }
        }
        Endpoint::Upload(_, id) => {
            object.object = Some(if head.method == Method::PUT { "blob" } else { "upload" });
            object.upload = Some(id.to_string());
            digest = named("digest");
        }
    }
    let fields = response.headers();
    let said = fields.get(headers::DOCKER_CONTENT_DIGEST).and_then(|value| value.to_str().ok()).map(str::to_owned);
    object.digest = said.or_else(|| digest.map(|digest| digest.to_string()));
    for group in fields.get_all(headers::OCI_TAG).iter().filter_map(|value| value.to_str().ok()) {
        object.tags.extend(group.split(", ").filter(|tag| tag.parse::<Tag>().is_ok()).map(str::to_owned));
    }
    object
}

/// Authentication scheme of credentials that were not verified.
fn scheme(head: &Parts) -> &'static str {
    let Some(field) = head.headers.get(header::AUTHORIZATION) else { return "none" };
    let starts = |scheme: &str| {
        field.as_bytes().get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
    };
    match () {
        () if starts("basic ") => "basic",
        () if starts("bearer ") => "token",
        () => "unknown",
    }
}
