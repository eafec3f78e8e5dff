//! Pushes, pulls and bytes of the last [`USAGE_DAYS`], for charts: at most one record a day for each namespace, and one for the
//! registry. They are written by commands that the log has anyway. Nothing else depends on them, so they can follow the wall clock.
//!
//! A namespace records its growth, not its size. So a quiet day needs no record, and a reader counts back from the present size.

use super::{
    apply::Machine,
    keys::{Table, key},
    tables::TablesError,
};
use crate::state::levels;
use flotilla_proto::{
    admin::namespaces::namespace_of,
    metadata::{HOUR_MS, USAGE_DAYS},
    wire::metadata as wire,
};

/// Length of a day in milliseconds.
pub const DAY_MS: u64 = 24 * HOUR_MS;
/// Stands for the whole registry, in place of a namespace.
pub const REGISTRY: &str = "";

pub(crate) fn day_key(day: u64, namespace: &str) -> Vec<u8> {
    key(Table::UsageDay, &[&day.to_be_bytes(), namespace.as_bytes()])
}

impl Machine<'_> {
    fn today(&self) -> u64 {
        self.cluster.wall / DAY_MS
    }

    fn change_today(&mut self, namespace: &str, change: impl FnOnce(&mut wire::UsageDay)) -> Result<(), TablesError> {
        if !levels::DAILY_USAGE.applies(&self.cluster) {
            return Ok(());
        }
        let record = day_key(self.today(), namespace);
        let before: wire::UsageDay = self.get(&record)?.unwrap_or_default();
        let mut after = before;
        change(&mut after);
        if after == before { Ok(()) } else { self.put(&record, &after) }
    }

    pub(super) fn record_traffic(&mut self, repository: &str, pushes: u64, pulls: u64) -> Result<(), TablesError> {
        for namespace in [REGISTRY].into_iter().chain(namespace_of(repository)) {
            self.change_today(namespace, |day| {
                day.pushes = day.pushes.saturating_add(pushes);
                day.pulls = day.pulls.saturating_add(pulls);
            })?;
        }
        Ok(())
    }

    pub(super) fn record_growth(&mut self, repository: &str, bytes: i64) -> Result<(), TablesError> {
        let Some(namespace) = namespace_of(repository).filter(|_| bytes != 0) else { return Ok(()) };
        self.change_today(namespace, |day| day.growth = day.growth.saturating_add(bytes))
    }

    /// Records the size of the store, and deletes at most `limit` records that are too old.
    pub(super) fn tick_usage_days(&mut self, limit: usize) -> Result<(), TablesError> {
        let stored_bytes = self.cluster.blob_bytes;
        self.change_today(REGISTRY, |day| day.stored_bytes = stored_bytes)?;

        let first_kept = day_key(self.today().saturating_sub(USAGE_DAYS - 1), REGISTRY);
        for (record, _) in self.tables.scan(&key(Table::UsageDay, &[]), &first_kept, limit)? {
            self.delete(&record)?;
        }
        Ok(())
    }

    /// The next team with this name must not see the traffic of the last one.
    pub(super) fn forget_usage_days(&mut self, namespace: &str) -> Result<(), TablesError> {
        for day in self.today().saturating_sub(USAGE_DAYS)..=self.today() {
            self.delete(&day_key(day, namespace))?;
        }
        Ok(())
    }
}
