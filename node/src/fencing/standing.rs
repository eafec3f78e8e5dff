//! Checks if the cluster of a node with metadata may use the blob store, and opens its archive for `raft::replica::backup_log`.

use super::{
    Fencing,
    call::{ANSWER_WAIT, Caller, Line},
    rules::{Standing, standing},
};
use crate::{
    backup::{
        format::Place,
        history::{self, Newest},
        lineage::Lineage,
        read::{self, Archive},
    },
    storage::{
        marker::Marker,
        monitor::{Found, look, place_of, unmarked},
        roles::{Stores, is_outdated},
    },
};
use async_trait::async_trait;
use flotilla_blobstore::{BlobStore, Key};
use flotilla_proto::wire::metadata as wire;
use flotilla_raft::replica::backup_log::{BackupLog, Objection, Testimony, Unread};
use futures_util::StreamExt as _;
use std::sync::Arc;
use tracing::warn;

/// Advice for a cluster with a second store whose first one may be lost.
pub(super) const SWITCH: &str = "To continue with the second store, run `flotillactl store switch --accept-loss`";

#[async_trait]
impl BackupLog for Fencing {
    async fn consult(&self, store: &wire::Store) -> Result<Option<Testimony>, Objection> {
        let away = |error: anyhow::Error| Objection::Away(away(&error));
        // Our successor may run on the secondary store, while the primary still has our marker.
        self.0.stores.set_record(store.clone());
        if self.0.stores.pair().is_some() {
            self.0.stores.refresh_roles().await;
        }

        let position = Position::find(self.blobs(), store).await.map_err(away)?;
        let is_unmarked = position.marker.as_ref().is_none_or(|marker| is_outdated(marker, Some(store)));
        match (position.standing, position.advice(self.blobs(), store)) {
            // Pulls can use the second store meanwhile.
            (Standing::WrongStore | Standing::Unmarked, Some(advice))
                if is_unmarked && self.0.stores.pair().is_some() =>
            {
                Err(Objection::Away(format!("{advice}. {SWITCH}")))
            }
            (Standing::WrongStore, Some(advice)) if position.marker.is_none() => Err(Objection::Wait(advice)),
            (Standing::WrongStore, Some(advice)) => Err(Objection::Fail(advice)),
            (Standing::Displaced | Standing::Outdated, Some(advice)) => Err(Objection::Replaced(advice)),
            (_, Some(advice)) => Err(Objection::Wait(advice)),
            (_, None) if self.0.has_archive => newest_testimony(&self.0.stores, place_of(store)).await.map_err(away),
            (_, None) => Ok(None),
        }
    }

    async fn ensure_alone(&self, store: &wire::Store) -> Result<(), String> {
        let (line, caller) =
            (Line { store: self.blobs(), place: place_of(store) }, Caller::new("a copy of a node of this cluster"));
        let answered = line.is_answered(&caller, ANSWER_WAIT).await;
        // A store that is full, or refuses writes, still serves pulls.
        if !answered
            .inspect_err(|error| warn!("cannot find out if a copy of this node runs: {error:#}"))
            .unwrap_or(false)
        {
            return Ok(());
        }
        Err("this data directory is a copy, and its cluster runs elsewhere with the same blob store: stop this node, or give it a \
             store and a data directory of its own"
            .to_owned())
    }
}

fn away(error: &anyhow::Error) -> String {
    format!("cannot compare the metadata with the blob store, so nothing can be pushed until it answers: {error:#}")
}

/// The newest history that the archives at `place` have, as a witness. `None` if they are empty.
pub(crate) async fn newest_testimony(stores: &Stores, place: Place) -> anyhow::Result<Option<Testimony>> {
    let archive = Archive::open(&stores.primary(), place).await?;
    let (newest, first) = tokio::join!(history::newest(&archive, stores), testimony_of(archive.clone()));

    // In a conflict, the disks continue with the first store, and the leader then stops the pushes.
    let Newest::Second { archive, .. } = newest? else { return first };
    Ok(match (first?, testimony_of(archive).await?) {
        (Some(first), Some(second)) => Some(first.joined(second)),
        (first, second) => first.or(second),
    })
}

/// The archive at `place` in one store as a witness. `None` if it is empty.
pub(crate) async fn testimony(blobs: &Arc<dyn BlobStore>, place: Place) -> anyhow::Result<Option<Testimony>> {
    testimony_of(Archive::open(blobs, place).await?).await
}

