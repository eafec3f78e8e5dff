//! Pages for load balancers and monitoring: `/livez` and `/readyz`, and on the ops address also metrics and `/debug/*`.

use super::{body::Body, error::Error, headers, route::single_slashes};
use crate::health::Health;
use bytes::Bytes;
use flotilla_base::{
    lifecycle::Readiness,
    telemetry::exposition::{Format, page},
};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::error;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Response to tools that expect the profiler of Go programs.
const NO_PROFILES: &str = "no profiles: this server is not written in Go; use its metrics and traces instead";

/// Handler of the ops address. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Ops {
    readiness: watch::Receiver<Readiness>,
    health: Health,
    metrics: Arc<Registry>,
    /// Returns the metrics of the parts that can be replaced.
    more_metrics: Arc<dyn Fn() -> Vec<Arc<Registry>> + Send + Sync>,
    /// Returns the id of this node's cluster, once it has a store.
    cluster_id: Arc<dyn Fn() -> Option<String> + Send + Sync>,
    /// Path of the metrics; `None` if they are not served.
    metrics_path: Option<Arc<str>>,
}

impl Ops {
    /// Creates the handler. It serves metrics at `metrics_path`, if that is set.
    pub(crate) fn new(
        readiness: watch::Receiver<Readiness>,
        health: Health,
        metrics: Arc<Registry>,
        metrics_path: Option<&str>,
    ) -> Self {
        Self {
            readiness,
            health,
            metrics,
            more_metrics: Arc::new(Vec::new),
            cluster_id: Arc::new(|| None),
            metrics_path: metrics_path.map(|path| plain(path).into()),
        }
    }

    pub(crate) fn with_more_metrics(self, more: impl Fn() -> Vec<Arc<Registry>> + Send + Sync + 'static) -> Self {
        Self { more_metrics: Arc::new(more), ..self }
    }

    pub(crate) fn with_cluster_id(self, cluster_id: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self { cluster_id: Arc::new(cluster_id), ..self }
    }

    /// Answers one request.
    pub(crate) async fn handle(self, request: Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD");
        }
        match plain(path).as_str() {
            "/debug/health" => self.checks(),
            "/debug/vars" => self.variables(),
            path if path.starts_with("/debug/pprof") => text(StatusCode::NOT_FOUND, NO_PROFILES),
            path if self.metrics_path.as_deref() == Some(path) => self.metrics(&request),
            path => probe(path, &self.readiness, &self.health)
                .unwrap_or_else(|| text(StatusCode::NOT_FOUND, "no such page")),
        }
    }

    fn metrics(&self, request: &Request<Incoming>) -> Response<Body> {
        let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
        let format = Format::for_accept(accept);
        let more = (self.more_metrics)();
        let registries: Vec<&Registry> = std::iter::once(&self.metrics).chain(&more).map(Arc::as_ref).collect();
        match page(&registries, format) {
            Ok(page) => {
                let mut response = full(StatusCode::OK, page.into());
                let kind = HeaderValue::from_static(format.content_type());
                response.headers_mut().insert(header::CONTENT_TYPE, kind);
                response
            }
            Err(error) => {
                error!(%error, "cannot encode the metrics");
                text(StatusCode::INTERNAL_SERVER_ERROR, "cannot encode the metrics")
            }
        }
    }

    fn variables(&self) -> Response<Body> {
        let mut variables = serde_json::json!({ "registry": { "version": VERSION } });
        if let Some(cluster_id) = (self.cluster_id)() {
            variables["registry"]["cluster_id"] = cluster_id.into();
        }
        json(StatusCode::OK, &variables)
    }

    /// Health page as in registry:2: every failing check with its error.
    fn checks(&self) -> Response<Body> {
        let mut failures = self.health.failures();
        if let Readiness::Starting(why) | Readiness::Unready(why) = &*self.readiness.borrow() {
            failures.insert("node".to_owned(), why.clone());
        }
        let status = if failures.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        json(status, &serde_json::json!(failures))
    }
}

/// The path without doubled slashes and without a slash at its end.
fn plain(path: &str) -> String {
    single_slashes(path).trim_end_matches('/').to_owned()
}

/// `/livez` and `/readyz`, also on the public address; `None` for other paths.
pub(super) fn probe(path: &str, readiness: &watch::Receiver<Readiness>, health: &Health) -> Option<Response<Body>> {
    match path {
        "/livez" => Some(text(StatusCode::OK, "alive")),
        "/readyz" => Some(match &*readiness.borrow() {
            Readiness::Starting(why) => text(StatusCode::SERVICE_UNAVAILABLE, &format!("starting: {why}")),
            Readiness::Unready(why) => text(StatusCode::SERVICE_UNAVAILABLE, &format!("unready: {why}")),
            _ if health.is_out() => {
                text(StatusCode::SERVICE_UNAVAILABLE, &Error::Unhealthy(health.kinds_out()).to_string())
            }
            Readiness::Ready => text(StatusCode::OK, "ready"),
            Readiness::Degraded => text(StatusCode::OK, "degraded: pulls only"),
        }),
        _ => None,
    }
}

fn json(status: StatusCode, value: &serde_json::Value) -> Response<Body> {
    json_text(status, value.to_string().into())
}

pub(super) fn json_text(status: StatusCode, json: Vec<u8>) -> Response<Body> {
    let mut response = full(status, json.into());
    response.headers_mut().insert(header::CONTENT_TYPE, headers::JSON);
    response
}

fn text(status: StatusCode, line: &str) -> Response<Body> {
    let mut response = full(status, format!("{line}\n").into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

fn full(status: StatusCode, body: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(body)));
    *response.status_mut() = status;
    response
}
