//! The parts that talk to other services: upstreams, replication rules and endpoints. Each is replaced as a whole, with its workers,
//! problems and metrics, when its settings change (`reload`). A request keeps the parts with which it began.

use super::Node;
use crate::{
    admin::{Admin, purge::with_purge_answers},
    proxy::{self, Proxy},
    registry::{Registry, workers::pulls::LastPulls},
    remotes::{self, RemoteProblem},
    replication::{CacheUse, Replication},
    webhooks::{self, Pulls, Webhooks, settings::EventSettings},
};
use flotilla_base::{
    config::{Config, Upstream},
    files::{Contents, Fingerprint},
    lifecycle::Lifecycle,
    workers::{
        Supervisor,
        settings::{self, Replicated},
    },
};
use flotilla_client::text::FILE_BYTES_MAX;
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::RaftStore;
use prometheus_client::registry::Registry as MetricsRegistry;
use std::{path::PathBuf, sync::Arc};
use tracing::info;

/// The parts of one configuration. Those that did not change are shared with the configuration before.
pub(super) struct Remotes {
    /// The configuration of the file.
    pub(super) file: Config,
    /// The same with the upstreams and replication rules of the state.
    pub(super) config: Config,
    /// Of those in the state.
    pub(super) problems: Vec<RemoteProblem>,
    proxy: Arc<Part<Option<Proxy>>>,
    replication: Arc<Part<Replication>>,
    webhooks: Arc<Part<Option<Webhooks>>>,
}

struct Part<T> {
    value: T,
    passwords: Fingerprint,
    metrics: Arc<MetricsRegistry>,
    workers: Supervisor,
}

/// The passwords for a part whose settings have not changed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Passwords {
    Newest,
    Present,
}

/// Opens the parts.
pub(super) struct Opener {
    pub(super) raft: Arc<RaftStore>,
    pub(super) registry: Registry,
    pub(super) lifecycle: Lifecycle,
    pub(super) supervisor: Supervisor,
}

impl Opener {
    /// Reads the password files, and starts no worker yet. The first call, at the start, does not read the state. Blocks.
    pub(super) fn open(
        &self,
        file: Config,
        earlier: Option<&Remotes>,
        passwords: Passwords,
    ) -> anyhow::Result<Remotes> {
        let Self { raft, registry, lifecycle, .. } = self;
        let (config, problems) = match earlier {
            Some(_) => remotes::merge(&file, &raft.view()?)?,
            None => (file.clone(), Vec::new()),
        };
        let same = earlier.filter(|earlier| earlier.config.proxy == config.proxy);
        let proxy = self.part(same.map(|same| &same.proxy), &upstream_files(&config), passwords, |metrics| {
            proxy::open(&config, raft, registry, lifecycle, metrics)
        })?;
        let same = earlier.filter(|earlier| earlier.config.replication == config.replication);
        let replication = self.part(same.map(|same| &same.replication), &rule_files(&config), passwords, |_| {
            let raft = raft.clone();
            Replication::open(&config, registry, Arc::new(move || raft.is_leader()))
        })?;
        // The last step, because it deletes the queues of endpoints that are gone.
        let same = earlier.filter(|earlier| {
            earlier.config.notifications == config.notifications && earlier.config.events == config.events
        });
        let webhooks = self.part(same.map(|same| &same.webhooks), &[], passwords, |metrics| {
            webhooks::open(&config, raft, metrics, earlier.and_then(|earlier| earlier.webhooks.value.as_ref()))
        })?;
        Ok(Remotes { file, config, problems, proxy, replication, webhooks })
    }

    /// Keeps the part with the `same` settings, unless one of its password files has changed.
    fn part<T>(
        &self,
        same: Option<&Arc<Part<T>>>,
        password_files: &[PathBuf],
        wanted: Passwords,
        open: impl FnOnce(&mut MetricsRegistry) -> anyhow::Result<T>,
    ) -> anyhow::Result<Arc<Part<T>>> {
        let contents = Contents::read(password_files, FILE_BYTES_MAX);
        let passwords = contents.fingerprint();
        if let Some(same) = same.filter(|same| same.passwords == passwords || wanted == Passwords::Present) {
            return Ok(same.clone());
        }
        // A script that fails to fetch a new password leaves an empty file.
        for path in password_files.iter().filter(|_| same.is_some()) {
            let is_empty = contents.parse_text(path, |text| Ok(text.trim().is_empty()))?;
            anyhow::ensure!(!is_empty, "{} is empty", path.display());
        }
        let mut metrics = MetricsRegistry::default();
        let value = open(&mut metrics)?;
        Ok(Arc::new(Part { value, passwords, metrics: Arc::new(metrics), workers: self.supervisor.group() }))
    }
}

