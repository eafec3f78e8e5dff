//! Decisions of operators about the owner of the blob store.

use super::{
    Fencing,
    call::{ANSWER_WAIT_LONG, Caller, Line},
    origin::IF_STORES_CONFLICT,
    rules::{Standing, may_replace},
    standing::Position,
};
use crate::{
    backup::{
        format::Place,
        history,
        lineage::{self, Lineage},
        read::{self, Archive, Point},
    },
    storage::{
        marker::{Marker, Role, Unchecked},
        monitor::{Found, look, place_of},
        roles::marker_of,
    },
};
use anyhow::{Context, bail, ensure};
use flotilla_base::lifecycle::Lifecycle;
use flotilla_blobstore::BlobStore;
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::{
    admin::Refused,
    wire::{cluster::store_state::Sharing, metadata as wire},
};
use flotilla_raft::{
    RaftStore,
    offline::{Aside, Origin as _},
};
use futures_util::{TryStreamExt as _, future::try_join_all};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// Longest wait for a sign that the cluster serves.
const SERVES: Duration = Duration::from_secs(2);
/// Time for the answer to an operator before the node restarts.
const ANSWER: Duration = Duration::from_millis(250);

/// Fails if one of the clusters at `places` answers, unless `is_forced`. `advice` ends the message.
pub(crate) async fn ensure_silent(
    blobs: &dyn BlobStore,
    places: BTreeSet<Place>,
    caller: &Caller,
    is_forced: bool,
    advice: &str,
) -> anyhow::Result<()> {
    if may_replace(true, is_forced) {
        return Ok(());
    }
    let call = |place: Place| async move {
        let (id, store) = (place.cluster_id.clone(), blobs.describe());
        let answers = Line { store: blobs, place }.is_answered(caller, ANSWER_WAIT_LONG).await?;
        ensure!(
            may_replace(answers, is_forced),
            Refused::Invalid(format!("cluster {id} runs and uses {store}: {advice}"))
        );
        Ok(())
    };
    try_join_all(places.into_iter().map(call)).await.map(drop)
}

/// Answers calls for the new owner `marker` until `work` has ended, so that nobody takes the store from it in the meantime.
pub(crate) async fn while_answering<T>(blobs: &dyn BlobStore, marker: &Marker, work: impl Future<Output = T>) -> T {
    let line = Line { store: blobs, place: marker.into() };
    let answer = async {
        line.answer(true, |_| {}, drop).await;
        std::future::pending().await
    };
    tokio::select! {
        done = work => done,
        never = answer => never,
    }
}

impl Fencing {
    /// `flotillactl store take`: makes the cluster of `raft` the owner of the store. Returns the text for the operator.
    ///
    /// # Errors
    /// If the owner answers, or if this is not the store of this cluster.
    pub(crate) async fn take(&self, raft: &RaftStore) -> anyhow::Result<String> {
        ensure!(
            !self.0.is_read_only,
            Refused::Disabled("this node is read-only (storage.maintenance.readonly)".to_owned())
        );
        match raft.store_record() {
            Some(store) => self.take_back(raft, &store).await,
            None => self.choose(raft).await,
        }
    }

    /// Lets a node without metadata restore it.
    async fn choose(&self, raft: &RaftStore) -> anyhow::Result<String> {
        if self.seen().obstacle.is_none() {
            let state = raft.obstacle().unwrap_or_else(|| "it is starting".to_owned());
            bail!(Refused::Conflict(format!("this node does not wait for a decision about the blob store: {state}")));
        }
        let shows_conflict = self.remedies() == IF_STORES_CONFLICT;
        let blobs = self.blobs();
        let Some(owner) = Marker::read(blobs).await?.filter(|marker| !marker.role.is_copy()) else {
            bail!(Refused::Conflict(self.obstacle().unwrap_or_default()));
        };
        let owner = Place::from(&owner);
        let successor = Lineage::read(blobs).await?.successor(blobs, &owner).await?;
        let id = successor.as_ref().unwrap_or(&owner).cluster_id.clone();
        self.ensure_stopped(successor.into_iter().chain([owner]).collect()).await?;
        self.seen().is_chosen = true;
        self.seen().has_given_up_second_store = shows_conflict;
        self.0.decided.notify_one();
        warn!("an operator lets this node take the blob store from cluster {id}");
        Ok(format!(
            "This node now restores the metadata of cluster {id}, and becomes the owner of the blob store. When `flotillactl \
             status` shows that it is ready, run `flotillactl verify`, and then `flotillactl gc resume`."
        ))
    }

