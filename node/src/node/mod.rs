//! The composition root: the only module that knows all others.
//!
//! Start: open files, blob store and ports → compare the disk with the other nodes and the archive → start Raft → pass a barrier
//! through the leader → compare the store's marker with the
//! metadata → wait until the state has the garbage collection (GC) delays → wait until the others reach this node
//! and it has its seat → listen on the public port → ready.
//!
//! Stop: unready → give the seat to a learner → no new requests → hand over leadership → wait for running requests → archive the last changes → write a
//! checkpoint → end.

mod access;
mod cache;
pub(crate) mod listen;
mod open;
mod problem;
mod readiness;
mod start;
#[cfg(test)]
mod tests;
mod web;
mod webhooks;

use crate::{
    audit::Audit,
    backup::{self, Archiver},
    blobstore::BlobStore,
    config::{Config, Gc},
    events::{Pulls, Webhooks, settings::EventSettings},
    health::Health,
    http::{self, connection::server},
    lifecycle::{Lifecycle, Readiness},
    metadata::MetadataStore,
    operator::{self, Operators},
    ownership::{Ownership, establish},
    proxy::Proxy,
    raft::{self, RaftStore, offline::Aside},
    registry::{LayerUrls, Registry, Settings},
    telemetry,
    workers::{
        Supervisor,
        audit_marks::{self, AuditMarks},
        gc::{self, Share, ShareOf},
        gc_settings::GcSettings,
        token_keys::{self, TokenKeys},
        upload_reaper::UploadReaper,
    },
};
use anyhow::Context;
use flotilla_client::admin::SOCKET;
use flotilla_proto::{metadata::HOUR_MS, wire::metadata as wire};
use futures_util::future::LocalBoxFuture;
use open::Opened;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry as Figures};
use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::{
    net::TcpSocket,
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::Instant,
};
use tracing::{debug, info, warn};

/// Time between two passes of the workers that end expired sessions and compare the settings in the state.
const REAP_INTERVAL: Duration = Duration::from_secs(5);
/// Divisor of the drain time: a node of a cluster that stops first reports that it is unready, and keeps serving for this share
/// of the drain time, at most [`LEAD_MAX`]. So load balancers notice before its port closes.
const LEAD_SHARE: u32 = 5;
const LEAD_MAX: Duration = Duration::from_secs(2);

/// Longest wait for the last lines of the access log.
const FLUSH_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the last mark of the audit log. There may be no leader if all nodes stop at once.
const MARK_MAX: Duration = Duration::from_secs(2);

/// Runs a node until it is asked to stop, or fails.
///
/// Boxed, so that the node is compiled with this library and not again with each program that awaits it.
pub fn run(config: Config, lifecycle: Lifecycle) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_node(config, lifecycle))
}

