//! Sends one request to a webhook: to an endpoint of the configuration, or to the receiver of a namespace.
//!
//! The URL and the headers of a webhook can be secret. So no error has them, and a redirect to another server gets no such header.

use bytes::Bytes;
use flotilla_client::http::{Body, Client, Reply, Settings};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use std::time::Duration;
use tokio::time::timeout;

const AGENT: HeaderValue = HeaderValue::from_static(concat!("flotilla/", env!("CARGO_PKG_VERSION")));

/// A `POST` to a receiver.
pub(super) struct Message<'a> {
    pub(super) url: Uri,
    pub(super) media_type: &'static str,
    /// Headers that only the server of `url` may see.
    pub(super) secret_headers: &'a HeaderMap,
    pub(super) body: Bytes,
    /// Longest wait for the status, including all redirects.
    pub(super) timeout: Duration,
    pub(super) redirects: Redirects<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum Redirects<'a> {
    /// As registry:2 does: follows every kind, and continues with a `GET` after 301, 302 and 303.
    All,
    /// Follows only 307 and 308, which repeat the body. The function returns the URL to use, or the reason why it is not allowed.
    Checked(&'a (dyn Fn(&Uri) -> Result<Uri, String> + Sync)),
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    /// The pause that the receiver has asked for.
    pub(super) retry_after: Option<Duration>,
    /// True if a redirect with the status 301 was followed: the receiver has a new URL, and has not got the body.
    pub(super) has_moved: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Connection(flotilla_client::Error),
    #[error("it redirects, but {0}")]
    ForbiddenRedirect(String),
    #[error("more than {0} redirects")]
    TooManyRedirects(usize),
}

/// Cheap to clone. Clones share their connections.
#[derive(Clone)]
pub(super) struct Sender(Client);

impl Sender {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self(Client::new(Settings::default())?))
    }

    pub(super) async fn send(&self, message: Message<'_>) -> Result<Response, SendError> {
        let limit = message.timeout;
        let (reply, has_moved) =
            timeout(limit, self.follow(message)).await.map_err(|_| SendError::Timeout(limit))??;
        let retry_after = reply.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(flotilla_client::error::retry_after);
        let response = Response { status: reply.status, retry_after, has_moved };
        // The status counts, also if the body never ends.
        reply.discard().await;
        Ok(response)
    }

    /// The last reply, and [`Response::has_moved`].
    async fn follow(&self, message: Message<'_>) -> Result<(Reply, bool), SendError> {
        let Message { mut url, media_type, secret_headers, mut body, redirects, .. } = message;
        let redirects_max = match redirects {
            Redirects::All => 10,
            Redirects::Checked(_) => 3,
        };
        let mut method = Method::POST;
        let mut may_see_secrets = true;
        let mut has_moved = false;
        for _ in 0..=redirects_max {
            let mut request = Request::new(Body::from(body.clone()));
            *request.uri_mut() = url.clone();
            *request.method_mut() = method.clone();
            request.headers_mut().insert(header::USER_AGENT, AGENT);
            request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
            for (name, value) in secret_headers.iter().filter(|_| may_see_secrets) {
                request.headers_mut().append(name, value.clone());
            }

            let reply = self.0.send(request).await.map_err(SendError::Connection)?;
            let keeps_body = matches!(reply.status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
            let next = match (reply.redirect(&url), redirects) {
                (Some(next), Redirects::All) => next,
                (Some(next), Redirects::Checked(check)) if keeps_body => {
                    check(&next).map_err(SendError::ForbiddenRedirect)?
                }
                _ => return Ok((reply, has_moved)),
            };
            has_moved |= reply.status == StatusCode::MOVED_PERMANENTLY;
            reply.discard().await;

            if !keeps_body {
                method = Method::GET;
                body = Bytes::new();
            }
            may_see_secrets &= is_same_server(&url, &next);
            url = next;
        }
        Err(SendError::TooManyRedirects(redirects_max))
    }
}

/// True if `next` is the server that redirects, or the same one with TLS.
fn is_same_server(before: &Uri, next: &Uri) -> bool {
    next.authority() == before.authority() && (next.scheme() == before.scheme() || next.scheme_str() == Some("https"))
}
