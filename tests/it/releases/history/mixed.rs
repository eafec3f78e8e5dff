//! Nodes of a release and of this version in one cluster. They have different versions of openraft and redb.

use super::*;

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