async fn run_node(config: Config, lifecycle: Lifecycle) -> anyhow::Result<()> {
    let mut figures = telemetry::metrics::registry();
    let mut opened = Opened::open(&config, &lifecycle, &mut figures).await?;
    let aside = Aside::carry_out(&config.data_dir)?;
    if let Some((_, folder)) = &aside {
        warn!("moved the metadata of this node to {}", folder.display());
    }
    let ownership = Ownership::new(&config, opened.blobs.clone(), aside.map(|(cause, _)| cause));
    let store_owner = match config.cluster {
        Some(_) => establish::named_cluster(&*opened.blobs).await,
        None => None,
    };
    // Otherwise a node with an empty data directory begins an empty registry.
    let restores = config.backup.is_some() && !is_new_store(&config);
    let origin = restores.then(|| -> Arc<dyn raft::offline::Origin> { Arc::new(ownership.clone()) });
    let (options, sources) =
        (raft::Options::of(&config), raft::Sources { origin, witness: Some(Arc::new(ownership.clone())), store_owner });
    let raft = RaftStore::start_with(&config, &lifecycle, &mut figures, options, sources).await.context("cluster")?;
    let leads = {
        let raft = raft.clone();
        Arc::new(move || raft.is_leader())
    };
    let registry = Registry::new(raft.clone(), opened.blobs.clone(), lifecycle.clone(), settings(&config));
    let proxy = cache::open(&config, &raft, &registry, &lifecycle, &mut figures)?;
    let webhooks = webhooks::open(&config, &raft, &mut figures)?;
    let node = Node {
        health: Health::new(&mut figures),
        http_figures: http::Metrics::new(&mut figures),
        supervisor: Supervisor::new(lifecycle.clone(), leads, &mut figures),
        blobs: opened.blobs.clone(),
        audit: opened.audit.clone(),
        access_log: opened.access_log.clone(),
        config,
        lifecycle,
        readiness: watch::Sender::new(Readiness::Starting("waiting for the cluster".into())),
        raft,
        ownership,
        archiver: Arc::default(),
        registry,
        proxy,
        webhooks,
    };
    let (gc_figures, backup_figures) = (gc::Metrics::register(&mut figures), backup::Metrics::register(&mut figures));
    figures.register_collector(Box::new(operator::Figures::new(node.raft.clone())));
    let fenced = Gauge::<i64>::default();
    figures.register("flotilla_store_fenced", "1 while another cluster owns the blob store", fenced.clone());
    // These services run until this function returns.
    let mut services = node.serve_operators(opened.ops.take(), Arc::new(figures))?;
    node.report_problems(opened.refusals.clone());
    let (ownership, raft, lifecycle) = (node.ownership.clone(), node.raft.clone(), node.lifecycle.clone());
    services.spawn(async move {
        let fence = |reason: Option<String>| {
            fenced.set(i64::from(reason.is_some()));
            raft.set_fence(reason);
        };
        ownership.watch(&raft, &lifecycle, fence).await;
    });

    let mut settings_of_gc = GcSettings::new(node.raft.clone(), delays(&node.config.gc));
    let mut settings_of_events = EventSettings::new(node.raft.clone(), event_settings(&node.config));
    let established = tokio::select! {
        established = node.establish(&mut settings_of_gc, &mut settings_of_events) => established.map(Some),
        failure = node.raft.failed() => Err(failure.into()),
        () = node.lifecycle.leaving().cancelled() => Ok(None),
    };
    let serve = |id| anyhow::Ok((node.archiver(backup_figures)?, node.accept(opened, id)?));
    let (archiver, accepting) = match established.and_then(|id| id.map(serve).transpose()) {
        Ok(Some(serving)) => serving,
        ended => {
            node.end().await;
            return ended.map(drop);
        }
    };
    node.say(Readiness::Ready);
    node.start_workers(settings_of_gc, gc_figures);
    node.supervisor.run(settings_of_events, REAP_INTERVAL);
    if let Some(archiver) = &archiver {
        node.archiver.get_or_init(|| Arc::downgrade(archiver));
        backup::run(archiver, &mut services, &node.supervisor);
    }
    let result = node.serve(accepting, archiver.as_deref()).await;
    node.close_logs().await;
    result
}

/// `cluster.newstore`
fn is_new_store(config: &Config) -> bool {
    config.cluster.as_ref().is_some_and(|cluster| cluster.new_store)
}

/// GC delays as the state stores them.
fn delays(gc: &Gc) -> wire::GcDelays {
    let ms = |delay: Duration| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    wire::GcDelays {
        grace_ms: ms(gc.grace),
        promise_ms: ms(gc.promise),
        delete_ms: ms(gc.delete_delay),
        sweep_ms: ms(gc.sweep_delay),
        hour_ms: HOUR_MS.min(ms(gc.sweep_delay)),
        untagged_ms: gc.delete_untagged.map_or(0, ms),
        breaker_permille: gc.breaker.permille,
        breaker_floor: gc.breaker.floor,
    }
}