    /// Writes the marker of the cluster with the record `store` again.
    async fn take_back(&self, raft: &RaftStore, store: &wire::Store) -> anyhow::Result<String> {
        let (blobs, ours) = (self.blobs(), place_of(store));
        let position = Position::find(blobs, store).await;
        let position =
            position.context("cannot read the blob store; if only its marker is missing, restart this node")?;
        let is_former = |marker: &Marker| marker.role.is_copy() || marker.role.generation < store.generation;
        let replaced = position.marker.as_ref().filter(|marker| {
            marker.names_owner_of(store) && !marker.role.is_copy() && marker.role.generation < store.generation
        });
        if let (Standing::Unmarked, Some(marker)) = (position.standing, replaced) {
            return self.reinstate(raft, store, marker).await;
        }

        match (position.standing, position.advice(blobs, store)) {
            (Standing::WrongStore, Some(advice)) => bail!(Refused::Conflict(advice)),
            // The cluster may run on the store that has replaced this one.
            (_, Some(advice)) if position.marker.as_ref().is_some_and(is_former) => bail!(Refused::Conflict(advice)),
            (_, Some(_)) => {}
            (_, None) if position.marker.as_ref().is_some_and(Marker::has_conflict) => {
                return self.give_up_second_history(store).await;
            }
            (_, None) => {
                let rest = raft.obstacle().map(|obstacle| format!(" But {obstacle}.")).unwrap_or_default();
                return Ok(format!("The blob store already belongs to this cluster.{rest}"));
            }
        }
        let Position { marker, lineage, successor, .. } = position;
        let owners: BTreeSet<Place> =
            marker.iter().map(Place::from).chain(successor).filter(|it| *it != ours).collect();
        self.ensure_stopped(owners.clone()).await?;
        for other in lineage.after(&ours).iter().chain(&owners).collect::<BTreeSet<_>>() {
            lineage::record_replaced(blobs, &ours, other).await?;
        }
        ensure!(
            Marker::read_intact(blobs).await? == marker,
            "another cluster has taken the blob store in the meantime"
        );
        let role = Role::succeeding(marker.as_ref(), store.generation);
        Marker { role, ..Marker::from(store.clone()).of_kind(self.0.kind) }.write(blobs).await?;
        warn!("an operator has made this cluster the owner of the blob store");
        let kept = owners.iter().map(|Place { cluster_id: id, .. }| {
            format!(" The archive of cluster {id} stays in the store: see `flotilla restore --list`.")
        });
        Ok(format!(
            "The blob store belongs to this cluster again, and its nodes serve within seconds. Run `flotillactl verify` then.{}",
            kept.collect::<String>()
        ))
    }

    /// Resolves a conflict with the second store in favour of this cluster (`second_store::conflict`).
    async fn give_up_second_history(&self, store: &wire::Store) -> anyhow::Result<String> {
        let blobs = self.blobs();
        if let Some(pair) = self.0.stores.pair()
            && let Some(other) = Marker::read(&*pair.secondary).await.context("cannot read the second store")?
        {
            // Otherwise two histories would have to be archived under the same names.
            let ours = Archive::open(&pair.primary, place_of(store)).await?;
            let can_continue =
                !other.names_owner_of(store) && history::covers_second_store(&ours, &pair.secondary).await?;
            let needs_new_cluster = "the second store has another history under the ID of this cluster. To give it up, stop all \
                                     nodes and run `flotilla recover --accept-loss --ignore-archive CONFIG`. Nothing was changed";
            ensure!(can_continue, Refused::Conflict(needs_new_cluster.to_owned()));

            // A later generation means that an operator has restored that cluster from the second store.
            let newest = Archive::open(&pair.secondary, Place::from(&other)).await?.newest().await?;
            let is_live_successor = other.role.generation > store.generation && newest.is_some_and(Point::is_recent);
            let may_still_run = format!(
                "cluster {} was restored from the second store, and has lately copied to it. If it runs, stop this cluster. If it \
                 has stopped, try again in two minutes. Nothing was changed",
                other.cluster_id
            );
            ensure!(!is_live_successor, Refused::Conflict(may_still_run));

            lineage::record_replaced(blobs, &place_of(store), &Place::from(&other)).await?;
        }

        let marker = Marker::read(blobs).await?.filter(|marker| marker.is_of(store));
        let mut marker = marker.context("another cluster has taken the blob store in the meantime")?;
        // A conflict has taken the place of any other reason for a check.
        marker.role.unchecked = Some(Unchecked::Loss);
        marker.write(blobs).await?;
        warn!("an operator has given up the history in the second store");

        self.0.stores.refresh_roles().await;
        Ok("This cluster continues without the changes that only the second store has, and takes pushes again once the leader has \
            checked the first store. Push those images again."
            .to_owned())
    }

    /// Makes a store that this cluster has replaced the first one again. `found` is its marker.
    async fn reinstate(&self, raft: &RaftStore, store: &wire::Store, found: &Marker) -> anyhow::Result<String> {
        let blobs = self.blobs();
        let name = blobs.describe();
        if let Some(obstacle) = self.replacement_in_use(raft).await {
            bail!(Refused::Conflict(format!(
                "{name} is not the first store of this cluster, and {obstacle}. Nothing was changed"
            )));
        }

        // It lacks whatever was pushed to its replacement, so the leader must look for all objects. The new generation also keeps
        // the replacement from ever counting as the first store again.
        let role = Role { generation: store.generation + 1, unchecked: Some(Unchecked::Loss), ..found.role.clone() };
        Marker { role, ..found.clone().of_kind(self.0.kind) }.write(blobs).await?;
        warn!("an operator has made {name} the first store again");
        self.0.stores.refresh_roles().await;

        Ok(format!(
            "{name} is the store of this cluster again, and its images return within about a minute. `flotillactl broken` then \
             lists those that were pushed while it was away, and must be pushed again."
        ))
    }

