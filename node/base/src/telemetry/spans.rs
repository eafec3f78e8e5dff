//! Spans for traces. A trace begins with a request of a client; background work has none. The log does not show these spans, and
//! without a collector they are never made.

use http::HeaderMap;
use opentelemetry::{Context, propagation::TextMapPropagator as _, trace::TraceContextExt as _};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use std::collections::HashMap;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// Target of all exported spans.
pub const TARGET: &str = "spans";
const PARENT: &str = "traceparent";

/// A span below the current one, with the arguments of `tracing::info_span`. Outside of a recorded trace, there is none.
#[macro_export]
macro_rules! step {
    ($($argument:tt)+) => {
        match $crate::telemetry::spans::is_recording() {
            true => tracing::info_span!(target: $crate::telemetry::spans::TARGET, $($argument)+),
            false => tracing::Span::none(),
        }
    };
}

/// True within a trace that is exported.
pub fn is_recording() -> bool {
    Context::map_current(|context| context.span().span_context().is_sampled())
}

/// Puts a new span into the trace that the headers of a client name, if they name a valid one.
pub fn follow_client(span: &Span, headers: &HeaderMap) {
    if !span.is_disabled() {
        let header = |name| Some((name, headers.get(name)?.to_str().ok()?));
        follow(span, [PARENT, "tracestate"].into_iter().filter_map(header));
    }
}

/// Puts a new span below the one that `traceparent` names.
pub fn follow_node(span: &Span, traceparent: &str) {
    follow(span, [(PARENT, traceparent)]);
}

fn follow<'a>(span: &Span, headers: impl IntoIterator<Item = (&'a str, &'a str)>) {
    let headers: HashMap<_, _> = headers.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
    // Fails if there is no collector.
    let _ = span.set_parent(TraceContextPropagator::new().extract_with_context(&Context::new(), &headers));
}

/// The current span as the header `traceparent`; `None` outside of a recorded trace.
pub fn traceparent() -> Option<String> {
    let mut headers = is_recording().then(HashMap::new)?;
    TraceContextPropagator::new().inject(&mut headers);
    headers.remove(PARENT)
}
