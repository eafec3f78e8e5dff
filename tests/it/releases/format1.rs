//! The conversion of data format 1, when things go wrong.

use super::*;
use flotilla_tests::{http::digest_of, preload::Preload};
use std::collections::BTreeMap;

/// Digests of the identity, the log and the state in a folder.
fn metadata(dir: &Path) -> BTreeMap<String, String> {
    let inner = ["log", "state"].into_iter().flat_map(|name| fs::read_dir(dir.join(name)).unwrap());
    let files = inner.map(|entry| entry.unwrap().path()).chain([dir.join("identity.json")]);
    let sum =
        |file: PathBuf| (file.strip_prefix(dir).unwrap().display().to_string(), digest_of(&fs::read(&file).unwrap()));
    files.map(sum).collect()
}

#[tokio::test]
async fn a_conversion_that_is_killed_at_any_step_is_repeated() {
    let folder = tempfile::tempdir().unwrap();
    let preload = Preload::build(folder.path()).unwrap();
    for step in 1.. {
        let (mut cluster, upload) = unpack(RELEASES[0], 1);
        let node = &mut cluster.nodes[0];
        let before = metadata(&node.data);
        preload.kill_at(node, &node.data.join("converting"), step);
        node.start().unwrap();
        let began = std::time::Instant::now();
        while node.is_running() && !node.is_ready().await {
            assert!(began.elapsed() < LIMIT, "{}", node.log_text());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if node.is_running() {
            assert!(step > 20, "there were only {step} steps");
            break;
        }
        node.environment.clear();
        start_all(&mut cluster).await;
        check(&cluster.client()).await;
        content::finish_upload(&cluster.client(), &upload).await;
        let data = &cluster.nodes[0].data;
        assert!(metadata(&data.join("format-1")) == before && !data.join("converting").exists(), "step {step}");
    }
}

#[tokio::test]
async fn nodes_touch_nothing_until_all_voters_run_this_version() {
    let (mut cluster, upload) = unpack(RELEASES[0], 3);
    let before: Vec<_> = cluster.nodes.iter().map(|node| metadata(&node.data)).collect();
    for (node, before) in cluster.nodes.iter_mut().zip(&before).take(2) {
        for (command, flag) in [("repair", "--accept-loss"), ("recover", "--accept-loss")] {
            let (code, page) = node.command(command, &[flag]).await;
            assert!(code == 1 && page.contains("has data format 1: start the node"), "{command}: {page}");
        }
        node.start().unwrap();
        until_problem(node, "data of format 1, and has changed nothing: start this version at").await;
        assert!(!node.is_ready().await && metadata(&node.data) == *before);
    }
    cluster.restart(2).await.unwrap();
    complete_upgrade(&cluster, RELEASES[0], &upload).await;
    for (node, before) in cluster.nodes.iter().zip(&before) {
        assert!(metadata(&node.data.join("format-1")) == *before);
    }
    let images = cluster.client().get("/api/v1/tags/team/app").await.unwrap().body;
    let images: Value = serde_json::from_slice(&images).unwrap();
    let first = images["images"].as_array().unwrap().iter().find(|image| image["tag"] == "v1").unwrap();
    assert!(images["order"] != "name" && first["pushed"]["by"].is_null(), "{images}");
}

/// Flips a bit of the log: in the last `mark`, or else in the middle.
fn damage_log(node: &Node, mark: Option<&[u8]>) {
    let files = fs::read_dir(node.data.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let file = files.max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let at = mark.map_or(bytes.len() / 2, |mark| bytes.windows(mark.len()).rposition(|part| part == mark).unwrap());
    bytes[at] ^= 1;
    fs::write(&file, bytes).unwrap();
}

#[tokio::test]
async fn a_node_with_a_damaged_log_joins_the_others() {
    let (mut cluster, upload) = unpack(RELEASES[0], 3);
    damage_log(&cluster.nodes[0], None);
    start_all(&mut cluster).await;
    complete_upgrade(&cluster, RELEASES[0], &upload).await;
}

#[tokio::test]
async fn a_single_node_with_a_damaged_log_needs_a_repair_that_keeps_the_files() {
    let (mut cluster, _) = unpack(RELEASES[0], 1);
    let node = &mut cluster.nodes[0];
    damage_log(node, Some(b"untagged"));
    let before = metadata(&node.data);
    node.start().unwrap();
    assert_eq!(node.process().wait(LIMIT).await.unwrap().code(), Some(3), "{}", node.log_text());
    let (code, page) = node.command("repair", &[]).await;
    assert!(code == 0 && page.contains("is damaged at byte") && metadata(&node.data) == before, "{page}");
    let (code, page) = node.command("repair", &["--accept-loss"]).await;
    assert!(code == 0 && metadata(&node.data.join("format-1")) == before, "{page}");
    start_all(&mut cluster).await;
    check(&cluster.client()).await;
}

#[tokio::test]
async fn a_complete_log_replaces_a_lost_state() {
    let (mut cluster, upload) = unpack(RELEASES[0], 1);
    fs::remove_dir_all(cluster.nodes[0].data.join("state")).unwrap();
    start_all(&mut cluster).await;
    complete_upgrade(&cluster, RELEASES[0], &upload).await;
}

#[tokio::test]
async fn after_going_back_a_person_chooses_between_the_data_and_the_archive() {
    for keeps_archive in [true, false] {
        let (mut cluster, _) = unpack(RELEASES[0], 1);
        start_all(&mut cluster).await;
        cluster.client().push_image("team/app", "later", "later").await.unwrap();
        let (store, node) = (cluster.dir().join("store"), &mut cluster.nodes[0]);
        node.stop().await.unwrap();
        ["log", "state"].into_iter().for_each(|name| fs::remove_dir_all(node.data.join(name)).unwrap());
        assert!(
            Command::new("cp").arg("-a").arg(node.data.join("format-1/.")).arg(&node.data).status().unwrap().success()
        );
        node.start().unwrap();
        until_problem(node, "this data was converted before").await;
        if keeps_archive {
            node.stop().await.unwrap();
            let (code, page) = node.command("restore", &["--set-aside"]).await;
            assert_eq!(code, 0, "{page}");
            node.start().unwrap();
        } else {
            fs::rename(store.join("backup"), store.with_file_name("abandoned")).unwrap();
        }
        cluster.wait_ready().await;
        check(&cluster.client()).await;
        assert_eq!(cluster.client().get("/v2/team/app/manifests/later").await.is_ok(), keeps_archive);
    }
}
