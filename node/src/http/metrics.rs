//! Metrics of the HTTP server: `flotilla_http_*`, `flotilla_upload_*` and `flotilla_trust_pulls`. Requests are also exposed under the metric names of
//! distribution.

mod distribution;
mod requests;

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use requests::Requests;
use std::{sync::Arc, time::Duration};

/// An answered request.
pub(super) struct Answered<'a> {
    pub(super) method: &'a http::Method,
    pub(super) endpoint: &'static str,
    pub(super) code: u16,
    pub(super) took: Duration,
    /// Bytes received of the request body.
    pub(super) received: u64,
}

/// Metrics of the HTTP server. Clones share the values.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    requests: Arc<Requests>,
    sent: Counter,
    uploaded: Counter,
    uploads: Family<[(&'static str, &'static str); 1], Counter>,
    objections: Family<[(&'static str, &'static str); 1], Counter>,
    pub(super) connections: Gauge,
}

impl Metrics {
    /// Registers the metrics.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            requests: Arc::default(),
            sent: Counter::default(),
            uploaded: Counter::default(),
            uploads: Family::default(),
            objections: Family::default(),
            connections: Gauge::default(),
        };
        for result in ["committed", "mounted", "cancelled"] {
            drop(metrics.uploads.get_or_create(&[("result", result)]));
        }
        for result in ["blocked", "exempt", "warned"] {
            drop(metrics.objections.get_or_create(&[("result", result)]));
        }
        registry.register(
            "flotilla_trust_pulls",
            "Pulls of images that violate a trust rule. Labels: `result` (`blocked`, `exempt`, `warned`)",
            metrics.objections.clone(),
        );
        registry.register_collector(Box::new(metrics.requests.clone()));
        registry.register_collector(Box::new(distribution::Names(metrics.requests.clone())));
        let http = registry.sub_registry_with_prefix("flotilla_http");
        http.register("response_bytes", "Bytes sent in response bodies, counted when each ends", metrics.sent.clone());
        http.register("connections", "Open client connections on the public port", metrics.connections.clone());
        let upload = registry.sub_registry_with_prefix("flotilla_upload");
        upload.register("bytes", "Bytes of blob uploads that were recorded or committed", metrics.uploaded.clone());
        upload.register(
            "ended",
            "Finished blob uploads. Labels: `result` (`committed`, `mounted`, `cancelled`)",
            metrics.uploads.clone(),
        );
        metrics
    }

    /// Counts a request as in progress until the returned guard is dropped. That also happens if the client disconnects.
    pub(super) fn begin(&self, endpoint: &'static str) -> InFlight {
        let endpoint = requests::endpoint(endpoint);
        self.requests.change_in_flight(endpoint, 1);
        InFlight { requests: self.requests.clone(), endpoint }
    }

    pub(super) fn answered(&self, request: &Answered<'_>) {
        self.requests.record(request);
    }

    /// Counts the bytes that were sent of a response body.
    pub(super) fn sent(&self, method: &http::Method, endpoint: &'static str, bytes: u64) {
        self.requests.cell(method, endpoint).sent.observe(bytes as f64);
        self.sent.inc_by(bytes);
    }

    pub(super) fn objected(&self, result: &'static str) {
        self.objections.get_or_create(&[("result", result)]).inc();
    }

    pub(super) fn uploaded(&self, bytes: u64) {
        self.uploaded.inc_by(bytes);
    }

    pub(super) fn upload_ended(&self, result: &'static str) {
        self.uploads.get_or_create(&[("result", result)]).inc();
    }
}

pub(super) struct InFlight {
    requests: Arc<Requests>,
    endpoint: usize,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.requests.change_in_flight(self.endpoint, -1);
    }
}
