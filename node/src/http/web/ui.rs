//! `/ui/`: logins by cookie, forms, and errors as pages.

use super::{
    Call, Immutable,
    call::{Failure, html, searched},
    field, see_other,
    target::{Change, Read, Target},
};
use crate::{
    auth::{Caller, Login, Logins, NotVerified, Users},
    http::{
        Client,
        audit::Act,
        body::Body,
        error::{self, Error},
        headers,
        query::Query,
        route::is_read,
        v2::endpoint::PathError,
    },
    registry,
    web::{Frame, assets, forms, robots},
};
use flotilla_proto::oci::RepositoryName;
use http::{HeaderValue, Method, Response, StatusCode, header};

const COOKIE: &str = "flotilla_login";
const SIGN_OUT: &str = "-/sign-out";
/// Value of `auth` in the audit log.
const AUTH: Option<&str> = Some("page");

/// Answers a request for the path after `/ui/`.
pub(in crate::http) async fn answer(call: &Call<'_>, path: &str) -> Result<Response<Body>, Error> {
    let is_post = call.head.method == Method::POST;
    if !is_post && !is_read(&call.head.method) {
        return Err(Error::Method { allow: "GET, HEAD, POST" });
    }
    if let Some(name) = path.strip_prefix("-/files/") {
        return file(name);
    }
    let target = Target::of_page(path);
    let repository = target.as_ref().ok().and_then(Target::repository).cloned();
    let here = match call.head.uri.query() {
        _ if matches!(target, Ok(Target::Robots(_))) => robots::PATH.to_owned(),
        _ if is_post => repository.as_ref().map(ToString::to_string).unwrap_or_default(),
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let (prefix, host) = (call.origin.prefix.to_owned(), call.origin.authority.to_owned());
    let users = call.web.logins.as_ref().zip(call.front.access().known_users());
    let frame = Frame { prefix, host, here, has_users: users.is_some(), has_api: call.web.api, ..Frame::default() };
    let mut visit = Visit { call, users, is_post, frame };
    let response = match visit.answer(path, target).await {
        Ok(response) => response,
        Err(error) => visit.fail(&error, repository.as_ref()).await,
    };
    // The browser signs out whatever fails here.
    let signs_out = path == SIGN_OUT && is_post && call.is_from_our_page() == Some(true);
    Ok(if signs_out { visit.with_cookie(response, "") } else { response })
}

fn file(name: &str) -> Result<Response<Body>, Error> {
    let asset = assets::find(name).ok_or(PathError::NotFound)?;
    let mut response = Response::new(Body::Full(Some(asset.text.into())));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(asset.media_type));
    if asset.name == name {
        response.extensions_mut().insert(Immutable);
    }
    Ok(response)
}

/// A request for a page. It fills in the frame step by step, so that an error is shown with all that is known by then.
struct Visit<'a> {
    call: &'a Call<'a>,
    users: Option<(&'a Logins, &'a dyn Users)>,
    is_post: bool,
    frame: Frame,
}

