//! Reads and changes that the page and the API share, with their permissions.

use super::{
    Web, field,
    operations::http_error,
    sent_form::SentForm,
    target::{Change, Form, Read},
};
use crate::{
    admin::{Invocation, User, storage::untagged_removal},
    auth::{Caller, Delete, Denied, Grant, Kind, Obstacle, Pull, Right, Role},
    browse::{Download, Found, Selection},
    gc,
    http::{
        HttpServer, Origin,
        audit::{self, Act, Who},
        body::{Body, CollectError, RequestBody},
        error::{self, Error, refused_write},
        headers,
        query::Query,
        request_info::RequestId,
        v2::endpoint::PathError,
    },
    registry::Selected,
    replication,
    ui::{
        Answer, Frame, Markup,
        cluster::{self, Cluster},
        forms, image, lists,
    },
};
use bytes::Bytes;
use flotilla_base::config::address;
use flotilla_proto::{
    admin::pullers::{ListPullers, Pullers},
    admin::requests::{DeleteImage, Undelete},
    browse::{Image, Order},
    oci::{Digest, Reference, RepositoryName},
};
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use serde::{Serialize, de::DeserializeOwned};
use std::sync::OnceLock;

/// Number of items in a page, and of references in a request.
const ITEMS_MAX: usize = 100;
/// Largest usual body of a request in bytes, and the message for a larger one.
const BODY_LIMIT: (usize, &str) = (64 << 10, "the body is larger than 64 KiB");

/// Writes an answer.
pub(super) type Writer = Box<dyn FnOnce() -> Response<Body> + Send>;

/// A request to the page or the API.
pub(in crate::http) struct Call<'a> {
    pub(super) http_server: &'a HttpServer,
    pub(super) web: &'a Web,
    pub(super) head: &'a Parts,
    pub(super) origin: &'a Origin<'a>,
    pub(super) who: &'a Who,
    pub(super) sent_form: OnceLock<SentForm>,
    body: &'a RequestBody,
}

/// Result of one delete or undelete.
#[derive(Serialize)]
pub(super) struct Outcome {
    pub(super) reference: String,
    pub(super) error: Option<Failure>,
}

#[derive(Clone, Serialize)]
pub(super) struct Failure {
    #[serde(skip)]
    pub(super) status: StatusCode,
    code: &'static str,
    pub(super) message: String,
}

impl Failure {
    /// Describes an error for the client, and logs it.
    pub(super) fn of(error: &Error) -> Self {
        let (status, code) = error::classify(error);
        error::report(error, status);
        Self { status, code: code.as_str(), message: error::message(error, status) }
    }
}

impl<'a> Call<'a> {
    pub(in crate::http) fn new(
        http_server: &'a HttpServer,
        head: &'a Parts,
        body: &'a RequestBody,
        origin: &'a Origin<'a>,
        who: &'a Who,
    ) -> Result<Self, Error> {
        let web = http_server.setup().web.as_ref().ok_or(PathError::NotFound)?;
        Ok(Self { http_server, web, head, origin, who, sent_form: OnceLock::new(), body })
    }

