//! `flotilla recover`: makes a new cluster of one node, after most nodes of the old one are lost.

use crate::{
    blobstore::{self, BlobStore},
    clock,
    config::{Config, Driver},
    lifecycle::Lifecycle,
    node::store_marker::Marker,
    raft::{
        self,
        offline::{Found, Survivor},
    },
};
use anyhow::{Context, bail, ensure};
use prometheus_client::registry::Registry;
use std::{fmt::Write as _, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Time between writing the marker and reading it again. If two nodes are recovered at once, the last writer wins.
pub(super) const SETTLE: Duration = Duration::from_secs(2);
/// Longest wait for a store that still returns the previous marker.
const SETTLE_MAX: Duration = Duration::from_secs(60);

const NO_STORE: &str = "cannot use the blob store, which the recovery needs to stop the old cluster. The metadata was not \
                        changed: run this again when the store is available";

/// `flotilla recover`: describes the data directory of a stopped node. With `accept`, makes this node the only member of a new
/// cluster with the same content. Changes after its last log entry are lost. `instead_of` is the id of a cluster that was
/// recovered from another node, and that this one replaces.
///
/// # Errors
/// If the cluster has not lost its quorum, if another node was recovered, or if the directory or the store cannot be used.
pub async fn recover(config: &Config, accept: bool, instead_of: Option<&str>) -> anyhow::Result<String> {
    let survivor = Survivor::open(config).await.map_err(|error| match error {
        raft::Error::Damaged { .. } => {
            anyhow::Error::new(error).context("cannot recover from this data directory; see `flotilla repair`")
        }
        error => error.into(),
    })?;
    let blobs = open_store(config).await.context(NO_STORE);
    if accept {
        return accept_loss(survivor, &*blobs?, instead_of).await;
    }
    let marker = match blobs {
        Ok(blobs) => read_marker(&*blobs).await,
        Err(error) => Err(error),
    };
    Ok(describe(&survivor, marker))
}

pub(super) async fn open_store(config: &Config) -> anyhow::Result<Arc<dyn BlobStore>> {
    if let Driver::Filesystem(driver) = &config.storage.driver {
        let root = &driver.root_directory;
        // Otherwise it would be created.
        ensure!(root.is_dir(), "{} is missing: check that the directory is mounted", root.display());
    }
    let metrics = blobstore::Metrics::register(&mut Registry::default(), config.storage.driver.metrics_name());
    Ok(blobstore::open(&config.storage, Lifecycle::new(), metrics, config.data_dir.join("spill")).await?)
}

/// Recovers the cluster. Can be repeated after a failure at any point.
pub(crate) async fn accept_loss(
    mut survivor: Survivor,
    blobs: &dyn BlobStore,
    instead_of: Option<&str>,
) -> anyhow::Result<String> {
    let known = survivor.found.store.clone().map(Marker::from);
    let planned = survivor.planned().map(Marker::from);
    let present = read_marker(blobs).await?;
    // With another marker, the old cluster accepts no changes any more, although it may still have a leader.
    let (is_old, is_planned) = (known.as_ref() == Some(&present), planned.as_ref() == Some(&present));
    if is_old
        && !is_planned
        && let Some(reason) = survivor.find_quorum().await?
    {
        survivor.withdraw()?;
        bail!(
            "this cluster has not lost its quorum: {reason}. Nothing was changed. To replace a lost node, see docs/damage.md"
        );
    }
    let is_taken = !is_old && !is_planned;
    ensure!(!is_taken || instead_of == Some(present.cluster_id.as_str()), "{}", taken(&present));
    let replaced = is_taken.then(|| (present.cluster_id.clone(), present.incarnation.clone()));
    let ours = Marker::from(survivor.begin(replaced)?);
    // The marker comes before the metadata: it stops the old cluster.
    if !is_planned {
        let now = read_marker(blobs).await?;
        ensure!(now == present, "{}", taken(&now));
        ours.write(blobs).await.context(NO_STORE)?;
    }
    settle(blobs, &ours, &present).await?;
    let Found { node_id, term, index, .. } = survivor.found;
    survivor.finish().await?;
    Ok(format!(
        "Node {node_id} is now the only member of the new cluster {}, which continues after term {term}, index {index}. Next:\n\
         1. Start this node and wait until it is ready.\n\
         2. Empty the data directories of all other nodes, and start them. They join by themselves.\n\
         3. Run `flotillactl verify` and push the images again that it reports, and those that were pushed last.\n\
         4. Run `flotillactl gc resume`. Until then, nothing is deleted from the blob store.\n",
        ours.cluster_id
    ))
}

async fn read_marker(blobs: &dyn BlobStore) -> anyhow::Result<Marker> {
    let found = Marker::read(blobs).await.context(NO_STORE)?;
    found.with_context(|| format!("{} has no marker flotilla.json: check `storage`", blobs.describe()))
}

/// Waits until the store returns the marker `ours`. It may return `previous`, the one before it, for a while. Fails if another
/// node has written its own.
pub(super) async fn settle(blobs: &dyn BlobStore, ours: &Marker, previous: &Marker) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_MAX;
    loop {
        tokio::time::sleep(SETTLE).await;
        let found = read_marker(blobs).await?;
        if found == *ours {
            return Ok(());
        }
        ensure!(found == *previous, "{}", taken(&found));
        ensure!(
            Instant::now() < deadline,
            "{} still returns the previous flotilla.json. The metadata was not changed: run this again later",
            blobs.describe()
        );
    }
}