/// Event settings and webhook endpoints as the state stores them.
fn event_settings(Config { events, notifications, .. }: &Config) -> wire::ConfigureEvents {
    let keep_ms = u64::try_from(events.keep.as_millis()).unwrap_or(u64::MAX);
    let settings = wire::EventSettings { on: events.enabled, keep_ms, bytes_max: events.size };
    let endpoints = notifications.endpoints.iter().map(|endpoint| endpoint.name.clone()).collect();
    wire::ConfigureEvents { settings: Some(settings), endpoints }
}

/// Settings of the registry's operations.
fn settings(config: &Config) -> Settings {
    let Config { storage, validation, pages, gc, .. } = config;
    let defaults = Settings::default();
    Settings {
        delete: storage.delete,
        actors: config.web.ui || config.web.api,
        redirect: storage.redirect,
        sparse_indexes: validation.sparse_indexes,
        layer_urls: LayerUrls { allow: validation.allowed_urls.clone(), deny: validation.denied_urls.clone() },
        upload_age: storage.upload_age,
        upload_idle: defaults.upload_idle.min(storage.upload_age),
        // Half of the time that the check of `gc.sweepdelay` allows, because the session is first read a little before the
        // upload starts.
        freshness: defaults.freshness.min(gc.sweep_delay / 8),
        // Only tests configure GC delays that are shorter than these defaults. Then the GC delays are the limit.
        degraded_age: defaults.degraded_age.min(gc.grace.saturating_sub(gc.promise)),
        url_life: defaults.url_life.min(gc.delete_delay),
        catalog_page: pages.catalog,
        tags_page: pages.tags,
        ..defaults
    }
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
    config: Config,
    lifecycle: Lifecycle,
    readiness: watch::Sender<Readiness>,
    raft: Arc<RaftStore>,
    ownership: Ownership,
    /// Set when the archive runs. Weak, because Raft asks it for problems, and it uses Raft.
    archiver: Arc<OnceLock<Weak<Archiver>>>,
    blobs: Arc<dyn BlobStore>,
    registry: Registry,
    proxy: Option<Proxy>,
    webhooks: Option<Webhooks>,
    health: Health,
    supervisor: Supervisor,
    http_figures: http::Metrics,
    access_log: http::AccessLog,
    audit: Option<Audit>,
}

impl Node {
    /// Starts the ops address and the operators' socket.
    fn serve_operators(&self, ops: Option<TcpSocket>, figures: Arc<Figures>) -> anyhow::Result<JoinSet<()>> {
        let socket =
            operator::socket::bind(&self.config.data_dir.join(SOCKET)).context("cannot open the operators' socket")?;
        let mut services = JoinSet::new();
        if let Some(ops) = ops {
            let path = self.config.http.metrics_path.as_deref();
            let pages = http::Ops::new(self.readiness.subscribe(), self.health.clone(), figures, path);
            let listener = listen::listen(ops)?;
            // Has its own lifecycle: probes and scrapes are answered while requests drain, and the stop does not wait for them.
            let serve = move |request| pages.clone().handle(request);
            services.spawn(server::serve(listener, Lifecycle::new(), None, serve));
        }
        let verifier = operator::Verifier::new(self.raft.clone(), self.blobs.clone(), self.lifecycle.clone());
        let (readiness, proxy, audit) = (self.readiness.subscribe(), self.proxy.clone(), self.audit.clone());
        let operators = Operators::new(
            self.raft.clone(),
            self.ownership.clone(),
            readiness,
            verifier,
            proxy,
            audit,
            self.lifecycle.clone(),
        );
        self.raft.serve_operators(operator::at_port(&operators));
        let answer = move |from, json| operators.clone().answer(from, json);
        services.spawn(operator::socket::serve(socket, self.lifecycle.clone(), answer));
        Ok(services)
    }

