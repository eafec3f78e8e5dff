//! Upgrades from the releases themselves. `tests/run.sh releases` builds them from the history, and runs these tests. With
//! `FLOTILLA_GOLDEN=write`, they add the files that `tests/golden` lacks.

mod mixed;
mod older;
mod pairings;
mod retention;
mod soak;

use super::*;
use crate::lifecycle::{Load, replace};
use flotilla_tests::{cluster::server, haproxy::Haproxy};
use http::Method;

/// The releases from this feature level on have recorded histories, which the tests of the metadata crate write and replay.
const FIRST_LEVEL_WITH_HISTORY: u32 = 7;

/// Folder with the source of a release, and its programs in `bin`.
fn built(release: Release) -> PathBuf {
    PathBuf::from(std::env::var_os("FLOTILLA_RELEASES").expect("tests/run.sh releases sets it")).join(release.commit)
}

/// Starts the cluster with a release and fills it. Returns the location of the open upload.
async fn filled(cluster: &mut Cluster, release: Release) -> String {
    cluster.nodes.iter_mut().for_each(|node| node.program = built(release).join("bin/flotilla"));
    start_all(cluster).await;
    fill(&cluster.client()).await
}

#[tokio::test]
#[ignore = "needs garage, releases"]
async fn each_release_is_upgraded_on_a_directory_and_on_s3() {
    let garage = crate::garage().await;
    for (release, nodes) in RELEASES.into_iter().flat_map(|release| [(release, 1), (release, 3)]) {
        let on_s3 = crate::on_garage(&garage).await.nodes(nodes).prepare().unwrap();
        for mut cluster in [prepare(Cluster::builder(), nodes), on_s3] {
            println!("{release} with {nodes} nodes on {:?}", cluster.storage);
            let upload = filled(&mut cluster, release).await;
            for node in &mut cluster.nodes {
                node.stop().await.unwrap();
                node.program = server();
            }
            start_all(&mut cluster).await;
            complete_upgrade(&cluster, release, &upload).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn a_rolling_update_from_format_1_stops_at_its_first_node_and_can_be_taken_back() {
    let mut cluster = prepare(Cluster::builder(), 3);
    let upload = filled(&mut cluster, RELEASES[0]).await;
    for number in [0, 0, 1, 2] {
        let node = &mut cluster.nodes[number];
        node.stop().await.unwrap();
        let old = std::mem::replace(&mut node.program, server());
        node.start().unwrap();
        if number < 2 {
            until_problem(node, "stop the old version at").await;
        }
        if number == 0 && old != server() {
            node.stop().await.unwrap();
            node.program = old;
            cluster.restart(0).await.unwrap();
            check(&cluster.client()).await;
            cluster.nodes[0].program = server();
        }
    }
    cluster.wait_ready().await;
    complete_upgrade(&cluster, RELEASES[0], &upload).await;
}

#[tokio::test]
#[ignore = "needs releases"]
async fn config_check_lists_the_upgrade_steps_of_a_cluster_of_the_previous_release() {
    let mut cluster = Cluster::builder().nodes(1).sections("auth: {local: {enabled: true}}").prepare().unwrap();
    let old = built(PREVIOUS).join("bin");
    cluster.nodes[0].program = old.join("flotilla");
    start_all(&mut cluster).await;
    let check = async |node: &Node| {
        let mut check = Command::new(server());
        check.args(["config", "check", "--running", &node.ops]).arg(&node.config).envs(node.environment.clone());
        flotilla_tests::process::run(&mut check, LIMIT).await.unwrap()
    };

    let steps = check(&cluster.nodes[0]).await;
    assert!(steps.contains("The cluster runs 0.4.0") && steps.contains("will need an access rule"), "{steps}");
    assert!(!steps.contains("exclude anonymous") && !steps.contains("not checked"), "{steps}");

    let policy = cluster.dir().join("policy.yml");
    fs::write(&policy, "rules: [{repositories: ['**'], users: [$all], rights: [push]}]").unwrap();
    let mut apply = Command::new(old.join("flotillactl"));
    apply.args(["policy", "apply"]).arg(&policy).arg("--data").arg(&cluster.nodes[0].data);
    flotilla_tests::process::run(&mut apply, LIMIT).await.unwrap();
    let steps = check(&cluster.nodes[0]).await;
    assert!(steps.contains("exclude anonymous") && !steps.contains("will need an access rule"), "{steps}");

    replace(&mut cluster, 0, server()).await;
    let steps = check(&cluster.nodes[0]).await;
    assert!(steps.contains("is the store of the running cluster") && !steps.contains("The cluster runs"), "{steps}");
}

#[tokio::test]
#[ignore = "needs haproxy, releases"]
async fn the_previous_release_is_upgraded_node_by_node_under_load() {
    let mut cluster = prepare(Cluster::builder(), 3);
    let upload = filled(&mut cluster, PREVIOUS).await;
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let load = Load::start(&balancer);
    for program in [server(), built(PREVIOUS).join("bin/flotilla"), server()] {
        for number in 0..3 {
            replace(&mut cluster, number, program.clone()).await;
        }
    }
    assert!(load.end().await > 0);
    complete_upgrade(&cluster, PREVIOUS, &upload).await;
}

#[tokio::test]
#[ignore = "needs haproxy, releases"]
async fn a_cluster_with_a_second_store_is_upgraded_under_load_and_goes_back() {
    let second = tempfile::tempdir().unwrap();
    let mut cluster = prepare(Cluster::builder(), 3);
    for node in &mut cluster.nodes {
        let root = second.path().display().to_string();
        node.environment.push(("REGISTRY_BACKUP_STORE_FILESYSTEM_ROOTDIRECTORY".to_owned(), root));
    }
    let upload = filled(&mut cluster, PREVIOUS).await;
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let load = Load::start(&balancer);

    // Each version continues the archives of the other, and restores them.
    for program in [server(), built(PREVIOUS).join("bin/flotilla"), server()] {
        for number in 0..3 {
            replace(&mut cluster, number, program.clone()).await;
        }
        let node = &cluster.nodes[0];
        node.ask(&["store", "status", "--wait"]).await;
        for store in [&[][..], &["--second"]] {
            let mut drill = std::process::Command::new(&program);
            drill.envs(node.environment.clone()).args(["restore", "--drill", "--hash"]).args(store).arg(&node.config);
            flotilla_tests::process::run(&mut drill, LIMIT).await.unwrap();
        }
    }
    assert!(load.end().await > 0);

    let first_copies = cluster.nodes.iter().map(|node| node.log_text().matches("copying all blobs").count());
    assert_eq!(first_copies.sum::<usize>(), 1);
    cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
    cluster.nodes[0].ask(&["store", "switch"]).await;
    complete_upgrade(&cluster, PREVIOUS, &upload).await;
}

#[tokio::test]
#[ignore = "needs haproxy, releases, slapd"]
async fn the_previous_release_with_all_features_in_use_is_upgraded_node_by_node_under_load() {
    features::rolling::upgrade(&built(PREVIOUS).join("bin/flotilla")).await;
}

#[tokio::test]
#[ignore = "needs releases"]
async fn each_release_has_its_golden_files() {
    let writes = std::env::var_os("FLOTILLA_GOLDEN").is_some_and(|value| value == "write");
    for release in RELEASES {
        let is_due = |name: &str| {
            let exists = golden(release, name).exists();
            assert!(exists || writes, "{release} lacks {name}: run this with FLOTILLA_GOLDEN=write");
            fs::create_dir_all(golden(release, "")).unwrap();
            !exists
        };
        for nodes in [1, 3].into_iter().filter(|nodes| is_due(&format!("{nodes}.tar.gz"))) {
            pack(release, nodes).await;
        }
        if release.feature_level >= features::LEVEL && is_due(features::FILE) {
            features::pack(release, &built(release).join("bin/flotilla")).await;
        }
        if release.feature_level >= features::level5::LEVEL && is_due(features::level5::HOME_FILE) {
            features::level5::pack(release, &built(release).join("bin/flotilla")).await;
        }
        if release.feature_level >= features::level6::LEVEL && is_due(features::level6::FILE) {
            features::level6::pack(release, &built(release).join("bin/flotilla")).await;
        }
        if release.feature_level >= features::level7::LEVEL && is_due(features::level7::FILE) {
            features::level7::pack(release, &built(release).join("bin/flotilla")).await;
        }
        if release.feature_level >= FIRST_LEVEL_WITH_HISTORY {
            assert!(golden(release, "history.gz").exists(), "{release} lacks history.gz: see CONTRIBUTING.md");
        }
        if is_due("interfaces.txt") {
            let lines = interfaces::of(&built(release), &built(release).join("bin"), release.feature_level).await;
            fs::write(golden(release, "interfaces.txt"), Vec::from_iter(lines).join("\n") + "\n").unwrap();
        }
    }
}

async fn pack(release: Release, nodes: usize) {
    // No test listens at these addresses when the data is used.
    let mut cluster =
        prepare(Cluster::builder().hosts((201..204).map(|host| format!("127.0.0.{host}")).collect()), nodes);
    let upload = filled(&mut cluster, release).await;
    fs::write(cluster.dir().join("upload"), upload).unwrap();

    // The last changes of a killed node are only in its log. After a stop, the archive has them all; format 1 has no archive.
    // The killed node goes last, so that its log reaches the states that the others have stored.
    for node in &mut cluster.nodes[1..] {
        node.stop().await.unwrap();
    }
    if nodes > 1 || release == RELEASES[0] {
        cluster.nodes[0].kill();
    } else {
        cluster.nodes[0].stop().await.unwrap();
    }
    store_files(&cluster, &golden(release, &format!("{nodes}.tar.gz")));
}

#[tokio::test]
#[ignore = "needs releases, slapd"]
async fn logins_and_robots_work_through_a_rolling_upgrade() {
    crate::access::people::upgrade::keep_credentials(&built(PREVIOUS).join("bin/flotilla")).await;
}

#[tokio::test]
#[ignore = "needs releases"]
async fn paired_sites_go_on_after_the_upgrade_of_either_one() {
    features::level5::upgrade_one_site(PREVIOUS, &built(PREVIOUS).join("bin/flotilla")).await;
}

#[tokio::test]
#[ignore = "needs releases"]
async fn rules_replicate_to_and_from_each_release() {
    for release in RELEASES.into_iter().filter(|release| release.feature_level >= features::LEVEL) {
        let old = built(release).join("bin/flotilla");
        for programs in [[server(), old.clone()], [old, server()]] {
            let start = async |builder: flotilla_tests::cluster::Builder, program: &PathBuf| {
                let mut cluster = builder.nodes(1).prepare().unwrap();
                cluster.nodes[0].program.clone_from(program);
                start_all(&mut cluster).await;
                cluster
            };
            let other = start(Cluster::builder(), &programs[1]).await;
            let url = format!("http://{}", other.nodes[0].http);
            let rules = serde_json::json!([
                {"name": "out", "to": url, "repositories": ["out"], "deletes": true},
                {"name": "in", "from": url, "repositories": ["in"], "interval": "1s"},
            ]);
            let ours =
                start(Cluster::builder().sections(&format!("replication: {{rules: {rules}}}\n")), &programs[0]).await;
            for (source, target, repository) in [(&ours, &other, "out"), (&other, &ours, "in")] {
                let path = format!("/v2/{repository}/manifests/latest");
                let read = async |site: &Cluster| {
                    let head = site
                        .client()
                        .send_body(Method::HEAD, &path, &[("flotilla-pushed", "?")], flotilla_tests::http::empty())
                        .await
                        .unwrap();
                    ["docker-content-digest", "flotilla-pushed"].map(|name| head.headers.get(name).cloned())
                };
                for label in ["first", "second"] {
                    source.client().push_image(repository, "latest", label).await.unwrap();
                    wait_for("the tag with its time", LIMIT, || async {
                        (read(source).await == read(target).await).then_some(())
                    })
                    .await;
                }
            }
            let path = "/v2/out/manifests/latest";
            ours.client().send(Method::DELETE, path).await.unwrap().expect(202).unwrap();
            wait_for("the deletion", LIMIT, || async {
                other.client().send(Method::HEAD, path).await.ok()?.expect(404).ok()
            })
            .await;
        }
    }
}

#[tokio::test]
#[ignore = "needs root, releases"]
async fn a_volume_that_a_release_without_purges_has_filled_recovers_without_growing() {
    let mut single = crate::storage::OnOneVolume::prepare("");
    single.cluster.nodes[0].program = built(RELEASES[4]).join("bin/flotilla");
    crate::purge::recover_full_volume(&mut single, |_| {}).await;
    single.cluster.client().push_image("team/app", "new", "new").await.unwrap();
}
