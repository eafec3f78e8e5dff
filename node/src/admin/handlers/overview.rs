//! The overview of the registry for admins and auditors, and that of their namespaces for owners.

use super::prelude::*;
use super::{replication, usage};
use crate::{admin::Services, auth::Right, backup, registry::Registry};
use anyhow::Context as _;
use flotilla_metadata::View;
use flotilla_proto::{
    admin::{
        namespaces::ListNamespaces,
        overview::{Backups, GetOverview, Health, NamespaceUsage, Overview, Security},
    },
    browse::Time,
    metadata::QUOTA_WARNING_PERCENT,
};
use futures_util::TryFutureExt as _;
use parking_lot::Mutex;
use std::{cmp::Reverse, time::Duration};
use tokio::time::{Instant, timeout};

/// Number of namespaces in each ranking.
const RANKED: usize = 5;
/// Longest wait for a store.
const STORE_LIMIT: Duration = Duration::from_secs(3);
/// A slow answer is reused for this many times as long as it took, up to a limit. So a small registry shows each change at once.
const REUSE_FACTOR: u32 = 100;
const REUSE_MAX: Duration = Duration::from_secs(120);

/// The parts of the admins' overview that read all scans, or list a store.
#[derive(Default)]
pub(in crate::admin) struct SlowParts {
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

impl Handler for GetOverview {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Overview> {
        let names = ListNamespaces {}.run(context).await?;
        let registry = context.registry().clone();
        let is_of_registry = !context.is_restricted;
        let measure = move || sizes(&registry, &registry.metadata().view()?, names, is_of_registry);
        let mut overview = spawn_blocking(measure).await??;

        if let Some(user) = context.restricted_user() {
            if let Some(owned) = user.policy.scope_of(&user.caller, Right::Own) {
                overview.security = context.browser().security(owned).await?;
            }
            return Ok(overview);
        }

        let services = context.services()?;
        let cache = &context.admin.overview_cache;
        let (security, backups, status) = tokio::try_join!(
            cache.security.get_or(context.browser().security(context.listing()?.scope()).err_into()),
            cache.backups.get_or(backups(services)),
            services.reporter.status(false).err_into(),
        )?;
        let replication = replication::describe(&context.metadata().view()?)?;
        Ok(Overview { health: Some(Health { status, backups, replication }), security, ..overview })
    }
}

/// A store that fails is part of the answer: that is when the overview is needed.
async fn backups(services: &Services) -> Result<Backups> {
    let (archive, stores) = tokio::join!(
        in_time(backup::status(&*services.raft, services.verifier.store())),
        in_time(services.secondary.status()),
    );
    let failure = archive.as_ref().err().or(stores.as_ref().err()).map(|error| format!("{error:#}"));
    let restorable = archive.ok().and_then(|archive| archive.spans.iter().map(|span| Time(span.to.wall)).max());
    Ok(Backups { restorable, second_store: stores.ok().and_then(|stores| stores.second), failure })
}

async fn in_time<T>(question: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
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
