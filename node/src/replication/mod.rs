//! Replication: rules that copy tags to other registries, or from them (section `replication`).
//!
//! The leader turns events and comparisons into tasks (`runner`), which the state keeps (`queue`). So neither a change of leader
//! nor a long outage loses one. A task means "look at this again": `link` and `compare` find out what to do, and copy by
//! `flotilla_client::transfer`. `local` is this registry as one end of a copy. `report` has what operators see. Read `link` next.

mod compare;
mod link;
mod local;
mod promotion;
mod queue;
mod report;
mod runner;

pub(crate) use promotion::Promotion;
pub use report::{Metrics, describe, steer};

use crate::{
    config::Config,
    metadata::MetadataStore,
    problems::kinds,
    registry::Registry,
    workers::{Report, Supervisor, Worker},
};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_proto::{metadata::REPLICATION_LEVEL, wire::metadata as wire};
use link::Link;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time for which a leader keeps the record of a rule that its configuration lacks: other nodes may have a newer one. It is
/// shorter than the time for which events stay on without a rule, so no record outlasts its events.
const GRACE: Duration = Duration::from_secs(1_800);

/// True while this node leads the cluster.
type Leads = Arc<dyn Fn() -> bool + Send + Sync>;

/// The rules of this node's configuration. Cheap to clone.
#[derive(Clone)]
pub struct Replication {
    links: Arc<[Arc<Link>]>,
    metadata: Arc<dyn MetadataStore>,
    leads: Leads,
}

/// Removes the records of rules that are gone.
struct Sweeper {
    replication: Replication,
    unknown: HashMap<String, Instant>,
}

impl Replication {
    /// Reads the password files, and sends no request yet.
    pub fn open(config: &Config, registry: &Registry, leads: Leads) -> anyhow::Result<Self> {
        let open = |rule: &crate::config::ReplicationRule| {
            Link::open(rule.clone(), registry.clone())
                .map(Arc::new)
                .with_context(|| format!("replication.rules: {}", rule.remote.name))
        };
        let links = config.replication.iter().map(open).collect::<anyhow::Result<_>>()?;
        Ok(Self { links, metadata: registry.metadata().clone(), leads })
    }

    /// Starts the workers.
    pub fn run(&self, supervisor: &Supervisor) {
        let this = self.clone();
        supervisor.problems().register(kinds::REPLICATION, move || this.problems());
        for link in self.links.iter().cloned() {
            supervisor
                .run(runner::Runner { link, metadata: self.metadata.clone(), leads: self.leads.clone() }, runner::TICK);
        }
        supervisor.run(Sweeper { replication: self.clone(), unknown: HashMap::new() }, Duration::from_secs(10));
    }

    /// The first of the current problems.
    pub fn problem(&self) -> Option<String> {
        self.problems().into_iter().next()
    }

    /// On the leader, one problem for each rule that fails.
    fn problems(&self) -> Vec<String> {
        if !(self.leads)() {
            return Vec::new();
        }
        let Ok(view) = self.metadata.view() else { return Vec::new() };
        if view.cluster().is_ok_and(|cluster| cluster.feature_level < REPLICATION_LEVEL) && !self.links.is_empty() {
            let next = "upgrade all nodes, then run flotillactl cluster upgrade";
            return vec![format!("replication.rules do not run yet: {next}")];
        }
        let problem = |rule: flotilla_proto::admin::replication::Rule| match self.has(&rule.name) {
            true => Some(format!("replication {}: {}", rule.name, rule.problem?)),
            false => Some(format!(
                "replication {} does not run, because the leader's configuration lacks it; it is forgotten after 30 minutes",
                rule.name
            )),
        };
        describe(&view).unwrap_or_default().into_iter().filter_map(problem).collect()
    }

    fn has(&self, rule: &str) -> bool {
        self.links.iter().any(|link| link.name() == rule)
    }
}

#[async_trait]
impl Worker for Sweeper {
    const NAME: &'static str = "replication_records";

    async fn pass(&mut self, _: &CancellationToken) -> anyhow::Result<Report> {
        let metadata = &self.replication.metadata;
        let mut records = metadata.view()?.replications()?;
        records.retain(|(rule, _)| !self.replication.has(rule));
        // Another leader may have run a rule meanwhile.
        let known = std::mem::take(&mut self.unknown);
        let mut done = 0;
        for (rule, wire::Replication { version, .. }) in records {
            let key = format!("{rule} {version}");
            let since =
                *self.unknown.entry(key.clone()).or_insert(known.get(&key).copied().unwrap_or_else(Instant::now));
            if since.elapsed() >= GRACE {
                done += metadata
                    .change(wire::SaveReplication { rule, version, progress: None, changes: Vec::new() })
                    .await?
                    .count;
            }
        }
        Ok(Report { done, more: done > 0 })
    }
}
