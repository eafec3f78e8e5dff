//! Compares the marker of a store with the metadata.

use crate::{
    backup::{format::Place, lineage},
    storage::marker::Marker,
};
use flotilla_blobstore::BlobStore;
use flotilla_proto::wire::metadata as wire;

/// The marker, as a node with metadata sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// It names this cluster.
    Ours,
    /// It names a cluster that this one has replaced, or the store is no longer the first one.
    Earlier,
    /// It names another cluster.
    Foreign,
    /// There is none, or it is damaged.
    Missing,
}

/// Reads the marker, and compares it with the record `store`.
pub(crate) async fn look(blobs: &dyn BlobStore, store: &wire::Store) -> anyhow::Result<(Found, Option<Marker>)> {
    let Some(marker) = Marker::read_intact(blobs).await? else { return Ok((Found::Missing, None)) };
    let found = if marker.is_of(store) {
        Found::Ours
    } else if marker == store.clone().into()
        || marker.is_earlier(store) && !lineage::replaced_by(blobs, &(&marker).into()).await?.contains(&place_of(store))
    {
        Found::Earlier
    } else {
        // An earlier cluster may have taken the store back.
        Found::Foreign
    };
    Ok((found, Some(marker)))
}

/// Place of the archive of the cluster with the record `store`.
pub(crate) fn place_of(store: &wire::Store) -> Place {
    Place { cluster_id: store.cluster_id.clone(), incarnation: store.incarnation.clone() }
}

/// Advice for the cluster with the record `ours`, whose store has no marker, or an outdated one.
pub(crate) fn unmarked(place: &str, found: Option<&Marker>, ours: &wire::Store) -> String {
    if let Some(found) = found.filter(|found| found.role.is_copy() || found.cluster_id == ours.cluster_id) {
        let after_replace = if found.role.is_copy() {
            ""
        } else {
            ". If this store has returned after `store replace`, run `flotillactl store take`"
        };
        return format!(
            "{place} is not the first store of this cluster: set `storage` to the one that it has switched to. On a node that \
             serves, `flotillactl store status` shows it. If it is lost, see `store switch --accept-loss` in \
             docs/disaster-recovery.md{after_replace}"
        );
    }

    // The earlier cluster went on after the state that this one was recovered from, so its marker is more than an old copy.
    if let Some(earlier) = found.filter(|found| found.role.generation > ours.generation) {
        return format!(
            "the earlier cluster {} switched to {place}, and this cluster has missed that switch: it lacks all changes since \
             then. To give them up, run `flotillactl store take`. To get them back, see \
             docs/disaster-recovery.md#a-missed-switch",
            earlier.cluster_id
        );
    }

    let state = match found {
        Some(found) => format!("names the earlier cluster {}", found.cluster_id),
        None => "is missing or damaged. If the store is a directory, check that it is mounted".to_owned(),
    };
    format!(
        "the marker flotilla.json of {place} {state}. If that is the right store and it has all objects, run `flotillactl store \
         take` to write the marker again. If it has lost them, see docs/disaster-recovery.md"
    )
}
