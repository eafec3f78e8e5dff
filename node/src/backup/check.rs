//! Checks an archive for `flotillactl verify`, on any node. The leader only lists an archive, so it cannot notice an object that is
//! unreadable or has wrong bytes. This reads all that a restore of the last moment would.
//!
//! A damaged object cannot be written again. A later snapshot makes it unnecessary instead.

use super::{
    format::{Place, Unusable},
    read::{self, Archive},
    write::{self, Unfinished},
};
use anyhow::Context as _;
use flotilla_blobstore::BlobStore;
use flotilla_client::progress::Progress;
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::RaftStore;
use futures_util::TryStreamExt as _;
use std::{future::ready, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const PAUSE: Duration = Duration::from_secs(1);
/// Time that a new cluster gets to write its first snapshot.
const FIRST_SNAPSHOT_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for the next log entry. Even an idle leader adds several a minute.
const NEXT_ENTRY_WAIT: Duration = Duration::from_secs(60);

/// Describes the damage that keeps the last moment of an archive from being restored, if there is any.
pub(crate) async fn find_damage(store: &Arc<dyn BlobStore>, place: &Place) -> anyhow::Result<Option<String>> {
    let deadline = Instant::now() + FIRST_SNAPSHOT_WAIT;
    while Archive::open(store, place.clone()).await?.snapshots.is_empty() && Instant::now() < deadline {
        sleep(PAUSE).await;
    }

    if let Ok(None) = find_damage_once(store, place).await {
        return Ok(None);
    }
    // The leader may have replaced the snapshot, and deleted objects, while they were read.
    sleep(PAUSE).await;
    find_damage_once(store, place).await
}

async fn find_damage_once(store: &Arc<dyn BlobStore>, place: &Place) -> anyhow::Result<Option<String>> {
    let archive = Archive::open(store, place.clone()).await?;
    let Some(snapshot) = archive.snapshots.last() else { return Ok(Some("it has no snapshot".to_owned())) };

    let read = async {
        snapshot.chunks(Progress::default()).try_for_each(|_| ready(Ok(()))).await?;
        archive.entries(snapshot.point().index).try_for_each(|_| ready(Ok(()))).await
    };
    match read.await {
        Ok(()) => Ok(None),
        Err(error @ (read::Error::Store(_) | read::Error::Unusable { reason: Unusable::Newer, .. })) => {
            Err(error.into())
        }
        Err(damage) => Ok(Some(damage.to_string())),
    }
}

/// Writes all but the last part of a snapshot that is later than everything in the archive. The caller finishes it once the store
/// has its blobs.
pub(crate) async fn begin_snapshot(
    raft: &RaftStore,
    store: &Arc<dyn BlobStore>,
    place: &Place,
) -> anyhow::Result<Unfinished> {
    raft.catch_up().await?;

    // A restore could choose either of two snapshots with the same index.
    let archive = Archive::open(store, place.clone()).await?;
    let newest_snapshot = archive.snapshots.last().map_or(0, |snapshot| snapshot.point().index);
    let next_entry = async {
        while raft.applied_index() <= newest_snapshot {
            sleep(PAUSE).await;
        }
    };
    timeout(NEXT_ENTRY_WAIT, next_entry).await.context("the log does not advance")?;

    let state = raft.copy_state().await?;
    let never_stops = CancellationToken::new();
    write::snapshot_parts(&**store, place, state, None, &never_stops).await?.context("the snapshot was cancelled")
}
