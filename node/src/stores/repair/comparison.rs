//! Compares the objects that a state records with the listing of a store, one page at a time.

use crate::{
    blobstore::{BlobStore, Key},
    metadata::{View, query::LiveObject},
    stores::archive::format::Place,
};
use anyhow::Context as _;
use flotilla_proto::metadata::OLD_TREE;
use std::collections::{BTreeMap, BTreeSet};
use tokio::task::spawn_blocking;

/// Number of recorded objects in a page.
const PAGE: usize = 1_000;

/// The position of a comparison.
pub(crate) struct Comparison {
    /// The prefixes that are left.
    prefixes: BTreeSet<String>,
    /// Last key of the first prefix that was compared.
    after: Option<String>,
    /// Size of the recorded objects up to there.
    pub(crate) passed_bytes: u64,
}

/// The result for a range of keys.
pub(crate) struct Page {
    /// Recorded objects that the store lacks, or has with another length.
    pub(crate) missing: Vec<LiveObject>,
    /// Objects of the store that the state does not record.
    pub(crate) unrecorded: Vec<Key>,
    /// Last key of the range; `None` at the end of a prefix.
    end: Option<String>,
    bytes: u64,
}

impl Comparison {
    /// Covers all objects that `view` records, and the keys of the clusters at `further`.
    pub(crate) fn new(view: &View, further: &[Place]) -> anyhow::Result<Self> {
        let mut prefixes: BTreeSet<String> =
            view.places()?.iter().map(|(cluster_id, incarnation)| Key::prefix(cluster_id, incarnation)).collect();
        prefixes.extend(further.iter().map(|place| Key::prefix(&place.cluster_id, &place.incarnation)));
        if !view.objects(OLD_TREE, None, 1)?.is_empty() {
            prefixes.insert(format!("{OLD_TREE}blobs/"));
        }
        Ok(Self { prefixes, after: None, passed_bytes: 0 })
    }

    /// Compares the next page. `None` at the end. The position only moves with [`Comparison::pass`].
    pub(crate) async fn page(&self, view: View, store: &dyn BlobStore) -> anyhow::Result<Option<Page>> {
        let Some(prefix) = self.prefixes.first().cloned() else { return Ok(None) };
        let after = self.after.clone();
        // The state is read first: an object that is recorded after the listing would seem to be missing.
        let (recorded, live) = {
            let prefix = prefix.clone();
            let read = move || {
                let objects = view.objects(&prefix, after.as_deref(), PAGE)?;
                let keys: BTreeSet<String> = objects.iter().map(|(key, _)| key.clone()).collect();
                anyhow::Ok((keys, view.live_objects(objects)?))
            };
            spawn_blocking(read).await??
        };
        let listing = store.list(&prefix, self.after.as_deref()).await.context("cannot list the objects")?;
        let listed: BTreeMap<String, u64> = listing.objects.into_iter().map(|it| (it.key, it.length)).collect();
        let recorded_end = if recorded.len() == PAGE { recorded.last() } else { None };
        let listed_end = if listing.more { listed.keys().next_back() } else { None };
        let end = recorded_end.into_iter().chain(listed_end).min().cloned();
        let is_within = |key: &String| end.as_ref().is_none_or(|end| key <= end);

        let mut missing: Vec<LiveObject> = live.into_iter().filter(|object| is_within(&object.segment.key)).collect();
        let bytes = missing.iter().map(|object| object.segment.length).sum();
        missing.retain(|object| listed.get(&object.segment.key) != Some(&object.segment.length));
        let unrecorded = listed.keys().filter(|key| is_within(key) && !recorded.contains(*key));
        let unrecorded = unrecorded.filter_map(|key| key.parse().ok()).collect();
        Ok(Some(Page { missing, unrecorded, end, bytes }))
    }

    /// Moves behind a page.
    pub(crate) fn pass(&mut self, page: Page) {
        self.passed_bytes += page.bytes;
        self.after = page.end;
        if self.after.is_none() {
            self.prefixes.pop_first();
        }
    }
}
