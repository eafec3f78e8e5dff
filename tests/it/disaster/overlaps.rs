//! Faults of a store that still answers: it is cleaned up, cold, full, slow, or being refilled.

use super::*;
use flotilla_tests::{mock::Asked, netns::Network, relay::Line};
use futures_util::{StreamExt as _, stream};
use http::Method;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};

const DRILL: [&str; 3] = ["--second", "--drill", "--hash"];

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) first: Bucket,
    pub(super) second: Bucket,
}

impl Site {
    /// Starts nodes with two buckets, which both have the image `v1`.
    pub(super) async fn start(nodes: usize, sections: &str) -> Self {
        let first = Bucket::start().await;
        let second = Bucket::start().await;
        let sections = format!("blobcache: {{disk: 'off', memory: 'off'}}\n{sections}");
        let mut cluster = Cluster::builder().nodes(nodes).sections(&sections).prepare().unwrap();
        start_with(&mut cluster, &first.driver_with_root("/first"), Some(&second.driver_with_root("/second"))).await;

        push(&cluster.client(), "v1", 1_001).await;
        cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
        Self { cluster, first, second }
    }
}

fn is_for_blob(asked: &Asked, method: Method) -> bool {
    let path = asked.uri().path();
    asked.method() == method && asked.uri().query().is_none() && !path.contains("backup") && !path.ends_with("json")
}

#[tokio::test]
async fn a_copy_that_loses_a_part_of_its_archive_and_a_blob_is_made_whole_again() {
    let lose = async |part: &str| {
        let Site { cluster, first: _first, second } = Site::start(1, "").await;
        let node = &cluster.nodes[0];
        push(&node.client(), "v2", 1_002).await;
        copied(node).await;

        let objects = second.content.objects();
        assert!(second.content.remove(|name| name.contains(part) || objects.get(name) == Some(&1_001)) >= 2);
        node.wait_log_count("can be restored, and follows all changes", 2).await;

        node.wait_healthy().await;
        let (code, page) = node.command("restore", &DRILL).await;
        assert!(code == 0 && page.contains("4 blobs"), "{part}: {page}");
    };
    tokio::join!(lose("/snapshot/"), lose("/log/"));
}

#[tokio::test]
async fn blobs_in_a_cold_storage_class_are_a_problem_but_no_loss() {
    let Site { mut cluster, first, second } = Site::start(1, "").await;
    second.refuse("InvalidObjectState", |asked| is_for_blob(asked, Method::GET));
    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();

    says(&cluster.nodes[0], "status", "InvalidObjectState").await;
    let (code, page) = cluster.nodes[0].command("restore", &["--second", "--drill"]).await;
    assert!(code == 1 && page.contains("InvalidObjectState"), "{page}");

    cluster.nodes[0].kill();
    cluster.wipe(0).unwrap();
    first.content.remove(|_| true);
    let (code, page) = cluster.nodes[0].command("restore", &["--second", "--force"]).await;
    assert!(code != 0 && page.contains("InvalidObjectState") && !page.contains("--accept-loss"), "{page}");
}

#[tokio::test]
async fn the_copy_waits_for_a_blob_that_the_first_store_refuses() {
    let Site { cluster, first, second } = Site::start(1, "").await;
    let node = &cluster.nodes[0];
    first.refuse("AwaitsScan", |asked| is_for_blob(asked, Method::GET));
    push(&node.client(), "v2", 1_002).await;

    let workers = says(node, "workers", "AwaitsScan").await;
    assert!(workers.lines().any(|row| row.starts_with("copy_objects") && row.contains("failed")), "{workers}");
    assert_eq!(ctl(node, "broken").await, (0, String::new()));
    assert_ne!(stores(node).await["second"]["lag_ms"], 0);

    first.set_fault(|_| None);
    copied(node).await;
    assert!(second.has_object_of(1_002));
}

