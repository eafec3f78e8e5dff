//! The composition root: the only module that knows all others. `open` opens files, stores and ports, `build` creates the
//! subsystems, `start` waits until the node may serve, and `workers` starts the background work.
//!
//! Start: open files, blob store and ports → compare the disk with the other nodes and the archive → start Raft → pass a barrier
//! through the leader → reach the minimum feature level → compare the store's marker with the metadata → prove that the store is the leader's → wait until the state
//! has the garbage collection (GC) delays → adopt the data of registry:2, if there is any → wait until the others reach this node
//! and it has its seat → listen on the public port → ready. If an outage holds up these steps, the port opens earlier, for pulls.
//!
//! Stop: unready → give the seat to a learner → no new requests → hand over leadership → wait for running requests → archive the last changes → write a
//! checkpoint → end.

mod access;
mod adoption;
mod build;
pub(crate) mod listen;
mod metrics;
mod open;
mod ports;
mod problem;
mod readiness;
mod reload;
mod remotes;
mod start;
mod stateless;
mod stop;
#[cfg(test)]
mod tests;
mod trial;
mod web;
mod workers;

use crate::{
    admin::{self, storage::StorageSurvey},
    auth::Access,
    backup::{self, Archiver},
    degraded::Outage,
    fencing::Fencing,
    gc::{self, settings::Delays},
    health::Health,
    http,
    proxy::CurrentNames,
    registry::Registry,
    second_store::SecondaryStore,
    storage::roles::Stores,
    webhooks::{
        RegistryUrl,
        namespace::{Dispatcher, Notifier},
        settings::EventSettings,
    },
};
use flotilla_base::{
    audit::Audit,
    config::{Config, Reloadable},
    lifecycle::{Lifecycle, Readiness},
    limits::Admission,
    telemetry,
    workers::{Supervisor, settings::Replicated},
};
use flotilla_blobstore::BlobStore;
use flotilla_raft::RaftStore;
use open::Opened;
use parking_lot::{Mutex, RwLock};
use prometheus_client::{metrics::gauge::Gauge, registry::Registry as MetricsRegistry};
use remotes::{Opener, Remotes};
use sd_notify::NotifyState;
use std::{convert::Infallible, pin::pin, sync::Arc};
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
};
use tracing::{info, warn};

/// Runs a node until it is asked to stop, or fails. It reloads upstreams, replication rules and endpoints when `file` changes.
pub(crate) async fn run(config: Config, file: Option<Reloadable>, lifecycle: Lifecycle) -> anyhow::Result<()> {
    match config.stateless.clone() {
        Some(section) => Box::pin(stateless::run(&config, &section, lifecycle)).await,
        None => Box::pin(run_node(config, file, lifecycle)).await,
    }
}

async fn run_node(config: Config, file: Option<Reloadable>, lifecycle: Lifecycle) -> anyhow::Result<()> {
    let mut metrics = telemetry::metrics::registry();
    let (mut opened, access) = Opened::open(&config, &lifecycle, &mut metrics).await?;
    let node = Node::build(config, file, lifecycle, &opened, access, &mut metrics).await?;

    let gc_metrics = gc::Metrics::register(&mut metrics);
    let backup_metrics = backup::Metrics::register(&mut metrics);
    node.register_collectors(&mut metrics);
    let mut running = node.start_services(&mut opened, metrics)?;

    let result = tokio::select! {
        failed = node.serve(opened, &mut running, gc_metrics, backup_metrics) => failed.map(drop),
        failure = node.raft.failed() => Err(failure.into()),
        () = node.lifecycle.leaving().cancelled() => Ok(()),
    };

    match running.accepting {
        Some(accepting) if result.is_ok() => tokio::select! {
            () = node.stop(accepting, running.archiver.as_deref()) => {}
            // Pulls go on while the load balancer notices the stop.
            never = node.keep_deciding() => match never {},
        },
        Some(_) => node.lifecycle.stop(),
        None => node.end().await,
    }
    node.close_logs().await;
    result
}

/// The parts that a node has started so far.
struct Running {
    /// These tasks run until this value is dropped.
    services: JoinSet<()>,
    admin: Arc<admin::Admin>,
    /// Accepts clients at the public address.
    accepting: Option<JoinHandle<()>>,
    archiver: Option<Arc<Archiver>>,
}

/// Fences this node while another cluster owns the blob store.
async fn watch_fence(fencing: Fencing, raft: Arc<RaftStore>, lifecycle: Lifecycle, fenced: Gauge) {
    let fence = |reason: Option<String>| {
        fenced.set(i64::from(reason.is_some()));
        raft.set_fence(reason);
    };
    fencing.watch(&raft, &lifecycle, fence).await;
}

/// Tells the probes, the log and systemd if the readiness has changed.
fn publish_readiness(sender: &watch::Sender<Readiness>, readiness: Readiness) {
    sender.send_if_modified(|now| {
        let changed = *now != readiness;
        if changed {
            info!("readiness: {readiness:?}");
            notify(&readiness);
            *now = readiness;
        }
        changed
    });
}

/// Tells systemd how this node is, if its unit has `Type=notify`.
fn notify(readiness: &Readiness) {
    let status = match readiness {
        Readiness::Starting(why) => format!("starting: {why}"),
        Readiness::Ready => "ready".to_owned(),
        Readiness::Degraded => "degraded: pulls only".to_owned(),
        Readiness::Unready(why) => format!("unready: {why}"),
    };
    let status = flotilla_client::text::visible(&status);
    let ready = readiness.is_ready().then_some(NotifyState::Ready);
    let states: Vec<_> = ready.into_iter().chain([NotifyState::Status(&status)]).collect();
    if let Err(error) = sd_notify::notify(false, &states) {
        warn!("cannot tell systemd the state of this node: {error}");
    }
}

