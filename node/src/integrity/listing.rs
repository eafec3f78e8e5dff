//! Compares the objects that a state records with the listing of a store, one page at a time.

use super::transfer::key_of;
use crate::storage::diagnosis::diagnose;
use anyhow::Context as _;
use flotilla_blobstore::{BlobStore, Error, Key};
use flotilla_metadata::{View, query::LiveObject};
use flotilla_proto::{metadata::OLD_TREE, oci::Digest};
use std::collections::{BTreeMap, BTreeSet};
use tokio::task::spawn_blocking;

/// Number of recorded objects in a page.
const PAGE: usize = 1_000;
/// Largest number of objects that [`sample_refusal`] reads.
const SAMPLES_MAX: usize = 8;

/// The result for a range of keys.
pub(crate) struct Page {
    /// Recorded objects that the store lacks, or has with another length, in the order of their keys.
    pub(crate) missing: Vec<LiveObject>,
    /// Objects of the store that the state does not record.
    pub(crate) unrecorded: Vec<Key>,
    /// Names in the store that are no object keys.
    pub(super) invalid: Vec<String>,
    /// Number of objects that the store has.
    pub(super) listed: usize,
    /// Last key of the range; `None` at the end of a prefix.
    pub(crate) end: Option<String>,
    /// Number of objects that the store should have.
    pub(crate) expected: usize,
    expected_bytes: u64,
}

impl Page {
    /// Compares the next keys under `prefix`. As `view` is older than the listing, no new object seems to be missing.
    pub(crate) async fn compare(
        view: View,
        store: &dyn BlobStore,
        prefix: &str,
        after: Option<&str>,
    ) -> anyhow::Result<Self> {
        let Recorded { keys, mut live } = Recorded::read(view, prefix.to_owned(), after.map(str::to_owned)).await?;
        let listing = store.list(prefix, after).await.context("cannot list the objects")?;
        let listed: BTreeMap<String, u64> = listing.objects.into_iter().map(|it| (it.key, it.length)).collect();

        // The two sides end at different keys, and only the range that both cover can be judged.
        let recorded_end = if keys.len() == PAGE { keys.last() } else { None };
        let listed_end = if listing.more { listed.keys().next_back() } else { None };
        let end = recorded_end.into_iter().chain(listed_end).min().cloned();
        let is_within = |key: &String| end.as_ref().is_none_or(|end| key <= end);
        live.retain(|object| is_within(&object.segment.key));

        let is_missing = |object: &LiveObject| listed.get(&object.segment.key) != Some(&object.segment.length);
        let unrecorded = listed.keys().filter(|key| is_within(key) && !keys.contains(*key));
        Ok(Self {
            expected: live.len(),
            expected_bytes: live.iter().map(|object| object.segment.length).sum(),
            missing: live.into_iter().filter(is_missing).collect(),
            listed: listed.keys().filter(|key| is_within(key)).count(),
            invalid: unrecorded.clone().filter(|key| key.parse::<Key>().is_err()).cloned().collect(),
            unrecorded: unrecorded.filter_map(|key| key.parse().ok()).collect(),
            end,
        })
    }
}

/// A page of the objects in the state.
struct Recorded {
    keys: BTreeSet<String>,
    /// Those that a client could read.
    live: Vec<LiveObject>,
}

impl Recorded {
    async fn read(view: View, prefix: String, after: Option<String>) -> anyhow::Result<Self> {
        let read = move || {
            let objects = view.objects(&prefix, after.as_deref(), PAGE)?;
            let keys = objects.iter().map(|(key, _)| key.clone()).collect();
            Ok(Self { keys, live: view.live_objects(objects)? })
        };
        spawn_blocking(read).await?
    }
}

/// The position of a comparison of all objects.
pub(crate) struct Comparison {
    /// The prefixes that are left.
    prefixes: BTreeSet<String>,
    /// Last key of the first prefix that was compared.
    after: Option<String>,
    /// Size of the recorded objects up to there.
    pub(crate) passed_bytes: u64,
    /// Their number.
    pub(super) passed_objects: u64,
}

