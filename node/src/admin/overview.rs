//! The overview of the registry for admins and auditors, and that of their namespaces for owners.

use super::{Desk, Operators, images::Catalog, usage};
use crate::{auth::Right, backup, registry::Registry};
use anyhow::{Context as _, Result};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::{
        Problem,
        overview::{Backups, Health, NamespaceUsage, Overview, Security},
        replication::Replication,
    },
    browse::Time,
    metadata::QUOTA_WARNING_PERCENT,
};
use parking_lot::Mutex;
use std::{cmp::Reverse, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// Number of namespaces in each ranking.
const RANKED: usize = 5;
/// Longest wait for a store.
const STORE_LIMIT: Duration = Duration::from_secs(3);
/// A slow answer is reused for this many times as long as it took, up to a limit. So a small registry shows each change at once.
const REUSE_FACTOR: u32 = 100;
const REUSE_MAX: Duration = Duration::from_secs(120);

/// The parts of the admins' overview that read all scans, or list a store.
#[derive(Default)]
pub(super) struct SlowParts {
    security: Recent<Security>,
    backups: Recent<Backups>,
}

/// An answer, and the end of its reuse.
#[derive(Default)]
struct Recent<T>(Mutex<Option<(T, Instant)>>);

impl<T: Clone> Recent<T> {
    async fn get_or(&self, compute: impl Future<Output = Result<T>>) -> Result<T> {
        let start = Instant::now();
        let known = self.0.lock().clone();
        if let Some((answer, _)) = known.filter(|(_, until)| start < *until) {
            return Ok(answer);
        }

        let answer = compute.await?;
        let until = Instant::now() + REUSE_MAX.min(start.elapsed() * REUSE_FACTOR);
        *self.0.lock() = Some((answer.clone(), until));
        Ok(answer)
    }
}

impl Operators {
    /// The problems of the cluster as this node knows them. It waits for no silent node.
    pub(crate) async fn known_problems(&self) -> Vec<Problem> {
        self.reporter.routine_status().await.problems
    }

    pub(super) async fn overview(&self, desk: &Desk, images: &Catalog) -> Result<Overview> {
        let names = desk.namespaces().await?;
        let registry = desk.registry().clone();
        // Only callers without a role have a `user`.
        let is_of_registry = desk.user().is_none();
        let measure = move || sizes(&registry, &registry.metadata().view()?, names, is_of_registry);
        let mut overview = spawn_blocking(measure).await.context("the query failed")??;

        if let Some(user) = desk.user() {
            if let Some(owned) = user.policy.scope_of(&user.caller, Right::Own) {
                overview.security = images.security(owned).await?;
            }
            return Ok(overview);
        }

        let (security, backups, status) = tokio::try_join!(
            self.slow_parts.security.get_or(images.security(desk.listing()?.scope())),
            self.slow_parts.backups.get_or(self.backups()),
            self.reporter.status(false),
        )?;
        let replication = Replication { rules: desk.known_rules()?, sites: desk.known_sites()? };
        Ok(Overview { health: Some(Health { status, backups, replication }), security, ..overview })
    }

    /// A store that fails is part of the answer: that is when the overview is needed.
    async fn backups(&self) -> Result<Backups> {
        let (archive, stores) = tokio::join!(
            in_time(backup::status(&*self.raft, self.verifier.store())),
            in_time(self.secondary.status()),
        );
        let failure = archive.as_ref().err().or(stores.as_ref().err()).map(|error| format!("{error:#}"));
        let restorable = archive.ok().and_then(|archive| archive.spans.iter().map(|span| Time(span.to.wall)).max());
        Ok(Backups { restorable, second_store: stores.ok().and_then(|stores| stores.second), failure })
    }
}

async fn in_time<T>(question: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(STORE_LIMIT, question).await.ok().context("a store has not answered in time")?
}

/// An overview with only its days and its rankings.
fn sizes(registry: &Registry, view: &View, names: Vec<String>, is_of_registry: bool) -> Result<Overview> {
    let all: Vec<NamespaceUsage> =
        names.into_iter().map(|name| usage::of_namespace(registry, view, name)).collect::<Result<_>>()?;
    let top = |least: u64, value: fn(&NamespaceUsage) -> u64| {
        let mut ranked: Vec<&NamespaceUsage> = all.iter().filter(|namespace| value(namespace) >= least).collect();
        ranked.sort_by_key(|namespace| Reverse(value(namespace)));
        ranked.into_iter().take(RANKED).cloned().collect()
    };

    Ok(Overview {
        days: if is_of_registry { usage::days_of_registry(view)? } else { usage::days_of_namespaces(view, &all)? },
        largest: top(1, |namespace| namespace.used),
        growing: top(1, |namespace| namespace.growth.try_into().unwrap_or(0)),
        nearly_full: top(QUOTA_WARNING_PERCENT, |namespace| namespace.percent().unwrap_or(0)),
        ..Overview::default()
    })
}
