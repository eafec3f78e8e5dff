//! The target of a request.

use super::forwarded;
use super::http_server::HttpServer;
use super::query::Query;
use super::v2::endpoint::{Endpoint, PathError};
use crate::{
    auth::{Caller, TOKEN_PATHS},
    proxy::{Image, Place},
    stateless::protocol::BlocksTarget,
};
use flotilla_base::config::Served;
use flotilla_proto::oci::ReferenceError;
use http::{Method, request::Parts};

pub(super) enum Route {
    Root,
    Probe(&'static str),
    Token,
    Site,
    Search,
    /// A request of a stateless node, with a ticket.
    Blocks(BlocksTarget),
    /// With the path after `/ui/`.
    Ui(String),
    /// With the path after `/api/v1/`.
    Api(String),
    /// With the image, if the repository belongs to an upstream.
    Endpoint(Endpoint, Option<Image>),
    /// A path with too many slashes: the right path, without the prefix.
    Moved(String),
    Nothing(PathError),
}

impl Route {
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::Probe(_) => "probe",
            Self::Token => "token",
            Self::Site => "site",
            Self::Search => "search",
            Self::Blocks(_) => "blocks",
            Self::Ui(_) => "ui",
            Self::Api(_) => "api",
            Self::Endpoint(endpoint, _) => endpoint.label(),
            Self::Moved(_) | Self::Nothing(_) => "none",
        }
    }

    pub(super) fn methods(&self) -> &'static str {
        match self {
            Self::Endpoint(_, Some(_)) => "GET, HEAD",
            Self::Endpoint(endpoint, None) => endpoint.methods(),
            Self::Blocks(_) => "GET",
            Self::Site | Self::Ui(_) | Self::Api(_) => "GET, HEAD, POST",
            Self::Root | Self::Probe(_) | Self::Search | Self::Token | Self::Moved(_) | Self::Nothing(_) => "GET, HEAD",
        }
    }

    pub(super) fn repository(&self) -> Option<&str> {
        match self {
            Self::Endpoint(endpoint, _) => endpoint.repository().map(|name| name.as_str()),
            Self::Blocks(target) => Some(target.repository.as_str()),
            Self::Root
            | Self::Probe(_)
            | Self::Site
            | Self::Search
            | Self::Token
            | Self::Ui(_)
            | Self::Api(_)
            | Self::Moved(_)
            | Self::Nothing(_) => None,
        }
    }
}

/// Finds the target of a request. If there is none, the path may have a doubled slash or one at the end, because scripts append
/// paths to a base URL that ends with a slash.
pub(super) fn route(head: &Parts, http_server: &HttpServer) -> Route {
    let path = head.uri.path();
    let found = resolve(path, head, http_server);
    if let Some(key) = setting_needed_behind_proxy(&found, head, http_server) {
        return Route::Nothing(PathError::BehindProxy(key));
    }
    if !matches!(found, Route::Nothing(_)) {
        return found;
    }
    let single = single_slashes(path);
    let candidates = [single.as_str(), single.trim_end_matches('/')];
    let right = candidates.into_iter().find(|path| !matches!(resolve(path, head, http_server), Route::Nothing(_)));
    right.map_or(found, |path| Route::Moved(http_server.setup().origins.inner(path).unwrap_or(path).to_owned()))
}

/// The setting that an operator must turn on before this route is served, because a proxy may be the only protection of the registry, and
/// may guard only `/v2/`.
fn setting_needed_behind_proxy(route: &Route, head: &Parts, http_server: &HttpServer) -> Option<&'static str> {
    let web = http_server.setup().web.as_ref()?;
    let (served, key) = match route {
        Route::Ui(_) => (web.ui, "ui.enabled"),
        Route::Api(_) | Route::Search => (web.api, "api.enabled"),
        _ => return None,
    };
    let is_unprotected = !http_server.access().has_users() && http_server.access().policy().admits(&Caller::Anonymous);
    (served != Served::Always && is_unprotected && forwarded::has_trace_of_proxy(head)).then_some(key)
}

/// The path with each sequence of slashes replaced by one.
pub(super) fn single_slashes(path: &str) -> String {
    let mut single = String::with_capacity(path.len());
    for part in path.split_inclusive('/') {
        if part != "/" || single.is_empty() {
            single.push_str(part);
        }
    }
    single
}

/// Finds the target of a path. The probes and `/` are also served without the configured prefix, because load balancers look for
/// them there.
fn resolve(outer: &str, head: &Parts, http_server: &HttpServer) -> Route {
    if let Some(target) = BlocksTarget::parse(outer) {
        return Route::Blocks(target);
    }
    let inner = http_server.setup().origins.inner(outer);
    if let Some(route) = http_server.setup().web.as_ref().zip(inner).and_then(|(web, path)| web.route(path)) {
        return route;
    }
    match inner.unwrap_or(outer) {
        "/" => Route::Root,
        "/livez" => Route::Probe("/livez"),
        "/readyz" => Route::Probe("/readyz"),
        path if TOKEN_PATHS.contains(&path) && inner.is_some() && http_server.access().issuer().is_some() => {
            Route::Token
        }
        crate::replication::sites::PATH if inner.is_some() => Route::Site,
        super::search::PATH if inner.is_some() => Route::Search,
        path if inner.is_some() => match Endpoint::parse(path) {
            Ok(endpoint) => owned(endpoint, head, http_server),
            // For a read, an invalid tag is a manifest that does not exist.
            Err(PathError::Reference(ReferenceError::Tag(_))) if is_read(&head.method) => {
                Route::Nothing(PathError::NoSuchTag)
            }
            Err(error) => Route::Nothing(error),
        },
        _ => Route::Nothing(PathError::NotFound),
    }
}

/// Finds the owner of the repository. An image of an upstream has several names; from here on, only the one of its repository is
/// used.
fn owned(mut endpoint: Endpoint, head: &Parts, http_server: &HttpServer) -> Route {
    let Some((proxy, name)) = http_server.proxy().zip(endpoint.repository_mut()) else {
        return Route::Endpoint(endpoint, None);
    };
    let ns = Query::of(&head.uri).get("ns").filter(|ns| !http_server.setup().origins.is_host(ns));
    match proxy.names().find(name, ns.as_deref()) {
        Place::Here => Route::Endpoint(endpoint, None),
        Place::Unknown => {
            ns.inspect(|ns| proxy.report_unknown(ns));
            Route::Nothing(PathError::Upstream)
        }
        Place::Upstream(image) => {
            name.clone_from(image.repository());
            Route::Endpoint(endpoint, Some(image))
        }
    }
}

pub(super) fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}
