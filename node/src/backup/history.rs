//! Finds the store whose archive has the newest history. A start, `recover`, and a `restore` of the last moment ask [`newest`].
//!
//! The first store is usually ahead. But it may have lost its last writes, or have been restored from a snapshot together with
//! the disks, and then only the second store has the latest changes. A disk is compared with the result by
//! `raft::replica::backup_log`.
//!
//! A second store that was down at that time is examined when it returns: by [`find_abandoned`] if it belongs to another cluster
//! of this registry, and otherwise by its archiver, which compares it with the log.

use super::{
    format::Place,
    lineage::{self, Continuation, Lineage, Parent},
    log::are_ticks,
    read::{self, Archive},
    restore::{Loaded, Source, is_unrestorable},
};
use crate::storage::roles::{Stores, marker_of};
use anyhow::{Context as _, bail};
use flotilla_blobstore::BlobStore;
use flotilla_proto::wire::cluster::Entry;
use flotilla_raft::has_awaited;
use futures_util::StreamExt as _;
use std::{path::Path, sync::Arc, time::Duration};
use tokio::time::timeout;
use tracing::warn;

/// Number of entries that are compared. One is not enough: the first entry of a leader is the same in every history.
const COMPARED: u64 = 8;
/// Time limit for reading the second store, once it has shown its marker.
const SECOND_STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of restores through which the ancestors of a cluster are followed. A node without a volume restores at each start.
const ANCESTORS_MAX: usize = 1_000;

/// The store with the newest history.
pub(crate) enum Newest {
    /// The second store has nothing newer, or cannot be read.
    First,
    /// The second store continues the history of the first.
    Second {
        archive: Archive,
        /// False if its further entries only advance the clock.
        has_changes: bool,
    },
    /// The second store has another history, so only an operator can choose. The text describes the conflict.
    Conflict(String),
}

/// Error for a second store whose history conflicts with that of the running cluster.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct OtherHistory(pub(crate) String);

/// Tells an error of the first store from one of the second.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct FirstStoreFailed(read::Error);

/// Compares `first`, an archive in the first store, with the second store. Only a failure of the first store is an error: an
/// outage of the second one must not block a start.
pub(crate) async fn newest(first: &Archive, stores: &Stores) -> Result<Newest, read::Error> {
    let Some(pair) = stores.pair() else { return Ok(Newest::First) };
    let Some(marker) = marker_of(&*pair.secondary).await else { return Ok(Newest::First) };
    let first_end = first.newest().await?.map_or(0, |point| point.index);

    let owner = Place::from(&marker);
    let compared = timeout(SECOND_STORE_TIMEOUT, compare(first, first_end, &pair.secondary, &owner)).await;
    match compared.context("it does not answer").flatten().map_err(anyhow::Error::downcast) {
        Ok(newest) => Ok(newest),
        Err(Ok(FirstStoreFailed(error))) => Err(error),
        Err(Err(error)) => {
            warn!("cannot look for newer metadata in {}: {error:#}", pair.secondary.describe());
            Ok(Newest::First)
        }
    }
}

/// `owner` is the cluster in the marker of the second `store`.
async fn compare(first: &Archive, first_end: u64, store: &Arc<dyn BlobStore>, owner: &Place) -> anyhow::Result<Newest> {
    if *owner != first.place
        && let Some(conflict) = find_abandoned(&first.store, &first.place, store, owner).await?
    {
        return Ok(Newest::Conflict(conflict));
    }

    let second = Archive::open(store, first.place.clone()).await?;
    let second_end = second.newest().await?.map_or(0, |point| point.index);

    if let Some(index) = find_difference(first, &second, first_end.min(second_end)).await? {
        return Ok(Newest::Conflict(format!(
            "{} and the first store have different histories, from log entry {index} or earlier",
            store.describe()
        )));
    }
    if second_end <= first_end {
        return Ok(Newest::First);
    }
    let has_changes = may_have_entry(&second, first_end, does_more_than_tick).await?;
    Ok(Newest::Second { has_changes, archive: second })
}

/// Describes the changes of `owner`, the cluster in the marker of the `second` store, that the cluster at `ours` would lose by
/// taking over that store. `None` if there are none, or if an operator has given them up.
pub(crate) async fn find_abandoned(
    first: &Arc<dyn BlobStore>,
    ours: &Place,
    second: &Arc<dyn BlobStore>,
    owner: &Place,
) -> anyhow::Result<Option<String>> {
    let in_second = Lineage::read(&**second).await?;
    let name = second.describe();

    let mut ancestor = ours.clone();
    for _ in 0..ANCESTORS_MAX {
        if lineage::replaced_by(&**first, &ancestor).await?.contains(owner) {
            break;
        }

        // The first store may have gone back to before a restore. But a staging cluster that was restored from a copy of it, with
        // the same `backup.store`, looks the same.
        if in_second.after(&ancestor).contains(owner) && in_second.successor(&**second, &ancestor).await?.is_some() {
            return Ok(Some(format!(
                "{name} has the metadata of cluster {}, which has replaced cluster {} of the first store",
                owner.cluster_id, ancestor.cluster_id
            )));
        }

        let Some(Continuation { parent, index }) = Continuation::of(&**first, &ancestor).await? else { break };
        if parent == *owner {
            let restored_from = Archive::open(first, parent.clone()).await?;
            let has_more = has_other_changes(&Archive::open(second, parent).await?, &restored_from, index).await?;
            let conflict = format!("{name} has changes of cluster {} that were not restored", owner.cluster_id);
            return Ok(has_more.then_some(conflict));
        }
        ancestor = parent;
    }
    Ok(None)
}

