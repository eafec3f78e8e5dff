//! The steps around the handler of a request, on members and stateless nodes: they refuse a flawed head, deal with the unread rest of
//! the body, and decide if the connection can carry another request.

use super::{
    access_log::CLIENT_GONE,
    body::{Body, RequestBody},
    error::{self, Error, Refusal},
    headers,
    limits::{self, Overloaded},
    route::Route,
    v2,
};
use crate::{health::Health, registry};
use flotilla_base::lifecycle::{Lifecycle, Readiness};
use http::{HeaderValue, Response, StatusCode, Version, header, request::Parts};
use http_body::Body as _;
use hyper::body::Incoming;
use std::time::Duration;
use tracing::error;

/// One request on its connection.
pub(super) struct Exchange<'a> {
    head: &'a Parts,
    pub(super) body: RequestBody,
    has_body: bool,
    must_close: bool,
}

/// The outcome of a request, for the metrics and the access log.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    pub(super) status: u16,
    /// Bytes of the request's body that the handler has read.
    pub(super) received: u64,
}

impl<'a> Exchange<'a> {
    /// `progress` is the setting `limits.bodyprogress`.
    pub(super) fn new(head: &'a Parts, incoming: Incoming, progress: Duration) -> Self {
        let has_body = !incoming.is_end_stream();
        Self { head, body: RequestBody::new(incoming, progress), has_body, must_close: false }
    }

    /// Returns the error for a request that must not reach its handler, and notes if that ends the connection. `out_of_service`
    /// is such an error of the node itself.
    pub(super) fn check_head(&mut self, route: &Route, out_of_service: Option<Error>) -> Option<Error> {
        if let Some(flaw) = limits::flaw(self.head) {
            // After an invalid head, the start of the next request on the connection is uncertain.
            self.must_close = true;
            return Some(flaw);
        }

        let refusal = overloaded(self.head, route).or(out_of_service)?;
        self.must_close = self.has_body;
        Some(refusal)
    }

    /// Deals with the part of the body that the handler has not read, and adds the headers that all responses have. If the
    /// handler has failed because the body came too slowly, its response is replaced by one that says so.
    pub(super) async fn complete(&mut self, response: &mut Response<Body>) -> Outcome {
        let has_client_gone = self.body.is_broken();
        let received = self.body.received();

        if self.body.is_late() && !response.status().is_success() {
            *response = error::respond(&Refusal::BodyLate.into());
            self.must_close = true;
        }
        if !self.must_close && self.has_body && !self.body.is_end() {
            self.must_close = !can_go_on(self.head, self.body.clone(), response.status()).await;
        }

        response.headers_mut().insert(headers::API_VERSION, headers::REGISTRY_2_0);
        response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, headers::NOSNIFF);
        Outcome { status: if has_client_gone { CLIENT_GONE } else { response.status().as_u16() }, received }
    }

    /// Adds `Connection: close` unless another request may follow. Call it after the configured headers are added.
    pub(super) fn close_if_needed(self, response: &mut Response<Body>, readiness: &Readiness, health: &Health) {
        // The client reconnects through the load balancer and reaches another node.
        let sends_clients_away = matches!(readiness, Readiness::Unready(_)) || health.is_out();
        if (self.must_close || sends_clients_away) && self.head.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Answers a request in a tracked task, which goes on if its client disconnects.
pub(super) async fn in_own_task(
    lifecycle: &Lifecycle,
    answer: impl Future<Output = Response<Body>> + Send + 'static,
) -> Response<Body> {
    lifecycle.spawn(answer).await.unwrap_or_else(|failure| {
        error!(%failure, "the task of a request failed");
        error::respond(&registry::Error::Internal(failure.to_string()).into())
    })
}

/// True if the connection can be reused although the handler responded before it read the whole body. The rest of a short body is
/// discarded. After a success (a repeated request), the rest is discarded whatever its length: clients treat a response in the
/// middle of their body as a failure.
async fn can_go_on(head: &Parts, body: RequestBody, answered: StatusCode) -> bool {
    // A client that waits for `100 Continue` has sent nothing yet. Reading the body would make hyper ask for it.
    let waits = head.headers.contains_key(header::EXPECT) && body.received() == 0;
    match answered.is_success() {
        _ if waits => false,
        true => body.skip().await,
        false if answered == StatusCode::RANGE_NOT_SATISFIABLE => body.drain_within(v2::CHUNK_BYTES_MIN).await,
        false => body.drain().await,
    }
}

/// Error for a request beyond the limit. Probes are exempt: a load balancer must not mistake a busy node for a dead one.
fn overloaded(head: &Parts, route: &Route) -> Option<Error> {
    let refused = head.extensions.get::<Overloaded>().is_some() && !matches!(route, Route::Probe(_));
    refused.then(|| Refusal::Overloaded.into())
}
