//! The feed of removed blobs, which the blob caches follow (`state::removed`).

use super::{Error, Table, View, damaged, decode, key, prefix_end};
use crate::state::levels;
use flotilla_proto::{
    oci::Digest,
    wire::metadata::{self as wire, removed::Content},
};
use std::fmt;

/// Number of records in a page. Stateless nodes ask for pages without a login, so each must be cheap.
const PAGE: usize = 100;

/// A position in the feed. A restore starts a new cluster, whose numbers may repeat those of the old one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovalCursor {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Number of the last record that was read.
    pub number: u64,
}

impl RemovalCursor {
    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster_id, number) = text.rsplit_once('.')?;
        Some(Self { cluster_id: cluster_id.to_owned(), number: number.parse().ok()? })
    }
}

impl fmt::Display for RemovalCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cluster_id, self.number)
    }
}

/// The next page of the feed.
#[derive(Debug)]
pub struct Removals {
    /// The position after this page.
    pub cursor: RemovalCursor,
    /// True if the feed does not reach back to the reader's position. The reader cannot know what was removed since.
    pub has_gap: bool,
    /// Copies of blobs that are being deleted from the store, or are gone.
    pub copies: Vec<(Digest, wire::RemovedCopy)>,
}

impl View {
    /// The removals after a position. `None` while the feature level has no feed.
    pub fn removals(&self, after: Option<&RemovalCursor>) -> Result<Option<Removals>, Error> {
        let cluster = self.cluster()?;
        let Some(store) = cluster.store.as_ref().filter(|_| levels::TRASH_INDEX.applies(&cluster)) else {
            return Ok(None);
        };
        let cursor = |number: u64| RemovalCursor { cluster_id: store.cluster_id.clone(), number };
        let after_gap = || Some(Removals { cursor: cursor(cluster.removed), has_gap: true, copies: Vec::new() });
        let Some(after) = after.filter(|after| after.cluster_id == store.cluster_id) else { return Ok(after_gap()) };

        // A reader can be ahead of this node if it has asked another one before.
        let records = self.removed_after(after.number, PAGE)?;
        if after.number < cluster.removed && records.first().is_none_or(|(number, _)| *number != after.number + 1) {
            return Ok(after_gap());
        }

        let cursor = cursor(records.last().map_or(after.number, |(number, _)| *number));
        let copy = |(_, removed): (u64, wire::Removed)| match removed.content? {
            Content::Copy(copy) => Some((Digest::from_bytes(&removed.digest)?, copy)),
            Content::Manifest(_) | Content::Attachment(_) => None,
        };
        Ok(Some(Removals { cursor, has_gap: false, copies: records.into_iter().filter_map(copy).collect() }))
    }

    /// Replicated time of the oldest `Removed` record.
    pub fn oldest_removal(&self) -> Result<Option<u64>, Error> {
        Ok(self.removed_after(0, 1)?.first().map(|(_, removed)| removed.at_mono))
    }

    /// At most `limit` records after the one with this number, each with its number.
    fn removed_after(&self, number: u64, limit: usize) -> Result<Vec<(u64, wire::Removed)>, Error> {
        let start = key(Table::Removed, &[&number.saturating_add(1).to_be_bytes()]);
        let mut records = Vec::new();
        for (entry, value) in self.tables.scan(&start, &prefix_end(&key(Table::Removed, &[])), limit)? {
            let number = entry.last_chunk().ok_or_else(|| damaged("record of removed content", &entry))?;
            records.push((u64::from_be_bytes(*number), decode(&entry, value)?));
        }
        Ok(records)
    }
}
