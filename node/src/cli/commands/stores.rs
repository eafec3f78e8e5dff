//! Opens the stores for commands that run no node. They choose the primary by the rules of a node (`storage::roles`).

use crate::storage::{
    marker::Marker,
    roles::{Pair, Stores, marker_of},
};
use anyhow::{Context as _, bail, ensure};
use flotilla_base::{
    config::{Config, Driver},
    lifecycle::Lifecycle,
};
use flotilla_blobstore::{self as blobstore, BlobStore};
use flotilla_proto::wire::metadata as wire;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Longest wait for the marker of the chosen store. A directory on a dead server never answers.
const MARKER_WAIT: Duration = Duration::from_secs(20);

/// The next step for a recovery that cannot use the primary.
pub(super) const SWITCH_FIRST: &str =
    "start this node, run `flotillactl store switch --accept-loss`, stop the node, and run this again";

/// The stores of the cluster whose data directory has this `record`. Fails unless the primary can be read.
pub(super) async fn stores_for_recovery(config: &Config, record: Option<wire::Store>) -> anyhow::Result<Stores> {
    let stores = open_stores(config).await?;
    follow_record(&stores, record).await;

    if read_primary_marker(config, &stores, SWITCH_FIRST).await?.is_none() && has_copy(&stores).await {
        bail!("{} has no marker flotilla.json. If it is lost, {SWITCH_FIRST}", stores.current().describe());
    }
    Ok(stores)
}

/// A line for the operator if the secondary shows no marker. It is then unknown whether the cluster has switched to it.
pub(super) async fn warning_of_missed_switch(stores: &Stores) -> Option<String> {
    let secondary = stores.pair()?.secondary;
    marker_of(&*secondary).await.is_none().then(|| {
        format!(
            "Warning: the second store, {}, cannot be read. If `flotillactl store switch` was run while this node was off, only that \
             store has the later changes, and a recovery without it lacks them.\n",
            secondary.describe()
        )
    })
}

/// The primary for a command that has no metadata.
pub(super) async fn primary_without_metadata(config: &Config) -> anyhow::Result<Arc<dyn BlobStore>> {
    Ok(stores_without_metadata(config).await?.current().clone())
}

/// The stores for such a command. A copy in `storage` stays the primary: it is restored in place.
pub(super) async fn stores_without_metadata(config: &Config) -> anyhow::Result<Stores> {
    let stores = open_stores(config).await?;
    let marker = only_marker(&stores).await.filter(|marker| !marker.role.is_copy());
    follow_record(&stores, marker.as_ref().map(Marker::to_record)).await;

    let next_step =
        "put the second store in `storage`, remove backup.store, and run this again; see docs/disaster-recovery.md";
    read_primary_marker(config, &stores, next_step).await?;
    Ok(stores)
}

/// Both stores, for a restore with `--second`.
pub(super) async fn pair_for_restore(config: &Config) -> anyhow::Result<Pair> {
    let stores = open_stores(config).await?;
    follow_record(&stores, only_marker(&stores).await.as_ref().map(Marker::to_record)).await;
    stores.pair().context("--second needs backup.store in the configuration")
}

/// Reads a marker, or fails in time.
pub(super) async fn read_marker(store: &dyn BlobStore) -> anyhow::Result<Option<Marker>> {
    let read = timeout(MARKER_WAIT, Marker::read(store)).await.ok().context("it does not answer").flatten();
    read.with_context(|| format!("cannot read {}", store.describe()))
}

/// Creates no directory.
pub(super) async fn open_stores(config: &Config) -> anyhow::Result<Stores> {
    let metrics = blobstore::Metrics::default();
    let lifecycle = Lifecycle::new();
    let spare = flotilla_client::parallel::SpareMemory::default();
    let storage = blobstore::connect(
        &config.storage.driver,
        lifecycle.clone(),
        metrics.clone(),
        config.data_dir.join("spill"),
        spare.clone(),
    )?;
    Stores::open(config, storage, &lifecycle, &metrics, &spare).await
}

async fn follow_record(stores: &Stores, record: Option<wire::Store>) {
    if let Some(record) = record {
        stores.set_record(record);
        stores.refresh_roles().await;
    }
}

/// The marker, if only one of two stores shows any. A restore has no metadata, so this takes the place of its record.
async fn only_marker(stores: &Stores) -> Option<Marker> {
    let pair = stores.pair()?;
    let (primary, secondary) = tokio::join!(marker_of(&*pair.primary), marker_of(&*pair.secondary));
    primary.xor(secondary)
}

/// If the primary cannot be read, but the secondary has a copy, the error ends with `next_step`.
async fn read_primary_marker(config: &Config, stores: &Stores, next_step: &str) -> anyhow::Result<Option<Marker>> {
    let read = async {
        let marker = read_marker(&**stores.current()).await?;
        if let Driver::Filesystem(driver) = &config.storage.driver
            && !stores.is_swapped()
        {
            let root = &driver.root_directory;
            ensure!(root.is_dir(), "{} is missing: check that the directory is mounted", root.display());
        }
        Ok(marker)
    };

    match read.await {
        Err(error) if has_copy(stores).await => bail!("{error:#}. If this store is lost, {next_step}"),
        read => read,
    }
}

/// True if the secondary answers, and has a copy.
pub(super) async fn has_copy(stores: &Stores) -> bool {
    let Some(pair) = stores.pair() else { return false };
    marker_of(&*pair.secondary).await.is_some_and(|marker| marker.role.is_copy())
}
