//! The two promises: what a release has stored opens, and its interfaces stay. `tests/golden` has the data and the lists of each
//! release. The tests in `history` run the releases themselves, and write these files.

mod content;
mod features;
mod format1;
mod history;
mod interfaces;

use content::{check, fill};
use flotilla_proto::metadata::{FEATURE_LEVEL, MINIMUM_LEVEL};
use flotilla_tests::{
    cluster::{Builder, Cluster, Node},
    wait_for,
};
use serde_json::{Value, json};
use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// All releases, oldest first.
const RELEASES: [Release; 6] = [
    Release { commit: "792525d", feature_level: 1 },
    Release { commit: "a41fc3e", feature_level: 3 },
    Release { commit: "3461b62", feature_level: 4 },
    Release { commit: "9f36b9c", feature_level: 5 },
    Release { commit: "166f87b", feature_level: 6 },
    Release { commit: "e437151", feature_level: 7 },
];
/// The only release from which a cluster can be upgraded node by node.
const PREVIOUS: Release = RELEASES[RELEASES.len() - 1];
/// The releases below this feature level have stored weaker checksums, or none.
const FIRST_LEVEL_WITH_CRC: u32 = 4;
const LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Release {
    commit: &'static str,
    /// Feature level of a cluster that this release has created.
    feature_level: u32,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.commit)
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn golden(release: Release, name: &str) -> PathBuf {
    root().join("tests/golden").join(release.commit).join(name)
}

fn tar(arguments: &[&str], file: &Path, dir: &Path) {
    assert!(Command::new("tar").arg("-C").arg(dir).arg("-f").arg(file).args(arguments).status().unwrap().success());
}

/// Writes the data directories and the store of a stopped cluster to a golden file.
fn store_files(cluster: &Cluster, file: &Path) {
    tar(&["-cz", "--numeric-owner", "--exclude=./node?.*", "--exclude=*.sock", "."], file, cluster.dir());
}

fn load_files(cluster: &Cluster, file: &Path) {
    tar(&["-xz", "--no-same-owner"], file, cluster.dir());
}

/// A cluster that was not started, with a directory as its store. A single node has no section `cluster`, as after registry:2.
fn prepare(builder: Builder, nodes: usize) -> Cluster {
    let mut cluster = builder.nodes(nodes).prepare().unwrap();
    if nodes == 1 {
        let data = cluster.dir().join("store/flotilla");
        let node = &mut cluster.nodes[0];
        let text = fs::read_to_string(&node.config).unwrap();
        fs::write(&node.config, &text[..text.find("cluster:\n").unwrap()]).unwrap();
        node.data = data;
    }
    cluster
}

/// A cluster with the files of a release, and the location of its open upload.
fn unpack(release: Release, nodes: usize) -> (Cluster, String) {
    let cluster = prepare(Cluster::builder(), nodes);
    load_files(&cluster, &golden(release, &format!("{nodes}.tar.gz")));
    let upload = fs::read_to_string(cluster.dir().join("upload")).unwrap();
    (cluster, upload)
}

async fn start_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
    cluster.wait_ready().await;
}

async fn answer(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&node.ask(&[arguments, &["--json"]].concat()).await).unwrap()
}

/// Waits until the problem in the status of a node contains `text`.
async fn until_problem(node: &Node, text: &str) {
    wait_for(text, LIMIT, || async {
        let status = node.operate(&["status", "--json"], LIMIT).await.ok()?.stdout;
        serde_json::from_slice::<Value>(&status).ok()?["problem"].to_string().contains(text).then_some(())
    })
    .await;
}

/// Asserts that a node has the minimum feature level, and that what came with it includes the images from before.
async fn check_indexes(node: &Node) {
    assert!(answer(node, &["status"]).await["feature_level"].as_u64().unwrap() >= MINIMUM_LEVEL.into());
    let layer = content::layer();
    wait_for("complete indexes", LIMIT, || async {
        let list = node.client().get("/api/v1/repositories?order=pushed").await.unwrap().body;
        let is_sorted = serde_json::from_slice::<Value>(&list).unwrap()["order"] == "pushed";
        (is_sorted && answer(node, &["usage"]).await["counting"] == false).then_some(())
    })
    .await;

    let tags = answer(node, &["tags", "team/app", "--order", "pushed"]).await;
    assert!(tags.as_array().unwrap().iter().any(|row| row["tag"] == "v1"), "{tags}");
    let found = answer(node, &["why", &flotilla_tests::http::digest_of(&layer)]).await;
    assert_eq!(found["places"][0]["repository"], "team/app", "{found}");
    let usage = answer(node, &["usage", "team"]).await;
    assert!(usage["total"]["bytes"].as_u64().unwrap() > layer.len() as u64, "{usage}");
}

