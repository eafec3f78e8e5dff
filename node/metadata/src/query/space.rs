//! Queries of the GC workers about links, objects, blobs and session buckets.

use super::{Blob, Error, Table, View, get, key, keys, prefix_end, text};
use crate::state::{
    blobs::{Upload, prefers_stored_bytes},
    records::{damaged, decode},
};
use bytes::Bytes;
use flotilla_proto::{metadata::SEGMENTS_MAX, oci::Digest, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};

/// Number of blobs that are read at a time.
const BLOBS_PAGE: usize = 1_000;

/// An object that the store should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveObject {
    /// Id of its segment list.
    pub list: Bytes,
    /// Its key in the store, its length and its checksums.
    pub segment: wire::Segment,
}

impl View {
    /// Places of the objects in the store: the first two parts of their keys, cluster id and incarnation. The present place is the
    /// first; only it gets new objects. The others are from before a recovery of the cluster. Empty if there is no store yet.
    pub fn places(&self) -> Result<Vec<(String, String)>, Error> {
        let Some(store) = self.cluster()?.store else { return Ok(Vec::new()) };
        let earlier = store.earlier.into_iter().map(|place| (place.cluster_id, place.incarnation));
        Ok([(store.cluster_id, store.incarnation)].into_iter().chain(earlier).collect())
    }

    /// Replicated time at which the longest due link became due; `None` if no link is due now.
    pub fn links_due_since(&self) -> Result<Option<u64>, Error> {
        let due = self.due(Table::LinkDue, self.mono()?, 1)?;
        let Some(entry) = due.first() else { return Ok(None) };
        let (at, ..) = keys::split_queued(entry).ok_or_else(|| damaged("due link", entry))?;
        Ok(Some(at))
    }

    /// At most `limit` recorded objects whose keys start with `prefix` and come after `after`, in byte order.
    pub fn objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, wire::Object)>, Error> {
        let prefix = key(Table::Object, &[prefix.as_bytes()]);
        let first = after.map(|after| keys::after(key(Table::Object, &[after.as_bytes()])));
        let start = first.unwrap_or_default().max(prefix.clone());
        let found = self.tables.scan(&start, &prefix_end(&prefix), limit)?;
        let parsed = found.into_iter().map(|(entry, value)| {
            let name = text(&entry[1..]).ok_or_else(|| damaged("object key", &entry))?.to_owned();
            Ok((name, decode(&entry, value)?))
        });
        parsed.collect()
    }

    /// Those of the `recorded` objects that are not being deleted, in byte order. Each segment list is read once.
    pub fn live_objects(&self, recorded: Vec<(String, wire::Object)>) -> Result<Vec<LiveObject>, Error> {
        let mut of_list: BTreeMap<Bytes, BTreeSet<String>> = BTreeMap::new();
        for (key, object) in recorded {
            if let Some(wire::object::State::Live(list)) = object.state {
                of_list.entry(list).or_default().insert(key);
            }
        }
        let mut live = Vec::new();
        for (list, keys) in of_list {
            let segments =
                self.segments(&list, SEGMENTS_MAX)?.into_iter().filter(|segment| keys.contains(&segment.key));
            live.extend(segments.map(|segment| LiveObject { list: list.clone(), segment }));
        }
        live.sort_unstable_by(|one, other| one.segment.key.cmp(&other.segment.key));
        Ok(live)
    }

    /// The stored blob in whose favour a commit of `session` would discard the uploaded bytes.
    pub fn blob_kept_by_push(&self, digest: &Digest, session: &wire::Session) -> Result<Option<Blob>, Error> {
        let blob: Option<wire::Blob> = get(self.tables(), &key(Table::Blob, &[&digest.to_bytes()]))?;
        let Some(blob) = blob.filter(|blob| !blob.suspect) else { return Ok(None) };
        let is_kept = prefers_stored_bytes(&self.cluster()?, &blob, session, Upload::Push);
        Ok(is_kept.then(|| blob.into()))
    }

    /// The blobs with one of these segment lists that are not suspect yet. Reads all blobs of the state.
    pub fn blobs_with_lists(&self, lists: &BTreeSet<Bytes>) -> Result<Vec<(Digest, Bytes)>, Error> {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = self.blobs(after.as_ref(), BLOBS_PAGE)?;
            let Some((last, _)) = page.last() else { return Ok(found) };
            after = Some(*last);
            let wanted = page.into_iter().filter(|(_, blob)| !blob.suspect && lists.contains(&blob.segment_list));
            found.extend(wanted.map(|(digest, blob)| (digest, blob.segment_list)));
        }
    }

    /// At most `limit` blobs after `after`, in digest order.
    pub fn blobs(&self, after: Option<&Digest>, limit: usize) -> Result<Vec<(Digest, Blob)>, Error> {
        let prefix = key(Table::Blob, &[]);
        let first = after.map(|after| keys::after(key(Table::Blob, &[&after.to_bytes()])));
        let found = self.tables.scan(&first.unwrap_or_else(|| prefix.clone()), &prefix_end(&prefix), limit)?;
        let parsed = found.into_iter().map(|(entry, value)| {
            let digest = Digest::from_bytes(&entry[1..]).ok_or_else(|| damaged("digest of a blob", &entry))?;
            Ok((digest, decode::<wire::Blob>(&entry, value)?.into()))
        });
        parsed.collect()
    }

    /// True if no object can be recorded under the session bucket any more: it was swept, or no session was opened in it.
    pub fn hour_is_over(&self, hour: u64) -> Result<bool, Error> {
        let record: Option<wire::Hour> = get(self.tables(), &key(Table::Hour, &[&hour.to_be_bytes()]))?;
        Ok(record.is_none() && hour < self.cluster()?.hour)
    }

    /// True if [`View::hour_is_over`], and the bucket was closed at least `sweep_ms` ago, the longest time that a late write
    /// may take. A state restored from an older copy does not know the sessions opened since then; the delay leaves time to
    /// notice that.
    pub fn hour_is_long_over(&self, hour: u64) -> Result<bool, Error> {
        let (delays, now) = (self.gc()?.0, self.cluster()?.hour);
        let buckets = delays.sweep_ms.div_ceil(delays.hour_ms.max(1));
        Ok(hour.saturating_add(buckets).saturating_add(1) < now && self.hour_is_over(hour)?)
    }
}