impl Visit<'_> {
    async fn answer(&mut self, path: &str, target: Result<Target, PathError>) -> Result<Response<Body>, Error> {
        let call = self.call;
        let fields = match self.is_post {
            true if call.is_from_our_page() != Some(true) => return Err(Error::ForeignPage),
            true => String::from_utf8_lossy(&call.body().await?).replace('+', "%20"),
            false => call.head.uri.query().unwrap_or_default().replace('+', "%20"),
        };
        let form = Query::of_form(&fields);
        if path == "-/sign-in" {
            return self.sign_in(form).await;
        }
        let fresh = call.web.browser.refresh().await;
        call.front.access().confirm().await;
        let login = self.login().await?;
        self.frame.user = login.as_ref().map(|login| login.user.clone());
        let caller = self.frame.user.clone().map_or(Caller::Anonymous, Caller::User);
        call.who.is(&caller);
        if path == SIGN_OUT && self.is_post {
            return Ok(self.sign_out(login).await);
        }
        self.frame.observes = call.observes(&caller);
        self.frame.manages = call.front.access().policy().manages(&caller);
        let target = target?;
        self.frame.stale = if let Target::Read(Read::Cluster) = target { fresh.unwrap_or_default() } else { fresh? };
        if let Some(name) = target.repository() {
            self.check_deletes(&caller, name);
        }
        match target {
            Target::Read(read) => {
                if let Read::Repositories(_) = read {
                    self.frame.search = searched(form);
                }
                call.read(&caller, &read, form, Some(&self.frame)).await
            }
            Target::Stored(form, name, digest) => call.stored(&caller, form, &name, digest, &self.frame).await,
            Target::Robots(action) => {
                call.robots_as_page(&caller, action, self.is_post.then_some(form), &self.frame).await
            }
            Target::Change(change, name) if self.is_post => self.change(&caller, change, &name, form).await,
            Target::Change(_, name) => Ok(see_other(&self.frame.path(name.as_str()))),
        }
    }

    fn check_deletes(&mut self, caller: &Caller, name: &RepositoryName) {
        let grant = self.call.delete_grant(caller, name);
        self.frame.deletes = grant.is_ok() && self.frame.stale.is_none();
        self.frame.obstacle = match grant {
            Err(Error::ReadOnly { .. }) => Some("The registry is read-only: nothing can be deleted or put back."),
            Err(Error::Registry(registry::Error::Cached(_))) => {
                Some("This repository caches another registry: only operators can empty it.")
            }
            Err(Error::Registry(_)) => Some("Deletes are disabled (storage.delete.enabled)."),
            Ok(_) | Err(_) => None,
        };
    }

    async fn change(
        &self,
        caller: &Caller,
        change: Change,
        name: &RepositoryName,
        form: Query<'_>,
    ) -> Result<Response<Body>, Error> {
        let references = form.all(form.get("what").as_deref().unwrap_or("reference")).collect();
        let outcomes = self.call.change(caller, change, name, references, AUTH).await?;
        let (title, next) = match change {
            Change::Delete => ("Not everything was deleted", format!("-/deleted/{name}")),
            Change::Undelete => ("Not everything was put back", name.to_string()),
        };
        let Some(first) = outcomes.iter().find_map(|outcome| outcome.error.as_ref()) else {
            return Ok(see_other(&self.frame.path(&next)));
        };
        let lines = outcomes.iter().map(|outcome| {
            format!("{}: {}", outcome.reference, outcome.error.as_ref().map_or("done", |failure| &failure.message))
        });
        Ok(html(first.status, forms::failure(&self.frame, title, &lines.collect::<Vec<_>>(), name.as_str())))
    }

    /// The login of the cookie. A neighbouring site can add a cookie of the same name, so two count as none.
    async fn login(&self) -> Result<Option<Login>, NotVerified> {
        let cookies = self.call.head.headers.get_all(header::COOKIE).iter();
        let cookies = cookies.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).flat_map(str::from_utf8);
        let tokens: Vec<_> =
            cookies.filter_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('=')).collect();
        match (self.users, tokens.as_slice()) {
            (Some((logins, users)), [token]) => logins.check(users, token).await,
            _ => Ok(None),
        }
    }

    async fn sign_in(&mut self, form: Query<'_>) -> Result<Response<Body>, Error> {
        let call = self.call;
        let is_page = |next: &String| {
            next.bytes().all(|byte| byte.is_ascii_graphic())
                && Target::of_page(next.split('?').next().unwrap_or_default()).is_ok()
        };
        self.frame.here = Query::of(&call.head.uri).get("next").filter(is_page).unwrap_or_default();
        let back = see_other(&self.frame.path(&self.frame.here));
        let Some((logins, users)) = self.users else { return Ok(back) };
        let has_public = call.front.access().policy().admits(&Caller::Anonymous);
        let page = |status, failure| html(status, forms::sign_in(&self.frame, has_public, failure));
        if !self.is_post {
            return Ok(page(StatusCode::OK, None));
        }
        let [user, password] = ["user", "password"].map(|name| form.get(name).unwrap_or_default());
        let client = call.head.extensions.get::<Client>().filter(|_| call.front.setup().origins.know_clients());
        let token = logins.begin(users, &user, &password, client.map(|client| client.0)).await;
        match token {
            Ok(_) => call.who.is(&Caller::User(user.into())),
            Err(_) => call.who.claims_to_be(users.knows(&user).await.then_some(user)),
        }
        let response = match token {
            Ok(token) => self.with_cookie(back, &token),
            Err(NotVerified::Wrong) => page(StatusCode::FORBIDDEN, Some("The user or the password is wrong.")),
            Err(_) => page(StatusCode::SERVICE_UNAVAILABLE, Some("You cannot sign in now. Try again in a moment.")),
        };
        call.audit(Act { event: "login", status: response.status(), repository: None, reference: None, auth: AUTH })
            .await;
        Ok(response)
    }

    async fn sign_out(&mut self, login: Option<Login>) -> Response<Body> {
        let mut response = see_other(&self.frame.path(""));
        if let Some(((logins, _), login)) = self.users.zip(login) {
            if let Err(error) = logins.end(&login).await {
                self.frame.user = None;
                let reason = "A copy of its cookie would work for up to 8 hours: the cluster has no leader, or still needs \
                              `flotillactl cluster upgrade`.";
                let page = forms::failure(&self.frame, "This browser is signed out", &[reason.to_owned()], "");
                response = html(Failure::of(&error.into()).status, page);
            }
            self.call
                .audit(Act {
                    event: "logout",
                    status: response.status(),
                    repository: None,
                    reference: None,
                    auth: AUTH,
                })
                .await;
        }
        response
    }

    /// Sets the cookie; an empty token removes it. Only the browser knows if a proxy ends TLS.
    fn with_cookie(&self, mut response: Response<Body>, token: &str) -> Response<Body> {
        let origin = field(self.call.head, "origin").filter(|origin| *origin != "null");
        let secure = if origin.unwrap_or(self.call.origin.scheme).starts_with("https") { "; Secure" } else { "" };
        let (prefix, life) = (&self.frame.prefix, if token.is_empty() { 0 } else { Logins::LIFE.as_secs() });
        let cookie = format!("{COOKIE}={token}; Path={prefix}/ui; Max-Age={life}; HttpOnly; SameSite=Lax{secure}");
        response.headers_mut().insert(header::SET_COOKIE, headers::value(cookie));
        response
    }

    async fn fail(&self, error: &Error, repository: Option<&RepositoryName>) -> Response<Body> {
        let must_sign_in = error::is_about_caller(error) && self.frame.has_users && self.frame.user.is_none();
        if self.is_post || !must_sign_in {
            self.call.audit_denial(error, repository, AUTH).await;
        }
        if must_sign_in {
            return see_other(&self.frame.sign_in());
        }
        let Failure { mut status, message, .. } = Failure::of(error);
        if status == StatusCode::UNAUTHORIZED {
            status = StatusCode::FORBIDDEN;
        }
        let (message, back) = match error {
            Error::Denied(denied) => {
                (format!("You lack the right “{}” for {}.", denied.right.as_str(), denied.repository), None)
            }
            Error::Unauthenticated => ("No rule gives you access to a repository.".to_owned(), None),
            Error::Path(PathError::NotFound) => ("There is no such page.".to_owned(), None),
            Error::Registry(registry::Error::NameUnknown(_)) => (message, None),
            _ => (message, repository),
        };
        let title = status.canonical_reason().unwrap_or("Error");
        html(status, forms::failure(&self.frame, title, &[message], back.map_or("", RepositoryName::as_str)))
    }
}
