//! `flotillactl store switch` and `store replace`. With a lost first store they only write a marker, so they also work on a node
//! whose start waits for the store.

use super::SecondaryStore;
use crate::{
    backup::write,
    storage::{
        marker::{Marker, Role, Unchecked},
        roles::Pair,
    },
};
use anyhow::{Context as _, bail, ensure};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::{
    admin::{Refused, stores::StoreChange},
    wire::{
        cluster::store_state::Sharing,
        metadata::{Store, update_stores::Step},
    },
};
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

/// Longest wait for a first store that is said to be lost.
const LOST_WAIT: Duration = Duration::from_secs(5);

fn refused(reason: impl std::fmt::Display) -> Refused {
    Refused::Conflict(format!("{reason}. Nothing was changed"))
}

fn change(generation: u64, message: String) -> StoreChange {
    StoreChange { generation, message }
}

/// `None` if the store has no marker, or does not answer in time.
async fn marker_unless_lost(store: &dyn BlobStore) -> Option<Marker> {
    timeout(LOST_WAIT, Marker::read(store)).await.ok()?.ok()?
}

/// Writes a small object, and deletes it again.
async fn takes_writes(store: &dyn BlobStore, key: Key) -> bool {
    let written = timeout(LOST_WAIT, write::object(store, key.clone(), vec!["trial".into()])).await;
    _ = timeout(LOST_WAIT, store.delete(vec![key])).await;
    matches!(written, Ok(Ok(_)))
}

impl SecondaryStore {
    /// Begins to make the second store the first one.
    pub(crate) async fn switch(&self, accept_loss: bool) -> anyhow::Result<StoreChange> {
        self.stores.refresh_roles().await;
        let pair = self.stores.pair().ok_or_else(|| refused("this node has no second store: set backup.store"))?;
        let record = self.store_record()?;
        let found = marker_unless_lost(&*pair.primary).await;
        if !found.as_ref().is_some_and(|found| found.is_of(&record)) {
            let advice =
                "If it is lost, add --accept-loss: images whose blobs were not copied yet must be pushed again";
            let state = format!("{} is unreachable, or is missing the marker of this cluster", pair.primary.describe());
            ensure!(accept_loss, refused(format!("{state}. {advice}")));
            return self.promote(self.surviving_store(&pair, found, &record).await).await;
        }

        let trial = Key::archived(&format!("{}trial/{:016x}", self.place()?.prefix(), rand::random::<u64>()))?;
        if !self.has_majority() {
            // A recovery must write to the first store. So for the last node, one that is full or read-only is as good as lost.
            let first_works = "the first store works, but there is no quorum: start the other nodes, or see docs/runbooks/lost-quorum.md";
            ensure!(!takes_writes(&*pair.primary, trial).await, refused(first_works));
            let is_stuck = "there is no quorum, and the first store rejects writes. To abandon it, add --accept-loss";
            ensure!(accept_loss, refused(is_stuck));
            return self.promote(&*pair.secondary).await;
        }

        self.raft.catch_up().await?;
        let obstacles = self.describe_second(&pair).await?.obstacles;
        ensure!(
            obstacles.is_empty(),
            refused(format!("{}. See `flotillactl store status --wait`", obstacles.join("; ")))
        );
        if let Err(error) = pair.secondary.try_requests(&trial).await {
            bail!(refused(format!(
                "the first store must take writes and deletes, but the second one does not: {error}"
            )));
        }
        let generation = self.store_record()?.generation + 1;
        ensure!(self.steer(Step::AskSwitch(generation)).await?, refused("the stores have just changed"));
        warn!("an operator has asked to make {} the first store", pair.secondary.describe());

        // The client prints this only after the switch, which reverses today's order of the stores.
        let message = format!(
            "{} is the first store now, and {} has the copy. Before you give up the old store, run `flotillactl verify --hash`. {}",
            pair.secondary.describe(),
            pair.primary.describe(),
            self.advice_on_files(!self.stores.is_swapped())
        );
        Ok(change(generation, message))
    }

