//! Finds the store whose archive has the newest history. Every start, `recover` and `restore` ask [`newest`].
//!
//! The first store is usually ahead. But it may have lost its last writes, or have been restored from a snapshot together with
//! the disks, and then only the second store has the latest changes. A disk is compared with the result by
//! `raft::replica::witness`.

use super::{
    format::Place,
    lineage::Lineage,
    log::are_ticks,
    read::{self, Archive},
};
use crate::{
    blobstore::BlobStore,
    stores::roles::{Stores, marker_of},
};
use anyhow::Context as _;
use flotilla_proto::wire::cluster::Entry;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use tracing::warn;

/// Number of entries that are compared. One is not enough: the first entry of a leader is the same in every history.
const COMPARED: u64 = 8;
/// Time limit for reading the second store, once it has shown its marker.
const SECOND_STORE_TIMEOUT: Duration = Duration::from_secs(20);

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
    // The first store may have gone back to before a restore. But a staging cluster that was restored from a copy of it, with
    // the same `backup.store`, looks the same.
    if *owner != first.place
        && let Some(successor) = Lineage::read(&**store).await?.successor(&**store, &first.place).await?
    {
        return Ok(Newest::Conflict(format!(
            "{} has the metadata of cluster {}, which has replaced cluster {} of the first store",
            store.describe(),
            successor.cluster_id,
            first.place.cluster_id
        )));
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
    Ok(Newest::Second { has_changes: has_changes_after(&second, first_end).await?, archive: second })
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

async fn has_changes_after(archive: &Archive, index: u64) -> Result<bool, read::Error> {
    // The entries up to a later snapshot may not be in the log.
    if archive.snapshots.last().is_some_and(|snapshot| snapshot.point().index > index) {
        return Ok(true);
    }

    let mut entries = archive.entries(index);
    while let Some(read) = entries.try_next().await? {
        let operations = read::operations(&read.entry);
        if !operations.is_empty() && !are_ticks(&operations) {
            return Ok(true);
        }
    }
    Ok(false)
}
