//! Decides if the store in `backup.store` may take the copy, and writes its marker.

use super::SecondaryStore;
use crate::{
    backup::{
        format::Place,
        history::{OtherHistory, find_abandoned},
        lineage::{self, Lineage, Parent},
        read::{self, Archive},
    },
    fencing::{call::Caller, ensure_silent},
    storage::{
        marker::{Claim, Marker, Role, ensure_ours},
        roles::Pair,
    },
};
use anyhow::{bail, ensure};
use flotilla_blobstore::BlobStore;
use flotilla_metadata::{MetadataStore as _, View};
use tracing::{info, warn};

/// Time by which that archive may be ahead of the one in the first store when a cluster fails.
const AHEAD_MAX_MS: u64 = 3_000;

pub(super) struct Claimed {
    pub(super) claim: Claim,
    /// True if the store was the primary until now. It then has all objects that its archive names.
    pub(super) was_primary: bool,
}

/// Relation of a second store to this cluster, according to its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The copy of this cluster, with its id.
    Ours(u64),
    /// The copy of this registry before or after a restore.
    OtherRun(u64),
    /// The first store of this registry before a switch.
    Former,
    /// The first store under another name, or a copy of it that another tool has made.
    Same,
    Foreign,
}

/// `ours` is the marker of the first store. `is_earlier` is true if this cluster was restored from the one in `found`.
pub(super) fn standing(found: &Marker, ours: &Marker, is_earlier: bool) -> Standing {
    match found.role.copy {
        _ if !found.is_related(ours) && !is_earlier => Standing::Foreign,
        Some(id) if found == ours => Standing::Ours(id),
        Some(id) => Standing::OtherRun(id),
        None if found.role.generation < ours.role.generation => Standing::Former,
        None if found == ours => Standing::Same,
        None => Standing::Foreign,
    }
}

impl SecondaryStore {
    /// Fails, and writes nothing, if the second store is the first one or belongs to another cluster.
    pub(super) async fn claim(&self, pair: &Pair) -> anyhow::Result<Claimed> {
        let second = &*pair.secondary;
        let record = self.store_record()?;
        let mut ours = Marker::from(record.clone()).of_kind(self.kind);
        ours.role.registry = self.raft.view()?.site_id()?;
        let found = Marker::read(second).await?;
        if found.as_ref().is_some_and(|found| !found.role.is_copy()) {
            // Another node may have made it the first store.
            self.stores.refresh_roles().await;
        }
        let standing = found.as_ref().map(|found| standing(found, &ours, found.is_earlier(&record)));
        let name = second.describe();
        let id = match (standing, &found) {
            (Some(Standing::Ours(id)), _) => {
                return Ok(Claimed { claim: Claim::new(pair.secondary.clone(), ours, id), was_primary: false });
            }
            (Some(Standing::Same), _) => bail!(
                "{name} has the marker of the first store, so it is that store, or a replica of it: set backup.store to an empty \
                 bucket or directory"
            ),
            (Some(Standing::Foreign), Some(found)) => bail!(
                "{name} belongs to cluster {}: set backup.store to an empty bucket or directory",
                found.cluster_id
            ),
            (Some(Standing::OtherRun(id)), _) => id,
            _ => u64::from(rand::random::<u32>()) + 1,
        };
        ensure_ours(&*self.raft, &*pair.primary).await?;
        match &found {
            Some(found) if *found != ours => link_archives(pair, found, &ours, self.has_held_copy()).await?,
            Some(_) => {}
            None => ensure_unused(second, self.raft.view()?).await?,
        }
        let marker = Marker { role: Role { copy: Some(id), ..ours.role.clone() }, ..ours };
        if found.is_none() && self.copy_record()?.is_some() {
            warn!(
                "{name} does not have the copy of this cluster, so all blobs are copied again. If it is a directory, check that \
                 it is mounted"
            );
        }
        marker.write(second).await?;
        info!("{name} is the second store of this cluster");
        Ok(Claimed {
            claim: Claim::new(pair.secondary.clone(), marker, id),
            was_primary: standing == Some(Standing::Former),
        })
    }

