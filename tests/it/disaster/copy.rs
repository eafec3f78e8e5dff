//! The copy itself: wrong and absent second stores, deletes, and its cost.

use super::*;
use flotilla_tests::{old_tree::OldTree, relay::Line};
use http::Method;

#[tokio::test]
async fn a_wrong_second_store_is_refused_before_anything_is_written() {
    let mut other = Cluster::builder().nodes(1).prepare().unwrap();
    let [others_first, others_second] = ["first", "second"].map(|name| folder(&other, name));
    start_with(&mut other, &directory(&others_first), Some(&directory(&others_second))).await;
    copied(&other.nodes[0]).await;
    other.nodes[0].stop().await.unwrap();

    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let first = folder(&cluster, "first");
    start_with(&mut cluster, &directory(&first), None).await;
    push(&cluster.client(), "v1", 1_001).await;
    let tree = OldTree(folder(&cluster, "tree"));
    tree.image("old/app", "v1", "old");
    for (second, reason) in
        [(&others_first, "belongs to cluster"), (&others_second, "belongs to cluster"), (&tree.0, "data of registry:2")]
    {
        let before = (files(second).await, fs::read(second.join("flotilla.json")).ok());
        cluster.nodes[0].stop().await.unwrap();
        start_with(&mut cluster, &directory(&first), Some(&directory(second))).await;
        says(&cluster.nodes[0], "status", reason).await;
        assert_eq!(ctl(&cluster.nodes[0], "store switch").await.0, 1);
        assert_eq!((files(second).await, fs::read(second.join("flotilla.json")).ok()), before);
    }

    let alias = cluster.dir().join("alias");
    std::os::unix::fs::symlink(&first, &alias).unwrap();
    let marker = fs::read(first.join("flotilla.json")).unwrap();
    cluster.nodes[0].stop().await.unwrap();
    start_with(&mut cluster, &directory(&first), Some(&directory(&alias))).await;
    says(&cluster.nodes[0], "status", "has the marker of the first store").await;
    assert_eq!(fs::read(first.join("flotilla.json")).unwrap(), marker);
    push(&cluster.client(), "v2", 1_002).await;
}

#[tokio::test]
async fn a_cluster_that_was_restored_from_a_copy_of_the_first_store_leaves_the_second_to_its_original() {
    let mut original = Cluster::builder().nodes(1).prepare().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder(&original, name));
    start_with(&mut original, &directory(&first), Some(&directory(&second))).await;
    push(&original.client(), "v1", 1_001).await;
    copied(&original.nodes[0]).await;
    original.nodes[0].stop().await.unwrap();

    // While the original is stopped, nothing tells the other cluster from its successor.
    let mut staging = Cluster::builder().nodes(1).prepare().unwrap();
    let replica = staging.dir().join("replica");
    assert!(std::process::Command::new("cp").arg("-a").args([&first, &replica]).status().unwrap().success());
    set_stores(&staging.nodes[0], &directory(&replica), Some(&directory(&second)));
    assert_eq!(staging.nodes[0].command("restore", &["--force"]).await.0, 0);
    staging.restart(0).await.unwrap();
    copied(&staging.nodes[0]).await;
    let drill = ["--second", "--drill", "--hash"];
    let (code, page) = original.nodes[0].command("restore", &drill).await;
    assert!(code == 1 && page.contains("but the first store belongs to cluster"), "{page}");

    // Nor can the original tell this from a rollback to before a restore.
    original.restart(0).await.unwrap();
    says(&original.nodes[0], "status", "run `flotillactl store take`").await;
    original.nodes[0].ask(&["store", "take"]).await;
    original.nodes[0].wait_healthy().await;
    push(&original.client(), "v2", 1_002).await;
    copied(&original.nodes[0]).await;
    push(&staging.client(), "trial", 1_003).await;
    says(&staging.nodes[0], "status", "which has lately copied to it").await;
    assert_eq!(object(&second, 1_003).await, None);
    let (code, page) = original.nodes[0].command("restore", &drill).await;
    assert!(code == 0 && page.contains("4 blobs"), "{page}");
}

