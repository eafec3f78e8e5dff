//! The text of a refusal, and its way to the user. It says who was refused, what they wanted, and whom to ask.
//!
//! docker and podman print the body of a response. containerd mostly prints only its status line, and a `HEAD` has no body. So the
//! text is also in the header `Flotilla-Refusal`, and in the status line of HTTP/1.1. `challenge` has what a 401 needs beyond that.

use super::{
    HttpServer, Origin,
    body::Body,
    error::{self, Error},
    headers,
};
use crate::{
    auth::{Caller, Denied, Right},
    registry,
    ui::own_access,
};
use flotilla_proto::oci::RepositoryName;
use http::{HeaderName, Method, Response, StatusCode, request::Parts};
use hyper::ext::ReasonPhrase;

const HEADER: HeaderName = HeaderName::from_static("flotilla-refusal");

/// A request that was refused.
pub(super) struct RefusedRequest<'a> {
    pub(super) http_server: &'a HttpServer,
    pub(super) head: &'a Parts,
    pub(super) origin: &'a Origin<'a>,
    /// `None` if it is not known.
    pub(super) caller: Option<&'a Caller>,
    pub(super) repository: Option<&'a RepositoryName>,
}

/// True if a rule or a setting stands in the way. The challenge with which each login begins is no refusal.
pub(super) fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Unauthenticated | Error::Method { .. } => false,
        Error::TooManyRequests { .. } => true,
        _ => {
            let (status, _) = error::classify(error);
            matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::METHOD_NOT_ALLOWED)
        }
    }
}

pub(super) fn add_text(response: &mut Response<Body>, text: &str) {
    response.headers_mut().insert(HEADER, headers::value(headers::plain_text(text)));
    set_status_line(response);
}

/// Copies the text from the header. A stateless node does so again, because it relays only the status code and the headers.
pub(super) fn set_status_line(response: &mut Response<Body>) {
    let Some(text) = response.headers().get(HEADER).and_then(|text| text.to_str().ok()) else { return };
    let line = format!("{}: {text}", response.status().canonical_reason().unwrap_or_default());
    if let Ok(phrase) = ReasonPhrase::try_from(line) {
        response.extensions_mut().insert(phrase);
    }
}

impl RefusedRequest<'_> {
    /// The response to an error, without a challenge.
    pub(super) fn respond(&self, error: &Error) -> Response<Body> {
        let response = error::respond_saying(error, &self.text(error), None);
        error::report(error, response.status());
        response
    }

    /// It never depends on whether the repository exists, unless the caller may pull there.
    pub(super) fn text(&self, error: &Error) -> String {
        let cause = match error {
            Error::Denied(denied) => self.missing_right(denied),
            _ => error::message(error, error::classify(error).0),
        };

        // The owners of a namespace can change its rights, rules and images. All else is up to the operator.
        let concerns_namespace = matches!(
            error,
            Error::Denied(_)
                | Error::Untrusted(_)
                | Error::Registry(
                    registry::Error::Forbidden(_) | registry::Error::Immutable(_) | registry::Error::OverQuota(_)
                )
        );
        let policy = self.http_server.access().policy();
        let place = self.caller.zip(self.repository).filter(|_| concerns_namespace);
        let of_namespace = place.and_then(|(caller, repository)| policy.contact_of(caller, repository));
        match of_namespace.or_else(|| policy.contact()).filter(|_| is_refusal(error)) {
            // The space keeps the separator out of a URL that a terminal makes clickable.
            Some(contact) => format!("{cause} - contact: {contact}"),
            None => cause,
        }
    }

    /// True if the account has the right, and only its token lacks the scope.
    pub(super) fn needs_wider_token(&self, denied: &Denied) -> bool {
        let Some(Caller::Bearer(_, account)) = self.caller else { return false };
        self.http_server.access().policy().permitted(account, &denied.repository).contains(&denied.right)
    }

    fn missing_right(&self, denied: &Denied) -> String {
        let Denied { right, repository } = denied;
        // A push begins by asking for its blobs, and podman gives up there.
        let may_be_push = self.head.method == Method::HEAD && self.head.uri.path().contains("/blobs/");
        let action = match right {
            Right::Pull if may_be_push => format!("pull from or push to {repository}"),
            Right::Pull => format!("pull from {repository}"),
            Right::Push => format!("push to {repository}"),
            other => format!("{} in {repository}", other.as_str()),
        };
        if self.needs_wider_token(denied) {
            return format!("this token was not issued to {action}: request a new one");
        }
        let Some(name) = self.caller.and_then(Caller::name).filter(|name| !name.is_empty()) else {
            let host = &self.origin.authority;
            return format!(
                "you are not logged in, and may not {action}: log in to {host}, or give the pod a pull secret"
            );
        };

        let name = flotilla_client::text::visible(name);
        if *right != Right::Pull && self.caller.is_some_and(Caller::may_only_pull) {
            return format!(
                "{name} may not {action}: the person who received this secret has lost their access, so rotate it"
            );
        }
        if self.http_server.access().lacks_rules() {
            return format!("{name} may not {action}: an operator must first set access.rules, or apply a policy");
        }
        let mut text = format!("{name} may not {action}: check the name, or ask its owners for permission");
        if self.can_see_own_rights() {
            text += &format!("; see your permissions at {}", self.origin.url(&format!("/ui/{}", own_access::PATH)));
        }
        text
    }

    /// Only people can sign in to the page.
    fn can_see_own_rights(&self) -> bool {
        let account = match self.caller {
            Some(Caller::Bearer(_, account)) => Some(&**account),
            other => other,
        };
        let has_page = self.http_server.setup().web.as_ref().is_some_and(|web| web.ui.is_enabled());
        has_page && matches!(account, Some(Caller::User(_) | Caller::Person(_)))
    }
}