    /// True if this node has seen the copy of its cluster since it started. Its disk has not gone back in time since, so another
    /// owner has taken the store from a running cluster, and is no successor.
    fn has_held_copy(&self) -> bool {
        self.stores.secondary_id().is_some_and(|id| self.monitors.report(id).was_ours)
    }
}

/// Links this cluster's archive in the second store to that of the cluster in `found`. Fails if that one has the better right.
async fn link_archives(pair: &Pair, found: &Marker, ours: &Marker, has_held_copy: bool) -> anyhow::Result<()> {
    let second = &*pair.secondary;
    let new = Place::from(ours);
    let old = Place::from(found);
    if !found.role.is_copy() {
        let caller = Caller::new("a cluster that has this store in backup.store");
        ensure_silent(second, [old.clone()].into(), &caller, false, "stop it, or correct backup.store").await?;
    }
    // A cluster that was restored from a copy of the first store runs beside its original. The original has the better right, unless
    // the second store was restored, which begins a new generation.
    let lineage = Lineage::read(second).await?;
    let is_original = lineage.ancestors(&old).any(|ancestor| *ancestor == new);
    if found.role.is_copy() && found.role.generation >= ours.role.generation && !is_original {
        ensure_stopped(pair, &old).await?;
    }

    // The changes in a former first store were given up with the command that replaced it.
    if found.role.is_copy()
        && !has_held_copy
        && let Some(conflict) = find_abandoned(&pair.primary, &new, &pair.secondary, &old).await?
    {
        bail!(OtherHistory(conflict));
    }

    if is_original || lineage.after(&new).contains(&old) {
        ensure!(
            found.role.generation <= ours.role.generation
                || lineage::replaced_by(&*pair.primary, &new).await?.contains(&old),
            "{} belongs to cluster {}, which was restored from it: stop this cluster, or give it another backup.store",
            second.describe(),
            old.cluster_id
        );
        return lineage::record_replaced(second, &new, &old).await;
    }
    if Parent::of(second, &new).await?.is_none() {
        let parent = Parent::of(&*pair.primary, &new).await?.filter(|parent| parent.place == old);
        parent.unwrap_or(Parent { place: old, last: None }).link(second, &new).await?;
    }
    Ok(())
}

/// Fails if the cluster at `owner` has lately archived entries in the second store that our first one lacks. It may run on another.
async fn ensure_stopped(pair: &Pair, owner: &Place) -> anyhow::Result<()> {
    let newest =
        async |store| anyhow::Ok(Archive::open(store, owner.clone()).await?.newest().await?.unwrap_or_default());
    let in_second = newest(&pair.secondary).await?;
    ensure!(
        !in_second.is_recent() || in_second.wall_ms <= newest(&pair.primary).await?.wall_ms + AHEAD_MAX_MS,
        "{} belongs to cluster {}, which has lately copied to it. If that one runs, give this cluster another backup.store. If it has \
         stopped, the copy continues within two minutes",
        pair.secondary.describe(),
        owner.cluster_id
    );
    Ok(())
}

/// Fails if a store without a marker has the data of another registry.
pub(crate) async fn ensure_unused(store: &dyn BlobStore, view: View) -> anyhow::Result<()> {
    let ours = view.places()?;
    let has_adopted = view.cluster()?.adoption.is_some();
    drop(view);
    let archives = read::places(store).await?;
    let is_ours = |place: &Place| ours.contains(&(place.cluster_id.clone(), place.incarnation.clone()));
    if let Some(other) = archives.first().filter(|_| !archives.iter().any(is_ours)) {
        bail!("{} has the archive of cluster {}: use an empty bucket or directory", store.describe(), other.cluster_id);
    }
    ensure!(
        has_adopted || !store.holds_distribution_layout().await?,
        "{} holds data of registry:2: use an empty bucket or directory",
        store.describe()
    );
    Ok(())
}