/// True if the archive `first` has all that the same cluster has archived in the `second` store.
pub(crate) async fn covers_second_store(first: &Archive, second: &Arc<dyn BlobStore>) -> anyhow::Result<bool> {
    let second = Archive::open(second, first.place.clone()).await?;
    let second_end = second.newest().await?.map_or(0, |point| point.index);
    let first_end = first.newest().await?.map_or(0, |point| point.index);
    Ok(second_end <= first_end && find_difference(first, &second, second_end).await?.is_none())
}

/// Loads the last moment of `source`. If that is in a damaged archive of the first store, the second store stands in as far as it
/// reaches. Returns the source that was used.
pub(crate) async fn load_from_either(source: Source, stores: &Stores, dir: &Path) -> anyhow::Result<(Source, Loaded)> {
    let damage = match source.load(dir).await {
        Err(error) if is_unrestorable(&error) && source.is_end_of_one_archive() => error,
        loaded => return Ok((source, loaded?)),
    };
    let Some(pair) = stores.pair() else { return Err(damage) };

    let from_second_store = async {
        if let Newest::Conflict(conflict) = newest(&source.archive, stores).await? {
            bail!(conflict);
        }
        let open = timeout(SECOND_STORE_TIMEOUT, Archive::open(&pair.secondary, source.archive.place.clone()));
        let both = Source::in_both_stores(source.archive.clone(), open.await.context("it does not answer")??);
        let loaded = both.load(dir).await?;
        Ok((both, loaded))
    };
    match from_second_store.await {
        Ok((both, mut loaded)) => {
            loaded.notes.push("the backup in the first store is damaged, so that in the second store was used".to_owned());
            Ok((both, loaded))
        }
        Err(error) => Err(damage.context(format!(
            "the backup in the first store is damaged, and the second store cannot stand in ({error:#}). If it is down, bring it \
             back and try again: it may have all changes"
        ))),
    }
}

/// True if the archive in the `second` store has pushes or deletions that the `first` one, up to `index`, lacks.
async fn has_other_changes(second: &Archive, first: &Archive, index: u64) -> anyhow::Result<bool> {
    let second_end = second.newest().await?.map_or(0, |point| point.index);
    let first_end = first.newest().await?.map_or(0, |point| point.index);

    // The parent itself may have gone back in time, and continued without the second store.
    let has_diverged = find_difference(first, second, index.min(first_end).min(second_end)).await?.is_some();
    Ok(has_diverged || may_have_entry(second, index, has_awaited).await?)
}

/// The index of an entry, shortly before `last`, that differs between the archives. Entries that one of them no longer has are
/// no evidence.
async fn find_difference(first: &Archive, second: &Archive, last: u64) -> anyhow::Result<Option<u64>> {
    let after = last.saturating_sub(COMPARED);
    let (in_first, in_second) = tokio::join!(entries_between(first, after, last), entries_between(second, after, last));
    let in_first = in_first.map_err(FirstStoreFailed)?;
    let in_second = in_second?;

    let position = in_first.iter().zip(&in_second).position(|(one, other)| one != other);
    Ok(position.map(|position| after + 1 + position as u64))
}

/// The entries after `after` up to `last`, or up to the first one that is missing or damaged.
async fn entries_between(archive: &Archive, after: u64, last: u64) -> Result<Vec<Entry>, read::Error> {
    let mut found = Vec::new();
    let mut entries = archive.entries(after).take((last - after) as usize);
    while let Some(entry) = entries.next().await {
        match entry {
            Ok(read) => found.push(read.entry),
            Err(error @ read::Error::Store(_)) => return Err(error),
            Err(_) => break,
        }
    }
    Ok(found)
}

/// False if the cluster has certainly removed no access since its first snapshot.
pub(crate) async fn may_have_revocation(archive: &Archive) -> anyhow::Result<bool> {
    let Some(parent) = Parent::of(&*archive.store, &archive.place).await? else { return Ok(true) };
    // Only the parent's last entry shows that the start of this archive has not expired.
    let Some(start) = parent.last.filter(|_| !archive.snapshots.is_empty()) else {
        return Ok(!archive.snapshots.is_empty());
    };
    let revokes: fn(&Entry) -> bool = |entry| {
        read::operations(entry)
            .into_iter()
            .filter_map(|operation| operation.command?.kind)
            .any(|kind| kind.may_revoke())
    };
    Ok(may_have_entry(archive, start, revokes).await?)
}

/// True if a restorable entry after `index` is wanted, or is only known from a snapshot.
async fn may_have_entry(archive: &Archive, index: u64, is_wanted: fn(&Entry) -> bool) -> Result<bool, read::Error> {
    let end = archive.newest().await?.map_or(0, |point| point.index);
    let mut entries = archive.entries(index);
    for _ in index..end {
        match entries.next().await {
            Some(Ok(read)) if !is_wanted(&read.entry) => {}
            Some(Err(error @ read::Error::Store(_))) => return Err(error),
            Some(Ok(_) | Err(_)) | None => return Ok(true),
        }
    }
    Ok(false)
}

fn does_more_than_tick(entry: &Entry) -> bool {
    let operations = read::operations(entry);
    !operations.is_empty() && !are_ticks(&operations)
}
