//! The composition root: the only module that knows all others.
//!
//! Start: open files, blob store and ports → compare the disk with the other nodes and the archive → start Raft → pass a barrier
//! through the leader → compare the store's marker with the metadata → prove that the store is the leader's → wait until the state
//! has the garbage collection (GC) delays → adopt the data of registry:2, if there is any → wait until the others reach this node
//! and it has its seat → listen on the public port → ready. If an outage holds up these steps, the port opens earlier, for pulls.
//!
//! Stop: unready → give the seat to a learner → no new requests → hand over leadership → wait for running requests → archive the last changes → write a
//! checkpoint → end.

mod access;
mod adoption;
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

use crate::{
    admission::{self, Admission},
    audit::Audit,
    auth::Access,
    blobcache::{self, Hot},
    blobstore::BlobStore,
    config::{Config, Gc, Limits, Reloadable},
    events::{namespace::Dispatcher, settings::EventSettings},
    gc::{self, Share, ShareOf, settings::Delays},
    health::Health,
    http,
    lifecycle::{Lifecycle, Readiness},
    operator,
    proxy::CurrentNames,
    raft::{self, RaftStore, offline::Aside},
    registry::{Registry, Settings},
    replication,
    stores::{
        archive::{self, Archiver},
        outage::Outage,
        ownership::{Ownership, establish},
        roles::Stores,
        secondary::{FindLosses, RepairObjects, SecondaryStore},
    },
    telemetry,
    workers::{
        Supervisor,
        audit_marks::{self, AuditMarks},
        blocks::{self, Blocks},
        merge::BlobMerger,
        retention::Retention,
        settings::{self, Replicated},
        upload_reaper::UploadReaper,
    },
};
use anyhow::Context;
use futures_util::future::LocalBoxFuture;
use open::Opened;
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::gauge::Gauge;
use remotes::{Opener, Remotes};
use sd_notify::NotifyState;
use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
};
use tracing::{info, warn};

/// Time between two passes of the worker that ends expired sessions.
const REAP_INTERVAL: Duration = Duration::from_secs(5);

/// Runs a node until it is asked to stop, or fails.
///
/// Boxed, so that the node is compiled with this library and not again with each program that awaits it.
pub fn run(config: Config, lifecycle: Lifecycle) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    run_with(config, None, lifecycle)
}

/// Like [`run`]. The node reloads upstreams, replication rules and endpoints when `file` changes.
pub fn run_with(
    config: Config,
    file: Option<Reloadable>,
    lifecycle: Lifecycle,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    match config.stateless.clone() {
        Some(section) => Box::pin(async move { stateless::run(&config, &section, lifecycle).await }),
        None => Box::pin(run_node(config, file, lifecycle)),
    }
}

