//! TLS settings that are built from files, and built again when the files change. Warns before a certificate expires.

use super::{
    Build, Contents, INTERVAL, Look, PEM_BYTES_MAX, Refusal, Watched,
    expiry::{Expiry, Nearness},
};
use flotilla_metadata::clock;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use std::{path::PathBuf, sync::Arc};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// Files of a listener, and the function that builds its settings from them.
pub struct Source<T> {
    /// File with the certificate that the listener presents.
    pub certificate: PathBuf,
    /// All files, including this one.
    pub paths: Vec<PathBuf>,
    /// Builds the settings and checks that the files match. Blocks.
    pub build: Box<Build<Settings<T>>>,
}

/// TLS settings of a listener.
pub struct Settings<T> {
    /// The settings in the form that handshakes need.
    pub value: T,
    /// Earliest expiry of a certificate in the chain, in Unix seconds.
    pub not_after: Option<u64>,
    /// Flaws of the files with which others may refuse the certificate.
    pub flaws: Vec<String>,
}

/// Reads and checks the files. Returns flaws with which a node starts, but which clients or other nodes may not accept. Blocks.
///
/// # Errors
/// If a file cannot be read or used, or if certificate and key do not match.
pub fn check<T>(source: &Source<T>) -> anyhow::Result<Vec<String>> {
    let Settings { not_after, mut flaws, .. } = (source.build)(&Contents::read(&source.paths, PEM_BYTES_MAX))?;
    let nearness = Expiry::of(not_after).warning(clock::wall_ms() / 1000);
    flaws.extend(nearness.map(|nearness| format!("{}: {nearness}", source.certificate.display())));
    Ok(flaws)
}

/// Detects changed files and publishes new settings. They replace the old ones as a whole, including resumable sessions: a client
/// that was admitted by a removed CA must authenticate again.
pub struct Reloader<T> {
    certificate: PathBuf,
    files: Watched<Settings<T>>,
    metrics: Metrics,
    current: watch::Sender<Arc<Settings<T>>>,
    expiry: Expiry,
}

impl<T: Send + Sync + 'static> Reloader<T> {
    /// Reads the files for the first time. Blocks.
    ///
    /// # Errors
    /// As for [`check`].
    pub fn new(source: Source<T>, metrics: Metrics) -> anyhow::Result<Self> {
        let Source { certificate, paths, build } = source;
        let files = Watched::open(paths, PEM_BYTES_MAX, move |contents| {
            let settings = build(contents)?;
            settings.flaws.iter().for_each(|flaw| warn!("{flaw}"));
            Ok(settings)
        })?;
        let current = watch::Sender::new(files.value.clone());
        let mut reloader = Self { certificate, files, metrics, current, expiry: Expiry::default() };
        reloader.publish();
        Ok(reloader)
    }

    /// Current settings, and all later ones.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Settings<T>>> {
        self.current.subscribe()
    }

    /// The reason for a refusal of changed files.
    pub fn refusal(&self) -> Refusal {
        self.files.refusal.clone()
    }

    /// Checks the files periodically until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        let looks = async {
            loop {
                self.warn();
                sleep(INTERVAL).await;
                let found = self.look().await;
                let certificate = self.certificate.display();
                match found {
                    Look::Same | Look::Unsettled => {}
                    Look::Replaced => info!(%certificate, "serving the changed certificate from now on"),
                    Look::Refused(error) => error!(
                        %certificate,
                        "failed to reload the TLS files; keeping the current certificate: {error:#}"
                    ),
                }
            }
        };
        stop.run_until_cancelled(looks).await;
    }

    /// Checks the files once.
    pub async fn look(&mut self) -> Look {
        let found = self.files.look().await;
        match found {
            Look::Same | Look::Unsettled => {}
            Look::Replaced => {
                self.publish();
                self.metrics.reloaded("replaced");
            }
            Look::Refused(_) => self.metrics.reloaded("refused"),
        }
        found
    }

    fn publish(&mut self) {
        let not_after = self.files.value.not_after;
        self.current.send_replace(self.files.value.clone());
        self.expiry = Expiry::of(not_after);
        self.metrics.serves(not_after);
    }

    fn warn(&mut self) {
        let certificate = self.certificate.display();
        match self.expiry.warning(clock::wall_ms() / 1000) {
            None => {}
            Some(nearness @ Nearness::Days(_)) => warn!(%certificate, "{nearness}"),
            Some(Nearness::Past) => error!(%certificate, "{}", Nearness::Past),
        }
    }
}

/// Metrics of the TLS files of one listener. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    reloads: Family<[(&'static str, &'static str); 1], Counter>,
    expiry: Gauge,
    lifetime: Gauge,
}

impl Metrics {
    /// Registers the metrics with names that begin with `prefix`.
    pub fn new(registry: &mut Registry, prefix: &str) -> Self {
        let metrics = Self::default();
        for result in ["replaced", "refused"] {
            drop(metrics.reloads.get_or_create(&[("result", result)]));
        }
        let tls = registry.sub_registry_with_prefix(prefix);
        let help = "Reloads of changed TLS files; `refused` means that the new files were invalid. Exported only if \
                    TLS is enabled on this port. Labels: `result` (`replaced`, `refused`)";
        tls.register("reloads", help, metrics.reloads.clone());
        let help = "Earliest expiry time of any certificate in the chain, in Unix seconds. Exported only if TLS is \
                    enabled on this port";
        tls.register("certificate_expiry_timestamp_seconds", help, metrics.expiry.clone());
        metrics
    }

    /// Registers the metric for certificates that the cluster orders. Alerts need it for those that last only days.
    pub fn register_lifetime(&self, registry: &mut Registry) {
        let help = "Total validity period of the Let's Encrypt certificate, or 0 if there is none. Exported only if \
                    TLS is enabled";
        registry.register("flotilla_http_tls_certificate_lifetime_seconds", help, self.lifetime.clone());
    }

    pub fn set_lifetime(&self, seconds: u64) {
        self.lifetime.set(i64::try_from(seconds).unwrap_or_default());
    }

    fn reloaded(&self, result: &'static str) {
        self.reloads.get_or_create(&[("result", result)]).inc();
    }

    /// Sets the expiry of the certificate, in Unix seconds.
    pub fn serves(&self, not_after: Option<u64>) {
        self.expiry.set(not_after.and_then(|seconds| i64::try_from(seconds).ok()).unwrap_or_default());
    }
}
