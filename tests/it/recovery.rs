//! Recovery of a cluster that has lost most of its disks, and the fence that stops the old cluster.

use crate::{clients::check_tag, garage, on_garage};
use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Storage},
    http::{digest_of, full, path_of},
    wait_for,
};
use http::Method;
use rustix::process::Signal;
use serde_json::Value;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(60);
/// Delays with which a deleted blob is gone within seconds.
const SHORT: &str =
    "gc:\n  unsafedelays: true\n  grace: 30s\n  promise: 2s\n  deletedelay: 1s\n  sweepdelay: 10s\n  breaker: off\n";

/// Loses two disks of a new cluster, and recovers it from the third.
async fn recover_from_one_disk(mut cluster: Cluster) {
    // Any two disks confirm a push. With one node down, the disk that survives is always one of them.
    cluster.nodes[2].stop().await.unwrap();
    let mut images = Vec::new();
    for tag in ["v1", "v2", "v3"] {
        images.push((tag, cluster.nodes[0].client().push_image("team/app", tag, tag).await.unwrap()));
    }
    for node in &mut cluster.nodes[..2] {
        node.kill();
    }
    for lost in [1, 2] {
        cluster.wipe(lost).unwrap();
    }
    let began = Instant::now();
    let (code, page) = cluster.nodes[0].command("recover", &[]).await;
    assert!(code == 0 && page.contains("last entry: term") && page.contains("Nothing was changed"), "{page}");
    assert!(page.contains("If 2 of the 3 voters can start"), "{page}");
    if let Storage::Directory(dir) = &cluster.storage {
        let away = dir.with_extension("away");
        std::fs::rename(dir, &away).unwrap();
        let (code, page) = cluster.nodes[0].command("recover", &["--accept-loss"]).await;
        assert!(code == 1 && page.contains("check that the directory is mounted"), "{page}");
        std::fs::rename(&away, dir).unwrap();
    }
    let (code, page) = cluster.nodes[0].command("recover", &["--accept-loss"]).await;
    assert!(code == 0 && page.contains("flotillactl gc resume"), "{page}");
    for number in 0..3 {
        cluster.restart(number).await.unwrap();
    }
    for (tag, digest) in images {
        assert_eq!(check_tag("team/app", tag, &cluster.addresses()).await.unwrap(), digest);
    }
    println!("all nodes serve all images after {:?}", began.elapsed());
    assert!(began.elapsed() < Duration::from_secs(60));
    wait_for("the status to say what is left to do", LIMIT, || async {
        let status: Value = serde_json::from_str(&cluster.nodes[1].ask(&["status", "--json"]).await).ok()?;
        status["problem"].as_str()?.contains("flotillactl gc resume").then_some(())
    })
    .await;
    cluster.nodes[1].ask(&["gc", "resume"]).await;
    cluster.nodes[2].ask(&["verify", "--hash"]).await;
    cluster.client().push_image("team/app", "v4", "v4").await.unwrap();
    cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn one_disk_of_three_is_enough_to_recover_every_image() {
    recover_from_one_disk(Cluster::builder().start().await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn one_disk_of_three_is_enough_with_a_bucket() {
    let store = garage().await;
    recover_from_one_disk(on_garage(&store).await.start().await.unwrap()).await;
}

/// The other two nodes are paused during the recovery, like nodes behind a network that has failed. Then they run on while the
/// new cluster serves.
#[tokio::test]
async fn an_old_majority_changes_nothing_after_another_node_was_recovered() {
    let mut cluster = Cluster::builder().sections(SHORT).start().await.unwrap();
    let client = cluster.nodes[0].client();
    let digest = client.push_image("team/app", "v1", "v1").await.unwrap();
    let layer = digest_of(b"layer");
    client.push_blob("team/app", &layer, full("layer".into())).await.unwrap();
    let location = client.open_upload("team/app").await.unwrap();
    let begun = client.send_body(Method::PATCH, &location, &[], full("begun".into())).await.unwrap();
    let upload = path_of(begun.expect(202).unwrap().header("location"));
    cluster.nodes[0].stop().await.unwrap();
    let (code, page) = cluster.nodes[0].command("recover", &["--accept-loss"]).await;
    assert!(code == 1 && page.contains("has a leader"), "{page}");

    // The recovered node will not know that this data is no longer needed.
    let layer = format!("/v2/team/app/blobs/{layer}");
    let old = cluster.nodes[1].client();
    old.send(Method::DELETE, &upload).await.unwrap().expect(204).unwrap();
    old.send(Method::DELETE, &layer).await.unwrap().expect(202).unwrap();
    for old in [1, 2] {
        cluster.nodes[old].process().signal(Signal::STOP);
    }
    let store = Store::of(&cluster.storage, None);
    let before = store.objects().await.unwrap();
    let (code, page) = cluster.nodes[0].command("recover", &["--accept-loss"]).await;
    assert_eq!(code, 0, "{page}");
    for old in [1, 2] {
        cluster.nodes[old].process().signal(Signal::CONT);
    }
    cluster.nodes[0].start().unwrap();
    let resumed = tokio::time::Instant::now();
    wait_for("the fence", Duration::from_secs(10), || async {
        cluster.nodes[1..].iter().all(|node| node.log_text().contains("refusing all changes")).then_some(())
    })
    .await;
    for node in &cluster.nodes[1..] {
        let answer = node.client().send(Method::POST, "/v2/team/app/blobs/uploads/").await.unwrap();
        assert_eq!(answer.status, 503);
        wait_for("the node to be unready", LIMIT, || async { (!node.is_ready().await).then_some(()) }).await;
        // Pulls by digest continue.
        node.client().get(&format!("/v2/team/app/manifests/{digest}")).await.unwrap();
    }

    let new = &cluster.nodes[0];
    wait_for("the recovered node", LIMIT, || async { new.is_ready().await.then_some(()) }).await;
    new.client().push_image("team/app", "v2", "v2").await.unwrap();
    // Nothing must happen, so there is no condition to wait for. Without the fence, all delays would be over by then.
    tokio::time::sleep_until(resumed + Duration::from_secs(45)).await;
    assert_eq!(new.client().get(&layer).await.unwrap().body, "layer");
    assert_eq!(new.client().send(Method::GET, &upload).await.unwrap().status, 404, "its data may be gone");
    new.ask(&["verify", "--hash"]).await;
    let after = store.objects().await.unwrap();
    assert!(before.keys().all(|key| after.contains_key(key)), "{before:?}\n{after:?}");

    // Old nodes that return elect no leader, and wait for the operator.
    for old in [1, 2] {
        cluster.nodes[old].kill();
    }
    for old in [1, 2] {
        cluster.nodes[old].start().unwrap();
        cluster.nodes[old].wait_log(r#"Starting(\"the blob store now belongs to"#).await;
    }
    for old in [1, 2] {
        let status = wait_for("the old node to name the command", LIMIT, || async {
            Some(cluster.nodes[old].ask(&["status"]).await).filter(|status| status.contains("flotillactl store yield"))
        });
        assert!(status.await.contains("leader unknown"));
        cluster.nodes[old].ask(&["store", "yield"]).await;
    }
    cluster.wait_ready().await;
    assert_eq!(check_tag("team/app", "v1", &cluster.addresses()).await.unwrap(), digest);
}

#[tokio::test]
async fn a_node_with_the_store_of_another_cluster_stops_and_the_others_serve() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let other = cluster.dir().join("other");
    std::fs::create_dir(&other).unwrap();
    std::fs::write(other.join("flotilla.json"), r#"{"cluster_id":"other","incarnation":"i","token":"t"}"#).unwrap();
    let wrong = cluster.leader().await;
    cluster.nodes[wrong].stop().await.unwrap();
    let node = &mut cluster.nodes[wrong];
    node.environment.push(("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY".to_owned(), other.display().to_string()));
    node.start().unwrap();
    assert!(!node.process().wait(LIMIT).await.unwrap().success());
    assert!(node.log_text().contains("check that storage names the right bucket"), "{}", node.log_text());
    cluster.nodes[(wrong + 1) % 3].client().push_image("team/app", "v1", "v1").await.unwrap();
}
