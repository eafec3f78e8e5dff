//! What a request leaves in the metrics, the trace and the access log.

use super::{
    access_log::{AccessLog, CLIENT_GONE, Entry},
    audit::Who,
    body::Body,
    connection::client::Client,
    exchange::Outcome,
    metrics::{Answered, InFlight, Metrics},
    route::Route,
};
use crate::stateless::protocol::{PEER, STATELESS};
use flotilla_base::telemetry::spans;
use http::{StatusCode, request::Parts};
use std::time::Duration;
use tokio::time::Instant;
use tracing::{Instrument as _, Span, field::Empty, info_span};

/// The record of a running request. If it is dropped before [`Record::finish`], the client has disconnected.
pub(super) struct Record<'a> {
    metrics: &'a Metrics,
    access_log: &'a AccessLog,
    head: &'a Parts,
    who: &'a Who,
    id: &'a str,
    endpoint: &'static str,
    /// True for the readiness probe of a stateless node.
    is_node_probe: bool,
    began: Instant,
    log_span: Span,
    trace_span: Span,
    _in_flight: InFlight,
    is_finished: bool,
}

impl<'a> Record<'a> {
    pub(super) fn begin(
        metrics: &'a Metrics,
        access_log: &'a AccessLog,
        head: &'a Parts,
        route: &Route,
        id: &'a str,
        who: &'a Who,
    ) -> Self {
        let repository = route.repository();
        Self {
            metrics,
            access_log,
            head,
            who,
            id,
            endpoint: route.label(),
            is_node_probe: matches!(route, Route::Probe(_))
                && [STATELESS, PEER].iter().any(|name| head.headers.contains_key(name)),
            began: Instant::now(),
            log_span: info_span!("request", request.id = %id, http.method = %head.method, oci.repository = repository),
            trace_span: trace_span(head, route, id),
            _in_flight: metrics.begin(route.label()),
            is_finished: false,
        }
    }

    /// Runs `work` within the spans of the request.
    pub(super) fn instrument<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        work.instrument(self.trace_span.clone()).instrument(self.log_span.clone())
    }

    /// `id` is the one that the client has got: at a stateless node, that of the member. The bytes of a long `body` are counted,
    /// and its request is logged, when it ends.
    pub(super) fn finish(mut self, id: &str, outcome: Outcome, body: &mut Body) {
        self.is_finished = true;
        let status = outcome.status;
        let took = self.count_response(outcome);
        if let Some(sent) = body.sent_at_once() {
            return self.write(id, status, took, sent);
        }

        // The body outlives the request. Short responses are spared these copies.
        let metrics = self.metrics.clone();
        let access_log = self.access_log.clone();
        let log_span = self.log_span.clone();
        let head = self.head.clone();
        let endpoint = self.endpoint;
        let id = id.to_owned();
        let user = self.who.verified().map(str::to_owned);
        body.count_sent(move |bytes| {
            metrics.sent(&head.method, endpoint, bytes);
            let client = head.extensions.get::<Client>().map(|client| client.0);
            let entry = Entry { id: &id, head: &head, client, user: user.as_deref(), status, bytes, took };
            log_span.in_scope(|| access_log.note(&entry));
        });
    }

    /// Adds the response to the metrics and the trace. Returns the time until its headers.
    fn count_response(&self, Outcome { status, received }: Outcome) -> Duration {
        let Self { head, endpoint, .. } = *self;
        let took = self.began.elapsed();
        self.metrics.answered(&Answered { method: &head.method, endpoint, code: status, took, received });

        self.trace_span.record("http.response.status_code", i64::from(status));
        self.trace_span.record("otel.status_code", (status >= 500).then_some("error"));
        took
    }

    fn write(&self, id: &str, status: u16, took: Duration, sent: u64) {
        let head = self.head;
        self.metrics.sent(&head.method, self.endpoint, sent);

        // Each stateless node probes each member once a second.
        if self.is_node_probe && status == StatusCode::OK {
            return;
        }

        let client = head.extensions.get::<Client>().map(|client| client.0);
        let entry = Entry { id, head, client, user: self.who.verified(), status, bytes: sent, took };
        self.log_span.in_scope(|| self.access_log.note(&entry));
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            let took = self.count_response(Outcome { status: CLIENT_GONE, received: 0 });
            self.write(self.id, CLIENT_GONE, took, 0);
        }
    }
}

/// The span of a request in its trace. Probes have none.
fn trace_span(head: &Parts, route: &Route, id: &str) -> Span {
    if matches!(route, Route::Probe(_)) {
        return Span::none();
    }
    let span = info_span!(
        target: spans::TARGET,
        "request",
        otel.name = format!("{} {}", head.method, route.label()),
        otel.kind = "server",
        otel.status_code = Empty,
        request.id = id,
        http.method = head.method.as_str(),
        http.request.method = head.method.as_str(),
        http.response.status_code = Empty,
        url.path = head.uri.path(),
        oci.repository = route.repository(),
    );
    spans::follow_client(&span, &head.headers);
    span
}