    /// Reason to believe that the store which has replaced this node's store is still in use.
    ///
    /// The markers cannot tell a share that has returned from the old store after a switch. And silence proves nothing, so the
    /// second store and every member must show that they are not, or do not have, the replacement.
    async fn replacement_in_use(&self, raft: &RaftStore) -> Option<String> {
        if let Some(pair) = self.0.stores.pair() {
            let is_copy = marker_of(&*pair.secondary).await.is_some_and(|marker| marker.role.is_copy());
            if !is_copy {
                let second = pair.secondary.describe();
                return Some(format!(
                    "{second} may be. If that one is lost, run `flotillactl store switch --accept-loss`"
                ));
            }
        }

        raft.hear_all_members().await;
        let Some(members) = raft.members() else { return Some("this node is still starting".to_owned()) };
        let lacks_first_store = |id: &u64| {
            let state = members.answers.get(id).and_then(|(_, answer)| answer.store);
            state.is_some_and(|state| state.sharing() == Sharing::Apart)
        };
        let other = members.others().find(|id| !lacks_first_store(id))?;
        Some(format!(
            "node {other} may still use the one that has replaced it. To go back to this store, all nodes must run and see it"
        ))
    }

    async fn ensure_stopped(&self, places: BTreeSet<Place>) -> anyhow::Result<()> {
        let caller = Caller::new("`flotillactl store take`");
        ensure_silent(self.blobs(), places, &caller, false, "stop all its nodes first. Nothing was changed").await
    }

    /// `flotillactl store yield`: sets the metadata of this node aside, and starts it again. Returns the text for the operator.
    ///
    /// # Errors
    /// If the node has no metadata, if it serves with it, or if nothing could replace it. Without `force`, also if the store has
    /// no objection to it.
    pub(crate) async fn give_up(&self, raft: &RaftStore, lifecycle: &Lifecycle, force: bool) -> anyhow::Result<String> {
        let store = raft
            .store_record()
            .ok_or_else(|| Refused::Conflict("this node has no metadata, or is still opening it".to_owned()))?;
        let serves = raft.barrier(Instant::now() + SERVES).await.is_ok();
        ensure!(!serves, Refused::Conflict("this node serves with its metadata. Nothing was changed".to_owned()));
        if look(self.blobs(), &store).await?.0 != Found::Foreign {
            let lacks_majority = "this node has only lost quorum: start the other nodes, or see flotilla recover. If their disks are \
                                  lost and this node cannot be stopped, add --force. Nothing was changed";
            ensure!(force || raft.has_objection(), Refused::Conflict(lacks_majority.to_owned()));
            self.ensure_restorable(place_of(&store)).await?;
        }
        let folder = self.restart_empty(Aside::Chosen, lifecycle).await?;
        Ok(format!(
            "This node moves its metadata to {folder}, and starts again. It joins the cluster of its peers. If they have no \
             metadata either, the archive is restored."
        ))
    }

    /// Fails unless the archive at `place`, or that of its successor, can be read to its end.
    async fn ensure_restorable(&self, place: Place) -> anyhow::Result<()> {
        let place = Lineage::read(self.blobs()).await?.successor(self.blobs(), &place).await?.unwrap_or(place);
        let archive = Archive::open(&self.0.blobs, place).await?;
        let refused = |cause: String| {
            Refused::Conflict(format!(
                "the archive cannot be restored to its end ({cause}), so nothing was changed. To continue with the disks, stop all \
                 nodes and run `flotilla recover --accept-loss --ignore-archive CONFIG` on one; see docs/store-ownership.md"
            ))
        };
        let snapshot = archive
            .snapshots
            .last()
            .filter(|_| self.0.has_archive)
            .ok_or_else(|| refused("there is none".to_owned()))?;
        match archive.entries(snapshot.point().index).try_for_each(|_| std::future::ready(Ok(()))).await {
            Err(error @ read::Error::Store(_)) => Err(error.into()),
            read => Ok(read.map_err(|error| refused(error.to_string()))?),
        }
    }

    /// Restarts the node without its metadata. Returns the folder that will have it.
    pub(super) async fn restart_empty(&self, cause: Aside, lifecycle: &Lifecycle) -> anyhow::Result<String> {
        let dir = self.0.data_dir.clone();
        let folder = tokio::task::spawn_blocking(move || cause.request(&dir)).await??;
        let restarts = lifecycle.clone();
        lifecycle.spawn(async move {
            sleep(ANSWER).await;
            restarts.restart();
        });
        Ok(folder.display().to_string())
    }
}