/// Checks a cluster that this version has just started with the files of a release, then completes the upgrade.
async fn complete_upgrade(cluster: &Cluster, release: Release, upload: &str) {
    let node = &cluster.nodes[0];
    check_indexes(node).await;
    for node in &cluster.nodes {
        check(&node.client()).await;
    }
    content::restore_trash(node).await;
    content::finish_upload(&cluster.client(), upload).await;
    assert_eq!(answer(node, &["gc", "status"]).await["mode"], "on");

    assert_eq!(answer(node, &["status"]).await["feature_level"], MINIMUM_LEVEL);
    until_problem(node, "flotillactl cluster upgrade").await;
    node.ask(&["cluster", "upgrade"]).await;
    wait_for("the feature level of this version", LIMIT, || async {
        (answer(node, &["status"]).await["feature_level"] == FEATURE_LEVEL).then_some(())
    })
    .await;
    let verified = answer(node, &["verify", "--hash"]).await;
    let got_checksums = verified["new_checksums"].as_u64().unwrap() > 0;
    assert_eq!(got_checksums, release.feature_level < FIRST_LEVEL_WITH_CRC, "{verified}");
    assert_eq!(verified["differences_all"], 0, "{verified}");
    assert_eq!(answer(node, &["verify", "--hash"]).await["new_checksums"], 0, "all blobs have them");
    check(&cluster.client()).await;
    cluster.wait_equal_hash().await;
    wait_for("a healthy cluster with all voters", LIMIT, || async {
        let status = answer(node, &["status"]).await;
        let voters = status["members"].as_array()?.iter().filter(|member| member["voter"] == true).count();
        (status["problem"].is_null() && voters == cluster.nodes.len()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_data_of_each_release_opens() {
    for (release, nodes) in RELEASES.into_iter().flat_map(|release| [(release, 1), (release, 3)]) {
        println!("{release} with {nodes} nodes");
        let (mut cluster, upload) = unpack(release, nodes);
        start_all(&mut cluster).await;
        complete_upgrade(&cluster, release, &upload).await;
        content::assert_two_flipped_bits_are_found(&cluster).await;
        assert!(cluster.nodes.iter().all(|node| !node.data.join("damaged").exists()));
    }
}

#[tokio::test]
async fn the_data_of_each_release_opens_without_the_disk_of_one_member() {
    // Format 1 needs an empty node at the recorded address, so `history::older` tests it with a running release.
    for &release in &RELEASES[1..] {
        println!("{release}");
        let (mut cluster, upload) = unpack(release, 3);
        fs::remove_dir_all(&cluster.nodes[1].data).unwrap();

        [0, 2].into_iter().for_each(|number| cluster.nodes[number].start().unwrap());
        for node in [&cluster.nodes[0], &cluster.nodes[2]] {
            wait_for("a ready node", LIMIT, || async { node.is_ready().await.then_some(()) }).await;
        }
        check_indexes(&cluster.nodes[0]).await;
        content::finish_upload(&cluster.nodes[2].client(), &upload).await;

        cluster.restart(1).await.unwrap();
        check(&cluster.nodes[1].client()).await;
    }
}

#[tokio::test]
async fn the_last_disk_of_each_release_is_recovered() {
    // Format 1 must be converted first.
    for &release in &RELEASES[1..] {
        println!("{release}");
        let (mut cluster, _) = unpack(release, 3);
        let (code, page) = cluster.nodes[0].command("recover", &["--accept-loss"]).await;
        assert_eq!(code, 0, "{page}");
        cluster.restart(0).await.unwrap();

        let node = &cluster.nodes[0];
        check(&node.client()).await;
        check_indexes(node).await;
        assert!(!node.log_text().contains("uses feature level"), "the command has raised it");
    }
}

#[tokio::test]
async fn users_without_rules_keep_their_access_until_a_policy_allows_the_upgrade() {
    use crate::access::{apply, get, users::add_user};

    let (mut cluster, _) = unpack(PREVIOUS, 3);
    for node in &mut cluster.nodes {
        let keys = ["REGISTRY_AUTH_LOCAL_ENABLED", "REGISTRY_CLUSTER_AUTOUPGRADE"];
        node.environment.extend(keys.map(|key| (key.to_owned(), "true".to_owned())));
    }
    start_all(&mut cluster).await;
    cluster.wait_equal_hash().await;
    let node = &cluster.nodes[0];
    let ann = add_user(node, "ann").await;

    let refused = node.operate(&["cluster", "upgrade"], LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("apply a policy, or set access.rules"), "{refused:?}");
    assert_eq!(answer(node, &["status"]).await["feature_level"], 7);
    get(node, &ann, "/v2/team/app/manifests/v1").await.expect(200).unwrap();

    apply(node, node.ask(&["policy", "get"]).await).await;
    wait_for("the automatic upgrade", LIMIT, || async {
        (answer(node, &["status"]).await["feature_level"] == FEATURE_LEVEL).then_some(())
    })
    .await;
    get(node, &ann, "/v2/team/app/manifests/v1").await.expect(200).unwrap();
}

/// `raft::tests::replay` compares the history hashes of all golden logs. Here a whole node rebuilds its state from such a log.
#[tokio::test]
async fn a_node_without_its_state_replays_the_log_of_each_release() {
    // Data of format 1 is converted, and then has no log.
    for &release in &RELEASES[1..] {
        println!("{release}");
        let (mut cluster, _) = unpack(release, 3);
        fs::remove_dir_all(cluster.nodes[1].data.join("state")).unwrap();
        start_all(&mut cluster).await;

        cluster.wait_equal_hash().await;
        check(&cluster.nodes[1].client()).await;
        for node in &mut cluster.nodes {
            node.stop().await.unwrap();
            assert!(!node.data.join("damaged").exists());
            assert!(!node.log_text().contains("this data directory is a copy"), "{}", node.log_text());
        }
    }
}

#[tokio::test]
async fn the_archive_of_each_release_is_restored() {
    // The first release has none.
    for &release in &RELEASES[1..] {
        let (mut cluster, _) = unpack(release, 1);
        let node = &cluster.nodes[0];
        fs::remove_dir_all(&node.data).unwrap();
        let (code, page) = node.command("restore", &[]).await;
        assert_eq!(code, 0, "{page}");
        start_all(&mut cluster).await;
        check(&cluster.client()).await;
        check_indexes(&cluster.nodes[0]).await;
        assert!(!cluster.nodes[0].log_text().contains("uses feature level"), "the restore has raised it");
        content::restore_trash(&cluster.nodes[0]).await;
        cluster.nodes[0].ask(&["verify", "--hash"]).await;
    }
}
