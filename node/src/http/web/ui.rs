//! `/ui/`: forms, and errors as pages.

use super::{
    Call, Immutable,
    call::{Failure, html, searched},
    operations::{self, Page},
    see_other,
    sign_in::{self, CALLBACK, SIGN_IN, SIGN_OUT},
    target::{Read, Target, Work},
};
use crate::{
    auth::{Caller, NotVerified, Push, Right, Role},
    browse::Selection,
    http::{
        admission,
        body::Body,
        error::{self, Error},
        query::Query,
        route::is_read,
        v2::endpoint::PathError,
    },
    registry,
    ui::{
        Frame, admin::Section, assets, confirmation, forms, lists::EXAMPLE_IMAGE, logins, manual, overview, own_access,
        password, robots,
    },
};
use flotilla_metadata::backup;
use flotilla_proto::{
    admin::{namespaces::namespace_of, overview::GetOverview, own_access::GetOwnAccess},
    browse::Order,
    oci::RepositoryName,
};
use http::{HeaderValue, Method, Response, StatusCode, header};
use std::time::Duration;

/// Value of `auth` in the audit log.
pub(super) const AUTH: Option<&str> = Some("page");

/// Answers a request for the path after `/ui/`.
pub(in crate::http) async fn answer(call: &Call<'_>, path: &str) -> Result<Response<Body>, Error> {
    let is_post = call.head.method == Method::POST;
    if !is_post && !is_read(&call.head.method) {
        return Err(Error::Method { allow: "GET, HEAD, POST" });
    }
    if let Some(name) = path.strip_prefix("-/files/") {
        return file(name);
    }
    if let Some(entry) = manual::find(path).filter(|_| !is_post) {
        return manual_entry(call, entry).await;
    }
    let target = Target::of_page(path);
    let repository = target.as_ref().ok().and_then(Target::repository).cloned();
    let here = match call.head.uri.query() {
        _ if matches!(target, Ok(Target::Robots(_))) => robots::PATH.to_owned(),
        _ if matches!(target, Ok(Target::Logins | Target::EndLogin)) => logins::PATH.to_owned(),
        _ if is_post
            && matches!(
                target,
                Ok(Target::Work(Work::Namespaces | Work::Namespace(..) | Work::Admin(_) | Work::EditRobot))
            ) =>
        {
            path.to_owned()
        }
        _ if is_post => repository.as_ref().map(ToString::to_string).unwrap_or_default(),
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let (prefix, host) = (call.origin.prefix.to_owned(), call.origin.authority.to_owned());
    let frame = Frame {
        prefix,
        host,
        here,
        has_users: call.has_users(),
        has_api: call.web.api.is_enabled(),
        registry_contact: call.http_server.access().policy().contact().map(str::to_owned),
        ..Frame::default()
    };
    let mut visit = Visit { call, is_post, frame };
    let result = backup::fail_if_missing(visit.answer(path, target)).await;
    // A repeated form may fail in any way, for example because its first submit has deleted something. That failure would mislead.
    let response = match (call.already_sent(&visit.frame), result) {
        (Some(response), _) | (None, Ok(response)) => response,
        (None, Err(error)) => match visit.folder_instead(&error, path).await {
            Some(folder) => see_other(&visit.frame.path(&folder)),
            None => visit.fail(&error, repository.as_ref()).await,
        },
    };

    // The browser signs out whatever fails here.
    let signs_out = path == SIGN_OUT && is_post && call.is_from_our_page() == Some(true);
    Ok(if signs_out { call.with_login(response, &visit.frame, "", Duration::ZERO) } else { response })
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

/// The manual is public, like the style sheet.
async fn manual_entry(call: &Call<'_>, entry: manual::Entry) -> Result<Response<Body>, Error> {
    match entry {
        manual::Entry::File(media_type, content) => {
            let mut response = Response::new(Body::Full(Some(content.into())));
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
            Ok(response)
        }
        manual::Entry::Page(page) => {
            admission::enter_by_address(call.head, None);
            let frame = Frame { prefix: call.origin.prefix.to_owned(), ..Frame::default() };
            let fields = call.head.uri.query().unwrap_or_default().replace('+', "%20");
            let query = Query::of_form(&fields).get("q").unwrap_or_default();
            Ok(call.web.browser.in_turn(move || html(StatusCode::OK, page.write(&frame, &query))).await?)
        }
    }
}

/// A request for a page. It fills in the frame step by step, so that an error is shown with all that is known by then.
struct Visit<'a> {
    call: &'a Call<'a>,
    is_post: bool,
    frame: Frame,
}

impl Visit<'_> {
    async fn answer(&mut self, path: &str, target: Result<Target, PathError>) -> Result<Response<Body>, Error> {
        let call = self.call;
        let fields = match self.is_post {
            true if call.is_from_our_page() != Some(true) => return Err(Error::ForeignPage),
            true if matches!(target, Ok(Target::Work(_))) => {
                let is_policy = matches!(target, Ok(Target::Work(Work::Admin(Section::Policy))));
                let limit = if is_policy { operations::ROLE_LIMIT } else { operations::LIMIT };
                String::from_utf8_lossy(&call.body_within(limit).await?).replace('+', "%20")
            }
            true => String::from_utf8_lossy(&call.body().await?).replace('+', "%20"),
            false => call.head.uri.query().unwrap_or_default().replace('+', "%20"),
        };
        let form = Query::of_form(&fields);
        if self.is_post {
            call.receive_form(path, &fields);
        }
        if [SIGN_IN, forms::PROVIDER, password::PATH].contains(&path) {
            self.frame.here = sign_in::next(Query::of(&call.head.uri).get("next"));
        }
        match path {
            SIGN_IN => return Ok(call.sign_in(&self.frame, self.is_post.then_some(form)).await),
            password::PATH => return Ok(call.password_as_page(&self.frame, form, self.is_post).await),
            forms::PROVIDER => return call.leave_for_provider(&self.frame).await,
            CALLBACK => return call.return_from_provider(&mut self.frame, form).await,
            _ => {}
        }
        let fresh = call.web.browser.refresh().await;
        call.http_server.access().ensure_caught_up().await?;
        let reader = call.reader().await?;
        let caller = reader.caller.clone();
        (self.frame.user, self.frame.has_logins) = (caller.shown_name().map(Into::into), caller.login().is_some());
        call.who.is(&caller);
        if path == SIGN_OUT && self.is_post {
            return Ok(call.sign_out(&mut self.frame, reader).await);
        }
        self.frame.observes = call.observes(&caller);
        let policy = call.http_server.access().policy();
        let has_role = policy.role(&caller) != Role::User;
        self.frame.manages = policy.manages(&caller) || policy.role(&caller) == Role::Admin;
        self.frame.has_namespaces = has_role || policy.scope_of(&caller, Right::Own).is_some();
        if has_role {
            self.frame.problems = call.web.admin.known_problems().await.map(|problems| problems.len());
        }

        let is_first_page = path.is_empty() && call.head.uri.query().is_none() && policy.role(&caller) == Role::Admin;
        let target = match if is_first_page { Target::Work(Work::Overview) } else { target? } {
            // The overview needs a leader. Without one, the page of the cluster says what is wrong.
            Target::Work(Work::Overview) if has_role && !matches!(fresh, Ok(None)) => Target::Read(Read::Cluster),
            target => target,
        };
        let name = if let Target::Read(Read::Repositories(folder)) = &target {
            Some(folder.as_str())
        } else {
            target.repository().map(RepositoryName::as_str)
        };
        self.frame.settings_of = name
            .and_then(namespace_of)
            .filter(|name| has_role || self.frame.has_namespaces && policy.owns(&caller, name))
            .map(str::to_owned);
        call.http_server.enter(call.head, &caller, target.repository()).await?;
        self.frame.stale = if let Target::Read(Read::Cluster) = target { fresh.unwrap_or_default() } else { fresh? };
        if let Some(name) = target.repository() {
            self.frame.namespace_contact = policy.contact_of(&caller, name).map(str::to_owned);
            self.check_deletes(&caller, name);
            self.frame.sees_former_images = call.former_images_grant(&caller, name).is_ok();
            self.frame.pushes = self.may_push(&caller, name) && self.frame.stale.is_none();
        }
        if let Target::Read(Read::Repositories(folder)) = &target {
            let examples = policy.push_examples(&caller, folder, EXAMPLE_IMAGE);
            self.frame.push_example =
                examples.iter().find(|name| self.may_push(&caller, name)).map(ToString::to_string);
        }

        if let Some(response) = call.already_sent(&self.frame) {
            return Ok(response);
        }
        if let Some(question) = form.get(confirmation::FIELD).filter(|_| self.is_post) {
            let fields: Vec<(String, String)> = form.pairs().collect();
            return Ok(html(StatusCode::OK, confirmation::page(&self.frame, path, &question, &fields)));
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
            Target::Work(work) => Box::pin(self.work(&caller, work, form)).await,
            Target::Scan(_) | Target::Running(_) | Target::Operation(_) => Err(PathError::NotFound.into()),
            Target::Logins if self.is_post => {
                call.new_login_as_page(&caller, form.get("for").is_some_and(|purpose| purpose == "api"), &self.frame)
                    .await
            }
            Target::EndLogin if self.is_post => {
                call.end_login_as_page(&caller, &form.get("id").unwrap_or_default(), &self.frame).await
            }
            Target::Logins | Target::EndLogin => call.logins_as_page(&caller, &self.frame).await,
            Target::Change(change, name) if self.is_post => {
                call.change_as_page(&caller, change, &name, form, &self.frame).await
            }
            Target::Change(_, name) => Ok(see_other(&self.frame.path(name.as_str()))),
        }
    }

    async fn work(&self, caller: &Caller, work: Work, form: Query<'_>) -> Result<Response<Body>, Error> {
        let page = Page { call: self.call, caller, frame: &self.frame, form, is_post: self.is_post };
        match work {
            Work::Overview => {
                let found = page.ask(GetOverview {}).await?;
                let expiring = page.expiring_robots().await?;
                page.show(None, move |frame, _| overview::page(frame, &found, &expiring)).await
            }
            Work::Admin(section) => page.admin(section).await,
            Work::OwnAccess => {
                let access = page.ask(GetOwnAccess::default()).await?;
                let has_password = self.call.http_server.access().is_local_user(caller);
                page.show(None, move |frame, _| own_access::page(frame, &access, has_password)).await
            }
            Work::EditRobot => page.edit_robot().await,
            Work::Namespaces => page.namespaces().await,
            Work::Namespace(name, tab) => page.namespace(&name, &tab).await,
            Work::About(name) => page.about(&name).await,
            Work::DeleteRepository(name) => page.delete_repository(name.as_str()).await,
            Work::UndeleteRepository(name) => page.undelete_repository(name.as_str()).await,
            Work::Tag(name) => page.tag(name.as_str()).await,
            Work::Rollback(name) => page.rollback(name.as_str()).await,
            Work::Chart(name, digest) => page.chart(name.as_str(), digest).await,
        }
    }

    fn may_push(&self, caller: &Caller, name: &RepositoryName) -> bool {
        let is_writable = |grant| self.call.http_server.registry().check_write(&grant).is_ok();
        self.call.grant::<Push>(caller, name).is_ok_and(is_writable)
    }

    fn check_deletes(&mut self, caller: &Caller, name: &RepositoryName) {
        let grant = self.call.delete_grant(caller, name);
        self.frame.deletes = grant.is_ok() && self.frame.stale.is_none();
        self.frame.obstacle = match grant {
            Err(Error::ReadOnly { .. }) => Some("The registry is read-only. Deletes and restores are disabled."),
            Err(Error::Registry(registry::Error::Cached(_))) => {
                Some("This repository is a pull-through cache. Only operators can purge it.")
            }
            Err(Error::Registry(_)) => Some("Deletes are disabled (storage.delete.enabled)."),
            Ok(_) | Err(_) => None,
        };
    }

    /// The folder `shop/`, if `path` is `shop` and the reader can see that folder but no such repository.
    async fn folder_instead(&self, error: &Error, path: &str) -> Option<String> {
        let is_denied = matches!(error, Error::Denied(_));
        let is_unknown = matches!(error, Error::Registry(registry::Error::NameUnknown(_)));
        // After signing in, an anonymous reader may see the repository.
        let is_unseen = is_unknown || is_denied && self.frame.user.is_some();
        if self.is_post || !is_unseen {
            return None;
        }

        let folder = format!("{}/", path.parse::<RepositoryName>().ok()?);
        let listing = self.call.http_server.access().policy().listing(&self.call.reader().await.ok()?.caller)?;
        if is_denied && listing.scope().contains_all(&folder) {
            return Some(folder);
        }
        let first = Selection {
            text: String::new(),
            order: Order::Name,
            cursor: Vec::new(),
            limit: 1,
            folds: false,
            is_page: false,
        };
        let found = self.call.web.browser.repositories(&listing, folder.clone(), first).await.ok()?;
        (!found.repositories.is_empty()).then_some(folder)
    }

    async fn fail(&self, error: &Error, repository: Option<&RepositoryName>) -> Response<Body> {
        let must_sign_in = error::is_about_caller(error) && self.frame.has_users && self.frame.user.is_none();
        if self.is_post || !must_sign_in {
            self.call.audit_denial(error, repository, AUTH).await;
        }
        if must_sign_in {
            let kept = self.call.keep_form(&self.frame, "your session has ended");
            return kept.unwrap_or_else(|| see_other(&self.frame.sign_in()));
        }
        if let Error::NotVerified(NotVerified::Ended(reason)) = error {
            return self.call.sign_in_again(&self.frame, reason);
        }
        if let Some(offer) = repository.and_then(|name| self.call.offer_to_restore(error, name, &self.frame)) {
            return offer;
        }
        let Failure { mut status, message, .. } = Failure::of(error);
        if status == StatusCode::UNAUTHORIZED {
            status = StatusCode::FORBIDDEN;
        }
        let (message, back) = match error {
            Error::Denied(denied) => {
                (format!("You do not have the “{}” permission for {}.", denied.right.as_str(), denied.repository), None)
            }
            Error::Unauthenticated => ("You do not have access to any repository.".to_owned(), None),
            Error::Path(PathError::NotFound) => ("Page not found.".to_owned(), None),
            Error::Registry(registry::Error::NameUnknown(_)) => (message, None),
            _ => (message, repository),
        };
        let title = title_of(status);
        html(status, forms::failure(&self.frame, title, &[message], back.map_or("", RepositoryName::as_str)))
    }
}

/// The title of an error page.
fn title_of(status: StatusCode) -> &'static str {
    match status {
        StatusCode::BAD_REQUEST => "Invalid input",
        StatusCode::FORBIDDEN => "Access denied",
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::METHOD_NOT_ALLOWED => "Not available",
        StatusCode::PRECONDITION_FAILED => "The page was out of date",
        StatusCode::TOO_MANY_REQUESTS => "Too many requests",
        StatusCode::SERVICE_UNAVAILABLE => "Temporarily unavailable",
        _ if status.is_server_error() => "Something went wrong",
        _ => "This is not possible",
    }
}
