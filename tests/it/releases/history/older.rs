//! Rolling updates that start below the minimum feature level.

use super::*;

const TOO_OLD: &str = "which is too old for a rolling upgrade: upgrade to";

/// The releases of format 3 before the previous one.
fn older_releases() -> impl Iterator<Item = Release> {
    RELEASES[1..].iter().copied().filter(|release| *release != PREVIOUS)
}

async fn start_this_version(node: &mut Node) {
    node.stop().await.unwrap();
    node.program = server();
    node.start().unwrap();
}

#[tokio::test]
#[ignore = "needs haproxy, releases"]
async fn an_update_from_an_older_release_stalls_at_its_first_node_until_all_old_ones_are_stopped() {
    for release in older_releases() {
        println!("{release}");
        let mut cluster = prepare(Cluster::builder(), 3);
        let upload = filled(&mut cluster, release).await;
        let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
        let load = Load::start(&balancer);

        start_this_version(&mut cluster.nodes[0]).await;
        until_problem(&cluster.nodes[0], TOO_OLD).await;
        assert!(!cluster.nodes[0].is_ready().await);
        cluster.nodes[1].client().push_image("team/other", "meanwhile", "meanwhile").await.unwrap();

        replace(&mut cluster, 0, built(release).join("bin/flotilla")).await;
        assert!(load.end().await > 0);
        assert_eq!(answer(&cluster.nodes[0], &["status"]).await["feature_level"], release.feature_level);
        cluster.wait_equal_hash().await;

        for node in &mut cluster.nodes {
            start_this_version(node).await;
        }
        cluster.wait_ready().await;
        complete_upgrade(&cluster, release, &upload).await;
        cluster.client().get("/v2/team/other/manifests/meanwhile").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn an_empty_node_does_not_raise_the_level_of_an_older_release() {
    for release in older_releases() {
        println!("{release}");
        let mut cluster = prepare(Cluster::builder(), 3);
        filled(&mut cluster, release).await;

        let node = &mut cluster.nodes[0];
        node.stop().await.unwrap();
        fs::remove_dir_all(&node.data).unwrap();
        node.program = server();
        node.start().unwrap();
        until_problem(node, TOO_OLD).await;
        assert!(!node.is_ready().await);

        let old = &cluster.nodes[1];
        old.client().push_image("team/other", "meanwhile", "meanwhile").await.unwrap();
        assert_eq!(answer(old, &["status"]).await["feature_level"], release.feature_level);
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn an_old_node_that_has_missed_the_upgrade_exits_and_disturbs_nobody() {
    let release = older_releases().last().unwrap();
    let mut cluster = prepare(Cluster::builder(), 3);
    let upload = filled(&mut cluster, release).await;
    cluster.nodes[2].kill();
    for node in &mut cluster.nodes[..2] {
        start_this_version(node).await;
    }
    wait_for("a ready node", LIMIT, || async { cluster.nodes[0].is_ready().await.then_some(()) }).await;

    let late = &mut cluster.nodes[2];
    late.start().unwrap();
    assert_eq!(late.process().wait(LIMIT).await.unwrap().code(), Some(3), "{}", late.log_text());
    late.program = server();
    cluster.restart(2).await.unwrap();
    complete_upgrade(&cluster, release, &upload).await;
}

#[tokio::test]
#[ignore = "needs haproxy, releases"]
async fn an_update_from_the_previous_release_at_a_lower_level_completes_under_load() {
    for release in older_releases() {
        println!("{release}");
        let mut cluster = prepare(Cluster::builder(), 3);
        let upload = filled(&mut cluster, release).await;
        let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
        let load = Load::start(&balancer);

        for (program, level) in
            [(built(PREVIOUS).join("bin/flotilla"), release.feature_level), (server(), MINIMUM_LEVEL)]
        {
            for number in 0..3 {
                replace(&mut cluster, number, program.clone()).await;
                assert_eq!(answer(&cluster.nodes[number], &["status"]).await["feature_level"], level);
            }
        }
        assert!(load.end().await > 0);
        complete_upgrade(&cluster, release, &upload).await;
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn a_disk_is_replaced_after_an_older_release_has_deleted_a_robot() {
    let release = older_releases().last().unwrap();
    let mut cluster = prepare(Cluster::builder(), 3);
    filled(&mut cluster, release).await;
    let open = json!({"rules": [{"repositories": ["**"], "users": ["$all"], "rights": ["push"]}]});
    crate::access::apply(&cluster.nodes[0], open.to_string()).await;
    cluster.nodes[0].ask(&["robot", "create", "gone", "--allow", "team/**:pull"]).await;
    cluster.nodes[0].ask(&["robot", "delete", "gone"]).await;
    cluster.wait_equal_hash().await;
    for node in &mut cluster.nodes {
        start_this_version(node).await;
    }
    cluster.wait_ready().await;
    cluster.nodes[0].ask(&["cluster", "upgrade"]).await;

    cluster.nodes[2].stop().await.unwrap();
    fs::remove_dir_all(&cluster.nodes[2].data).unwrap();
    cluster.restart(2).await.unwrap();
    cluster.nodes[2].wait_healthy().await;
    // Histories are compared at ticks, which are the only entries of an idle cluster.
    let joined = cluster.wait_equal_hash().await.index;
    wait_for("two ticks", LIMIT, || async {
        cluster.common_applied_index().await.filter(|index| *index >= joined + 2)
    })
    .await;
    assert!(!cluster.nodes[2].log_text().contains("different history"));
}

#[tokio::test]
#[ignore = "needs releases"]
async fn format_1_is_converted_without_the_disk_of_one_member() {
    let mut cluster = prepare(Cluster::builder(), 3);
    let upload = filled(&mut cluster, RELEASES[0]).await;
    for node in &mut cluster.nodes {
        node.stop().await.unwrap();
        node.program = server();
    }
    fs::remove_dir_all(&cluster.nodes[1].data).unwrap();

    start_all(&mut cluster).await;
    complete_upgrade(&cluster, RELEASES[0], &upload).await;
}
