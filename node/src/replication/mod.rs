//! Replication: rules that copy tags to other registries, or from them (section `replication`).
//!
//! The leader turns events, checks and comparisons into jobs (`runner`, `job`), which the state keeps (`queue`). So
//! neither a change of leader nor a long outage loses one. `check` and `compare` find the differences from another
//! Flotilla, and `foreign` those from any other registry, with `untagged` and `deletions` for a mirror.
//! `decision` says what to do about one, and `sync` does it;
//! `access` copies the policy. `link` has the two ends, which `local` and `site` reach. `report` and `homes` have what
//! operators see, and `review` watches the accounts of other sites' rules. Read `decision` next.
//!
//! Images are copied by `flotilla_client::transfer`, as in `flotillactl copy`. At this registry's end, the copy calls
//! the same operations as clients do. The header `Flotilla-Pushed` carries the time of a tag. A rule does not replace a
//! tag that has a later time, which prevents both loops and rollbacks.
//! Only an operator can overrule that.
//!
//! Between two Flotilla clusters, the site with the rule does all the work, in either direction (`crate::replication::sites`).

mod access;
mod cache;
mod check;
mod compare;
mod decision;
mod deletions;
mod dry_run;
mod foreign;
pub(crate) mod homes;
mod job;
mod link;
mod local;
mod order;
mod promotion;
mod queue;
mod report;
mod review;
mod runner;
mod selection;
mod site;
pub(crate) mod sites;
mod sync;
mod synced_tags;
#[cfg(test)]
mod tests;
mod times;
mod untagged;
mod versions;

pub(crate) use cache::CacheUse;
pub(crate) use dry_run::dry_run;
pub(crate) use promotion::{Overwrite, Promotion};
pub(crate) use report::differences;
pub(crate) use report::{Metrics, describe, steer};
pub(crate) use review::PairingReview;

use crate::{registry::Registry, replication::sites::Sites};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::{
    config::Config,
    problems::kinds,
    workers::{Report, Supervisor, Worker},
};
use flotilla_metadata::MetadataStore;
use flotilla_proto::wire::metadata as wire;
use link::Link;
use selection::Selection as _;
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
pub(crate) struct Replication {
    links: Arc<[Arc<Link>]>,
    sites: Sites,
    metadata: Arc<dyn MetadataStore>,
    leads: Leads,
}

/// Marks the records of rules that are gone, and later removes them.
struct Sweeper {
    replication: Replication,
    unknown: HashMap<String, Instant>,
}

impl Replication {
    /// Reads the password files, and sends no request yet.
    pub(crate) fn open(config: &Config, registry: &Registry, leads: Leads) -> anyhow::Result<Self> {
        let host = config.http.host.as_ref();
        let own_url = host.map(|host| format!("{}://{}{}", host.scheme, host.authority, host.path)).unwrap_or_default();
        let sites = Sites::new(registry.clone());
        let open = |rule: &flotilla_base::config::ReplicationRule| {
            Link::open(rule.clone(), sites.clone(), own_url.clone())
                .map(Arc::new)
                .with_context(|| format!("replication.rules: {}", rule.remote.name))
        };
        let links = config.replication.iter().map(open).collect::<anyhow::Result<_>>()?;
        Ok(Self { links, sites, metadata: registry.metadata().clone(), leads })
    }

    /// Starts the workers.
    pub(crate) fn run(&self, supervisor: &Supervisor) {
        let this = self.clone();
        supervisor.problems().register(kinds::REPLICATION, move || this.problems());
        for link in self.links.iter().cloned() {
            supervisor
                .run(runner::Runner { link, metadata: self.metadata.clone(), leads: self.leads.clone() }, runner::TICK);
        }
        supervisor.run(Sweeper { replication: self.clone(), unknown: HashMap::new() }, Duration::from_secs(10));
    }

    /// On the leader, one problem for each rule that fails.
    fn problems(&self) -> Vec<String> {
        if !(self.leads)() {
            return Vec::new();
        }
        let Ok(view) = self.metadata.view() else { return Vec::new() };
        let problem = |rule: flotilla_proto::admin::replication::Rule| {
            let problem =
                rule.problem.filter(|problem| self.has(&rule.name) || problem == report::FAILOVER_RULE_IS_MISSING)?;
            Some(format!("replication {}: {problem}", rule.name))
        };
        let sites = homes::describe(&view).unwrap_or_default().into_iter();
        let of_sites = sites.filter_map(|site| Some(format!("replication {}: {}", site.id, site.problem?)));
        describe(&view).unwrap_or_default().into_iter().filter_map(problem).chain(of_sites).collect()
    }

    fn has(&self, rule: &str) -> bool {
        self.links.iter().any(|link| link.rule.name() == rule)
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
        for (rule, wire::Replication { version, progress, .. }) in records {
            let progress = progress.unwrap_or_default();
            if !progress.orphaned {
                let progress = Some(wire::ReplicationProgress { orphaned: true, ..progress });
                metadata.change(wire::SaveReplication { rule, version, progress, changes: Vec::new() }).await?;
                continue;
            }
            let key = format!("{rule} {version}");
            let since =
                *self.unknown.entry(key.clone()).or_insert(known.get(&key).copied().unwrap_or_else(Instant::now));
            if since.elapsed() >= GRACE {
                let pairing = metadata.view()?.pairing(&rule)?;
                // A standby must not become a second home because of a slip in its configuration.
                if let Some(pairing) = pairing.filter(|pairing| !pairing.failover) {
                    self.replication.sites.forget_pairing(pairing).await?;
                }
                done += metadata
                    .change(wire::SaveReplication { rule, version, progress: None, changes: Vec::new() })
                    .await?
                    .count;
            }
        }
        Ok(Report { done, more: done > 0 })
    }
}