/// The password files and CA files of all parts.
pub(super) fn password_files(config: &Config) -> Vec<PathBuf> {
    [upstream_files(config), rule_files(config)].concat()
}

fn upstream_files(config: &Config) -> Vec<PathBuf> {
    config.proxy.iter().flat_map(|proxy| &proxy.upstreams).flat_map(Upstream::endpoints).flat_map(files_of).collect()
}

fn rule_files(config: &Config) -> Vec<PathBuf> {
    config.replication.iter().flat_map(|rule| files_of(&rule.remote)).collect()
}

fn files_of(remote: &Upstream) -> Vec<PathBuf> {
    remote.password_file().into_iter().chain(remote.ca_file()).cloned().collect()
}

impl Remotes {
    pub(super) fn proxy(&self) -> Option<&Proxy> {
        self.proxy.value.as_ref()
    }

    /// Queues for events about pulls, if an endpoint wants them.
    pub(super) fn pulls(&self) -> Option<Pulls> {
        self.webhooks.value.as_ref()?.pulls()
    }

    pub(super) fn metrics(&self) -> Vec<Arc<MetricsRegistry>> {
        vec![self.proxy.metrics.clone(), self.replication.metrics.clone(), self.webhooks.metrics.clone()]
    }
}

impl Node {
    pub(super) fn remotes(&self) -> Arc<Remotes> {
        self.remotes.read().clone()
    }

    /// Gives the parts to the requests that begin from now on.
    pub(super) fn publish(&self, remotes: Arc<Remotes>, admin: &Admin) {
        self.upstreams.set(remotes.config.proxy.as_ref());
        let of_proxy = remotes.proxy().map(Proxy::handler);
        self.raft.serve_transfers(with_purge_answers(self.registry.clone(), self.fleet.clone(), of_proxy));
        self.raft.set_fingerprints(remotes.config.fingerprints.clone());
        admin.set_proxy(remotes.proxy().cloned());
        admin.set_node_config(remotes.file.clone());
        *self.remotes.write() = remotes;
    }

    pub(super) fn last_pulls(&self) -> LastPulls {
        LastPulls::new(self.registry.clone(), self.remotes().config.proxy.as_ref())
    }

    /// Starts the worker that records pulls. How often it does so depends on the section `proxy`.
    pub(super) fn record_pulls(&self) {
        self.remotes().proxy.workers.run(self.last_pulls(), LastPulls::INTERVAL);
    }

    fn run_proxy(&self, part: &Part<Option<Proxy>>) {
        proxy::run(part.value.as_ref(), self.raft.clone(), &part.workers);
        part.workers.run(proxy::PressureEviction(self.registry.clone()), proxy::Eviction::INTERVAL);
        if let Some(proxy) = &part.value {
            part.workers.run(CacheUse::new(proxy.clone()), CacheUse::INTERVAL);
        }
    }

    /// Starts the other workers of all parts.
    pub(super) fn run_remotes(&self) {
        let remotes = self.remotes();
        self.run_proxy(&remotes.proxy);
        run_webhooks(&remotes.webhooks, Replicated::new(self.raft.clone(), EventSettings::of(&remotes.config)));
        remotes.replication.value.run(&remotes.replication.workers);
    }

    /// Replaces the parts that have changed. The workers of a part end before those of its successor begin.
    pub(super) async fn replace_remotes(&self, next: Arc<Remotes>, admin: &Admin) -> anyhow::Result<()> {
        let earlier = self.remotes();
        self.publish(next.clone(), admin);
        if !Arc::ptr_eq(&earlier.proxy, &next.proxy) {
            earlier.proxy.workers.end().await;
            self.record_pulls();
            self.run_proxy(&next.proxy);
            info!("reloaded the section proxy");
        }
        if !Arc::ptr_eq(&earlier.webhooks, &next.webhooks) {
            earlier.webhooks.workers.end().await;
            let mut settings = Replicated::new(self.raft.clone(), EventSettings::of(&next.config));
            // A replication rule needs the events from its first comparison on.
            let raft = &self.raft;
            settings.settle(&|| raft.is_leader(), self.lifecycle.draining()).await?;
            run_webhooks(&next.webhooks, settings);
            info!("reloaded the sections events and notifications");
        }
        if !Arc::ptr_eq(&earlier.replication, &next.replication) {
            earlier.replication.workers.end().await;
            next.replication.value.run(&next.replication.workers);
            info!("reloaded the section replication");
        }
        Ok(())
    }
}

fn run_webhooks(part: &Part<Option<Webhooks>>, settings_of_events: Replicated<EventSettings>) {
    part.workers.run(settings_of_events, settings::INTERVAL);
    if let Some(webhooks) = &part.value {
        webhooks.run(&part.workers);
    }
}
