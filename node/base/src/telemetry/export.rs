//! Exports spans by OTLP, as the standard variables `OTEL_*` say.

use super::{
    Throttle,
    collector::{self, variable},
};
use anyhow::Context as _;
use opentelemetry::KeyValue;
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    resource::EnvResourceDetector,
    trace::{self, SdkTracerProvider, SpanData},
};
use std::{fmt, time::Duration};

/// Usual port of a collector for `http/protobuf`.
const HTTP_PORT: u16 = 4_318;
/// Variables that work with every value, without `OTEL_`. Most are read by the SDK.
const GENERAL: [&str; 12] = [
    "SDK_DISABLED",
    "SERVICE_NAME",
    "RESOURCE_ATTRIBUTES",
    "TRACES_SAMPLER",
    "TRACES_SAMPLER_ARG",
    "BSP_SCHEDULE_DELAY",
    "BSP_EXPORT_TIMEOUT",
    "BSP_MAX_QUEUE_SIZE",
    "BSP_MAX_EXPORT_BATCH_SIZE",
    "SPAN_ATTRIBUTE_COUNT_LIMIT",
    "SPAN_EVENT_COUNT_LIMIT",
    "SPAN_LINK_COUNT_LIMIT",
];
/// The same after `OTEL_EXPORTER_OTLP_` and `OTEL_EXPORTER_OTLP_TRACES_`.
const OF_EXPORTER: [&str; 7] =
    ["ENDPOINT", "INSECURE", "HEADERS", "TIMEOUT", "CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"];

/// Names of the variables whose values have no effect.
pub(super) fn unsupported(variables: impl Iterator<Item = (String, String)>) -> Vec<String> {
    let works = |name: &str, value: &str| match name.strip_prefix("EXPORTER_OTLP_") {
        Some(name) => match name.strip_prefix("TRACES_").unwrap_or(name) {
            "PROTOCOL" => ["grpc", "http/protobuf"].contains(&value),
            "COMPRESSION" => ["gzip", "none"].contains(&value),
            name => OF_EXPORTER.contains(&name),
        },
        None => match name {
            "TRACES_EXPORTER" => ["otlp", "none"].contains(&value),
            "METRICS_EXPORTER" | "LOGS_EXPORTER" => value == "none",
            "PROPAGATORS" => value.split(',').all(|one| ["tracecontext", "baggage"].contains(&one.trim())),
            name => GENERAL.contains(&name),
        },
    };
    let is_idle = |(name, value): &(String, String)| {
        !value.is_empty() && name.strip_prefix("OTEL_").is_some_and(|name| !works(name, &value.to_ascii_lowercase()))
    };
    variables.filter(is_idle).map(|(name, _)| name).collect()
}

/// The exporter of this node's spans, if the environment names a collector.
pub(super) fn provider(node: &str) -> anyhow::Result<Option<SdkTracerProvider>> {
    let is = |name: &str, word: &str| std::env::var(name).is_ok_and(|value| value.eq_ignore_ascii_case(word));
    let is_off = is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none");
    let Some(url) = variable("ENDPOINT").filter(|_| !is_off) else { return Ok(None) };
    let is_http = match variable("PROTOCOL") {
        Some(name) => name.to_ascii_lowercase().starts_with("http/"),
        // registry:3 uses HTTP without this variable.
        None => url
            .parse::<http::Uri>()
            .is_ok_and(|url| url.port_u16() == Some(HTTP_PORT) || url.path().ends_with("/v1/traces")),
    };
    let exporter = if is_http {
        let builder = SpanExporter::builder().with_http().with_protocol(Protocol::HttpBinary);
        builder.with_http_client(collector::Poster::new()?).build()
    } else {
        SpanExporter::builder()
            .with_tonic()
            .with_protocol(Protocol::Grpc)
            .with_channel(collector::channel(url)?)
            .build()
    };
    // Later values replace earlier ones.
    let resource = Resource::builder()
        .with_service_name("flotilla")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", node.to_owned()))
        .with_detector(Box::new(EnvResourceDetector::new()));
    let name = std::env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty());
    let resource = resource.with_attributes(name.map(|name| KeyValue::new("service.name", name))).build();
    let exporter = Reporting(exporter.context("cannot export spans by OTLP")?, Throttle::default());
    Ok(Some(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource).build()))
}

/// An exporter that logs its failures.
struct Reporting(SpanExporter, Throttle);

impl fmt::Debug for Reporting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reporting")
    }
}

impl trace::SpanExporter for Reporting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.0.export(batch).await;
        result.inspect_err(|error| {
            self.1.warn(|| format!("spans are lost, because the collector does not take them: {error}"))
        })
    }

    fn shutdown_with_timeout(&self, limit: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(limit)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn variables_without_an_effect_are_named() {
        let variables = [
            ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/json"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "GRPC"),
            ("OTEL_EXPORTER_OTLP_ENDPIONT", "collector"),
            ("OTEL_METRICS_EXPORTER", "none"),
            ("OTEL_PROPAGATORS", "tracecontext,b3"),
            ("OTEL_LOG_LEVEL", ""),
            ("PATH", "/bin"),
        ];
        let found = super::unsupported(variables.into_iter().map(|(name, value)| (name.into(), value.into())));
        assert_eq!(found, ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_ENDPIONT", "OTEL_PROPAGATORS"]);
    }
}