#[tokio::test]
async fn tags_resolve_and_pushes_work_while_an_emptied_bucket_is_refilled() {
    let Site { cluster, first, second: _second } = Site::start(1, "").await;
    let node = &cluster.nodes[0];
    first.content.remove(|_| true);
    first.refuse("NotYet", |asked| is_for_blob(asked, Method::PUT) && asked.body().len() == 1_001);
    node.ask(&["store", "replace", "--accept-loss"]).await;

    // containerd resolves a tag with HEAD.
    node.client().send(Method::HEAD, "/v2/team/app/manifests/v1").await.unwrap().expect(200).unwrap();
    push(&node.client(), "v2", 1_002).await;
    assert_served(&cluster, &["v1", "v2"]).await;
    assert_eq!(ctl(node, "broken").await, (0, String::new()));
    assert_eq!(ctl(node, "status --check").await.0, 1);

    first.set_fault(|_| None);
    node.wait_healthy().await;
    assert!(first.has_object_of(1_001));
}

#[tokio::test]
async fn a_read_that_stalls_goes_on_in_the_second_store() {
    let Site { cluster, first, second: _second } = Site::start(1, "").await;
    let node = &cluster.nodes[0];
    for bytes_before_stall in [0, 100] {
        let layer = push(&node.client(), "large", 300_000 + bytes_before_stall as u64).await;
        copied(node).await;

        let content = first.content.clone();
        first.set_fault(move |asked| {
            let mut whole = is_for_blob(asked, Method::GET).then(|| content.answer(asked))?;
            let length = whole.body().len();
            whole.headers_mut().insert("content-length", length.into());
            Some(whole.map(|body| {
                let start = stream::iter([Ok(Frame::data(body.slice(..bytes_before_stall.min(length))))]);
                BodyExt::boxed(StreamBody::new(start.chain(stream::pending())))
            }))
        });
        pull(node, &layer).await.unwrap();
        first.set_fault(|_| None);
    }
}

#[tokio::test]
async fn a_full_second_store_deletes_what_is_due() {
    let Site { cluster, first: _first, second } =
        Site::start(1, &format!("{SHORT}backup: {{deletedelay: 10s}}\n")).await;
    let node = &cluster.nodes[0];
    // The refusal of a delete shows that the layer is due.
    let objects = second.content.objects();
    second.refuse("KeptForTest", |asked| is_for_blob(asked, Method::DELETE));
    node.ask(&["repository", "delete", "team/app", "--purge", "--yes"]).await;
    says(node, "workers", "KeptForTest").await;

    second.refuse("QuotaExceeded", |asked| asked.method() == Method::PUT || is_for_blob(asked, Method::DELETE));
    push(&node.client(), "v2", 1_002).await;
    says(node, "status", "QuotaExceeded").await;

    let layer = objects.into_iter().find(|(name, length)| *length == 1_001 && !name.contains("backup/")).unwrap().0;
    let content = second.content.clone();
    second
        .refuse("QuotaExceeded", move |asked| asked.method() == Method::PUT && content.objects().contains_key(&layer));
    copied(node).await;
    assert!(second.has_object_of(1_002) && !second.has_object_of(1_001));
}

#[tokio::test]
async fn old_nodes_that_return_with_their_bucket_yield_to_the_cluster_on_the_second_store() {
    let Site { mut cluster, first, second: _second } = Site::start(3, "").await;
    first.way.set(Line::Cut);
    cluster.nodes.iter_mut().for_each(Node::kill);

    // Each command names the next one.
    let survivor = &mut cluster.nodes[2];
    let (code, page) = survivor.command("recover", &["--accept-loss"]).await;
    assert!(code != 0 && page.contains("flotillactl store switch --accept-loss"), "{page}");
    survivor.start().unwrap();
    says(survivor, "store switch --accept-loss", "flotilla recover --accept-loss").await;
    survivor.stop().await.unwrap();
    let (code, page) = survivor.command("recover", &["--accept-loss", "--force"]).await;
    assert_eq!(code, 0, "{page}");

    // The old bucket still has the marker of the old cluster, which has a majority again.
    first.way.set(Line::FAST);
    cluster.nodes[..2].iter_mut().for_each(|node| node.start().unwrap());
    for node in &cluster.nodes[..2] {
        says(node, "status", "store yield").await;
        assert!(node.client().open_upload("team/app").await.is_err());
    }

    cluster.nodes[2].start().unwrap();
    says(&cluster.nodes[2], "status", "leader · ready").await;
    for node in &cluster.nodes[..2] {
        node.ask(&["store", "yield"]).await;
    }
    cluster.wait_ready().await;
    push(&cluster.client(), "v2", 1_002).await;
    assert_served(&cluster, &["v1", "v2"]).await;
}

