//! Slow is not dead.

use super::{members::behind_relays, *};
use flotilla_tests::{preload::Preload, relay::Line};

/// Pushes through the nodes that run, and asserts that they keep their leader for two ticks.
async fn keeps_its_leader(nodes: &[&Node], images: &mut Images) {
    let reads = || async { nodes[0].client().get("/v2/team/app/manifests/v0").await.ok() };
    wait_for("a leader", LIMIT, reads).await;
    let term = nodes[0].status().await.unwrap().term;
    for node in nodes {
        images.push(&node.client(), 1).await;
    }
    let idle = nodes[0].status().await.unwrap().applied_index + 2;
    wait_for("time to pass", LIMIT, || async { (nodes[0].status().await.ok()?.applied_index >= idle).then_some(()) })
        .await;
    assert_eq!(nodes[0].status().await.unwrap().term, term);
}

#[tokio::test]
async fn a_leader_is_elected_while_each_sync_takes_400_ms() {
    let (mut cluster, mut images) = (Cluster::builder().prepare().unwrap(), Images::default());
    let (preload, flag) = (Preload::build(cluster.dir()).unwrap(), cluster.dir().join("slow"));
    cluster.nodes.iter_mut().for_each(|node| preload.slow_sync(node, &flag));
    start_all(&mut cluster);
    cluster.wait_ready().await;
    images.push(&cluster.client(), 1).await;
    let leader = cluster.leader().await;
    std::fs::write(&flag, "").unwrap();
    cluster.nodes[leader].kill();
    let others = [1, 2].map(|step| &cluster.nodes[(leader + step) % 3]);
    keeps_its_leader(&others, &mut images).await;
    says(others[0], "notes", "ms to sync").await;
    cluster.nodes[leader].start().unwrap();
    images.check(&cluster.nodes).await;
}

#[tokio::test]
async fn nodes_that_are_90_ms_apart_keep_their_leader() {
    let line = Line::Takes(Duration::from_millis(90));
    let ((mut cluster, _relays), mut images) =
        (behind_relays(Cluster::builder().prepare().unwrap(), line).await, Images::default());
    images.push(&cluster.client(), 1).await;
    keeps_its_leader(&cluster.nodes.iter().collect::<Vec<_>>(), &mut images).await;
    says(&cluster.nodes[0], "notes", "the network is slow").await;
    images.check(&cluster.nodes).await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    keeps_its_leader(&[1, 2].map(|step| &cluster.nodes[(leader + step) % 3]), &mut images).await;
}
