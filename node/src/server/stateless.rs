//! The composition root of a stateless node.
//!
//! Start: open the copies and the ports → ready as soon as a member is. Stop: unready → no new requests → wait for running ones.

use super::{listen, metrics::ReadinessMetrics, open::open_tls, publish_readiness, stop};
use crate::{
    health::Health,
    http::{self, connection::server},
    stateless::StatelessNode,
};
use anyhow::Context as _;
use flotilla_base::{
    config::{self, Config},
    lifecycle::{Lifecycle, Readiness},
    limits::{self, Admission},
    telemetry,
};
use flotilla_blobstore::blobcache::{self, BlobCache};
use flotilla_raft as raft;
use std::sync::Arc;
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
};
use tracing::{info, warn};

pub(super) async fn run(config: &Config, stateless: &config::Stateless, lifecycle: Lifecycle) -> anyhow::Result<()> {
    let mut metrics = telemetry::metrics::registry();
    let readiness = watch::Sender::new(Readiness::Starting("waiting for a member".into()));
    let health = Health::new(&mut metrics);
    metrics.register_collector(Box::new(ReadinessMetrics { readiness: readiness.subscribe(), health: health.clone() }));

    let config::Limits { memory, spill, requests, .. } = config.limits;
    let admission = Admission::new(memory.map(|memory| memory.0), spill.0, requests);
    metrics.register_collector(Box::new(limits::Metrics(admission.clone())));

    // The node is only slower without its directory.
    let directory = &stateless.directory;
    if let Err(error) = raft::make_dir(directory) {
        warn!("keeping no copies on the disk: cannot create stateless.directory {}: {error}", directory.display());
    }
    let blob_cache =
        BlobCache::open(config.blob_cache, directory, blobcache::Metrics::register(&mut metrics), &lifecycle)?;
    let scheme = if config.http.tls.is_some() { "https" } else { "http" };
    let node = StatelessNode::open(stateless, scheme, blob_cache, &lifecycle, &mut metrics).await?;

    let tls = config.http.tls.clone().map(|tls| open_tls(tls, &lifecycle, &mut metrics)).transpose()?;
    let access_log = http::AccessLog::open(config.log.access_log).context("log.accesslog")?;
    let http_server = Arc::new(http::StatelessServer {
        node: node.clone(),
        admission: admission.clone(),
        readiness: readiness.subscribe(),
        health: health.clone(),
        metrics: http::Metrics::new(&mut metrics),
        access_log: access_log.clone(),
        origins: http::Origins::from(&config.http),
        headers: config.http.headers.clone(),
        limits: listen::limits(&config.limits),
        lifecycle: lifecycle.clone(),
    });

    // With a lifecycle of its own, the ops address answers while requests drain, and the stop does not wait for it.
    let mut services = JoinSet::new();
    let header_case = http::HeaderCase::from_config(config.http1);
    if let Some(address) = &config.http.debug_addr {
        let listener = listen::listen(listen::bind(address).await.context("http.debug.addr")?)?;
        let path = config.http.metrics_path.as_deref();
        let pages = http::Ops::new(readiness.subscribe(), health, Arc::new(metrics), path);
        let serve = move |request| pages.clone().handle(request);
        let settings = server::Settings { header_case, ..server::Settings::default() };
        services.spawn(server::serve(listener, Lifecycle::new(), settings, serve));
    }

    // The port opens before a member is ready, so that clients get an error which says so.
    let public = listen::public(&config.http).await.context("http.addr")?.listen()?;
    let settings = server::Settings {
        metrics: Some(http_server.metrics.clone()),
        limits: http_server.limits,
        headers: config.http.headers.clone(),
        http1_only: !config.http.http2,
        tls: tls.map(|tls| tls.acceptor.with_admission(admission.clone())),
        header_case,
    };
    info!("listening on {public}{}", if settings.tls.is_some() { ", tls" } else { "" });
    let handle = move |request| http_server.clone().handle(request);
    let accepting = lifecycle.spawn(server::serve(public, lifecycle.clone(), settings, handle));

    let follow_members = node.watch(|members| {
        if !lifecycle.leaving().is_cancelled() {
            let state = readiness_for(members, &readiness.borrow());
            publish_readiness(&readiness, state);
        }
    });
    tokio::select! {
        never = follow_members => match never {},
        () = stop_when_asked(config, &lifecycle, &readiness, accepting) => {}
    }
    access_log.flush(stop::FLUSH_MAX);
    Ok(())
}

fn readiness_for(members: Result<(), String>, before: &Readiness) -> Readiness {
    match (members, before) {
        (Ok(()), _) => Readiness::Ready,
        (Err(why), Readiness::Starting(_)) => Readiness::Starting(why),
        (Err(why), _) => Readiness::Unready(why),
    }
}

async fn stop_when_asked(
    config: &Config,
    lifecycle: &Lifecycle,
    readiness: &watch::Sender<Readiness>,
    accepting: JoinHandle<()>,
) {
    lifecycle.leaving().cancelled().await;
    publish_readiness(readiness, Readiness::Unready("stopping".into()));

    let limit = config.http.drain_timeout;
    let lead = stop::lead_time(limit);
    lifecycle.draining().run_until_cancelled(tokio::time::sleep(lead)).await;

    lifecycle.drain();
    // When this returns, the listener is closed. Accepted connections continue.
    _ = accepting.await;
    stop::wait_for_requests(lifecycle, limit - lead).await;
    lifecycle.stop();
}
