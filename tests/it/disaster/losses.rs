//! The first store is lost, with or without the disks of the nodes.
//!
//! `FLOTILLA_DISASTERS` is the number of times that everything but the second store is destroyed.

use super::*;
use flotilla_tests::{old_tree::OldTree, relay::Line};
use futures_util::future::join_all;
use http::Method;
use std::cell::RefCell;
use tokio::time::{Instant, sleep};

/// Pushes images and deletes every other one, without an end. Notes those that stay, with the time of their acknowledgement.
async fn churn(client: &Client, name: usize, pushed: &RefCell<Vec<(String, Instant)>>) {
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for number in 0.. {
        pace.tick().await;
        let tag = format!("{name}-{number}");
        match client.push_image("team/app", &tag, &tag).await {
            Ok(_) if number % 2 == 0 => pushed.borrow_mut().push((tag, Instant::now())),
            Ok(digest) => drop(client.send(Method::DELETE, &format!("/v2/team/app/manifests/{digest}")).await),
            Err(_) => {}
        }
    }
}

async fn survive_disaster(is_in_place: bool) {
    let bucket = Bucket::start().await;
    let sections = format!("{SHORT}adopt: {{enabled: true}}\nbackup: {{deletedelay: 10s}}\n");
    let mut cluster = Cluster::builder().sections(&sections).prepare().unwrap();
    let tree = OldTree(folder(&cluster, "tree"));
    tree.image("team/app", "adopted", "old");
    for path in files(&tree.0).await.into_keys() {
        bucket.content.put(&path, &fs::read(tree.0.join(&path)).unwrap());
    }
    let second = directory(&folder(&cluster, "second"));
    start_with(&mut cluster, &bucket.driver(), Some(&second)).await;
    cluster.nodes[0].ask(&["adopt", "commit"]).await;
    copied(&cluster.nodes[0]).await;

    let client = cluster.client();
    let pushed = RefCell::new(Vec::new());
    // In `deep`, many rounds last until objects are collected and expire.
    let longest_ms = if rounds().is_some() { 60_000 } else { 8_000 };
    let disaster = async {
        sleep(Duration::from_millis(rand::random_range(3_000..longest_ms))).await;
        let (asked, lag_ms) = wait_for("the lag", LIMIT, || async {
            let asked = Instant::now();
            Some((asked, stores(&cluster.nodes[rand::random_range(0..3)]).await["second"]["lag_ms"].as_u64()?))
        })
        .await;
        cluster.nodes.iter_mut().for_each(Node::kill);
        println!("lag {lag_ms} ms after {} images", pushed.borrow().len());
        asked - Duration::from_millis(lag_ms)
    };
    let safe_until = tokio::select! {
        safe_until = disaster => safe_until,
        _ = join_all((0..2).map(|name| churn(&client, name, &pushed))) => unreachable!(),
    };
    drop(bucket);
    (0..3).for_each(|number| cluster.wipe(number).unwrap());

    let new = directory(&folder(&cluster, "new"));
    for node in &cluster.nodes {
        if is_in_place { set_stores(node, &second, None) } else { set_stores(node, &new, Some(&second)) }
    }
    let arguments: &[&str] = if is_in_place { &["--force"] } else { &["--force", "--second"] };
    let (code, page) = cluster.nodes[0].command("restore", arguments).await;
    assert!(code == 0 && !page.contains("cannot be pulled"), "{page}");
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    node.ask(&["verify", "--hash"]).await;
    let pushed = pushed.into_inner().into_iter().filter(|(_, at)| *at < safe_until).map(|(tag, _)| tag);
    for tag in pushed.chain(["adopted".to_owned()]) {
        check_tag("team/app", &tag, std::slice::from_ref(&node.http)).await.unwrap();
    }
    push(&node.client(), "after", 1_001).await;
    if !is_in_place {
        copied(node).await;
        let (code, page) = node.command("restore", &["--second", "--drill", "--hash"]).await;
        assert_eq!(code, 0, "{page}");
    }
}