#[tokio::test]
async fn deletes_follow_late_and_an_emptied_first_store_causes_none() {
    let sections = format!("{SHORT}backup: {{deletedelay: 10s}}\n");
    let mut cluster = Cluster::builder().nodes(1).sections(&sections).prepare().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder(&cluster, name));
    start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
    let node = &cluster.nodes[0];
    let kept = push(&node.client(), "kept", 1_001).await;
    let digest = node.client().push_image("team/gone", "v1", &"x".repeat(2_000)).await.unwrap();
    let length = 2_012;
    copied(node).await;
    let snapshot = wait_for("a snapshot in the first store", LIMIT, || async {
        let archive = Store::Directory(first.clone()).archive().await.unwrap_or_default();
        archive.into_keys().find(|key| key.contains("/snapshot/")).map(|key| first.join(key))
    })
    .await;
    let index = stores(node).await["second"]["last"]["index"].to_string();
    node.client().send(Method::DELETE, &format!("/v2/team/gone/manifests/{digest}")).await.unwrap();
    node.ask(&["repository", "delete", "team/gone", "--purge", "--yes"]).await;

    wait_for("the delete in the first store", LIMIT, || async { object(&first, length).await.is_none().then_some(()) })
        .await;
    assert!(object(&second, length).await.is_some());
    wait_for("the delete in the second store", LIMIT, || async {
        object(&second, length).await.is_none().then_some(())
    })
    .await;
    let (code, page) = node.command("restore", &["--second", "--drill", "--at", &index]).await;
    assert!(code == 2 && page.contains("does not have this moment"), "a moment outlives its blobs: {page}");
    wait_for("the expiry in the first store", LIMIT, || ready((!snapshot.exists()).then_some(()))).await;

    empty(&first);
    // Each expiry that has something to delete fails now.
    node.wait_log("cannot compare the second store, or delete from it").await;
    pull(node, &kept).await.unwrap();
    let (code, page) = node.command("restore", &["--second", "--drill", "--hash"]).await;
    assert!(code == 0 && page.contains("0 differences; 2 blobs"), "{page}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_second_store_delays_no_push_and_an_idle_cluster_leaves_it_alone() {
    const LAG: &str = "flotilla_second_store_lag_seconds";
    let bucket = Bucket::start().await;
    let sections = "backup: {sync: true, deletedelay: never}\n";
    let mut cluster = Cluster::builder().nodes(1).sections(sections).prepare().unwrap();
    let first = driver_of(&cluster.storage);
    start_with(&mut cluster, &first, Some(&bucket.driver())).await;
    copied(&cluster.nodes[0]).await;

    bucket.way.set(Line::Silent);
    push(&cluster.client(), "v1", 1_001).await;
    cluster.nodes[0].wait_metric(LAG, |seconds| seconds > 2.0).await;
    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    push(&node.client(), "v2", 17 << 20).await;
    bucket.way.set(Line::Cut);
    says(node, "status", "cannot copy to the second store").await;
    assert_eq!(node.metric(LAG).await, f64::INFINITY);
    bucket.way.set(Line::FAST);
    copied(node).await;
    node.wait_healthy().await;
    let (code, page) = node.command("restore", &["--second", "--drill", "--hash"]).await;
    assert!(code == 0 && page.contains("0 differences; 4 blobs"), "{page}");
    // A new leader compares all objects once. It leaves those to the copier that the log still names.
    let compared = node.wait_log("compared all objects with the second store").await;
    assert!(compared.contains("it lacked 0"), "{compared}");
    assert!(
        !bucket.server.seen().iter().any(|asked| asked.method() == Method::DELETE && asked.uri().query().is_none())
    );

    // The idle time is what this part measures. It may have one write with its check, one inspection with two listings,
    // and one check of the monitor.
    tokio::time::sleep(Duration::from_secs(12)).await;
    let seen = Vec::from_iter(bucket.server.seen().iter().map(|asked| format!("{} {}", asked.method(), asked.uri())));
    assert!(seen.len() <= 5, "{seen:#?}");
    assert!(seen.iter().filter(|request| !request.starts_with("GET")).count() <= 1, "{seen:#?}");
}
