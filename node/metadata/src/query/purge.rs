//! Queries for the second step of a purge, and for its records (`state::purge`).

use super::{Error, Table, TablesError, View, damaged, decode, get, key, keys, prefix_end, queued, split_timed};
use crate::state::{
    purge::{HIDDEN_LEASE, each, is_hidden_everywhere},
    records::key_suffixes,
    removed,
    tables::Pair,
    trash_index,
};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{OLD_TREE, SEGMENTS_MAX},
    wire::metadata::{self as wire, removed::Content},
};
use std::collections::{BTreeMap, BTreeSet};

/// The objects that hold the bytes of a blob, or have held them: the present ones, and those of earlier uploads and merges.
#[derive(Debug, Default)]
pub struct StoredCopies {
    /// Size of the objects whose deletion from the first store has not begun.
    pub bytes: u64,
    /// The keys of all objects.
    pub keys: BTreeSet<String>,
}

/// A purge that waits for its turn in the second store.
#[derive(Debug)]
pub struct ScheduledPurge {
    /// Its id in `ScheduleSecondStorePurge`.
    pub id: Bytes,
    /// Its record.
    pub purge: wire::SecondStorePurge,
}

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

    /// The record of a blob. `digest` is in its stored form.
    pub fn stored_blob(&self, digest: &[u8]) -> Result<Option<wire::Blob>, Error> {
        Ok(get(self.tables(), &key(Table::Blob, &[digest]))?)
    }

    /// True if the blob exists, but only until `FreePurged`, unless a push uses it. `digest` is in its stored form.
    pub fn is_being_purged(&self, digest: &[u8]) -> Result<bool, Error> {
        let Some(blob) = self.stored_blob(digest)? else { return Ok(false) };
        Ok(is_hidden_everywhere(self.tables(), digest, &blob)?)
    }

    /// The condemned lists whose digest, in its stored form, `is_wanted`, each with that digest. Reads the whole queue.
    pub(crate) fn condemned_lists(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<(wire::CondemnedId, Bytes)>, Error> {
        let mut lists = Vec::new();
        each(self.tables(), &key(Table::Condemned, &[]), |rest, list: wire::CondemnedList| {
            if is_wanted(&list.digest) {
                lists.push((condemned_id(rest)?, list.digest));
            }
            Ok(true)
        })?;
        Ok(lists)
    }

    /// The condemned lists of these blobs, each with the digest of its blob.
    pub fn condemned_lists_of(&self, digests: &BTreeSet<Bytes>) -> Result<Vec<(wire::CondemnedId, Bytes)>, Error> {
        if !trash_index::is_complete(&self.cluster()?) {
            return self.condemned_lists(&|digest| digests.contains(digest));
        }
        let mut lists = Vec::new();
        for digest in digests {
            for rest in key_suffixes(self.tables(), Table::CondemnedOf, &[digest], usize::MAX)? {
                lists.push((condemned_id(&rest)?, digest.clone()));
            }
        }
        Ok(lists)
    }

    /// All known copies of these blobs. A blob of which the state has no trace is left out.
    pub fn stored_copies(&self, digests: &BTreeSet<Bytes>) -> Result<BTreeMap<Bytes, StoredCopies>, Error> {
        let mut lists =
            Vec::from_iter(self.condemned_lists_of(digests)?.into_iter().map(|(id, blob)| (id.segment_list, blob)));
        let mut found: BTreeMap<Bytes, StoredCopies> = BTreeMap::new();
        for digest in digests {
            lists.extend(self.stored_blob(digest)?.map(|blob| (blob.segment_list, digest.clone())));
            for key in self.removed_objects(digest, u64::MAX)? {
                found.entry(digest.clone()).or_default().keys.insert(key);
            }
        }

        // Until an adoption is committed, its objects belong to registry:2, and are never deleted.
        let is_adopting = self.cluster()?.adoption.is_some_and(|adoption| adoption.committed_mono.is_none());
        for (list, digest) in lists {
            let copies = found.entry(digest).or_default();
            for object in self.segments(&list, SEGMENTS_MAX)? {
                if !(is_adopting && object.key.starts_with(OLD_TREE)) {
                    copies.bytes += object.length;
                    copies.keys.insert(object.key);
                }
            }
        }
        Ok(found)
    }

    /// The keys of a blob's objects whose deletion from the first store began up to this replicated time.
    pub fn removed_objects(&self, digest: &[u8], until_mono: u64) -> Result<Vec<String>, Error> {
        let mut keys = Vec::new();
        for record in removed::records_of(self.tables(), digest)? {
            if let Some(Content::Copy(copy)) = record.content.filter(|_| record.at_mono <= until_mono) {
                keys.extend(copy.objects.into_iter().map(|object| object.key));
            }
        }
        Ok(keys)
    }

    /// Replicated time at which the deletion of a blob's last copy from the first store began; 0 if none is known.
    pub fn last_removal_of(&self, digest: &[u8]) -> Result<u64, Error> {
        Ok(removed::records_of(self.tables(), digest)?.last().map_or(0, |record| record.at_mono))
    }

    /// All purges that wait for their turn in the second store, the earliest first.
    pub fn scheduled_purges(&self) -> Result<Vec<ScheduledPurge>, Error> {
        let mut all = Vec::new();
        each(self.tables(), &key(Table::SecondStorePurge, &[]), |id, purge| {
            all.push(ScheduledPurge { id: Bytes::copy_from_slice(id), purge });
            Ok(true)
        })?;
        Ok(all)
    }

    /// At most `limit` `Purged` records after the key `after`, each with its key, the oldest first.
    pub fn purges(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, wire::Purged)>, Error> {
        let all = key(Table::Purged, &[]);
        let start = after.map_or_else(|| all.clone(), |after| keys::after(after.to_vec()));
        let page = self.tables.scan(&start, &prefix_end(&all), limit)?;
        page.into_iter().map(|(entry, value): Pair| Ok((entry.clone(), decode(&entry, value)?))).collect()
    }

    /// The keys of the objects that a result of [`View::purges`] covers.
    pub fn purged_objects(&self, record: &[u8], purged: &wire::Purged) -> Result<Vec<String>, Error> {
        let (at_mono, _) = split_timed(record).ok_or_else(|| damaged("record of a purge", record))?;
        let mut keys = if purged.blob.is_empty() { Vec::new() } else { self.removed_objects(&purged.blob, at_mono)? };
        keys.extend((!purged.object.is_empty()).then(|| purged.object.clone()));
        Ok(keys)
    }

    /// Replicated time of the oldest `Purged` record.
    pub fn oldest_purge(&self) -> Result<Option<u64>, Error> {
        Ok(self.purges(None, 1)?.first().and_then(|(entry, _)| split_timed(entry)).map(|(mono, _)| mono))
    }
}

/// `fields` is the key of a condemned list without its table.
fn condemned_id(fields: &[u8]) -> Result<wire::CondemnedId, TablesError> {
    let (at_mono, list) = fields.split_first_chunk().ok_or_else(|| damaged("condemned list", fields))?;
    Ok(wire::CondemnedId { at_mono: u64::from_be_bytes(*at_mono), segment_list: Bytes::copy_from_slice(list) })
}