impl Comparison {
    /// Covers all objects that `view` records.
    pub(crate) fn new(view: &View) -> anyhow::Result<Self> {
        let mut prefixes: BTreeSet<String> =
            view.places()?.iter().map(|(cluster_id, incarnation)| Key::prefix(cluster_id, incarnation)).collect();
        if !view.objects(OLD_TREE, None, 1)?.is_empty() {
            prefixes.insert(format!("{OLD_TREE}blobs/"));
        }
        Ok(Self { prefixes, after: None, passed_bytes: 0, passed_objects: 0 })
    }

    /// Also covers the keys under these prefixes.
    pub(crate) fn including(mut self, prefixes: impl IntoIterator<Item = String>) -> Self {
        self.prefixes.extend(prefixes);
        self
    }

    /// Compares the next page. `None` at the end. The position only moves with [`Comparison::pass`].
    pub(crate) async fn page(&self, view: View, store: &dyn BlobStore) -> anyhow::Result<Option<Page>> {
        let Some(prefix) = self.prefixes.first() else { return Ok(None) };
        Page::compare(view, store, prefix, self.after.as_deref()).await.map(Some)
    }

    /// Those missing objects of the present `page` that the `other` store lacks, too. It costs listings, not a request for each.
    pub(crate) async fn also_missing_in(&self, page: &Page, other: &dyn BlobStore) -> anyhow::Result<Vec<LiveObject>> {
        let mut missing = page.missing.clone();
        let mut after = self.after.clone();
        while let Some(prefix) = self.prefixes.first()
            && missing.last().is_some_and(|last| after.as_ref() < Some(&last.segment.key))
        {
            let listing = other.list(prefix, after.as_deref()).await.context("cannot list the objects")?;
            let mut listed: BTreeMap<String, u64> = listing.objects.into_iter().map(|it| (it.key, it.length)).collect();
            missing.retain(|object| listed.get(&object.segment.key) != Some(&object.segment.length));
            if !listing.more {
                break;
            }
            after = listed.pop_last().map(|(key, _)| key);
        }
        Ok(missing)
    }

    /// Moves behind a page.
    pub(crate) fn pass(&mut self, page: Page) {
        self.passed_bytes += page.expected_bytes;
        self.passed_objects += page.expected as u64;
        self.after = page.end;
        if self.after.is_none() {
            self.prefixes.pop_first();
        }
    }
}

/// The blobs with an object that the listing of the store lacks, or has with another length. `view` returns the state for each
/// page, and `show_progress` is called after it.
pub(crate) async fn unlisted_blobs(
    view: impl Fn() -> Result<View, flotilla_metadata::Error>,
    store: &dyn BlobStore,
    show_progress: impl Fn(&Comparison),
) -> anyhow::Result<Vec<Digest>> {
    let mut comparison = Comparison::new(&view()?)?;
    let mut lists = BTreeSet::new();
    while let Some(page) = comparison.page(view()?, store).await? {
        lists.extend(page.missing.iter().map(|object| object.list.clone()));
        comparison.pass(page);
        show_progress(&comparison);
    }
    if lists.is_empty() {
        return Ok(Vec::new());
    }

    let view = view()?;
    let blobs = spawn_blocking(move || view.blobs_with_lists(&lists)).await??;
    Ok(blobs.into_iter().map(|(digest, _)| digest).collect())
}

/// Reads one byte of some old, large objects, and describes the store's refusal if there is one. A listing also shows objects in
/// a cold storage class, which cannot be read. Old and large ones get there first.
pub(crate) async fn sample_refusal(view: View, store: &dyn BlobStore) -> anyhow::Result<Option<String>> {
    let mut samples = Vec::new();
    for prefix in Comparison::new(&view)?.prefixes {
        let first_page = Recorded::read(view.clone(), prefix, None).await?;
        samples.extend(first_page.live.into_iter().max_by_key(|object| object.segment.length));
        if samples.len() == SAMPLES_MAX {
            break;
        }
    }
    drop(view);

    for sample in samples {
        let key = key_of(&sample.segment)?;
        match store.read(&key, 0..1).await {
            Ok(_) => {}
            Err(Error::Refused { context, .. }) => {
                let name = store.describe();
                return Ok(Some(format!(
                    "{name} refuses to read a blob; check its storage class and the permissions: {context}"
                )));
            }
            // Damage is no refusal, and a later push may already have replaced this object. Only an outage is an error.
            Err(error) => _ = diagnose(store, &[(key, sample.segment.length)], error).await?,
        }
    }
    Ok(None)
}
