//! Permanent deletion on real nodes. The rules for indexes, signatures and running images have tests in the metadata crate.

mod incident;

use crate::{
    access::apply,
    accidents::archived,
    storage::{OPEN, OnOneVolume, push, store_of},
};
use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Node},
    dockerd::{Dockerd, clis},
    http::{Client, Noise, manifest},
    process::run,
    stateless::Stateless,
    wait::PATIENCE,
    wait_for,
};
use http::Method;
use serde_json::{Value, json};
use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

fn layer(size: u64) -> String {
    Noise::new(size, size).digest()
}

async fn status_of(client: &Client, method: Method, repository: &str, size: u64) -> u16 {
    client.send(method, &format!("/v2/{repository}/blobs/{}", layer(size))).await.unwrap().status.as_u16()
}

async fn has_object(store: &Path, size: u64) -> bool {
    Store::Directory(store.to_owned()).objects().await.unwrap().iter().any(|(_, length)| *length == size)
}

async fn wait_until_deleted(store: &Path, size: u64) {
    wait_for("the deletion of the object", PATIENCE, || async { (!has_object(store, size).await).then_some(()) }).await;
}

/// Runs a command that must fail, and returns all that it has printed.
async fn refusal(node: &Node, arguments: &[&str]) -> String {
    let ended = node.operate(arguments, PATIENCE).await.unwrap();
    assert!(!ended.status.success(), "{ended:?}");
    String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap()
}

async fn purge(node: &Node, image: &str) -> Value {
    serde_json::from_str(&node.ask(&["delete", "--purge", "--yes", "--json", image]).await).unwrap()
}

#[tokio::test]
async fn a_leaked_image_is_previewed_confirmed_audited_and_gone() {
    let audit = tempfile::NamedTempFile::new().unwrap();
    let sections = format!("audit: {{enabled: true, path: {}}}\n", audit.path().display());
    let cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let node = &cluster.nodes[0];
    let client = stateless.nodes[0].client();
    apply(node, format!("{OPEN}\nimmutable: [{{repositories: ['**'], tags: ['v*']}}]")).await;
    push(&client, "team/app", "v1", &[1_000]).await;
    let leaked = push(&client, "team/app", "leak", &[1_000, 2_000_000]).await;
    assert_eq!(status_of(&client, Method::GET, "team/app", 2_000_000).await, 200);

    assert!(refusal(node, &["delete", "--purge", "--yes", "team/app:v1"]).await.contains("is immutable"));
    let preview = refusal(node, &["delete", "--purge", "team/app:leak"]).await;
    for expected in
        ["frees 2.0 MB", "undeleted:\n  team/app:leak\n", "(1.0 kB): team/app:v1\n", "restore points", "--yes"]
    {
        assert!(preview.contains(expected), "{expected:?} is not in {preview}");
    }
    node.ask(&["gc", "pause", "a test"]).await;
    assert!(refusal(node, &["delete", "--purge", "--yes", "team/app:leak"]).await.contains("gc resume"));
    node.ask(&["gc", "resume"]).await;
    client.get("/v2/team/app/manifests/leak").await.unwrap();

    // A client has deleted it first, as people do when they notice a leak.
    client.send(Method::DELETE, &format!("/v2/team/app/manifests/{leaked}")).await.unwrap().expect(202).unwrap();
    let result = purge(node, "team/app:leak").await;
    assert_eq!([&result["bytes"], &result["waiting_bytes"]], [2_000_000, 0]);
    assert_eq!(status_of(&client, Method::GET, "team/app", 2_000_000).await, 404);
    assert_eq!(status_of(&client, Method::GET, "team/app", 1_000).await, 200);
    refusal(node, &["undelete", &format!("team/app@{leaked}")]).await;
    wait_until_deleted(store_of(&cluster), 2_000_000).await;
    node.ask(&["verify"]).await;

    let lines = fs::read_to_string(audit.path()).unwrap();
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let purges = lines.filter(|line| line["event"] == "purge").map(|line| json!([line["outcome"], line["digest"]]));
    assert_eq!(purges.collect::<Vec<_>>(), [json!(["ok", leaked])]);
}

