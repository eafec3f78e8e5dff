//! Requests to the web page (`ui`) and to its API (`api`). Both read and change through [`Call`], so they say the same.
//! They differ in the format, and in the credentials: only the page reads the cookie, and only the API reads
//! `Authorization`.
//!
//! A request passes a barrier, has its login checked, and gets one answer from `browse`. The API sends that
//! value as JSON, and `ui` shows it as HTML. Operators get the same answers (`admin::handlers::images`). The pages of owners
//! and admins only call operations. The charts of the overview come from `metadata::state::usage_days`, which apply
//! writes with pushes and with the counts of pulls.

mod admin;
pub(super) mod api;
mod call;
mod findings;
mod logins;
mod namespace;
mod operations;
mod password;
mod policy;
mod repository;
mod robots;
mod running;
mod scans;
mod sent_form;
mod sign_in;
mod target;
mod trash;
pub(super) mod ui;
mod users;

pub(super) use call::Call;

use super::{body::Body, headers, http_server::Setup, origin::Origin, route::Route};
use crate::{admin::Admin, auth::Logins, browse::Browser};
use flotilla_base::config::Served;
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use std::sync::Arc;

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Components and settings of the web page and its API.
pub(crate) struct Web {
    /// The setting for `/ui/`.
    pub ui: Served,
    /// The setting for `/api/v1/`.
    pub api: Served,
    /// Source of the content.
    pub browser: Browser,
    /// Logins of the page for users of the password file, if there is one.
    pub logins: Option<Logins>,
    /// Users who may see the cluster. In an open registry, everybody may.
    pub observers: Vec<String>,
    /// Runs the operations behind forms and routes.
    pub admin: Arc<Admin>,
}

/// Marks a response whose content never changes.
#[derive(Clone)]
struct Immutable;

impl Web {
    /// Route of a path that belongs to the page or the API.
    pub(super) fn route(&self, path: &str) -> Option<Route> {
        if let Some(rest) = path.strip_prefix("/api/v1/") {
            return self.api.is_enabled().then(|| Route::Api(rest.to_owned()));
        }
        let rest = if path == "/ui" { "" } else { path.strip_prefix("/ui/")? };
        self.ui.is_enabled().then(|| Route::Ui(rest.to_owned()))
    }
}

/// Response to `GET /`: browsers are sent to the page, and load balancers get an empty 200.
pub(super) fn root(setup: &Setup, head: &Parts, origin: &Origin<'_>) -> Response<Body> {
    let wants_html = field(head, "accept").is_some_and(|types| types.contains("text/html"));
    match setup.web.as_ref().is_some_and(|web| web.ui.is_enabled()) && wants_html {
        true => see_other(&origin.path("/ui/")),
        false => Response::new(Body::Empty),
    }
}

/// Sets the headers that protect pages and answers. They replace those of `http.headers`, which are meant for `/v2/`.
pub(super) fn protect(route: &Route, response: &mut Response<Body>) {
    if !matches!(route, Route::Ui(_) | Route::Api(_)) {
        return;
    }
    let caching = response.extensions().get::<Immutable>().map_or("no-store", |_| "max-age=31536000, immutable");
    let fields = response.headers_mut();
    // With `no-referrer`, browsers would send `Origin: null` with our own forms.
    for (name, value) in [
        (header::CACHE_CONTROL, caching),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        fields.insert(name, HeaderValue::from_static(value));
    }
    if let Route::Ui(_) = route {
        fields.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    }
}

fn field<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

fn see_other(path: &str) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    *response.status_mut() = StatusCode::SEE_OTHER;
    response.headers_mut().insert(header::LOCATION, headers::value(path));
    response
}