fn rounds() -> Option<u32> {
    std::env::var("FLOTILLA_DISASTERS").ok()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_store_alone_is_restored_in_place() {
    for _ in 0..rounds().unwrap_or(2).div_ceil(2) {
        survive_disaster(true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_store_alone_is_restored_into_a_new_one() {
    for _ in 0..rounds().unwrap_or(2).div_ceil(2) {
        survive_disaster(false).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_goes_on_with_its_copy_and_gets_the_rest_when_the_bucket_returns() {
    let [first, second] = [Bucket::start().await, Bucket::start().await];
    let mut cluster = Cluster::builder().prepare().unwrap();
    start_with(&mut cluster, &first.driver_with_root("/first"), Some(&second.driver_with_root("/second"))).await;
    let node = &cluster.nodes[1];
    push(&cluster.client(), "copied", 1_001).await;
    copied(node).await;
    second.way.set(Line::Cut);
    push(&cluster.client(), "late", 1_002).await;
    first.way.set(Line::Cut);
    second.way.set(Line::FAST);

    let (code, page) = ctl(node, "store switch").await;
    assert!(code == 1 && page.contains("add --accept-loss"), "{page}");
    // It is refused until all nodes have noticed the loss.
    says(node, "store switch --accept-loss", "is the first store now").await;
    assert_eq!(ctl(node, "broken").await, (1, "team/app:late\n".to_owned()));
    cluster.wait_ready().await;
    push(&cluster.client(), "after", 1_003).await;
    assert_served(&cluster, &["copied", "after"]).await;

    first.way.set(Line::FAST);
    wait_for("the repair", LIMIT, || async { (ctl(&cluster.nodes[0], "broken").await.0 == 0).then_some(()) }).await;
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
    copied(&cluster.nodes[0]).await;
    let (code, page) = cluster.nodes[0].command("restore", &["--second", "--drill", "--hash"]).await;
    assert!(code == 0 && page.contains("6 blobs"), "{page}");
}

#[tokio::test]
async fn a_node_that_starts_on_an_emptied_store_serves_from_the_copy_and_never_begins_an_empty_registry() {
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder(&cluster, name));
    start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
    let layer = push(&cluster.client(), "v1", 1_001).await;
    copied(&cluster.nodes[0]).await;
    cluster.nodes[0].kill();
    empty(&first);

    let data = cluster.nodes[0].data.clone();
    fs::rename(&data, data.with_extension("kept")).unwrap();
    for (storage, backup, advice) in
        [(&second, None, "is the second store"), (&first, Some(&second), "restore --second")]
    {
        set_stores(&cluster.nodes[0], &directory(storage), backup.map(|path| directory(path)).as_ref());
        cluster.nodes[0].start().unwrap();
        says(&cluster.nodes[0], "status", advice).await;
        assert_eq!(ctl(&cluster.nodes[0], "store take").await.0, 1);
        cluster.nodes[0].kill();
    }
    assert_eq!(files(&first).await, BTreeMap::new());
    fs::remove_dir_all(&data).unwrap();
    fs::rename(data.with_extension("kept"), &data).unwrap();

    cluster.nodes[0].start().unwrap();
    let node = &cluster.nodes[0];
    says(node, "status", "store switch --accept-loss").await;
    wait_for("a pull", LIMIT, || async { pull(node, &layer).await.ok() }).await;
    node.ask(&["store", "switch", "--accept-loss"]).await;
    cluster.wait_ready().await;
    let node = &cluster.nodes[0];
    push(&node.client(), "v2", 1_002).await;
    // The empty store is filled as the new copy, so there is a way back.
    node.ask(&["store", "status", "--wait"]).await;
    node.ask(&["store", "switch"]).await;
    node.ask(&["verify", "--hash"]).await;
    assert!(object(&first, 1_001).await.is_some() && stores(node).await["is_swapped"] == false);
}

#[tokio::test]
async fn sound_disks_carry_robots_and_the_list_of_images_to_an_empty_store() {
    let mut cluster = Cluster::builder().prepare().unwrap();
    let [old, new] = ["old", "new"].map(|name| folder(&cluster, name));
    start_with(&mut cluster, &directory(&old), None).await;
    push(&cluster.client(), "v1", 1_001).await;
    push(&cluster.client(), "v2", 1_002).await;
    assert_eq!(ctl(&cluster.nodes[0], "store replace --accept-loss").await.0, 1);
    let policy = cluster.dir().join("policy.yml");
    fs::write(&policy, "rules: [{repositories: ['**'], users: [$all], rights: [pull, push]}]\n").unwrap();
    cluster.nodes[0].ask(&["policy", "apply", policy.to_str().unwrap()]).await;
    cluster.nodes[0].ask(&["robot", "create", "ci", "--allow", "team/**:pull"]).await;

    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        set_stores(node, &directory(&new), None);
        node.start().unwrap();
    }
    says(&cluster.nodes[2], "status", "flotillactl store replace --accept-loss").await;
    cluster.nodes[2].ask(&["store", "replace", "--accept-loss"]).await;
    cluster.wait_ready().await;
    let node = &cluster.nodes[0];
    let (code, page) = ctl(node, "broken").await;
    assert!(code == 1 && page.contains("team/app:v1\n") && page.contains("team/app:v2\n"), "{page}");
    assert!(node.ask(&["robot", "list"]).await.contains("ci") && node.ask(&["policy", "get"]).await.contains("$all"));
    push(&cluster.client(), "v1", 1_001).await;
    assert_eq!(ctl(node, "broken").await, (1, "team/app:v2\n".to_owned()));
    assert_served(&cluster, &["v1"]).await;
    crate::accidents::archived(node).await;
}
