//! `flotilla recover` on clusters that have lost their quorum.

use super::super::{Choices, accept_loss};
use crate::storage::{marker::Kind, roles::Stores};
use flotilla_blobstore::{BlobStore, memory::Memory};
use flotilla_metadata::MetadataStore as _;
use flotilla_raft::{
    offline::Survivor,
    testing::{self, Cluster, has_ended, holds, soon, until, write},
};
use std::{sync::Arc, time::Duration};

/// [`testing::owners`], and their store.
async fn owners() -> (Cluster, Memory) {
    let blobs = Memory::new();
    blobs.write_marker(r#"{"cluster_id":"c","incarnation":"i","token":"t"}"#.into()).await.unwrap();
    (testing::owners().await, blobs)
}

async fn recover(cluster: &Cluster, node: usize, blobs: &Memory, instead_of: Option<&str>) -> Result<String, String> {
    let survivor = Survivor::open(&cluster.config(node)).await.unwrap();
    // These nodes do not answer calls.
    let choices = Choices { instead_of: instead_of.map(str::to_owned), force: true, ..Choices::default() };
    let stores = Stores::single(Arc::new(blobs.clone()));
    accept_loss(survivor, &stores, Kind::Durable, &choices).await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_becomes_a_cluster_that_empty_nodes_join() {
    let (mut cluster, blobs) = owners().await;
    cluster.stop(0).await;
    let refused = recover(&cluster, 0, &blobs, None).await.unwrap_err();
    assert!(refused.contains("has a leader"), "{refused}");
    cluster.kill(1).await;
    until("the last one to be without a leader", || {
        (cluster.store(2).leaderless() > Duration::from_secs(2)).then_some(())
    })
    .await;
    let refused = recover(&cluster, 0, &blobs, None).await.unwrap_err();
    assert!(refused.contains("with this node, 2 of 3 voters run"), "{refused}");
    cluster.kill(2).await;
    recover(&cluster, 0, &blobs, None).await.unwrap();
    let late = recover(&cluster, 1, &blobs, None).await.unwrap_err();
    assert!(late.contains("belongs to cluster"), "{late}");
    for node in [1, 2] {
        cluster.wipe(node).await;
    }
    cluster.start_all().await;
    write(cluster.store(1), 10).await;
    until("three voters", || {
        let nodes = cluster.store(0).status().nodes;
        (nodes.iter().filter(|node| node.voter).count() == 3).then_some(())
    })
    .await;
    for node in 0..3 {
        let store = cluster.store(node);
        store.barrier(soon()).await.unwrap();
        assert!((0..10).all(|id| has_ended(store, id)) && holds(store, 10), "node {node}");
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_better_disk_can_replace_the_recovered_one() {
    let (mut cluster, blobs) = owners().await;
    cluster.stop(0).await;
    write(cluster.store(1), 10).await;
    cluster.store(2).barrier(soon()).await.unwrap();
    for node in [1, 2] {
        cluster.kill(node).await;
    }
    recover(&cluster, 0, &blobs, None).await.unwrap();
    cluster.start(0).await;
    cluster.store(0).barrier(soon()).await.unwrap();
    let first = cluster.store(0).cluster_id().unwrap();
    for wrong in [None, Some("another")] {
        let refused = recover(&cluster, 1, &blobs, wrong).await.unwrap_err();
        assert!(refused.contains(&format!("--instead-of {first}")), "{refused}");
    }
    recover(&cluster, 1, &blobs, Some(&first)).await.unwrap();
    cluster.start(1).await;
    let store = cluster.store(1);
    write(store, 11).await;
    assert!((0..=10).all(|id| has_ended(store, id)));
    let places = store.view().unwrap().places().unwrap();
    let clusters: Vec<&str> = places.iter().map(|(cluster_id, _)| cluster_id.as_str()).collect();
    assert_eq!(clusters, [store.cluster_id().unwrap().as_str(), "c", first.as_str()]);
}
