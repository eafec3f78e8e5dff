//! Queries for the second step of a purge, and for its records (`state::purge`).

use super::{Error, Table, View, damaged, decode, get, key, keys, prefix_end, queued, split_timed};
use crate::state::{
    purge::{HIDDEN_LEASE, each},
    tables::Pair,
};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;

impl View {
    /// At most `limit` hidden links that follow `after`, the oldest purge first.
    pub fn hidden_links(&self, after: Option<&wire::HiddenLink>, limit: usize) -> Result<Vec<wire::HiddenLink>, Error> {
        let start = match after {
            Some(last) => keys::after(queued(Table::LinkDue, last.lease, &last.repository_id, &last.digest)),
            None => queued(Table::LinkDue, HIDDEN_LEASE, &[], &[]),
        };

        let mut links = Vec::new();
        for (entry, _) in self.tables.scan(&start, &prefix_end(&key(Table::LinkDue, &[])), limit)? {
            let (lease, id, digest) = keys::split_queued(&entry).ok_or_else(|| damaged("hidden link", &entry))?;
            let repository_id = Bytes::copy_from_slice(id);
            links.push(wire::HiddenLink { repository_id, digest: Bytes::copy_from_slice(digest), lease });
        }
        Ok(links)
    }

    /// The record of a repository by its id, also if it is deleted.
    pub fn repository_record(&self, id: &[u8]) -> Result<Option<wire::Repository>, Error> {
        let record = match self.tables.get(&key(Table::RepositoryName, &[id]))? {
            Some(name) => key(Table::Repository, &[&name]),
            None => key(Table::Draining, &[id]),
        };
        Ok(get(self.tables(), &record)?)
    }

    /// At most `limit` condemned lists whose digest, in its stored form, `is_wanted`. Reads the whole queue.
    pub fn condemned_lists(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        limit: usize,
    ) -> Result<Vec<(wire::CondemnedId, wire::CondemnedList)>, Error> {
        let mut lists = Vec::new();
        each(self.tables(), &key(Table::Condemned, &[]), |rest, list: wire::CondemnedList| {
            if is_wanted(&list.digest) {
                let entry = key(Table::Condemned, &[rest]);
                let (at_mono, id) = split_timed(&entry).ok_or_else(|| damaged("condemned list", &entry))?;
                lists.push((wire::CondemnedId { at_mono, segment_list: Bytes::copy_from_slice(id) }, list));
            }
            Ok(lists.len() < limit)
        })?;
        Ok(lists)
    }

    /// At most `limit` `Purged` records after the key `after`, each with its key, the oldest first.
    pub fn purges(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, wire::Purged)>, Error> {
        let all = key(Table::Purged, &[]);
        let start = after.map_or_else(|| all.clone(), |after| keys::after(after.to_vec()));
        let page = self.tables.scan(&start, &prefix_end(&all), limit)?;
        page.into_iter().map(|(entry, value): Pair| Ok((entry.clone(), decode(&entry, value)?))).collect()
    }

    /// Replicated time of the oldest `Purged` record.
    pub fn oldest_purge(&self) -> Result<Option<u64>, Error> {
        Ok(self.purges(None, 1)?.first().and_then(|(entry, _)| split_timed(entry)).map(|(mono, _)| mono))
    }
}
