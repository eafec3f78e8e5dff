//! A share that is not mounted at a start, is replaced by the empty mount point, and then returns.

use super::{Images, LIMIT, ctl, directory, kill_all, says, start_all};
use flotilla_tests::{cluster::Cluster, wait_for};
use std::fs;

async fn stop_all(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.stop().await.unwrap();
    }
}

#[tokio::test]
async fn a_replaced_share_is_taken_back_once_all_nodes_see_it() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let mount_point = directory(&cluster);
    let share = cluster.dir().join("share");
    assert!(cluster.nodes.iter().any(|node| node.log_text().contains("creating a new registry")));
    let mut images = Images::default();
    images.push(&cluster.client(), 1).await;

    kill_all(&mut cluster);
    fs::rename(&mount_point, &share).unwrap();
    start_all(&mut cluster);
    let advice = says(&cluster.nodes[0], "problem", "store replace --accept-loss").await;
    assert!(advice.split("store replace").next().unwrap().contains("check that it is mounted"), "{advice}");

    cluster.nodes[0].ask(&["store", "replace", "--accept-loss"]).await;
    cluster.wait_ready().await;
    cluster.client().push_image("team/app", "meanwhile", "meanwhile").await.unwrap();
    cluster.wait_equal_hash().await;

    // The last node is down, and may have the replacement.
    stop_all(&mut cluster).await;
    fs::remove_dir_all(&mount_point).unwrap();
    fs::rename(&share, &mount_point).unwrap();
    cluster.nodes[..2].iter_mut().for_each(|node| node.start().unwrap());
    says(&cluster.nodes[0], "problem", "run `flotillactl store take`").await;
    let (code, page) = ctl(&cluster.nodes[0], &["store", "take"]).await;
    assert!(code == 1 && page.contains("all nodes must run and see it"), "{page}");

    cluster.nodes[2].start().unwrap();
    let node = &cluster.nodes[0];
    wait_for("all nodes to see the share", LIMIT, || async {
        (ctl(node, &["store", "take"]).await.0 == 0).then_some(())
    })
    .await;
    wait_for("only the image in the replacement to be broken", LIMIT, || async {
        (ctl(node, &["broken"]).await == (1, "team/app:meanwhile\n".to_owned())).then_some(())
    })
    .await;
    images.check(&cluster.nodes).await;
    images.push(&cluster.client(), 1).await;
}