#[tokio::test]
async fn a_tag_that_has_had_several_images_is_refused_with_their_digests() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = cluster.client();
    let deleted = push(&client, "team/app", "v1", &[1_001]).await;
    node.ask(&["delete", "--image", "team/app:v1"]).await;
    let overwritten = push(&client, "team/app", "v1", &[1_002]).await;
    let clean = push(&client, "team/app", "v1", &[1_003]).await;

    let message = refusal(node, &["delete", "--purge", "--yes", "team/app:v1"]).await;
    let listed = Vec::from_iter(message.split("; "));
    let expected = [(&clean, "has the tag now"), (&overwritten, "no longer has the tag"), (&deleted, "in the trash")];
    assert_eq!(listed.len(), expected.len(), "{message}");
    for (item, (digest, state)) in listed.iter().zip(expected) {
        assert!(item.contains(&format!("team/app@{digest} (pushed 20")) && item.contains(state), "{message}");
    }

    for digest in [deleted, overwritten] {
        purge(node, &format!("team/app@{digest}")).await;
    }
    assert_eq!(status_of(&client, Method::GET, "team/app", 1_003).await, 200);
    assert_eq!(purge(node, "team/app:v1").await["image"], format!("team/app@{clean}"));
}

#[tokio::test]
async fn a_client_that_may_only_pull_does_not_delay_a_purge() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = cluster.client();
    push(&client, "team/app", "leak", &[1_001]).await;
    apply(node, "rules: [{repositories: '**', users: $all, rights: pull}]").await;

    assert_eq!(status_of(&client, Method::HEAD, "team/app", 1_001).await, 200);
    assert_eq!(purge(node, "team/app:leak").await["waiting_bytes"], 0);
    wait_until_deleted(store_of(&cluster), 1_001).await;
}

#[tokio::test]
async fn a_push_in_progress_at_another_node_keeps_its_layer_through_a_failover() {
    let gc = "gc: {unsafedelays: true, grace: 1h, promise: 20s}\n";
    let mut cluster = Cluster::builder().sections(gc).start().await.unwrap();
    let leader = cluster.leader().await;
    let [pushing, operating] = [1, 2].map(|offset| (leader + offset) % 3);
    let client = cluster.nodes[pushing].client();
    push(&client, "team/app", "old", &[1_001, 1_002, 1_003]).await;

    // The push relies on one layer. Another client has looked at a second one, and gives up.
    for size in [1_001, 1_002] {
        assert_eq!(status_of(&client, Method::HEAD, "team/app", size).await, 200);
    }
    // A third one only adds a tag, which ends nobody's claim.
    let old = client.get("/v2/team/app/manifests/old").await.unwrap().body;
    client.put_manifest("team/app", "older", &old).await.unwrap();
    let result = purge(&cluster.nodes[operating], "team/app:old").await;
    assert_eq!(result["waiting_bytes"], 1_001 + 1_002, "{result}");
    assert_eq!(status_of(&client, Method::GET, "team/app", 1_001).await, 404);

    cluster.nodes[leader].kill();
    let image = manifest(&layer(1_001), 1_001, &[]);
    client.put_manifest("team/app", "new", image.as_bytes()).await.unwrap();

    // The next leader completes the purge.
    wait_until_deleted(store_of(&cluster), 1_002).await;
    wait_until_deleted(store_of(&cluster), 1_003).await;
    assert_eq!(status_of(&client, Method::GET, "team/app", 1_001).await, 200);
}

#[tokio::test]
async fn a_restore_names_the_purged_images_and_only_brings_them_back_on_request() {
    let second = tempfile::tempdir().unwrap();
    let sections = format!("backup: {{store: {{filesystem: {{rootdirectory: {}}}}}}}\n", second.path().display());
    let mut cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let node = &cluster.nodes[0];
    let client = cluster.client();
    node.ask(&["store", "status", "--wait"]).await;
    let leaked = push(&client, "team/app", "leak", &[1_001]).await;
    let old = push(&client, "team/app", "old", &[1_002]).await;
    let deleted = push(&client, "team/app", "deleted", &[1_003]).await;
    push(&client, "team/app", "kept", &[1_004]).await;
    node.ask(&["store", "status", "--wait"]).await;
    let before = node.status().await.unwrap().applied_index.to_string();

    assert!(purge(node, "team/app:leak").await["remaining"].to_string().contains("flotillactl store purge"));
    node.ask(&["delete", &format!("team/app@{old}")]).await;
    node.ask(&["gc", "purge", "--yes"]).await;
    node.ask(&["delete", &format!("team/app@{deleted}")]).await;
    wait_until_deleted(store_of(&cluster), 1_002).await;
    archived(node).await;
    node.ask(&["store", "status", "--wait"]).await;

    let names = |page: &str| ["leak", "old", "deleted"].map(|tag| page.contains(&format!("\n  team/app:{tag}\n")));
    let (code, page) = node.command("restore", &["--drill", "--second", "--at", &before]).await;
    assert_eq!((code, names(&page)), (0, [true, true, false]), "{page}");
    let drill = ["--drill", "--second", "--undo-purges", "--at", &before];
    let (code, page) = node.command("restore", &drill).await;
    assert!(code == 0 && page.contains(&format!("intended:\n  team/app@{leaked}\n")), "{page}");
    assert!(node.ask(&["store", "purge", "--yes"]).await.contains("frees 2.0 kB"));
    assert!(!has_object(second.path(), 1_001).await && has_object(second.path(), 1_003).await);
    let (code, page) = node.command("restore", &drill).await;
    assert_eq!((code, names(&page)), (0, [true, true, false]), "{page}");

    cluster.nodes[0].stop().await.unwrap();
    let (code, page) = cluster.nodes[0].command("restore", &["--force", "--set-aside", "--at", &before]).await;
    assert_eq!((code, names(&page)), (0, [true, true, false]), "{page}");
    cluster.restart(0).await.unwrap();
    let tags: Value = serde_json::from_slice(&client.get("/v2/team/app/tags/list").await.unwrap().body).unwrap();
    assert_eq!(tags["tags"], json!(["deleted", "kept"]));
    assert_eq!(status_of(&client, Method::GET, "team/app", 1_003).await, 200);
    let (code, page) = cluster.nodes[0].command("restore", &["--drill", "--hash", "--no-record"]).await;
    assert_eq!(code, 0, "{page}");
}

