//! Opens files, stores and ports before the node joins its cluster, so that configuration mistakes are reported at once.

mod volume;

use super::{access, listen};
use crate::{
    acme::Served,
    auth::Access,
    fencing::establish,
    health,
    http::{AccessLog, connection::tls},
    storage::{monitor::Monitors, roles::Stores},
};
use anyhow::Context;
use flotilla_base::{
    audit::Audit,
    config::{Config, Driver, HttpTls, LetsEncrypt, ServerCertificate},
    files::Refusal,
    lifecycle::Lifecycle,
    limits::Admission,
};
use flotilla_blobstore::{self as blobstore, BlobStore};
use flotilla_raft as raft;
use prometheus_client::registry::Registry;
use std::{fs, sync::Arc};
use tokio::net::TcpSocket;
use tracing::info;

/// Files, stores and ports of a node.
pub(super) struct Opened {
    pub(super) monitors: Monitors,
    pub(super) stores: Stores,
    /// The first of them.
    pub(super) blobs: Arc<dyn BlobStore>,
    pub(super) blob_metrics: blobstore::Metrics,
    pub(super) checks: health::Checks,
    pub(super) access_log: AccessLog,
    pub(super) audit: Option<Audit>,
    /// Socket that is bound to the ops address.
    pub(super) ops: Option<TcpSocket>,
    pub(super) admission: Arc<Admission>,
    pub(super) public: listen::Taken,
    pub(super) tls: Option<tls::Acceptor>,
    /// Set if the cluster orders the certificate of the public address.
    pub(super) ordered: Option<Ordered>,
    /// Reasons why changed files with users, keys or certificates are not in force.
    pub(super) refusals: Vec<Refusal>,
    pub(super) password_file: Option<crate::auth::PasswordFile>,
}

/// Parts for `http.tls.letsencrypt`.
pub(super) struct Ordered {
    pub(super) wanted: LetsEncrypt,
    pub(super) served: Arc<Served>,
    pub(super) metrics: tls::Metrics,
}

impl Opened {
    /// Also returns the users and rules of the configuration. Errors name the section of the configuration.
    pub(super) async fn open(
        config: &Config,
        lifecycle: &Lifecycle,
        registry: &mut Registry,
    ) -> anyhow::Result<(Self, Access)> {
        if let Driver::Filesystem(filesystem) = &config.storage.driver
            && !config.adopt
        {
            establish::refuse_distribution(&filesystem.root_directory)?;
        }
        raft::make_dir(&config.data_dir).with_context(|| format!("cannot create {}", config.data_dir.display()))?;
        let spill = config.data_dir.join("spill");
        fs::create_dir_all(&spill).with_context(|| format!("cannot create {}", spill.display()))?;
        let blob_metrics = blobstore::Metrics::register(registry, config.storage.driver.metrics_name());
        let limits = config.limits;
        let admission = Admission::new(limits.memory.map(|memory| memory.0), limits.spill.0, limits.requests);
        let spare = admission.memory_for_parallel_transfers();
        let storage = blobstore::open(&config.storage, lifecycle.clone(), blob_metrics.clone(), spill, spare.clone())
            .await
            .context("blob store")?;
        let stores = Stores::open(config, storage, lifecycle, &blob_metrics, &spare).await?;
        let blobs = stores.primary();
        info!("storing blobs in {}, and metadata in {}", blobs.describe(), config.data_dir.display());
        if config.backup.is_none() {
            volume::warn_if_temporary(config, &blobs.describe());
        }
        let monitors = Monitors::new(stores.clone());
        let checks = health::Checks::new(&config.health, config.storage.driver.name(), &monitors)?;
        let ops = match &config.http.debug_addr {
            Some(address) => Some(listen::bind(address).await.context("http.debug.addr")?),
            None => None,
        };
        let (access, mut refusals, password_file) = access::open(config, lifecycle)?;
        let public = listen::public(&config.http).await.context("http.addr")?;
        let (tls, ordered) = match config.http.tls.clone() {
            Some(tls) => {
                let PublicTls { acceptor, ordered, refusal } = open_tls(tls, lifecycle, registry)?;
                refusals.push(refusal);
                (Some(acceptor), ordered)
            }
            None => (None, None),
        };
        let audit = config.audit.as_ref().map(|place| Audit::open(place, &config.data_dir, registry));
        let audit = audit.transpose().context("audit")?;
        let access_log = AccessLog::open(config.log.access_log).context("log.accesslog")?;
        Ok((
            Self {
                admission,
                monitors,
                stores,
                blobs,
                blob_metrics,
                checks,
                access_log,
                audit,
                ops,
                public,
                tls,
                ordered,
                refusals,
                password_file,
            },
            access,
        ))
    }
}

/// TLS of the public address.
pub(super) struct PublicTls {
    pub(super) acceptor: tls::Acceptor,
    ordered: Option<Ordered>,
    refusal: Refusal,
}

/// Reads the certificate, and keeps reloading it.
pub(super) fn open_tls(tls: HttpTls, lifecycle: &Lifecycle, registry: &mut Registry) -> anyhow::Result<PublicTls> {
    let metrics = tls::Metrics::new(registry, "flotilla_http_tls");
    metrics.register_lifetime(registry);
    let served = Arc::<Served>::default();
    let ordered = match &tls.certificate {
        ServerCertificate::Ordered(wanted) => {
            Some(Ordered { wanted: wanted.clone(), served: served.clone(), metrics: metrics.clone() })
        }
        ServerCertificate::Files { .. } => None,
    };

    let reloader = tls::load(tls, served, metrics).context("http.tls")?;
    let opened = PublicTls { acceptor: tls::Acceptor::new(&reloader), ordered, refusal: reloader.refusal() };
    lifecycle.spawn(reloader.run(lifecycle.draining().clone()));
    Ok(opened)
}
