//! Queries of the pull-through cache.

use super::{Error, Table, View, get, key, keys, prefix_end};
use crate::state::records::{damaged, decode, scan};
use flotilla_proto::wire::metadata as wire;

impl View {
    /// Pause of an upstream, if it has refused a request.
    pub fn pause(&self, upstream: &str) -> Result<Option<wire::Pause>, Error> {
        Ok(get(self.tables(), &key(Table::Pause, &[upstream.as_bytes()]))?)
    }

    /// Replicated time at which the cached manifest that was not pulled for the longest time was last pulled. `None` if there is no
    /// cached manifest.
    pub fn longest_unused(&self) -> Result<Option<u64>, Error> {
        let Some((entry, _)) = scan(self.tables(), Table::Used, &[], 1)?.pop() else { return Ok(None) };
        let (at, ..) = keys::split_queued(&entry).ok_or_else(|| damaged("used manifest", &entry))?;
        Ok(Some(at))
    }

    /// At most `limit` records of repositories after `after` whose names start with `prefix`, in byte order.
    pub fn repository_records(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<wire::Repository>, Error> {
        let prefix = key(Table::Repository, &[prefix.as_bytes()]);
        let first = after.map(|after| keys::after(key(Table::Repository, &[after.as_bytes()])));
        let start = first.unwrap_or_default().max(prefix.clone());
        let found = self.tables.scan(&start, &prefix_end(&prefix), limit)?;
        found.into_iter().map(|(entry, value)| Ok(decode(&entry, value)?)).collect()
    }
}
