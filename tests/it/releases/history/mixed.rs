//! Nodes of a release and of this version in one cluster. They have different versions of openraft and redb.

use super::*;
use crate::{hot::push, stateless::pull};
use flotilla_tests::stateless::Stateless;
use futures_util::future::join_all;

const OLD_NODE: usize = 0;
const NEW_NODE: usize = 3;

/// Sets the number of voters, and waits until the cluster has them.
async fn change_voters(cluster: &Cluster, count: usize) {
    let node = &cluster.nodes[NEW_NODE];
    node.ask(&["cluster", "voters", &count.to_string()]).await;

    wait_for("the voters", LIMIT, || async {
        let members = node.status().await.ok()?.members;
        (members.iter().filter(|member| member["voter"] == true).count() == count).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy, releases"]
async fn leaders_of_both_versions_change_the_voters_and_the_release_opens_a_new_disk() {
    for &release in &RELEASES[1..] {
        println!("{release}");
        let mut cluster = prepare(Cluster::builder(), 3);
        filled(&mut cluster, release).await;
        let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
        let load = Load::start(&balancer);

        for _ in 0..2 {
            let number = cluster.add().unwrap();
            cluster.restart(number).await.unwrap();
        }
        change_voters(&cluster, 5).await;

        for leader in [NEW_NODE, OLD_NODE] {
            cluster.nodes[NEW_NODE].ask(&["node", "transfer", &cluster.nodes[leader].cluster]).await;
            assert_eq!(cluster.leader().await, leader);
            change_voters(&cluster, 3).await;
            change_voters(&cluster, 5).await;
        }

        // Under load, five nodes are hardly ever at the same index.
        assert!(load.end().await > 0);
        cluster.wait_equal_hash().await;

        // This version has created the files of this node, and leaves them without a clean stop.
        cluster.nodes[NEW_NODE].kill();
        cluster.nodes[NEW_NODE].program = built(release).join("bin/flotilla");
        cluster.restart(NEW_NODE).await.unwrap();

        assert!(!cluster.nodes[NEW_NODE].data.join("damaged").exists());
        check(&cluster.client()).await;
        cluster.wait_equal_hash().await;
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn stateless_nodes_and_members_of_both_versions_fail_no_pull() {
    const LAYER_BYTES: u64 = 24 << 20;
    const FIRST_LEVEL_WITH_STATELESS_NODES: u32 = 6;

    for release in RELEASES.into_iter().filter(|release| release.feature_level >= FIRST_LEVEL_WITH_STATELESS_NODES) {
        let old = built(release).join("bin/flotilla");
        for old_members in [3, 1, 0] {
            let mut cluster = prepare(Cluster::builder(), 3);
            cluster.nodes[..old_members].iter_mut().for_each(|member| member.program = old.clone());
            start_all(&mut cluster).await;
            let mut stateless = Stateless::prepare(&cluster.addresses(), 8, |_| {}).unwrap();
            stateless.nodes[..4].iter_mut().for_each(|node| node.program = old.clone());
            stateless.start_all().await.unwrap();

            let blob = push(&cluster.client(), 1, LAYER_BYTES).await;
            join_all(stateless.nodes.iter().map(|node| pull(node, &blob))).await;

            // With new members, the nodes of each version still share among themselves.
            let [of_peers, relayed] = [stateless.fetched("peer").await, stateless.fetched("relay").await];
            println!("{release}, {old_members} old members: {of_peers} bytes from peers, {relayed} relayed");
            assert!(old_members > 0 || relayed == 0 && of_peers >= 4 * LAYER_BYTES);
        }
    }
}
