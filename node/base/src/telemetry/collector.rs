//! Connects to the collector of spans, with the certificates and proxies that also apply to other servers.

use anyhow::Context as _;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_client::{
    http::{Client, Connector, Settings, port_of},
    text,
};
use http::{Request, Response, Uri};
use opentelemetry_http::{HttpClient, HttpError};
use std::{
    path::Path,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{runtime::Handle, time::timeout};
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

/// Default of `OTEL_EXPORTER_OTLP_TIMEOUT` in milliseconds.
const TIMEOUT_MS: u64 = 10_000;
/// Largest size of the collector's answer.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// A variable of the exporter. The one for traces comes before the general one.
pub(super) fn variable(name: &str) -> Option<String> {
    let values = ["TRACES_", ""].map(|signal| std::env::var(format!("OTEL_EXPORTER_OTLP_{signal}{name}")));
    values.into_iter().flatten().find(|value| !value.is_empty())
}

/// Content of the file that a variable names.
fn file(name: &str) -> anyhow::Result<Option<Vec<u8>>> {
    let Some(path) = variable(name) else { return Ok(None) };
    let text = text::read(Path::new(&path), text::FILE_BYTES_MAX);
    Ok(Some(text.with_context(|| format!("OTEL_EXPORTER_OTLP_{name}: cannot read {path}"))?.into_bytes()))
}

/// Certificates for the connections to the collector.
fn settings() -> anyhow::Result<Settings> {
    let (authorities, identity) = (file("CERTIFICATE")?, file("CLIENT_CERTIFICATE")?.zip(file("CLIENT_KEY")?));
    Ok(Settings { authorities, identity, ..Settings::default() })
}

fn limit() -> Duration {
    Duration::from_millis(variable("TIMEOUT").and_then(|text| text.parse().ok()).unwrap_or(TIMEOUT_MS))
}

/// Sends spans by `http/protobuf`.
#[derive(Debug)]
pub(super) struct Poster {
    client: Client,
    /// The exporter calls from a thread without a runtime.
    runtime: Handle,
}

impl Poster {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self { client: Client::new(settings()?)?, runtime: Handle::current() })
    }
}

#[async_trait]
impl HttpClient for Poster {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.client.clone();
        let exchange = async move { client.send(request.map(Into::into)).await?.read(ANSWER_BYTES_MAX).await };
        let answer = self.runtime.spawn(async move { timeout(limit(), exchange).await }).await???;
        Ok(Response::builder().status(answer.status).body(answer.body)?)
    }
}

/// Channel for gRPC. It connects when the first spans are sent.
pub(super) fn channel(mut url: String) -> anyhow::Result<Channel> {
    if !url.contains("://") {
        let is_plain = variable("INSECURE").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        url.insert_str(0, if is_plain { "http://" } else { "https://" });
    }
    let origin: Uri = url.parse().context("OTEL_EXPORTER_OTLP_ENDPOINT is not a URL")?;
    let address = format!("{}:{}", origin.host().unwrap_or_default(), port_of(&origin));
    let connector = Connector::new(settings()?)?.http2();
    let target = format!("{}://{address}", origin.scheme_str().unwrap_or_default()).parse()?;
    // With `https` in this address, tonic would add a TLS of its own.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.origin(origin).timeout(limit());
    Ok(endpoint.connect_with_connector_lazy(Pinned { connector, target }))
}

/// A connector that always connects to `target`.
struct Pinned {
    connector: Connector,
    target: Uri,
}

impl Service<Uri> for Pinned {
    type Response = <Connector as Service<Uri>>::Response;
    type Error = <Connector as Service<Uri>>::Error;
    type Future = <Connector as Service<Uri>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.connector.poll_ready(cx)
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        self.connector.call(self.target.clone())
    }
}