#[tokio::test]
async fn the_last_node_leaves_a_first_store_that_takes_no_writes() {
    let Site { mut cluster, first, second } = Site::start(3, "").await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    first.refuse("AccessDenied", |asked| asked.method() == Method::PUT);
    let survivor = &mut cluster.nodes[2];

    second.refuse("AccessDenied", |_| true);
    let (_, page) = survivor.command("recover", &[]).await;
    assert!(page.contains("Warning: the second store"), "{page}");
    second.set_fault(|_| None);

    for flags in [&["--accept-loss"][..], &["--accept-loss", "--force"]] {
        let (code, page) = survivor.command("recover", flags).await;
        assert!(code == 1 && page.contains("flotillactl store switch --accept-loss"), "{page}");
    }
    survivor.start().unwrap();
    says(survivor, "store switch --accept-loss", "flotilla recover --accept-loss").await;
    survivor.stop().await.unwrap();
    let (code, page) = survivor.command("recover", &["--accept-loss", "--force"]).await;
    assert!(code == 0 && !page.contains("Warning"), "{page}");

    survivor.start().unwrap();
    says(survivor, "status", "leader · ready").await;
    push(&survivor.client(), "v2", 1_002).await;
    check_tag("team/app", "v1", &cluster.addresses()[2..]).await.unwrap();
}

#[tokio::test]
async fn a_copy_is_not_whole_while_its_store_lists_nothing() {
    let first = Bucket::start().await;
    let second = Bucket::start().await;
    let empty = gcs::Gcs::default();
    second.set_fault(move |asked| {
        let is_listing = asked.uri().query().is_some_and(|query| query.contains("prefix="));
        is_listing.then(|| empty.answer(asked).map(full))
    });
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    start_with(&mut cluster, &first.driver_with_root("/first"), Some(&second.driver_with_root("/second"))).await;

    let node = &cluster.nodes[0];
    says(node, "workers", "does not list the snapshot").await;
    assert_eq!(ctl(node, "status --check").await.0, 1);

    second.set_fault(|_| None);
    node.wait_healthy().await;
}

#[tokio::test]
#[ignore = "needs root, iptables"]
async fn a_node_that_only_reaches_the_second_store_steps_aside_for_a_leader() {
    let network = Network::new(3).unwrap();
    let builder = Cluster::builder().hosts(network.addresses()).cluster_section(&network.section().unwrap());
    let mut cluster = builder.prepare().unwrap();
    cluster.nodes.iter_mut().enumerate().for_each(|(host, node)| node.runner = network.runner(host));
    let [first, second, unmounted] = ["first", "second", "unmounted"].map(|name| directory(&folder(&cluster, name)));
    start_with(&mut cluster, &first, Some(&second)).await;
    cluster.nodes[2].ask(&["store", "status", "--wait"]).await;

    let node = &mut cluster.nodes[2];
    node.stop().await.unwrap();
    for other in [0, 1] {
        network.lose(2, other, 1.0).and(network.lose(other, 2, 1.0)).unwrap();
    }
    set_stores(node, &unmounted, Some(&second));
    node.start().unwrap();

    says(node, "status", "serves elsewhere").await;
    assert!(!node.is_ready().await);
    let (code, page) = ctl(node, "store switch --accept-loss").await;
    assert!(code == 1 && page.contains("is cut off from a leader"), "{page}");
}