async fn testimony_of(archive: Archive) -> anyhow::Result<Option<Testimony>> {
    let Some(end) = archive.end().await? else { return Ok(None) };
    let unread = |error: read::Error| match error {
        read::Error::Store(_) => Unread::Away(away(&error.into())),
        read::Error::Gap { last, .. } => Unread::Lacks { reason: error.to_string(), until: Some(last) },
        _ => Unread::Lacks { reason: error.to_string(), until: None },
    };
    let entries =
        move |after| archive.entries(after).map(move |read| read.map(|read| read.entry).map_err(unread)).boxed();
    Ok(Some(Testimony { end, entries: Box::new(entries) }))
}

/// True if the store has any object of the cluster with the record `store`.
pub(super) async fn has_objects(blobs: &dyn BlobStore, store: &wire::Store) -> anyhow::Result<bool> {
    for prefix in [place_of(store).prefix(), Key::prefix(&store.cluster_id, &store.incarnation)] {
        if !blobs.list(&prefix, None).await?.objects.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Relation of a cluster to the store, with the other clusters that have a part in it.
pub(super) struct Position {
    pub(super) standing: Standing,
    pub(super) marker: Option<Marker>,
    pub(super) lineage: Lineage,
    /// The last cluster that has run after this one.
    pub(super) successor: Option<Place>,
}

impl Position {
    /// Finds the position of the cluster with the record `store`.
    pub(super) async fn find(blobs: &dyn BlobStore, store: &wire::Store) -> anyhow::Result<Self> {
        let ((found, marker), place) = (look(blobs, store).await?, place_of(store));
        let has_objects = found == Found::Ours || has_objects(blobs, store).await?;
        let lineage = Lineage::read(blobs).await?;
        let successor = lineage.successor(blobs, &place).await?;
        Ok(Self { standing: standing(found, has_objects, successor.is_some()), marker, lineage, successor })
    }

    /// Cause and next step, unless the cluster may serve.
    pub(super) fn advice(&self, blobs: &dyn BlobStore, store: &wire::Store) -> Option<String> {
        let (place, ours) = (blobs.describe(), &store.cluster_id);
        Some(match (self.standing, &self.marker) {
            (Standing::Owns, _) => return None,
            (Standing::WrongStore, Some(found)) => wrong_owner(&place, found, &store.clone().into()),
            (Standing::WrongStore, None) => no_marker(&place, ours),
            (Standing::Displaced, found) => displaced(found.as_ref().map_or("", |found| &found.cluster_id)),
            (Standing::Unmarked, found) => unmarked(&place, found.as_ref(), store),
            (Standing::Outdated, _) => format!(
                "this data directory and flotilla.json are outdated: cluster {} has replaced cluster {ours}. To continue with that \
                 one, run `flotillactl store yield` on every node. To continue with these disks, run `flotillactl store take`",
                self.successor.as_ref().map_or("", |place| &place.cluster_id)
            ),
        })
    }
}

/// Advice for a cluster whose store has the marker of cluster `other`.
pub(super) fn displaced(other: &str) -> String {
    format!(
        "the blob store now belongs to cluster {other}. To take it back, stop that cluster and run `flotillactl store take`. If \
         that is this registry after a recovery or a restore, run `flotillactl store yield` on this node. Otherwise check that \
         storage names the right bucket or directory; see docs/store-ownership.md"
    )
}

/// Advice for a node whose store has never been that of its cluster.
pub(super) fn wrong_owner(place: &str, found: &Marker, ours: &Marker) -> String {
    format!(
        "{place} belongs to cluster {} (incarnation {}), the metadata to cluster {} (incarnation {}): check that storage names \
         the right bucket or directory. If it does, and this data directory is outdated, see docs/store-ownership.md",
        found.cluster_id, found.incarnation, ours.cluster_id, ours.incarnation
    )
}

/// Advice for a node whose store is empty, although cluster `ours` has written a marker.
pub(super) fn no_marker(place: &str, ours: &str) -> String {
    format!(
        "{place} has no marker flotilla.json, but cluster {ours} has written one. If it is a directory, check that it is \
         mounted. Every node must see the same bucket or shared directory. Only if the store is lost for good, `flotillactl store replace --accept-loss` continues with this empty one"
    )
}
