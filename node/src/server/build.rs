//! Builds the subsystems of a member, each from those before it. Only Raft starts here; the others wait for `Node::serve`.

use super::{Node, is_new_store, open::Opened, remotes::Opener};
use crate::{
    admin::storage::StorageSurvey,
    auth::Access,
    degraded::Outage,
    fencing::{Fencing, establish},
    health::Health,
    http,
    proxy::CurrentNames,
    registry::{Registry, Settings},
    second_store::SecondaryStore,
};
use anyhow::Context as _;
use flotilla_base::{
    config::{Config, Reloadable},
    lifecycle::{Lifecycle, Readiness},
    limits,
    workers::Supervisor,
};
use flotilla_blobstore::blobcache::{self, BlobCache};
use flotilla_raft::{
    self as raft, RaftStore,
    offline::{Aside, Origin},
};
use parking_lot::RwLock;
use prometheus_client::registry::Registry as MetricsRegistry;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::warn;

impl Node {
    pub(super) async fn build(
        config: Config,
        file: Option<Reloadable>,
        lifecycle: Lifecycle,
        opened: &Opened,
        access: Access,
        metrics: &mut MetricsRegistry,
    ) -> anyhow::Result<Self> {
        let fencing = build_fencing(&config, opened)?;
        let raft = build_raft(&config, &lifecycle, opened, &fencing, metrics).await?;
        let outage = Outage::new(&config, raft.clone(), opened.blob_metrics.clone(), opened.monitors.clone());

        let blob_cache = build_blob_cache(&config, &lifecycle, metrics)?;
        let upstreams = Arc::<CurrentNames>::default();
        let spare_memory = opened.admission.memory_for_parallel_transfers();
        let settings = Settings { blob_cache, spare_memory, ..Settings::of(&config, Some(upstreams.clone())) };
        let registry = Registry::new(outage.content(), opened.stores.serving(), lifecycle.clone(), settings);

        let supervisor = build_supervisor(&lifecycle, &raft, metrics);
        let opener = Opener {
            raft: raft.clone(),
            registry: registry.clone(),
            lifecycle: lifecycle.clone(),
            supervisor: supervisor.group(),
        };
        let remotes = opener.open(config.clone(), None, super::remotes::Passwords::Newest)?;

        let admission = opened.admission.clone();
        raft.serve_load(admission.clone());
        metrics.register_collector(Box::new(limits::Metrics(admission.clone())));
        let secondary = SecondaryStore::new(&config, raft.clone(), opened.monitors.clone(), outage.clone(), metrics);

        let access =
            access.with_state(outage.metadata(), config.local_users.enabled.then(super::access::parallel_checks));

        Ok(Self {
            secondary,
            storage_survey: StorageSurvey::new(registry.clone(), opened.blobs.clone(), lifecycle.clone()),
            fleet: Arc::default(),
            stores: opened.stores.clone(),
            admission,
            health: Health::new(metrics),
            http_metrics: http::Metrics::new(metrics),
            supervisor,
            access: Arc::new(access),
            blobs: opened.blobs.clone(),
            audit: opened.audit.clone(),
            access_log: opened.access_log.clone(),
            config,
            lifecycle,
            readiness: watch::Sender::new(Readiness::Starting("waiting for the cluster".into())),
            raft,
            fencing,
            outage,
            store_refusal: Arc::default(),
            registry,
            file,
            upstreams,
            opener: Arc::new(opener),
            remotes: Arc::new(RwLock::new(Arc::new(remotes))),
        })
    }
}

/// If the previous process has asked for it, this first moves the node's metadata aside, so that Raft starts without it.
fn build_fencing(config: &Config, opened: &Opened) -> anyhow::Result<Fencing> {
    let aside = Aside::carry_out(&config.data_dir)?;
    if let Some((_, folder)) = &aside {
        warn!("moved the metadata of this node to {}", folder.display());
    }

    Ok(Fencing::new(config, opened.monitors.clone(), aside.map(|(cause, _)| cause)))
}

async fn build_raft(
    config: &Config,
    lifecycle: &Lifecycle,
    opened: &Opened,
    fencing: &Fencing,
    metrics: &mut MetricsRegistry,
) -> anyhow::Result<Arc<RaftStore>> {
    let store_owner = match config.cluster {
        Some(_) => establish::named_cluster(&*opened.blobs).await,
        None => None,
    };

    // Without an origin, a node with an empty data directory creates an empty registry.
    let restores_from_backup = config.backup.is_some() && !is_new_store(config);
    let origin = restores_from_backup.then(|| -> Arc<dyn Origin> { Arc::new(fencing.clone()) });

    let sources = raft::Sources { origin, backup_log: Some(Arc::new(fencing.clone())), store_owner };
    RaftStore::start(config, lifecycle, metrics, raft::Options::of(config), sources).await.context("cluster")
}

/// `None` if all stores are directories, which need no cache. The metrics exist in either case.
fn build_blob_cache(
    config: &Config,
    lifecycle: &Lifecycle,
    metrics: &mut MetricsRegistry,
) -> anyhow::Result<Option<Arc<BlobCache>>> {
    let cache_metrics = blobcache::Metrics::register(metrics);

    let is_second_store_a_bucket = config.second_store.as_ref().is_some_and(|store| store.driver.is_bucket());
    if !config.storage.driver.is_bucket() && !is_second_store_a_bucket {
        return Ok(None);
    }

    let cache = BlobCache::open(config.blob_cache, &config.data_dir, cache_metrics, lifecycle).context("blobcache")?;
    Ok(Some(cache))
}

fn build_supervisor(lifecycle: &Lifecycle, raft: &Arc<RaftStore>, metrics: &mut MetricsRegistry) -> Supervisor {
    let problems = raft.problems().clone();
    let raft = raft.clone();
    let is_leader = Arc::new(move || raft.is_leader());
    Supervisor::new(lifecycle.clone(), is_leader, metrics).reporting_to(problems)
}
