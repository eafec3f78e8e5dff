//! The sizes of namespaces, now and on the last days. Nothing here reads their images.

use super::prelude::*;
use crate::{admin::names, registry::Registry};
use flotilla_metadata::{
    View,
    state::{
        paths,
        usage_days::{DAY_MS, REGISTRY},
    },
};
use flotilla_proto::{
    admin::{
        namespaces::ListNamespaces,
        overview::{Day, DescribeNamespaces, GROWTH_DAYS, NamespaceRow, NamespaceTable, NamespaceUsage},
        retention::{GetUsage, Usage, Used},
    },
    browse::Time,
    metadata::USAGE_DAYS,
};
use std::collections::BTreeMap;

/// Number of namespaces in a page.
const PAGE: usize = 100;
/// Number of repositories that are read at a time.
const REPOSITORIES_AT_ONCE: usize = 1_000;
/// Maximum number of parts of a namespace in an answer.
const PARTS_MAX: usize = 10_000;

impl Handler for GetUsage {
    const PERMISSIONS: &[Requirement<Self>] = permissions![PullAll(path)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Usage> {
        let path = self.path.trim_end_matches('/').to_owned();
        if !path.is_empty() {
            names::repository_name(&path)?;
        }
        let view = context.view().await?;
        let registry = context.registry().clone();
        spawn_blocking(move || usage(&view, &registry, &path)).await?
    }
}

impl Handler for DescribeNamespaces {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<NamespaceTable> {
        let text = self.text.trim().to_lowercase();
        let mut names = ListNamespaces {}.run(context).await?;
        names.retain(|name| *name >= self.cursor && name.contains(&text));

        let view = context.metadata().view()?;
        let policy = context.access().policy();
        let mut table = NamespaceTable { next: names.get(PAGE).cloned(), ..NamespaceTable::default() };
        for name in names.into_iter().take(PAGE) {
            let assigned = view.document(&name)?.assignment.unwrap_or_default().owners;
            let owners = policy.main_owners(&name, &assigned);
            table.namespaces.push(NamespaceRow { usage: of_namespace(context.registry(), &view, name)?, owners });
        }
        Ok(table)
    }
}

/// Adds up the counters of the repositories in a namespace.
fn usage(view: &View, registry: &Registry, path: &str) -> Result<Usage> {
    let rules = registry.rules(view, &format!("{path}/"))?;
    let is_inside = |name: &str| path.is_empty() || paths(name).any(|above| above == path);
    let empty = |path: &str| Used { path: path.to_owned(), quota: rules.quota(path), ..Used::default() };
    let quotas = rules.quotas().keys().filter(|name| *name != path && is_inside(name));
    let mut parts: BTreeMap<_, _> = quotas.map(|name| (name.clone(), empty(name))).collect();
    let untagged = view.untagged_bytes(path, usize::MAX)?;
    let (mut total, mut more, mut after) = (empty(path), false, None);
    loop {
        let page = view.repository_records(path, after.as_deref(), REPOSITORIES_AT_ONCE)?;
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());
        for repository in page.iter().filter(|repository| is_inside(&repository.name)) {
            let own = view.usage(&repository.name)?;
            let add = |used: &mut Used| {
                used.untagged_bytes += untagged.get(&repository.name).unwrap_or(&0);
                let time = |wall: u64| (wall > 0).then_some(Time(wall));
                (used.bytes, used.repositories, used.tags) =
                    (used.bytes + own.own_bytes, used.repositories + 1, used.tags + repository.tags);
                (used.pushed, used.pulled) =
                    (used.pushed.max(time(repository.pushed_wall)), used.pulled.max(time(own.pulled_wall)));
            };
            add(&mut total);
            for (depth, below) in paths(&repository.name).filter(|below| below.len() > path.len()).enumerate() {
                if depth == 0 && !parts.contains_key(below) {
                    more |= parts.len() >= PARTS_MAX;
                    parts.extend((!more).then(|| (below.to_owned(), empty(below))));
                }
                parts.get_mut(below).into_iter().for_each(add);
            }
        }
    }
    if total.repositories == 0 && total.quota.is_none() && parts.is_empty() && !path.is_empty() {
        refuse!(NotFound, "there is no repository in {path}; `flotillactl usage` shows all namespaces");
    }
    if path.is_empty() {
        for (path, part) in &mut parts {
            part.quota = registry.rules(view, &format!("{path}/"))?.quota(path);
        }
    }
    Ok(Usage { total, parts: parts.into_values().collect(), more, counting: !view.has_usage()? })
}

/// The last `count` days, from today backwards.
fn last_days(view: &View, count: u64) -> Result<impl Iterator<Item = u64>> {
    let today = view.cluster()?.wall / DAY_MS;
    Ok((today.saturating_sub(count - 1)..=today).rev())
}

pub(crate) fn of_namespace(registry: &Registry, view: &View, name: String) -> Result<NamespaceUsage> {
    let mut growth: i64 = 0;
    for day in last_days(view, GROWTH_DAYS)? {
        growth = growth.saturating_add(view.usage_day(day, &name)?.unwrap_or_default().growth);
    }
    let quota = registry.rules(view, &format!("{name}/"))?.quota(&name);
    Ok(NamespaceUsage { used: view.usage(&name)?.bytes, quota, growth, name })
}

/// The days on which the registry has run with content, oldest first.
pub(crate) fn days_of_registry(view: &View) -> Result<Vec<Day>> {
    let mut days = Vec::new();
    for (age, day) in last_days(view, USAGE_DAYS)?.enumerate() {
        let Some(record) = view.usage_day(day, REGISTRY)? else { continue };
        let bytes = if age == 0 { view.cluster()?.blob_bytes } else { record.stored_bytes };
        days.push(Day { start: Time(day * DAY_MS), bytes, pushes: record.pushes, pulls: record.pulls });
    }
    days.reverse();
    Ok(days)
}

/// The same days, with the sums of some namespaces.
pub(crate) fn days_of_namespaces(view: &View, namespaces: &[NamespaceUsage]) -> Result<Vec<Day>> {
    let mut days = days_of_registry(view)?;
    let mut bytes: u64 = namespaces.iter().map(|namespace| namespace.used).sum();
    for day in days.iter_mut().rev() {
        *day = Day { start: day.start, bytes, pushes: 0, pulls: 0 };
        let mut growth: i64 = 0;
        for namespace in namespaces {
            let record = view.usage_day(day.start.0 / DAY_MS, &namespace.name)?.unwrap_or_default();
            day.pushes += record.pushes;
            day.pulls += record.pulls;
            growth = growth.saturating_add(record.growth);
        }
        bytes = bytes.saturating_sub_signed(growth);
    }
    Ok(days)
}
