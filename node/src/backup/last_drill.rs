//! Passes the result of a drill to the cluster. A drill may run on any machine, and shares only the store with the nodes. So it
//! writes an object `drill/<time>-<passed|failed>-<hashed|listed>-<random>` beside the archive that it has tested, and the leader
//! lists that folder.
//!
//! Nothing is recorded if the drill only finds images that are known to be broken, or cannot use the store or its
//! temporary directory. Apart from its result, a drill only writes test objects. `status` shows a result within a
//! minute. A restored cluster keeps it for as long as it keeps the earlier archive.

use super::{format::Place, lineage::Parent, read, write};
use anyhow::ensure;
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::clock;

const PASSED: &str = "passed";
const HASHED: &str = "hashed";
/// Number of restores that a result outlasts.
const ANCESTORS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) has_passed: bool,
    /// True if the drill has read the bytes of all blobs.
    pub(crate) has_hashed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastDrill {
    pub(crate) wall_ms: u64,
    pub(crate) verdict: Verdict,
}

/// Records the result of a drill that has just ended.
pub(crate) async fn record(store: &dyn BlobStore, place: &Place, verdict: Verdict) -> anyhow::Result<()> {
    // Otherwise a daily drill that only lists the blobs would hide the damage.
    let failed_hash = Verdict { has_passed: false, has_hashed: true };
    let last = match find(store, place).await? {
        None => find_inherited(store, place).await?,
        own => own,
    };
    let needs_hash = last.is_some_and(|last| last.verdict == failed_hash);
    ensure!(
        verdict.has_hashed || !needs_hash,
        "the last drill failed with --hash, so only one with --hash replaces it"
    );

    let prefix = prefix(place);
    let earlier = store.list(&prefix, None).await?.objects;

    let result = if verdict.has_passed { PASSED } else { "failed" };
    let depth = if verdict.has_hashed { HASHED } else { "listed" };
    let key =
        Key::archived(&format!("{prefix}{:020}-{result}-{depth}-{:08x}", clock::wall_ms(), rand::random::<u32>()))?;
    write::object(store, key, vec![Bytes::from_static(b"\n")]).await?;

    // This may fail, because the credentials of a second store need not allow deletes. The newest result counts anyway.
    let earlier: Vec<Key> = earlier.iter().filter_map(|object| Key::archived(&object.key).ok()).collect();
    if !earlier.is_empty() {
        store.delete(earlier).await;
    }
    Ok(())
}

/// `None` if the cluster at `place` has had no drill of this store.
pub(crate) async fn find(store: &dyn BlobStore, place: &Place) -> anyhow::Result<Option<LastDrill>> {
    // The keys are listed in the order of their times.
    let mut newest = None;
    read::each(store, &prefix(place), None, |object| newest = parse(&object.key).or(newest)).await?;
    Ok(newest)
}

/// The last drill of the clusters that the one at `place` was restored from. It counts until this cluster has had its own, because
/// a restore repairs no blob.
pub(crate) async fn find_inherited(store: &dyn BlobStore, place: &Place) -> anyhow::Result<Option<LastDrill>> {
    let mut place = place.clone();
    for _ in 0..ANCESTORS_MAX {
        let Some(parent) = Parent::of(store, &place).await? else { break };
        place = parent.place;
        if let Some(drill) = find(store, &place).await? {
            return Ok(Some(drill));
        }
    }
    Ok(None)
}

fn parse(key: &str) -> Option<LastDrill> {
    let mut fields = key.rsplit('/').next()?.split('-');
    let wall_ms = fields.next()?.parse().ok()?;
    let has_passed = fields.next()? == PASSED;
    let has_hashed = fields.next()? == HASHED;
    Some(LastDrill { wall_ms, verdict: Verdict { has_passed, has_hashed } })
}

fn prefix(place: &Place) -> String {
    format!("{}drill/", place.prefix())
}
