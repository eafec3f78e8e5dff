//! Logs, spans and metrics of the process. Other modules use `tracing`, and register their metrics with [`metrics::registry`];
//! [`exposition`] writes the metrics page. Of the other modules, this one only uses `config`, for the section `log`.

mod append;
mod collector;
mod export;
pub mod exposition;
mod fields;
pub mod metrics;
mod repeats;
pub mod spans;
mod tally;
mod throttle;
mod writer;

pub use append::AppendFile;
pub use tally::{Counts, Tally};
pub use throttle::Throttle;
pub use writer::LogWriter;

use crate::config::{Formatter, Level, Log};
use anyhow::Context as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::SdkTracerProvider;
use std::time::Duration;
use tracing_subscriber::{
    Layer as _,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

/// Log levels of libraries whose `info` lines are only useful to their authors. Failed heartbeats would warn ten times a second.
const QUIET: &str = "openraft=warn,raft_log=warn,h2=warn,hyper=warn,hyper_util=warn,tonic=warn,tower=warn,rustls=warn,\
                     aws_config=warn,aws_smithy_runtime=warn,aws_runtime=warn,aws_sdk_s3=warn,opentelemetry=warn,\
                     opentelemetry_sdk=warn,opentelemetry-otlp=warn,object_store=warn,\
                     chunked_wal=warn,openraft::core::heartbeat=error";
/// Target of the lines about who may do what, which are logged at every level.
pub const PERMISSIONS_TARGET: &str = "permissions";
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Flushes logs and spans when dropped; keep it until the process ends. Drop it outside of asynchronous code: it blocks
/// for at most a few seconds.
pub struct Telemetry {
    writer: LogWriter,
    traces: Option<SdkTracerProvider>,
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        if let Some(traces) = &self.traces {
            // An unreachable collector must not keep the process running. Nothing can report the error any more.
            let _ = traces.shutdown_with_timeout(FLUSH_MAX);
        }
        self.writer.flush(FLUSH_MAX);
    }
}

/// Installs the process's subscriber. Log lines go to stderr, as with registry:2. Spans are exported by OTLP if the usual
/// `OTEL_*` variables name a collector. Call this inside the runtime that lives
/// as long as the process.
///
/// # Errors
/// If a subscriber is already installed, or the exporter's variables are invalid.
pub fn init(log: &Log, node: &str) -> anyhow::Result<Telemetry> {
    let writer = LogWriter::start(std::io::stderr()).context("cannot start the log thread")?;
    let quiet = if matches!(log.level, Level::Error | Level::Trace) { String::new() } else { format!(",{QUIET}") };
    let logged: Targets =
        format!("{}{quiet},{PERMISSIONS_TARGET}=info", log.level.name()).parse().context("log.level")?;
    let logged = logged.with_target(spans::TARGET, LevelFilter::OFF);
    let lines = tracing_subscriber::fmt::layer().with_writer(fields::Labelled::new(writer.clone(), log));
    let lines = match log.formatter {
        Formatter::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
        Formatter::Text => lines.with_ansi(false).boxed(),
    };
    let traces = export::provider(node)?;
    let (filter, output) = match &traces {
        None => (logged, lines),
        Some(traces) => {
            let exported = tracing_opentelemetry::layer().with_tracer(traces.tracer("flotilla"));
            let exported =
                exported.with_location(false).with_threads(false).with_target(false).with_tracked_inactivity(false);
            let exported = exported.with_filter(Targets::new().with_target(spans::TARGET, LevelFilter::INFO));
            let both = logged.clone().with_target(spans::TARGET, LevelFilter::INFO);
            (both, lines.with_filter(logged).and_then(exported).boxed())
        }
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(matches!(log.level, Level::Warn | Level::Info).then(repeats::Repeats::default))
        .with(output)
        .try_init()
        .context("telemetry is already installed")?;
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    for name in export::unsupported(variables) {
        tracing::warn!("{name} has no effect: this variable or its value is not supported; see docs/monitoring.md");
    }
    Ok(Telemetry { writer, traces })
}