/// `cluster.newstore`
fn is_new_store(config: &Config) -> bool {
    config.cluster.as_ref().is_some_and(|cluster| cluster.new_store)
}

/// State that the start, the readiness checks and the stop of a node share.
struct Node {
    admission: Arc<Admission>,
    /// As it was at the start. `remotes` has the sections that are reloaded.
    config: Config,
    lifecycle: Lifecycle,
    readiness: watch::Sender<Readiness>,
    raft: Arc<RaftStore>,
    fencing: Fencing,
    outage: Arc<Outage>,
    /// Set while the blob store refuses the trial write.
    store_refusal: Arc<Mutex<Option<String>>>,
    stores: Stores,
    /// The first of them.
    blobs: Arc<dyn BlobStore>,
    secondary: Arc<SecondaryStore>,
    registry: Registry,
    storage_survey: Arc<StorageSurvey>,
    /// The last reports of the stateless nodes.
    fleet: Arc<crate::stateless::FleetReports>,
    access: Arc<Access>,
    file: Option<Reloadable>,
    opener: Arc<Opener>,
    remotes: Arc<RwLock<Arc<Remotes>>>,
    upstreams: Arc<CurrentNames>,
    health: Health,
    supervisor: Supervisor,
    http_metrics: http::Metrics,
    access_log: http::AccessLog,
    audit: Option<Audit>,
}

impl Node {
    fn webhook_notifier(&self) -> anyhow::Result<Arc<Notifier>> {
        Notifier::new(self.access.clone(), RegistryUrl::new(&self.config)).map(Arc::new)
    }

    /// Starts what must run before the node is ready: the ports for operators, and the tasks that watch Raft and the store.
    fn start_services(&self, opened: &mut Opened, mut metrics: MetricsRegistry) -> anyhow::Result<Running> {
        let fenced = Gauge::<i64>::default();
        metrics.register(
            "flotilla_store_fenced",
            "1 while this node is fenced: another cluster owns the blob store, so the node rejects all writes",
            fenced.clone(),
        );
        let count_problems = problem::count(self.reporter(), &mut metrics);

        let (mut services, admin) = self.serve_operators(opened.ops.take(), Arc::new(metrics))?;
        self.register_problems(opened);
        services.spawn(count_problems);
        services.spawn(self.outage.clone().run());
        services.spawn(readiness::keep_reading(self.raft.clone()));
        services.spawn(watch_fence(self.fencing.clone(), self.raft.clone(), self.lifecycle.clone(), fenced));

        Ok(Running { services, admin, accepting: None, archiver: None })
    }

    /// True until the public port is open.
    fn is_starting(&self) -> bool {
        matches!(*self.readiness.borrow(), Readiness::Starting(_))
    }

    fn say(&self, readiness: Readiness) {
        // The remaining steps of the start do not take a node out of service.
        if matches!(readiness, Readiness::Starting(_)) && !self.is_starting() {
            return;
        }
        publish_readiness(&self.readiness, readiness);
    }

    /// Runs the start, and then updates the readiness. Returns only if the start fails.
    async fn serve(
        &self,
        opened: Opened,
        running: &mut Running,
        gc_metrics: gc::Metrics,
        backup_metrics: backup::Metrics,
    ) -> anyhow::Result<Infallible> {
        let mut settings_of_gc = Replicated::new(self.raft.clone(), Delays::of(&self.config.gc));
        let mut settings_of_events = Replicated::new(self.raft.clone(), EventSettings::of(&self.config));
        {
            let mut establish = pin!(self.establish(&mut settings_of_gc, &mut settings_of_events));
            let (cluster_id, is_early) = tokio::select! {
                cluster_id = &mut establish => (cluster_id?, false),
                cluster_id = self.can_serve_pulls() => (cluster_id, true),
            };
            self.add_stored_remotes(&running.admin).await;
            running.accepting = Some(self.accept(opened, cluster_id, running.admin.clone())?);
            if is_early {
                self.say(Readiness::Degraded);
                tokio::select! {
                    established = establish => established?,
                    // The node would go on with empty metadata, which has no policy.
                    damage = self.found_damage() => anyhow::bail!("{damage}: the next start joins as a new node"),
                    never = self.watch_readiness(false) => match never {},
                };
            }
        }
        running.archiver = backup::open(&self.config, &self.raft, self.stores.clone(), backup_metrics)?;
        self.start_cache_cleanup().await?;
        self.say(Readiness::Ready);
        self.start_workers(settings_of_gc, gc_metrics);
        self.supervisor.run(
            Dispatcher::new(self.raft.clone(), self.access.clone(), self.webhook_notifier()?),
            Dispatcher::INTERVAL,
        );
        self.run_remotes();
        if let Some(archiver) = &running.archiver {
            backup::run(archiver, &mut running.services, &self.supervisor);
        }
        running.services.spawn(self.secondary.clone().run(running.archiver.clone()));
        tokio::select! {
            never = self.watch_readiness(true) => Ok(never),
            failed = self.try_each_new_store() => failed,
            failed = self.keep_reloading(&running.admin) => failed,
        }
    }
}
