//! A ready node means that the next one may be stopped.

use super::*;
use flotilla_tests::relay::{Line, Relay};

/// Starts a cluster whose nodes are reached through relays.
pub(super) async fn behind_relays(mut cluster: Cluster, line: Line) -> (Cluster, Vec<Relay>) {
    let mut relays = Vec::new();
    for node in &cluster.nodes {
        relays.push(Relay::start(&node.cluster).await.unwrap());
    }
    let peers: Vec<&str> = relays.iter().map(|relay| relay.listen.as_str()).collect();
    for (node, relay) in cluster.nodes.iter_mut().zip(&relays) {
        relay.set(line);
        set(node, "REGISTRY_CLUSTER_ADVERTISE", &relay.listen);
        set(node, "REGISTRY_CLUSTER_PEERS", &peers.join(","));
    }
    start_all(&mut cluster);
    cluster.wait_ready().await;
    (cluster, relays)
}

/// Like a pod whose name still leads to its last address.
#[tokio::test]
async fn a_node_is_not_ready_before_the_others_reach_it() {
    let (mut cluster, relays) = behind_relays(Cluster::builder().prepare().unwrap(), Line::FAST).await;
    let follower = (cluster.leader().await + 1) % 3;
    cluster.nodes[follower].stop().await.unwrap();
    relays[follower].set(Line::Silent);
    cluster.nodes[follower].start().unwrap();
    let node = &cluster.nodes[follower];
    says(node, "role", "follower").await;
    // The leader's log grows with the time, which this node does not learn.
    let leader = &cluster.nodes[cluster.leader().await];
    let later = leader.status().await.unwrap().applied_index + 1;
    wait_for("time to pass", LIMIT, || async { (leader.status().await.ok()?.applied_index >= later).then_some(()) })
        .await;
    assert_eq!(node.log_text().matches("readiness: Ready").count(), 1, "{}", node.log_text());
    relays[follower].set(Line::FAST);
    ready(node).await;
}

#[tokio::test]
async fn nodes_are_replaced_one_by_one_by_nodes_with_new_addresses() {
    let (mut cluster, mut images) = (Cluster::builder().start().await.unwrap(), Images::default());
    for old in 0..3 {
        let new = cluster.add().unwrap();
        cluster.restart(new).await.unwrap();
        cluster.nodes[old].stop().await.unwrap();
        images.push(&cluster.nodes[new].client(), 1).await;
        assert_ne!(cluster.nodes[new].status().await.unwrap().role, "learner");
    }
    images.check(&cluster.nodes[3..]).await;

    // A new disk at an old address has its seat when it is ready.
    cluster.nodes[3].kill();
    cluster.wipe(3).unwrap();
    let peers: Vec<&str> = cluster.nodes[3..].iter().map(|node| node.cluster.as_str()).collect();
    let peers = peers.join(",");
    set(&mut cluster.nodes[3], "REGISTRY_CLUSTER_PEERS", &peers);
    cluster.restart(3).await.unwrap();
    cluster.nodes[4].kill();
    images.push(&cluster.nodes[3].client(), 1).await;
}