    /// Answers with HTML in `frame`, or without one with JSON.
    pub(super) async fn read(
        &self,
        caller: &Caller,
        read: &Read,
        query: Query<'_>,
        frame: Option<&Frame>,
    ) -> Result<Response<Body>, Error> {
        let (browser, mut selection) = (&self.web.browser, selection(query, frame.is_some())?);
        let listing = match self.http_server.access().policy().listing(caller) {
            // An empty answer would look as if the registry had nothing.
            Some(listing) if matches!(caller, Caller::Guest(_)) && listing.scope().starts("").is_empty() => {
                Err(Error::Parameter(
                    "a token from an external token server must also grant pull access to the listed repositories",
                ))
            }
            listing => listing.ok_or(Error::Unauthenticated),
        };
        let everything = listing.as_ref().ok().and_then(|listing| listing.everything());
        let read = match read {
            Read::Repositories(_) if selection.is_page && is_finding(&selection.text) => {
                Read::Affected(selection.text.clone())
            }
            read => read.clone(),
        };
        let write = match read {
            Read::Repositories(folder) => {
                let listing = listing?;
                let found = match selection.is_page && !selection.text.is_empty() {
                    true => browser.search(&listing, &selection.text).await?,
                    false => Found::Names(selection.text.to_ascii_lowercase()),
                };
                match found {
                    Found::Names(text) => {
                        selection.text = text;
                        let mut list = browser.repositories(&listing, folder.clone(), selection.clone()).await?;
                        browser.add_marks(self.http_server.access().policy(), &mut list.repositories).await?;
                        show(caller, frame, list, move |frame, list| {
                            lists::repositories(frame, &folder, &selection, list)
                        })
                    }
                    Found::Digest(digest, list) => {
                        show(caller, frame, list, move |frame, list| lists::holders(frame, &digest.to_string(), list))
                    }
                    Found::Tags(list) => show(caller, frame, list, lists::tagged),
                }
            }
            Read::Digest(digest) => {
                let list = browser.holders(&listing?, digest.clone()).await?;
                show(caller, frame, list, move |frame, list| lists::holders(frame, &digest.to_string(), list))
            }
            Read::Affected(id) => self.ranking(caller, listing, id, query, &selection, frame).await?,
            Read::Report(name, digest) => self.report(caller, &name, digest, query, frame).await?,
            Read::Tags(name) => {
                let mut list = browser.tags(&self.grant(caller, &name)?, selection.clone()).await?;
                browser
                    .add_marks(self.http_server.access().policy(), std::slice::from_mut(&mut list.repository))
                    .await?;
                show(caller, frame, list, move |frame, list| lists::tags(frame, &selection, list))
            }
            Read::Untagged(name) => {
                let list = browser.untagged(&self.former_images_grant(caller, &name)?, selection.clone()).await?;
                show(caller, frame, list, move |frame, list| lists::untagged(frame, &selection, list))
            }
            Read::Deleted(name) => {
                let list = browser.trash(&self.former_images_grant(caller, &name)?, selection.clone()).await?;
                show(caller, frame, list, move |frame, list| lists::trash(frame, &selection, list))
            }
            Read::Image(name, reference) => {
                let platform = query.get("platform").map(|digest| digest.parse()).transpose()?;
                let grant = self.grant(caller, &name)?;
                let sees_former_images = self.former_images_grant(caller, &name).is_ok();
                let found = browser.image(&grant, &reference, platform, everything, sees_former_images).await?;
                let pullers = if frame.is_some() { self.pullers(caller, &found).await } else { None };
                show(caller, frame, found, move |frame, found| image::page(frame, found, pullers.as_ref()))
            }
            Read::Deletion(name) => {
                let grant = self.former_images_grant(caller, &name)?;
                let selected = selected(&query.all("reference").collect::<Vec<_>>())?;
                let deletion = browser.deletion(&grant, selected, everything).await?;
                let is_repeated = query.get("again").is_some();
                show(caller, frame, deletion, move |frame, deletion| {
                    forms::deletion(frame, name.as_str(), deletion, is_repeated)
                })
            }
            Read::Cluster if !self.observes(caller) => return Err(Error::NoObserver),
            Read::Cluster => {
                let status =
                    self.web.admin.status(false).await.map_err(|error| http_error(error, Obstacle::to_string))?;
                let view = self.http_server.registry().metadata().view()?;
                let read = move || -> Result<Cluster, flotilla_metadata::Error> {
                    Ok(Cluster::new(status, gc::status(&view)?, replication::describe(&view)?)
                        .with_trash_period(view.trash_period_ms()?)
                        .with_untagged_removal(untagged_removal(&view)?)
                        .with_sites(replication::homes::describe(&view)?))
                };
                let state = browser.in_turn(read).await??;
                show(caller, frame, state, cluster::page)
            }
        };
        // Writing a page is slow, so it does not run on the threads that serve pulls.
        Ok(browser.finish(write).await?)
    }

