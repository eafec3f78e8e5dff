//! The garbage collector of registry:2 deletes nothing that Flotilla serves.

use super::{LIMIT, SECTIONS, answers, ask_json, old_tree};
use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Node, Storage},
    gcs::{self, Gcs},
    http::{Client, full},
    minio::Minio,
    mock::{Asked, Mock},
    old_tree::OldTree,
    upstream::Debian,
    wait_for,
};
use http::Method;
use percent_encoding::percent_decode_str;
use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The folder that the manual tells operators to delete in a rollback.
const GUARD: &str = "docker/registry/v2/repositories/0-flotilla-guard/";

async fn commit_and_await_cleanup(node: &Node) {
    node.ask(&["adopt", "commit"]).await;
    wait_for("the cleanup of the old tree", LIMIT, || async {
        (ask_json(node, &["adopt", "status"]).await["owns_tree"] == false).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_guard_outlasts_the_cleanup_and_is_written_again_or_reported() {
    let bucket = Gcs::default();
    let is_read_only = Arc::new(AtomicBool::new(false));
    let answer = {
        let (bucket, is_read_only) = (bucket.clone(), is_read_only.clone());
        move |asked: Asked| {
            let is_for_guard = percent_decode_str(asked.uri().path()).decode_utf8_lossy().contains(GUARD);
            let is_denied = is_for_guard && asked.method() == Method::PUT && is_read_only.load(Ordering::SeqCst);
            let response = if is_denied { gcs::error(403, "AccessDenied") } else { bucket.answer(&asked) };
            ready(response.map(full))
        }
    };
    let server = Mock::start(answer).await.unwrap();
    let guard_files = || bucket.objects().keys().filter(|name| name.starts_with(GUARD)).count();

    let dir = tempfile::tempdir().unwrap();
    OldTree(dir.path().to_owned()).image("team/app", "v1", "old");
    let files = Store::Directory(dir.path().to_owned());
    for path in files.objects().await.unwrap().into_keys() {
        bucket.put(&path, &files.read(&path).await.unwrap());
    }
    let driver = format!("gcs: {{bucket: {}, credentials: {}}}", gcs::BUCKET, Gcs::key(&server.address));
    let builder = Cluster::builder().nodes(1).storage(Storage::Other(driver));
    let mut cluster = builder.sections(SECTIONS).start().await.unwrap();
    assert_eq!(guard_files(), 2);

    let report = cluster.nodes[0].ask(&["adopt", "run"]).await;
    assert!(report.contains("1 repository") && !report.contains("flotilla-guard"), "{report}");
    commit_and_await_cleanup(&cluster.nodes[0]).await;
    assert_eq!(guard_files(), 2);

    // Now it looks like a bucket that was adopted without a guard.
    cluster.nodes[0].stop().await.unwrap();
    bucket.remove(|name| name.starts_with(GUARD));
    is_read_only.store(true, Ordering::SeqCst);
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    let is_reported = || async { ask_json(node, &["status"]).await["problems"].to_string().contains(GUARD) };
    wait_for("the problem", LIMIT, || async { is_reported().await.then_some(()) }).await;

    is_read_only.store(false, Ordering::SeqCst);
    wait_for("the guard", LIMIT, || async { (guard_files() == 2).then_some(()) }).await;
    wait_for("the end of the problem", LIMIT, || async { (!is_reported().await).then_some(()) }).await;
}

/// Adopts a registry:2 that keeps running, and tags an image in Flotilla that has no tag there.
async fn adopt_and_tag(cluster: &mut Cluster) -> Debian {
    let old = Debian::start_on(Some(cluster.storage.clone()), "").await.unwrap();
    let client = Client::new([old.listen.clone()]);
    let untagged = client.push_image("team/app", "latest", "first").await.unwrap();
    client.push_image("team/app", "latest", "second").await.unwrap();

    cluster.restart(0).await.unwrap();
    let manifest = cluster.client().get(&format!("/v2/team/app/manifests/{untagged}")).await.unwrap().body;
    cluster.client().put_manifest("team/app", "prod", &manifest).await.unwrap();
    old
}

#[tokio::test]
#[ignore = "needs docker-registry, minio"]
async fn registry_2_collects_nothing_in_a_bucket_until_a_rollback() {
    let minio = Minio::start().await.unwrap();
    let builder = Cluster::builder().nodes(1).storage(Minio::storage(&minio.address()));
    let mut cluster = builder.sections(SECTIONS).prepare().unwrap();
    let store = Store::of(&cluster.storage, None);
    let old = adopt_and_tag(&mut cluster).await;
    let old_client = Client::new([old.listen.clone()]);

    let assert_guarded = async || {
        let before = old_tree(&store).await;
        for flags in [&[][..], &["-m"][..]] {
            let error = old.collect(flags).await.unwrap_err();
            assert!(format!("{error:#}").contains("failed to mark"), "{flags:?}: {error:#}");
        }
        assert_eq!(old_tree(&store).await, before);
    };
    assert_guarded().await;
    old_client.push_image("team/app", "later", "later").await.unwrap();

    // A rollback. The dry run keeps the images for the second switch.
    cluster.nodes[0].stop().await.unwrap();
    for key in store.objects().await.unwrap().into_keys().filter(|key| key.starts_with(GUARD)) {
        store.remove(&key).await.unwrap();
    }
    let marked = old.collect(&["--dry-run", "-m"]).await.unwrap();
    assert!(marked.contains("1 manifests eligible for deletion"), "{marked}");

    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    node.ask(&["adopt", "run"]).await;
    assert_guarded().await;

    // An upload creates the folder of the repositories again, so that the collector finds a registry without images.
    commit_and_await_cleanup(node).await;
    old_client.open_upload("team/app").await.unwrap();
    assert_guarded().await;
    node.ask(&["verify", "--hash"]).await;
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn hard_links_keep_the_blobs_that_registry_2_collects_in_a_directory() {
    let mut cluster = Cluster::builder().nodes(1).sections(SECTIONS).prepare().unwrap();
    let old = adopt_and_tag(&mut cluster).await;
    let node = &cluster.nodes[0];
    let served = answers(&node.http, &[]).await;

    let collected = old.collect(&["-m"]).await.unwrap();
    assert!(collected.contains("1 manifests eligible for deletion"), "{collected}");
    assert_eq!(answers(&node.http, &[]).await, served);
    node.ask(&["verify", "--hash"]).await;
}
