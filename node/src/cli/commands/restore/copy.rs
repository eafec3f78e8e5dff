//! Checks before a restore from a second store.

use crate::{
    backup::{
        SILENCE,
        lineage::Lineage,
        read::{self, Archive},
    },
    storage::marker::Marker,
};
use anyhow::ensure;
use flotilla_blobstore::BlobStore;
use flotilla_client::progress::{Done, Progress};
use flotilla_metadata::clock;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Longest wait for the marker of a first store, which may be lost.
const MARKER_WAIT: Duration = Duration::from_secs(5);
/// Time between two looks at the archive of a copy.
const POLL: Duration = Duration::from_secs(2);

/// Fails if the cluster in `marker` still writes to its copy. A cluster answers no calls there, so that an idle one costs little.
pub(super) async fn ensure_abandoned(
    copy: &Arc<dyn BlobStore>,
    marker: &Marker,
    progress: &Progress,
    advice: &str,
) -> anyhow::Result<()> {
    let newest = async || anyhow::Ok(Archive::open(copy, marker.into()).await?.newest().await?);
    let Some(before) = newest().await? else { return Ok(()) };
    let age = Duration::from_millis(clock::wall_ms().saturating_sub(before.wall_ms));
    let deadline = Instant::now() + SILENCE.saturating_sub(age);
    while Instant::now() < deadline {
        progress.set("making sure that the old cluster has stopped", Done::Unknown);
        sleep(POLL).await;
        let is_same = newest().await? == Some(before);
        ensure!(is_same, "cluster {} runs and copies to {}: {advice}", marker.cluster_id, copy.describe());
    }
    Ok(())
}

/// True if the first store has an archive of a cluster in the second, or has continued one. Both then belong to one registry. Their
/// markers do not always show that: the first store may have been restored while the second was down.
pub(super) async fn have_common_history(first: &dyn BlobStore, second: &dyn BlobStore) -> anyhow::Result<bool> {
    let in_first = Lineage::read(first).await?;
    let in_second = read::places(second).await?;

    // An archive expires before the link to it does.
    let mut known = in_first.places().flat_map(|place| in_first.ancestors(place).chain([place]));
    Ok(known.any(|place| in_second.contains(place)))
}

/// A warning if the cluster in the marker `copy` is not the owner of the `first` store.
pub(super) async fn other_owner(first: &dyn BlobStore, copy: &Marker) -> Option<String> {
    let owner = timeout(MARKER_WAIT, Marker::read(first)).await.ok()?.ok()??;
    (owner != *copy).then(|| {
        format!(
            "this is the copy of cluster {}, but the first store belongs to cluster {}",
            copy.cluster_id, owner.cluster_id
        )
    })
}