    /// Starts to accept clients at the public address.
    fn accept(&self, opened: Opened, cluster_id: String) -> anyhow::Result<JoinHandle<()>> {
        let Opened { checks, mut access, public, tls, .. } = opened;
        let metadata: Arc<dyn MetadataStore> = self.raft.clone();
        self.health.run(checks, &self.lifecycle);
        let web = self.web(&cluster_id);
        if let Some(issuer) = access::issuer(&self.config, &metadata, cluster_id) {
            self.supervisor.run(TokenKeys::new(issuer.clone()), token_keys::INTERVAL);
            access = access.with_issuer(issuer);
        } else if let Some(logins) = &web.logins {
            self.supervisor.run(TokenKeys::new(logins.issuer()), token_keys::INTERVAL);
        }
        let limits = http::Limits {
            connections: listen::connections(self.config.limits.connections),
            requests: self.config.limits.requests,
            progress: self.config.limits.body_progress,
            idle: self.config.limits.idle,
            ..http::Limits::default()
        };
        let headers = self.config.http.headers.clone();
        let front = http::Front::new(http::Setup {
            registry: self.registry.clone(),
            proxy: self.proxy.clone(),
            access: Arc::new(access),
            readiness: self.readiness.subscribe(),
            health: self.health.clone(),
            read_only: self.config.storage.read_only,
            metrics: self.http_figures.clone(),
            access_log: self.access_log.clone(),
            origins: http::Origins::from(&self.config.http),
            headers: headers.clone(),
            limits,
            audit: self.audit.clone(),
            pulls: self.pulls(),
            web: Some(web),
        });
        let settings = server::Settings {
            metrics: Some(self.http_figures.clone()),
            limits,
            headers,
            http1_only: !self.config.http.http2,
            tls,
        };
        let public = public.listen()?;
        // Scripts for registry:2 wait for these words.
        info!("listening on {public}{}", if settings.tls.is_some() { ", tls" } else { "" });
        let requests = self.lifecycle.clone();
        let handle = move |request| front.clone().handle_detached(request, requests.clone());
        Ok(self.lifecycle.spawn(server::serve_with(public, self.lifecycle.clone(), settings, handle)))
    }

    fn start_workers(&self, settings_of_gc: GcSettings, gc_figures: gc::Metrics) {
        let metadata: Arc<dyn MetadataStore> = self.raft.clone();
        self.supervisor.run(settings_of_gc, REAP_INTERVAL);
        self.supervisor.run(UploadReaper::new(metadata.clone()), REAP_INTERVAL);
        self.supervisor.run(operator::Rehearsal::new(metadata.clone()), operator::Rehearsal::INTERVAL);
        self.run_cache_workers();
        if let Some(webhooks) = &self.webhooks {
            webhooks.run(&self.supervisor);
        }
        if let Some(marks) = self.audit_marks() {
            self.supervisor.run(marks, audit_marks::INTERVAL);
        }
        self.warn_of_hazards();
        let Gc { rate, rehash, recount, scrub, .. } = self.config.gc;
        let (blobs, share) = (self.blobs.clone(), share_of(self.raft.clone()));
        gc::run(
            &self.supervisor,
            &gc::Setup { metadata, blobs, rate, rehash, recount, scrub, share, metrics: gc_figures },
        );
    }

    /// Archive of the metadata, unless it is disabled.
    fn archiver(&self, figures: backup::Metrics) -> anyhow::Result<Option<Arc<Archiver>>> {
        let Some(backup) = self.config.backup else { return Ok(None) };
        Archiver::new(self.raft.clone(), self.blobs.clone(), backup.window, figures).map(Some)
    }

    /// Ends a node that does not serve clients yet.
    async fn end(&self) {
        self.lifecycle.stop();
        self.raft.shutdown().await;
        self.close_logs().await;
    }

    /// Queues for events about pulls, if an endpoint wants them.
    fn pulls(&self) -> Option<Pulls> {
        self.webhooks.as_ref()?.pulls()
    }