    /// The store that is left after the loss of the real primary. That is `pair.primary` if this node has the roles the wrong way
    /// round. `found` is the marker of `pair.primary`.
    async fn surviving_store<'p>(&self, pair: &'p Pair, found: Option<Marker>, record: &Store) -> &'p dyn BlobStore {
        let has_roles_reversed = match found {
            // The operator may have swapped the two sections already.
            Some(found) if found.role.is_copy() => true,
            // The node has started with its old file, and cannot read the marker that would tell it of the switch.
            Some(found) if self.stores.is_former_primary(&found, record) => {
                marker_unless_lost(&*pair.secondary).await.is_none()
            }
            Some(_) | None => false,
        };
        if has_roles_reversed { &*pair.primary } else { &*pair.secondary }
    }

    /// `is_swapped` is true if the first store will be the one in `backup.store`.
    fn advice_on_files(&self, is_swapped: bool) -> String {
        if !is_swapped {
            return "The configuration of this node has them in this order.".to_owned();
        }
        format!(
            "At your leisure, swap the drivers of `storage` and `backup.store` on each node, with their keys, or leave out the \
             old store. Keep the data directory: on this node, cluster.datadir must be {}.",
            self.data_dir.display()
        )
    }

    /// Makes the copy the first store, without the old one.
    async fn promote(&self, copy: &dyn BlobStore) -> anyhow::Result<StoreChange> {
        let record = self.store_record()?;
        let found = Marker::read(copy).await.with_context(|| format!("cannot read {}", copy.describe()))?;
        let is_ours = |found: &Marker| *found == record.clone().into() || found.is_earlier(&record);
        let has_our_blobs =
            |found: &Marker| (found.role.is_copy() && is_ours(found)) || self.stores.is_former_primary(found, &record);
        let Some(found) = found.filter(has_our_blobs) else {
            let advice = "If it is a directory, check that it is mounted. If both stores are lost, see `flotillactl store replace`";
            bail!(refused(format!("{} has no copy of this cluster. {advice}", copy.describe())));
        };
        let generation = self.begin_anew(copy, Some(&found)).await?;
        let message = format!(
            "{} is the first store now. `flotillactl broken` lists the images that must be pushed again. If the old store returns, \
             they are repaired from it. {}",
            copy.describe(),
            self.advice_on_files(self.stores.is_swapped())
        );
        Ok(change(generation, message))
    }

    /// Continues with the first store, although it has lost its content.
    pub(crate) async fn replace(&self) -> anyhow::Result<StoreChange> {
        let first = self.stores.primary();
        let name = first.describe();
        if let Some(found) = Marker::read_intact(&*first).await.with_context(|| format!("cannot read {name}"))? {
            bail!(refused(format!("{name} is not empty: it has the marker of cluster {}", found.cluster_id)));
        }
        let generation = self.begin_anew(&*first, None).await?;
        let repairs = if self.settings.is_some() {
            " Blobs that the second store has are served from it, until the leader has copied them back."
        } else {
            ""
        };
        let message = format!(
            "{name} is the store of this cluster now. `flotillactl broken` lists the images that must be pushed again.{repairs} \
             If the old store returns, `flotillactl store take` goes back to it."
        );
        Ok(change(generation, message))
    }

    /// Writes the marker of a first store that may lack objects, and returns its generation. `found` is its present marker.
    async fn begin_anew(&self, store: &dyn BlobStore, found: Option<&Marker>) -> anyhow::Result<u64> {
        let is_cut_off = "this node is cut off from a leader that still serves: run this on a node that reaches it";
        ensure!(!self.outage.sees_leader_elsewhere().await, refused(is_cut_off));
        self.raft.hear_all_members().await;
        let answers = self.raft.members().map(|members| members.answers).unwrap_or_default();
        for (id, (_, answer)) in answers {
            let works = answer.store.is_some_and(|store| store.sharing() == Sharing::Proven && !store.fails);
            let advice = "if it was lost a moment ago, try again; otherwise check the configuration of this node";
            ensure!(!works, refused(format!("the first store works for node {id}: {advice}")));
        }
        let ours = Marker::from(self.store_record()?).of_kind(self.kind);
        let before = found.map(|found| found.role.clone()).unwrap_or_default();
        let generation = 1 + ours.role.generation.max(before.generation).max(self.stores.generation());
        let role = Role { generation, registry: before.registry, copy: None, unchecked: Some(Unchecked::Loss) };
        Marker { role, ..ours }.write(store).await?;
        warn!("an operator has made {} the first store, after the loss of the old one", store.describe());
        self.stores.refresh_roles().await;
        Ok(generation)
    }
}
