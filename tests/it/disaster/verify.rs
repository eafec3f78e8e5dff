//! `flotillactl verify` with two stores, and the result of a drill in the status.

use super::*;
use crate::accidents::archived;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Changes a byte in the newest object of a folder of the archive. A listing does not show that.
async fn damage_newest(store: &Path, folder: &str) {
    let objects = Store::Directory(store.to_owned()).archive().await.unwrap();
    let key = objects.keys().filter(|key| key.contains(folder) && !key.ends_with(".tmp")).max().unwrap();
    flip(&store.join(key), 25);
}

async fn drill(node: &Node, second: bool) -> i32 {
    let arguments: &[&str] = if second { &["--drill", "--hash", "--second"] } else { &["--drill", "--hash"] };
    node.command("restore", arguments).await.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_repairs_both_stores_and_shows_the_last_drills() {
    let mut cluster = Cluster::builder().sections("gc: {scrub: 1}\n").prepare().unwrap();
    let first = folder(&cluster, "first");
    let second = folder(&cluster, "second");
    start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
    let follower = &cluster.nodes[(cluster.leader().await + 1) % 3];
    follower.ask(&["store", "status", "--wait"]).await;
    push(&cluster.client(), "missing", 1_000).await;
    push(&cluster.client(), "flipped", 1_001).await;
    archived(follower).await;
    copied(follower).await;
    follower.ask(&["verify", "--hash"]).await;

    damage_newest(&first, "/snapshot/").await;
    damage_newest(&second, "/log/").await;
    fs::remove_file(object(&second, 1_000).await.unwrap()).unwrap();
    flip(&object(&second, 1_001).await.unwrap(), 7);

    assert_ne!(drill(follower, false).await, 0);
    assert_ne!(drill(follower, true).await, 0);
    says(follower, "status", "the last restore drill of the first store failed").await;
    says(follower, "status", "the last restore drill of the second store failed").await;
    let status: Value = serde_json::from_str(&ctl(follower, "status --json").await.1).unwrap();
    assert_eq!(status["problems"][0]["remedies"], json!(["verify-and-drill"]));

    // Without `--hash`, the flipped byte of the layer goes unnoticed.
    let (code, page) = ctl(follower, "verify").await;
    assert!(code == 1 && page.contains("3 differences"), "{page}");
    let (code, page) = ctl(follower, "verify --hash").await;
    assert!(code == 1 && page.contains("1 differences") && page.contains("second store: "), "{page}");
    follower.ask(&["verify", "--hash"]).await;

    assert_eq!([drill(follower, false).await, drill(follower, true).await], [0, 0]);
    says(follower, "status", "last drill of the first store: passed").await;
    says(follower, "status", "last drill of the second store: passed").await;
    follower.wait_healthy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_wrong_bytes_in_a_bucket_are_damage_and_only_hashing_finds_them() {
    let second = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let first = folder(&cluster, "first");
    start_with(&mut cluster, &directory(&first), Some(&second.driver())).await;
    let node = &cluster.nodes[0];
    push(&node.client(), "v1", 1_000).await;
    copied(node).await;

    let layer = second.content.objects().into_iter().find(|(_, length)| *length == 1_000).unwrap().0;
    second.content.put(&layer, &[0; 1_000]);
    assert_eq!(drill(node, true).await, 1);
    let (code, page) = node.command("restore", &["--drill", "--second"]).await;
    assert!(code == 0 && page.contains("only one with --hash replaces it"), "{page}");

    assert_eq!(ctl(node, "verify --hash").await.0, 1);
    second.refuse("AccessDenied", |asked| asked.method() == http::Method::PUT);
    let (code, page) = node.command("restore", &["--drill", "--second", "--hash"]).await;
    assert!(code == 0 && page.contains("will not show this result"), "{page}");

    second.refuse("AccessDenied", |_| true);
    let (code, page) = ctl(node, "verify --hash").await;
    assert!(code == 2 && page.contains("cannot check the second store") && page.contains("0 differences"), "{page}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_passes_damage_with_the_second_store_and_remembers_the_failed_drill() {
    let restore_despite = async |damaged: &str, by_command: bool| {
        let mut cluster = Cluster::builder().nodes(1).sections("backup: {sync: true}\n").prepare().unwrap();
        let first = folder(&cluster, "first");
        let second = folder(&cluster, "second");
        start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
        cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
        push(&cluster.client(), "v1", 1_000).await;
        copied(&cluster.nodes[0]).await;

        cluster.nodes[0].kill();
        cluster.wipe(0).unwrap();
        let objects = Store::Directory(first.clone()).archive().await.unwrap();
        let largest = objects.iter().filter(|(key, _)| key.contains(damaged)).max_by_key(|(_, length)| **length);
        flip(&first.join(largest.unwrap().0), 25);
        assert_ne!(drill(&cluster.nodes[0], false).await, 0);

        if by_command {
            let (code, page) = cluster.nodes[0].command("restore", &["--force"]).await;
            assert!(code == 0 && page.contains("that in the second store was used"), "{page}");
        }
        cluster.restart(0).await.unwrap();
        assert_served(&cluster, &["v1"]).await;
        says(&cluster.nodes[0], "status", "the last restore drill of the first store failed").await;
    };
    tokio::join!(restore_despite("/log/", false), restore_despite("/snapshot/", true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_a_missing_layer_without_a_request_for_each_blob() {
    const IMAGES: usize = 120;
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).sections("gc: {scrub: 1}\n").prepare().unwrap();
    start_with(&mut cluster, &bucket.driver(), None).await;
    let node = &cluster.nodes[0];
    for number in 0..IMAGES {
        push(&node.client(), &format!("v{number}"), 2_000 + number as u64).await;
    }

    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    bucket.set_fault(move |asked| {
        counter.fetch_add((asked.method() == http::Method::HEAD).into(), Relaxed);
        None
    });
    let (code, text) = ctl(node, "verify").await;
    assert_eq!(code, 0, "{text}");
    assert!(requests.load(Relaxed) < IMAGES / 2, "{requests:?} HEAD requests");

    let (layer, _) = bucket.content.objects().into_iter().find(|(_, length)| *length == 2_077).unwrap();
    bucket.content.remove(|name| name == layer);
    let (code, text) = ctl(node, "verify").await;
    assert!(code == 1 && text.contains("is missing"), "{text}");
    says(node, "broken", "team/app:v77").await;
}