#[tokio::test]
#[ignore = "needs root, dockerd"]
async fn after_docker_has_filled_the_volume_the_messages_lead_to_the_next_push() {
    let mut single = OnOneVolume::prepare("");
    single.cluster.restart(0).await.unwrap();
    let node = &single.cluster.nodes[0];
    let engine = Dockerd::start().await.unwrap();
    let (cli, _) = clis().remove(0);
    let folder = tempfile::tempdir().unwrap();

    let mut number = 0;
    let (image, error) = loop {
        let content = Vec::from_iter(std::iter::from_fn(|| Some(rand::random::<u128>().to_le_bytes())).take(2 << 20));
        fs::write(folder.path().join("data"), content.as_flattened()).unwrap();
        run(Command::new("tar").args(["-cf", "image.tar", "data"]).current_dir(&folder), PATIENCE).await.unwrap();
        let image = format!("{}/team/app:{number}", node.http);
        engine.docker(&cli, &["import", &folder.path().join("image.tar").display().to_string(), &image]).await.unwrap();
        if let Err(error) = engine.docker(&cli, &["push", &image]).await {
            break (image, format!("{error:#}"));
        }
        number += 1;
    };

    let began = Instant::now();
    assert!(error.contains("`flotillactl storage`"), "{error}");
    assert!(node.ask(&["storage"]).await.contains("`flotillactl delete --purge IMAGE`"));
    for tag in ["team/app:0", "team/app:1"] {
        assert_eq!(purge(node, tag).await["waiting_bytes"], 0);
    }
    wait_for("the next push", PATIENCE, || async { engine.docker(&cli, &["push", &image]).await.ok() }).await;
    assert!(began.elapsed() < Duration::from_secs(120));
    engine.stop().await.unwrap();
}

/// Fills the volume with images of 30 MB, as far as the node and then `ballast` allow, and frees it with the present version.
pub async fn recover_full_volume(single: &mut OnOneVolume, ballast: impl FnOnce(&Path)) {
    single.cluster.restart(0).await.unwrap();
    let client = single.cluster.client();
    push(&client, "team/app", "kept", &[1_000]).await;
    let mut images = 0;
    loop {
        let noise = Noise::new(images, 30_000_000);
        let image = manifest(&noise.digest(), 30_000_000, &[]);
        if client.push_blob("team/old", &noise.digest(), noise.body()).await.is_err()
            || client.put_manifest("team/old", &images.to_string(), image.as_bytes()).await.is_err()
        {
            break;
        }
        images += 1;
    }
    ballast(single.volume.path());
    wait_for("a full disk", PATIENCE, || async {
        let error = client.open_upload("team/app").await.err()?.to_string();
        // The node may still run 166f87b, which has the second wording.
        let messages = ["the registry is out of disk space", "the disks of the registry are full"];
        messages.iter().any(|message| error.contains(message)).then_some(())
    })
    .await;

    single.cluster.nodes[0].kill();
    single.cluster.nodes[0].program = flotilla_tests::cluster::server();
    single.cluster.restart(0).await.unwrap();
    let node = &single.cluster.nodes[0];
    for command in ["cluster upgrade", "repository delete --yes team/old", "gc purge --yes"] {
        node.ask(&Vec::from_iter(command.split(' '))).await;
    }
    wait_for("a change", PATIENCE, || async { client.open_upload("team/app").await.ok() }).await;
    client.get("/v2/team/app/manifests/kept").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_volume_that_is_too_full_for_the_metadata_is_freed_by_a_purge() {
    let mut single = OnOneVolume::prepare("");
    recover_full_volume(&mut single, |volume| crate::faults::fill(&volume.join("ballast"))).await;
}