    /// Writes the last lines of the access log and the audit log, and the last events about pulls.
    async fn close_logs(&self) {
        self.access_log.flush(FLUSH_MAX);
        if let Some(pulls) = self.pulls() {
            pulls.flush(FLUSH_MAX).await;
        }
        if let Some(audit) = &self.audit {
            audit.close().await;
        }
    }

    /// Worker for the audit log of this node, if there is one.
    fn audit_marks(&self) -> Option<AuditMarks> {
        Some(AuditMarks::new(self.raft.clone(), self.audit.clone()?, self.raft.status().name))
    }

    /// Logs warnings about settings of the store that would delete blobs. Runs in the background. Errors are only logged at level
    /// `debug`.
    fn warn_of_hazards(&self) {
        let blobs = self.blobs.clone();
        self.lifecycle.spawn(async move {
            match blobs.hazards().await {
                Ok(hazards) => hazards.iter().for_each(|hazard| warn!("{hazard}")),
                Err(error) => debug!("cannot check the store's settings for rules that delete blobs: {error}"),
            }
        });
    }

    fn say(&self, readiness: Readiness) {
        self.readiness.send_if_modified(|now| {
            let changed = *now != readiness;
            if changed {
                info!("readiness: {readiness:?}");
                *now = readiness;
            }
            changed
        });
    }

    /// Updates the readiness until the soft stop begins, then stops the node step by step.
    async fn serve(&self, accepting: JoinHandle<()>, archiver: Option<&Archiver>) -> anyhow::Result<()> {
        tokio::select! {
            failure = self.raft.failed() => {
                self.lifecycle.stop();
                return Err(failure.into());
            }
            () = self.watch() => {}
            () = self.lifecycle.leaving().cancelled() => {}
        }
        self.stop(accepting, archiver).await;
        Ok(())
    }

    async fn watch(&self) {
        let read = async {
            loop {
                tokio::time::sleep(readiness::INTERVAL).await;
                if readiness::is_due(&self.raft.health()) {
                    // Checks that this node can serve requests. `health` contains the result.
                    let _ = self.raft.barrier(Instant::now() + readiness::STALE).await;
                }
            }
        };
        let decide = async {
            loop {
                tokio::time::sleep(readiness::INTERVAL).await;
                if let Some(reason) = self.raft.fence() {
                    self.say(Readiness::Unready(reason));
                } else if let Some(readiness) = readiness::decide(&self.raft.health()) {
                    self.say(readiness);
                }
            }
        };
        tokio::join!(read, decide);
    }

    async fn stop(&self, accepting: JoinHandle<()>, archiver: Option<&Archiver>) {
        self.say(Readiness::Unready("stopping".into()));
        let limit = self.config.http.drain_timeout;
        let deadline = Instant::now() + limit;
        if self.config.cluster.is_some() {
            let lead = (limit / LEAD_SHARE).min(LEAD_MAX);
            self.lifecycle.draining().run_until_cancelled(tokio::time::sleep(lead)).await;
            self.lifecycle.draining().run_until_cancelled(self.raft.resign()).await;
        }
        self.lifecycle.drain();
        // When this returns, the listener is closed. Accepted connections continue.
        let _ = accepting.await;
        // Requests may run for minutes, but the workers of this node have stopped: another node should lead.
        self.raft.transfer_leadership().await;
        let left = deadline.saturating_duration_since(Instant::now());
        tokio::select! {
            done = self.lifecycle.drained(left) => {
                if !done {
                    warn!("the drain timeout has passed: aborting the remaining requests");
                }
            }
            () = self.lifecycle.stopping().cancelled() => {}
        }
        if let Some(marks) = self.audit_marks()
            && let Some(Err(error)) = self.lifecycle.stopping().run_until_cancelled(marks.leave(MARK_MAX)).await
        {
            warn!("{error:#}");
        }
        if let Some(archiver) = archiver {
            self.lifecycle.stopping().run_until_cancelled(archiver.close()).await;
        }
        self.raft.shutdown().await;
        self.lifecycle.stop();
    }
}
