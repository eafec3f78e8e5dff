//! Reads that a registry redirects to another registry, as the host names of some projects do. The other one gets an anonymous token
//! of its own, and never the credentials for the first.

use super::{
    AGENT, Registry,
    login::{Area, Authorization},
};
use crate::{
    Error,
    http::{Body, HARMLESS, Reply},
};
use http::{
    HeaderName, Method, Request, StatusCode, Uri,
    header::{ACCEPT_ENCODING, AUTHORIZATION, USER_AGENT},
};

/// The token that is known, and then a new one.
const ATTEMPTS: usize = 2;

impl Registry {
    /// Answers the challenge of the server to which a request was redirected. Returns any other reply as it is.
    pub(super) async fn log_in_after_redirect(
        &self,
        method: &Method,
        headers: &[(HeaderName, &str)],
        mut reply: Reply,
    ) -> Result<Reply, Error> {
        let Some(url) = reply.redirected_to.clone() else { return Ok(reply) };
        let is_registry = url.path().contains("/v2/");
        if reply.status != StatusCode::UNAUTHORIZED || !is_registry {
            return Ok(reply);
        }

        let anonymous = &self.0.anonymous;
        let area = Area::of(method, url.path());
        let mut sent: Option<Authorization> = None;
        for _ in 0..ATTEMPTS {
            let Some(session) = anonymous.challenged(&area, &reply, sent.as_ref()) else { break };
            let Some(token) = anonymous.authorize(&session, sent.as_ref()).await? else { break };
            reply.discard().await;
            reply = self.0.client.send(request(method, &url, headers, Some(&token))?).await?;
            sent = Some(token);
        }

        // Otherwise the caller would answer a further challenge with its credentials.
        reply.redirected = true;
        Ok(reply)
    }
}

/// A request to a server that is not the registry.
pub(super) fn request(
    method: &Method,
    url: &Uri,
    headers: &[(HeaderName, &str)],
    token: Option<&Authorization>,
) -> Result<Request<Body>, Error> {
    let mut request =
        Request::builder().method(method).uri(url).header(USER_AGENT, AGENT).header(ACCEPT_ENCODING, "identity");
    for (name, value) in headers.iter().filter(|(name, _)| HARMLESS.contains(name)) {
        request = request.header(name, *value);
    }
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, &token.value);
    }
    request.body(Body::empty()).map_err(Error::Request)
}