    /// `None` if the caller may not see them.
    async fn pullers(&self, caller: &Caller, image: &Image) -> Option<Pullers> {
        let request = ListPullers { image: format!("{}@{}", image.repository, image.digest) };
        self.web.admin.call_from_route(self.user(caller, None), Invocation::of(request)).await.ok()
    }

    /// Answers with a manifest or a blob.
    pub(super) async fn stored(
        &self,
        caller: &Caller,
        form: Form,
        name: &RepositoryName,
        digest: Digest,
        frame: &Frame,
    ) -> Result<Response<Body>, Error> {
        let (browser, grant) = (&self.web.browser, self.grant(caller, name)?);
        let manifest = browser.manifest_body(&grant, digest).await?;
        if let Some(body) = &manifest {
            self.http_server.admit((caller, self.origin), &grant, (digest, body)).await?;
            self.http_server.registry().pulls().note_download(&grant, digest, caller);
        }
        if let Form::Page = form {
            let (document, frame, name) =
                (browser.document(&grant, digest, manifest).await?, frame.clone(), name.to_string());
            let write = move || html(StatusCode::OK, image::document(&frame, &name, &digest.to_string(), &document));
            return Ok(browser.finish(write).await?);
        }
        let Download { size, stream } = browser.download(&grant, digest, manifest).await?;
        let has_body = size > 0 && self.head.method != Method::HEAD;
        let mut response = Response::new(if has_body { Body::Stream { stream, left: size } } else { Body::Empty });
        // Anybody who may push decides the content, so browsers must only save it.
        response.headers_mut().extend([
            (header::CONTENT_LENGTH, HeaderValue::from(size)),
            (header::CONTENT_TYPE, headers::OCTET_STREAM),
            (header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment")),
        ]);
        Ok(response)
    }

    /// Deletes or undeletes each reference, with the statuses and audit lines of the REST API. `tags_versions` is empty, or has
    /// the [`DeleteImage::tags_version`] of each reference. `auth` is for the audit log.
    pub(super) async fn change(
        &self,
        caller: &Caller,
        change: Change,
        name: &RepositoryName,
        (references, tags_versions): (Vec<String>, Vec<String>),
        auth: Option<&'static str>,
    ) -> Result<Vec<Outcome>, Error> {
        let repository = self.delete_grant(caller, name)?.repository().to_string();

        let mut outcomes = Vec::<Outcome>::new();
        for (selected, reference) in selected(&references)?.into_iter().zip(references) {
            // Without a leader, each further attempt would wait as long.
            let outage = outcomes.last().and_then(|last| last.error.clone());
            if let Some(outage) = outage.filter(|failure| failure.status.is_server_error()) {
                outcomes.push(Outcome { reference, error: Some(outage) });
                continue;
            }
            // These routes know no roles: only the rules of the policy count, as in `/v2/`.
            let user = User { role: Role::User, ..self.user(caller, auth) };
            let (event, result) = match change {
                Change::Delete => {
                    let event = if matches!(selected.reference, Reference::Tag(_)) { "untag" } else { "delete" };
                    let tags_version = tags_versions.get(outcomes.len()).cloned();
                    let request =
                        DeleteImage { repository: repository.clone(), reference: reference.clone(), tags_version };
                    (event, self.web.admin.call_from_route(user, Invocation::of(request)).await)
                }
                Change::Undelete => {
                    let request = Undelete { repository: repository.clone(), reference: reference.clone() };
                    ("undelete", self.web.admin.call_from_route(user, Invocation::of(request)).await.map(drop))
                }
            };
            let result = result.map_err(|error| http_error(error, Obstacle::to_string));
            let error = result.as_ref().err().map(Failure::of);
            let status = error.as_ref().map_or(StatusCode::OK, |failure| failure.status);
            self.audit(Act { event, status, repository: Some(name), reference: Some(&selected.reference), auth }).await;

            // An outage before the first change is a failure of the whole request.
            if outcomes.is_empty() && status.is_server_error() {
                result?;
            }
            outcomes.push(Outcome { reference, error });
        }
        Ok(outcomes)
    }

    pub(super) fn grant<K: Kind>(&self, caller: &Caller, name: &RepositoryName) -> Result<Grant<K>, Error> {
        Ok(self.http_server.access().policy().grant(caller, &self.http_server.stored_name(name.clone()))?)
    }

    /// Permission for a read that shows overwritten, untagged or deleted images.
    pub(super) fn former_images_grant(&self, caller: &Caller, name: &RepositoryName) -> Result<Grant<Pull>, Error> {
        let grant: Grant<Pull> = self.grant(caller, name)?;
        match self.http_server.access().policy().sees_former_images(caller, grant.repository()) {
            true => Ok(grant),
            false => Err(Denied { right: Right::Push, repository: grant.repository().clone() }.into()),
        }
    }

    /// Permission to delete and undelete, if the configuration allows that in this repository.
    pub(super) fn delete_grant(&self, caller: &Caller, name: &RepositoryName) -> Result<Grant<Delete>, Error> {
        let grant = self.grant(caller, name)?;
        self.http_server.registry().check_write(&grant).map_err(|error| refused_write(error, ""))?;
        Ok(grant)
    }

    /// True if the caller may see the cluster. A token must also allow the catalog.
    pub(super) fn observes(&self, caller: &Caller) -> bool {
        let policy = self.http_server.access().policy();
        let is_allowed = matches!(caller, Caller::User(_) | Caller::Person(_)) || policy.listing(caller).is_some();
        policy.is_open()
            || self.http_server.access().asks_nobody_to_log_in()
            || policy.role(caller) != Role::User
            || is_allowed && self.web.observers.iter().any(|observer| Some(observer.as_str()) == caller.name())
    }

    /// True if a browser sent the request from a page of this registry; `None` if the request does not say so. The cookie proves
    /// nothing: browsers also send it from pages on other ports. Without HTTPS, they send only `Origin`.
    pub(super) fn is_from_our_page(&self) -> Option<bool> {
        if let Some(site) = field(self.head, "sec-fetch-site") {
            return Some(site == "same-origin");
        }
        let Some((scheme, authority)) = field(self.head, "origin")?.split_once("://") else { return Some(false) };
        if authority.eq_ignore_ascii_case(self.origin.authority) {
            return Some(scheme == self.origin.scheme);
        }
        // A node under its own address, although `http.host` names the load balancer. Proxies may remove a port, but add none.
        Some(field(self.head, "host") == Some(authority) && address::split(authority).is_some())
    }

    pub(super) async fn body(&self) -> Result<Bytes, Error> {
        self.body_within(BODY_LIMIT).await
    }

    pub(super) async fn body_within(&self, (bytes_max, too_large): (usize, &'static str)) -> Result<Bytes, Error> {
        self.body.collect(bytes_max).await.map_err(|error| match error {
            CollectError::TooLarge => Error::Parameter(too_large),
            CollectError::Incomplete(_) => Error::Parameter("the request body is incomplete"),
        })
    }

    /// The body of a change in the API. `form` is the message if it has another form.
    pub(super) async fn json<T: DeserializeOwned>(&self, form: &'static str) -> Result<T, Error> {
        self.json_within(BODY_LIMIT, form).await
    }

    /// The same with another limit in bytes, and its message.
    pub(super) async fn json_within<T: DeserializeOwned>(
        &self,
        limit: (usize, &'static str),
        form: &'static str,
    ) -> Result<T, Error> {
        if !field(self.head, "content-type").is_some_and(|kind| kind.starts_with("application/json")) {
            return Err(Error::Parameter("the Content-Type header must be application/json"));
        }
        serde_json::from_slice(&self.body_within(limit).await?).map_err(|_| Error::Parameter(form))
    }

    /// Writes a line to the audit log if the error denies access.
    pub(super) async fn audit_denial(
        &self,
        error: &Error,
        repository: Option<&RepositoryName>,
        auth: Option<&'static str>,
    ) {
        let event = match error {
            Error::Untrusted(_) => "blocked",
            _ if error::is_about_caller(error) || matches!(error, Error::ForeignPage) => "denied",
            _ => return,
        };
        self.audit(Act { event, status: error::classify(error).0, repository, reference: None, auth }).await;
    }

    pub(super) async fn audit(&self, act: Act<'_>) {
        self.write_audit(|id| audit::web_line(self.head, self.who, id, &act)).await;
    }

    /// `line` gets the id of the request.
    pub(super) async fn write_audit(&self, line: impl FnOnce(&str) -> Option<Vec<u8>>) {
        let id = self.head.extensions.get::<RequestId>().map_or("", |id| &id.0);
        if let Some(audit) = &self.http_server.setup().audit
            && let Some(line) = line(id)
        {
            audit.write(line).await;
        }
    }
}

fn selection(query: Query<'_>, is_page: bool) -> Result<Selection, Error> {
    let named = |name: String| Order::ALL.iter().copied().find(|order| order.as_str() == name);
    let order = query
        .get("order")
        .map_or(Some(Order::Pushed), named)
        .ok_or(Error::Parameter("`order` must be `pushed`, `name`, `version`, `size` or `pulled`"))?;
    let cursor = hex::decode(query.get("cursor").unwrap_or_default());
    let cursor = cursor.map_err(|_| Error::Parameter("`cursor` must be the `next` value from the previous page"))?;
    let limit = query.get("n").map_or(Ok(ITEMS_MAX), |n| n.parse()).map_err(|_| Error::PageSize)?.clamp(1, ITEMS_MAX);
    Ok(Selection { text: searched(query), order, cursor, limit, folds: is_page, is_page })
}

/// Text to search for.
pub(super) fn searched(query: Query<'_>) -> String {
    query.get("q").unwrap_or_default().trim().chars().take(2 * RepositoryName::MAX).collect()
}

/// True for texts like `CVE-2024-3094` and `GHSA-…`, but not for the name of a repository that begins so.
fn is_finding(text: &str) -> bool {
    let is_cve = |rest: &str| {
        rest.split_once('-').is_some_and(|(year, number)| year.len() == 4 && number.parse::<u64>().is_ok())
    };
    text.starts_with("GHSA-") || text.to_ascii_uppercase().strip_prefix("CVE-").is_some_and(is_cve)
}

fn selected(references: &[String]) -> Result<Vec<Selected>, Error> {
    if !(1..=ITEMS_MAX).contains(&references.len()) {
        return Err(Error::Parameter("select between 1 and 100 tags or digests"));
    }
    references.iter().map(|text| Ok(text.parse().map_err(PathError::Reference)?)).collect()
}

/// Returns the function that writes an answer as HTML or JSON.
pub(super) fn show<T: Answer + Send + 'static>(
    caller: &Caller,
    frame: Option<&Frame>,
    mut answer: T,
    page: impl FnOnce(&Frame, &T) -> Markup + Send + 'static,
) -> Writer {
    if caller.name().is_none_or(str::is_empty) {
        answer.hide_users();
    }
    let frame = frame.cloned();
    Box::new(move || frame.as_ref().map_or_else(|| json(&answer), |frame| html(StatusCode::OK, page(frame, &answer))))
}

pub(super) fn json(answer: &impl Serialize) -> Response<Body> {
    headers::json(serde_json::to_vec(answer).expect("texts and numbers can always be written"))
}

pub(super) fn html(status: StatusCode, page: Markup) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(page.into_string().into())));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    response
}
