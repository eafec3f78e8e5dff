//! The sizes of namespaces, now and on the last days. Nothing here reads their repositories.

use super::{Desk, Operators};
use crate::registry::Registry;
use anyhow::Result;
use flotilla_metadata::{
    View,
    state::usage_days::{DAY_MS, REGISTRY},
};
use flotilla_proto::{
    admin::overview::{Day, DescribeNamespaces, GROWTH_DAYS, NamespaceRow, NamespaceTable, NamespaceUsage},
    browse::Time,
    metadata::USAGE_DAYS,
};

/// Number of namespaces in a page.
const PAGE: usize = 100;

impl Operators {
    pub(super) async fn describe_namespaces(&self, desk: &Desk, asked: DescribeNamespaces) -> Result<NamespaceTable> {
        let text = asked.text.trim().to_lowercase();
        let mut names = desk.namespaces().await?;
        names.retain(|name| *name >= asked.cursor && name.contains(&text));

        let view = desk.registry().metadata().view()?;
        let policy = self.access.policy();
        let mut table = NamespaceTable { next: names.get(PAGE).cloned(), ..NamespaceTable::default() };
        for name in names.into_iter().take(PAGE) {
            let assigned = view.document(&name)?.assignment.unwrap_or_default().owners;
            let owners = policy.main_owners(&name, &assigned);
            table.namespaces.push(NamespaceRow { usage: of_namespace(desk.registry(), &view, name)?, owners });
        }
        Ok(table)
    }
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
