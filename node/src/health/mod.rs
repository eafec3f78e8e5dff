//! Health checks configured by the operator: files, HTTP and TCP services, the blob store.
//!
//! While a file, HTTP or TCP check fails, the node refuses requests, as in registry:2. A failed check of the blob store is only
//! reported: manifests and tags do not need the store, and `degraded` decides if other nodes would serve better. This module only
//! keeps the results; `http` refuses the requests. Read `watch` next.

mod http;
mod metrics;
mod probe;
#[cfg(test)]
mod tests;
mod watch;

use crate::storage::monitor::Monitors;
use flotilla_base::{
    config::{self, Pace},
    lifecycle::Lifecycle,
};
use metrics::Metrics;
use parking_lot::{Mutex, MutexGuard};
use probe::Probe;
use prometheus_client::registry::Registry;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tracing::{info, warn};
use watch::Watch;

/// Kind of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    File,
    Http,
    Tcp,
    Storage,
}

impl Kind {
    const ALL: [Self; 4] = [Self::File, Self::Http, Self::Tcp, Self::Storage];

    /// True if requests are refused while such a check fails.
    fn takes_out(self) -> bool {
        self != Self::Storage
    }
}

#[derive(Clone, Debug)]
struct Failure {
    kind: Kind,
    message: String,
}

/// Checks that are ready to run.
pub(crate) struct Checks(Vec<(String, Probe, Pace)>);

impl Checks {
    /// The checks of a configuration. `driver` is the name of its storage driver.
    ///
    /// # Errors
    /// If the settings of an HTTP check are invalid.
    pub(crate) fn new(config: &config::Health, driver: &str, monitors: &Monitors) -> anyhow::Result<Self> {
        // With half the interval, no report counts twice towards the threshold.
        let storage =
            |pace: Pace| (format!("storagedriver_{driver}"), Probe::Storage(monitors.clone(), pace.interval / 2), pace);
        let mut checks: Vec<_> = config.storage.map(storage).into_iter().collect();
        for check in &config.checks {
            checks.push((check.name.clone(), Probe::new(check)?, check.pace));
        }
        Ok(Self(checks))
    }
}

/// Results of the checks. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Health(Arc<Inner>);

#[derive(Default)]
struct Inner {
    failures: Mutex<BTreeMap<String, Failure>>,
    /// Number of failing checks that make the node refuse requests. Read for every request.
    out: AtomicUsize,
    metrics: Metrics,
}

impl Health {
    /// Starts without failed checks.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self(Arc::new(Inner { metrics: Metrics::register(registry), ..Inner::default() }))
    }

    /// Runs each check in a task of its own, until the node begins to shut down.
    pub(crate) fn run(&self, checks: Checks, lifecycle: &Lifecycle) {
        for (name, probe, pace) in checks.0 {
            let watch = Watch { name, probe, pace, health: self.clone() };
            let stop = lifecycle.draining().clone();
            lifecycle.spawn(async move { stop.run_until_cancelled(watch.run()).await });
        }
    }

    /// True if the node must refuse requests because a check fails.
    pub(crate) fn is_out(&self) -> bool {
        self.0.out.load(Relaxed) > 0
    }

    /// Names and messages of the failing checks. They may contain addresses and paths, so only operators may see them.
    pub(crate) fn failures(&self) -> BTreeMap<String, String> {
        self.lock().iter().map(|(name, failure)| (name.clone(), failure.message.clone())).collect()
    }

    /// Kinds of the failing checks that make the node refuse requests, like `http, tcp`. Anybody may see them.
    pub(crate) fn kinds_out(&self) -> String {
        let failures = self.lock();
        let fails = |kind: &Kind| kind.takes_out() && failures.values().any(|failure| failure.kind == *kind);
        Kind::ALL.into_iter().filter(fails).map(Kind::label).collect::<Vec<_>>().join(", ")
    }

    /// Makes a file check fail or pass.
    #[cfg(test)]
    pub(crate) fn set_out(&self, out: bool) {
        self.set("maintenance", Kind::File, out.then(|| "the file exists".to_owned()));
    }

    /// Records that a check passes, or that it has failed often enough to count.
    fn set(&self, name: &str, kind: Kind, failure: Option<String>) {
        let mut failures = self.lock();
        let before = match &failure {
            Some(message) => failures.insert(name.to_owned(), Failure { kind, message: message.clone() }),
            None => failures.remove(name),
        };
        let out = failures.values().filter(|failure| failure.kind.takes_out()).count();
        self.0.out.store(out, Relaxed);
        for kind in Kind::ALL {
            self.0.metrics.failing(kind, failures.values().filter(|failure| failure.kind == kind).count());
        }
        match (before, failure) {
            (None, Some(message)) => warn!("health check {name} fails: {message}"),
            (Some(_), None) => info!("health check {name} passes again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Failure>> {
        self.0.failures.lock()
    }
}