async fn run_node(config: Config, file: Option<Reloadable>, lifecycle: Lifecycle) -> anyhow::Result<()> {
    let mut metrics = telemetry::metrics::registry();
    let (mut opened, access) = Opened::open(&config, &lifecycle, &mut metrics).await?;
    let aside = Aside::carry_out(&config.data_dir)?;
    if let Some((_, folder)) = &aside {
        warn!("moved the metadata of this node to {}", folder.display());
    }
    let ownership = Ownership::of(&config, opened.monitors.clone(), aside.map(|(cause, _)| cause));
    let store_owner = match config.cluster {
        Some(_) => establish::named_cluster(&*opened.blobs).await,
        None => None,
    };
    // Otherwise a node with an empty data directory begins an empty registry.
    let restores = config.backup.is_some() && !is_new_store(&config);
    let origin = restores.then(|| -> Arc<dyn raft::offline::Origin> { Arc::new(ownership.clone()) });
    let (options, sources) =
        (raft::Options::of(&config), raft::Sources { origin, witness: Some(Arc::new(ownership.clone())), store_owner });
    let raft = RaftStore::start_with(&config, &lifecycle, &mut metrics, options, sources).await.context("cluster")?;
    let leads = {
        let raft = raft.clone();
        Arc::new(move || raft.is_leader())
    };
    let outage = Outage::new(&config, raft.clone(), opened.blob_metrics.clone(), opened.monitors.clone());
    let hot_metrics = blobcache::Metrics::register(&mut metrics);
    let has_bucket =
        config.storage.driver.is_bucket() || config.second_store.as_ref().is_some_and(|it| it.driver.is_bucket());
    let hot = has_bucket.then(|| Hot::open(config.blob_cache, &config.data_dir, hot_metrics, &lifecycle));
    let upstreams = Arc::<CurrentNames>::default();
    let registry = Registry::new(
        outage.content(),
        opened.stores.serving(),
        lifecycle.clone(),
        Settings { hot: hot.transpose().context("blobcache")?, ..Settings::of(&config, Some(upstreams.clone())) },
    );
    let supervisor = Supervisor::new(lifecycle.clone(), leads, &mut metrics).reporting_to(raft.problems().clone());
    let opener = Opener {
        raft: raft.clone(),
        registry: registry.clone(),
        lifecycle: lifecycle.clone(),
        supervisor: supervisor.group(),
    };
    let remotes = Arc::new(opener.open(config.clone(), None)?);
    let Limits { memory, spill, requests, .. } = config.limits;
    let admission = Admission::new(memory.map(|memory| memory.0), spill.0, requests);
    raft.serve_load(admission.clone());
    metrics.register_collector(Box::new(admission::Metrics(admission.clone())));
    let secondary = SecondaryStore::new(&config, raft.clone(), opened.monitors.clone(), outage.clone(), &mut metrics);
    let node = Node {
        secondary,
        stores: opened.stores.clone(),
        admission,
        health: Health::new(&mut metrics),
        http_metrics: http::Metrics::new(&mut metrics),
        supervisor,
        access: Arc::new(access.with_state(outage.metadata())),
        blobs: opened.blobs.clone(),
        audit: opened.audit.clone(),
        access_log: opened.access_log.clone(),
        config,
        lifecycle,
        readiness: watch::Sender::new(Readiness::Starting("waiting for the cluster".into())),
        raft,
        ownership,
        outage,
        store_refusal: Arc::default(),
        registry,
        file,
        upstreams,
        opener: Arc::new(opener),
        remotes: Arc::new(RwLock::new(remotes)),
    };
    let (gc_metrics, backup_metrics) = (gc::Metrics::register(&mut metrics), archive::Metrics::register(&mut metrics));
    metrics.register_collector(Box::new(operator::StateMetrics::new(node.raft.clone())));
    let readiness = metrics::ReadinessMetrics { readiness: node.readiness.subscribe(), health: node.health.clone() };
    metrics.register_collector(Box::new(readiness));
    metrics.register_collector(Box::new(metrics::Metrics::of(&node)));
    metrics.register_collector(Box::new(replication::Metrics(node.raft.clone())));
    metrics.register_collector(Box::new(operator::ScannerMetrics(node.registry.clone())));
    let fenced = Gauge::<i64>::default();
    metrics.register("flotilla_store_fenced", "1 while another cluster owns the blob store", fenced.clone());
    let count_problems = problem::count(node.reporter(), &mut metrics);
    // These services run until this function returns.
    let (mut services, operators) = node.serve_operators(opened.ops.take(), Arc::new(metrics))?;
    node.register_problems(&opened);
    services.spawn(count_problems);
    services.spawn(node.outage.clone().run());
    services.spawn(readiness::keep_reading(node.raft.clone()));
    let (ownership, raft, lifecycle) = (node.ownership.clone(), node.raft.clone(), node.lifecycle.clone());
    services.spawn(async move {
        let fence = |reason: Option<String>| {
            fenced.set(i64::from(reason.is_some()));
            raft.set_fence(reason);
        };
        ownership.watch(&raft, &lifecycle, fence).await;
    });

    let mut running = Running { services, operators, accepting: None, archiver: None };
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
    services: JoinSet<()>,
    operators: Arc<operator::Operators>,
    /// Accepts clients at the public address.
    accepting: Option<JoinHandle<()>>,
    archiver: Option<Arc<Archiver>>,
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

/// This node's share of the objects to delete, by its position among the members.
fn share_of(raft: Arc<RaftStore>) -> ShareOf {
    Arc::new(move || {
        let status = raft.status();
        Share::among(status.node_id?, status.nodes.iter().map(|node| node.id), raft.is_leader())
    })
}

/// State that the start, the readiness checks and the stop of a node share.
struct Node {
    admission: Arc<Admission>,
    /// As it was at the start. `remotes` has the sections that are reloaded.
    config: Config,
    lifecycle: Lifecycle,
    readiness: watch::Sender<Readiness>,
    raft: Arc<RaftStore>,
    ownership: Ownership,
    outage: Arc<Outage>,
    /// Set while the blob store refuses the trial write.
    store_refusal: Arc<Mutex<Option<String>>>,
    stores: Stores,
    /// The first of them.
    blobs: Arc<dyn BlobStore>,
    secondary: Arc<SecondaryStore>,
    registry: Registry,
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
    fn start_workers(&self, settings_of_gc: Replicated<Delays>, gc_metrics: gc::Metrics) {
        self.supervisor.run(settings_of_gc, settings::INTERVAL);
        self.supervisor.run(raft::Shrink::new(self.raft.clone()), raft::Shrink::INTERVAL);
        self.supervisor.run(UploadReaper::new(self.raft.clone()), REAP_INTERVAL);
        self.supervisor.run(operator::Rehearsal::new(self.registry.clone()), operator::Rehearsal::INTERVAL);
        self.supervisor.run(Retention::new(self.registry.clone()), Retention::INTERVAL);
        let merge_rate = self.config.merging.rate.0;
        if merge_rate > 0 {
            self.supervisor.run(BlobMerger::new(self.registry.clone(), merge_rate), BlobMerger::INTERVAL);
        }
        let review = replication::PairingReview { registry: self.registry.clone(), access: self.access.clone() };
        self.supervisor.run(review, replication::PairingReview::INTERVAL);
        let remotes = self.remotes.clone();
        let is_wanted =
            move || remotes.read().config.notifications.endpoints.iter().any(|endpoint| endpoint.wants("blocked", ""));
        self.supervisor.run(
            Blocks { registry: self.registry.clone(), cursor: String::new(), is_wanted: Box::new(is_wanted) },
            blocks::INTERVAL,
        );
        if let Some(marks) = self.audit_marks() {
            self.supervisor.run(marks, audit_marks::INTERVAL);
        }
        self.supervisor.run(FindLosses::new(self.secondary.clone()), FindLosses::INTERVAL);
        if self.config.second_store.is_some() {
            self.supervisor.run(RepairObjects(self.secondary.clone()), RepairObjects::INTERVAL);
        }
        let Gc { rate, rehash, recount, scrub, .. } = self.config.gc;
        let (blobs, share) = (self.blobs.clone(), share_of(self.raft.clone()));
        gc::run(
            &self.supervisor,
            &gc::Setup {
                metadata: self.outage.content(),
                blobs,
                rate,
                rehash,
                recount,
                scrub,
                share,
                metrics: gc_metrics,
            },
        );
    }

    /// Worker for the audit log of this node, if there is one.
    fn audit_marks(&self) -> Option<AuditMarks> {
        Some(AuditMarks::new(self.raft.clone(), self.audit.clone()?, self.raft.status().name))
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
        backup_metrics: archive::Metrics,
    ) -> anyhow::Result<Infallible> {
        let mut settings_of_gc = Replicated::new(self.raft.clone(), Delays::of(&self.config.gc));
        let mut settings_of_events = Replicated::new(self.raft.clone(), EventSettings::of(&self.config));
        {
            let mut establish = pin!(self.establish(&mut settings_of_gc, &mut settings_of_events));
            let (cluster_id, is_early) = tokio::select! {
                cluster_id = &mut establish => (cluster_id?, false),
                cluster_id = self.can_serve_pulls() => (cluster_id, true),
            };
            running.accepting = Some(self.accept(opened, cluster_id, running.operators.clone())?);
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
        running.archiver = archive::open_in(&self.config, &self.raft, self.stores.clone(), backup_metrics)?;
        self.say(Readiness::Ready);
        self.start_workers(settings_of_gc, gc_metrics);
        self.supervisor.run(Dispatcher::new(self.raft.clone())?, Dispatcher::INTERVAL);
        self.run_remotes(settings_of_events);
        if let Some(archiver) = &running.archiver {
            archive::run(archiver, &mut running.services, &self.supervisor);
        }
        running.services.spawn(self.secondary.clone().run(running.archiver.clone()));
        tokio::select! {
            never = self.watch_readiness(true) => Ok(never),
            failed = self.try_each_new_store() => failed,
            failed = self.keep_reloading(&running.operators) => failed,
        }
    }
}