/// Advice for the operator of a node whose store has the marker of another cluster.
fn taken(found: &Marker) -> String {
    let id = &found.cluster_id;
    format!(
        "the blob store belongs to cluster {id}, and the metadata was not changed. If that cluster was recovered from another \
         node, empty this data directory and start this node: it joins that cluster. If this node has a later entry than the \
         other one had, you can recover it instead with --accept-loss --instead-of {id}; what was pushed to that cluster is lost \
         then. If there was no recovery, check `storage`"
    )
}

fn describe(survivor: &Survivor, marker: anyhow::Result<Marker>) -> String {
    let Found { cluster_id, node_id, members, voters, term, index, changed_ms, store } = &survivor.found;
    let mut page = format!(
        "node {node_id} of cluster {cluster_id}\nlast entry: term {term}, index {index}\nlast change: {}\nmembers:\n",
        clock::rfc3339(*changed_ms)
    );
    for (id, address) in members {
        let role = if voters.iter().any(|set| set.contains(id)) { "voter" } else { "learner" };
        // Writing to a string cannot fail.
        let _ = writeln!(page, "  {id} at {address}, {role}");
    }
    if survivor.planned().is_some() {
        return page + "A recovery of this node has begun. To complete it, run this again with --accept-loss.\n";
    }
    match marker {
        Ok(found) if Some(&found) != store.clone().map(Marker::from).as_ref() => {
            return format!("{page}Note: {}.\n", taken(&found));
        }
        Ok(_) => {}
        Err(error) => _ = writeln!(page, "Note: {error:#}."),
    }
    let quorum = match voters.as_slice() {
        [all] => format!("{} of the {} voters", all.len() / 2 + 1, all.len()),
        sets => format!("a majority of each of the sets of voters {sets:?}"),
    };
    format!(
        "{page}Nothing was changed. If {quorum} can start with their disks, start them: then nothing is \
         lost. Otherwise run this command on every node that is left. Choose the node with the highest term, and among those \
         the highest index. Copy its data directory, then run this again there with --accept-loss. Changes after its last entry \
         are lost. docs/damage.md describes all steps.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobstore::memory::Memory;

    fn marker(cluster_id: &str) -> Marker {
        Marker { cluster_id: cluster_id.to_owned(), incarnation: "i".to_owned(), token: "t".to_owned() }
    }

    /// Result of waiting for the marker of cluster `new`, if the store returns that of cluster `later` after five seconds.
    async fn settled(later: &str) -> anyhow::Result<()> {
        let (blobs, old, new) = (Memory::new(), marker("old"), marker("new"));
        old.write(&blobs).await.unwrap();
        let write = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            marker(later).write(&blobs).await.unwrap();
        };
        tokio::join!(settle(&blobs, &new, &old), write).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_may_return_the_old_marker_for_a_while() {
        settled("new").await.unwrap();
        let error = settled("old").await.unwrap_err().to_string();
        assert!(error.contains("still returns the previous"), "{error}");
        let error = settled("other").await.unwrap_err().to_string();
        assert!(error.contains("belongs to cluster other"), "{error}");
    }
}
