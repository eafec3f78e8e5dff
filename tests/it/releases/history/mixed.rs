//! Nodes and clients of the previous release and of this version together.

use super::*;
use crate::{hot::push, stateless::pull};
use flotilla_tests::stateless::Stateless;
use futures_util::future::join_all;

const OLD_NODE: usize = 0;
const NEW_NODE: usize = 3;

/// Sets the number of voters, and waits until the cluster has them.
async fn change_voters(cluster: &Cluster, count: usize) {
    let node = &cluster.nodes[NEW_NODE];
    node.ask(&["cluster", "voters", &count.to_string()]).await;

    wait_for("the voters", LIMIT, || async {
        let members = node.status().await.ok()?.members;
        (members.iter().filter(|member| member["voter"] == true).count() == count).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy, releases"]
async fn leaders_of_both_versions_change_the_voters_and_the_release_opens_a_new_disk() {
    let mut cluster = prepare(Cluster::builder(), 3);
    filled(&mut cluster, PREVIOUS).await;
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let load = Load::start(&balancer);

    for _ in 0..2 {
        let number = cluster.add().unwrap();
        cluster.restart(number).await.unwrap();
    }
    change_voters(&cluster, 5).await;

    for leader in [NEW_NODE, OLD_NODE] {
        cluster.nodes[NEW_NODE].ask(&["node", "transfer", &cluster.nodes[leader].cluster]).await;
        assert_eq!(cluster.leader().await, leader);
        change_voters(&cluster, 3).await;
        change_voters(&cluster, 5).await;
    }

    // Under load, five nodes are hardly ever at the same index.
    assert!(load.end().await > 0);
    cluster.wait_equal_hash().await;

    // This version has created the files of this node, and leaves them without a clean stop.
    cluster.nodes[NEW_NODE].kill();
    cluster.nodes[NEW_NODE].program = built(PREVIOUS).join("bin/flotilla");
    cluster.restart(NEW_NODE).await.unwrap();

    assert!(!cluster.nodes[NEW_NODE].data.join("damaged").exists());
    check(&cluster.client()).await;
    cluster.wait_equal_hash().await;
}

#[tokio::test]
#[ignore = "needs releases"]
async fn stateless_nodes_and_members_of_both_versions_fail_no_pull() {
    const LAYER_BYTES: u64 = 24 << 20;

    let old = built(PREVIOUS).join("bin/flotilla");
    for old_members in [3, 1, 0] {
        let mut cluster = prepare(Cluster::builder(), 3);
        cluster.nodes[..old_members].iter_mut().for_each(|member| member.program = old.clone());
        start_all(&mut cluster).await;
        let mut stateless = Stateless::prepare(&cluster.addresses(), 8, |_| {}).unwrap();
        stateless.nodes[..4].iter_mut().for_each(|node| node.program = old.clone());
        stateless.start_all().await.unwrap();

        let blob = push(&cluster.client(), 1, LAYER_BYTES).await;
        join_all(stateless.nodes.iter().map(|node| pull(node, &blob))).await;

        // With new members, the nodes of each version still share among themselves.
        let [of_peers, relayed] = [stateless.fetched("peer").await, stateless.fetched("relay").await];
        println!("{old_members} old members: {of_peers} bytes from peers, {relayed} relayed");
        assert!(old_members > 0 || relayed == 0 && of_peers >= 4 * LAYER_BYTES);
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn each_flotillactl_operates_the_nodes_of_both_versions() {
    let mut cluster = prepare(Cluster::builder().sections("events: {enabled: true}\n"), 3);
    filled(&mut cluster, PREVIOUS).await;
    replace(&mut cluster, 1, server()).await;
    let policy = json!({"rules": [{"repositories": ["*", "*/**"], "users": ["$all"], "rights": ["push", "delete"]}]});
    crate::access::apply(&cluster.nodes[0], policy.to_string()).await;

    let commands = "status,node list,cluster upgrade --dry-run,gc status,verify,tags team/app,usage,events,policy get,\
        trust find CVE-2099-0001,robot create ci --allow team/**:pull,robot delete ci,namespace activity team,\
        delete team/app:v1,undelete team/app:v1,repository delete team/app --yes,repository undelete team/app";
    for program in [built(PREVIOUS).join("bin/flotillactl"), server().with_file_name("flotillactl")] {
        for (node, arguments) in
            cluster.nodes[..2].iter().flat_map(|node| commands.split(',').map(move |it| (node, it)))
        {
            let mut command = Command::new(&program);
            command.args(arguments.split_whitespace()).arg("--data").arg(&node.data);
            flotilla_tests::process::run(&mut command, LIMIT).await.unwrap();
        }
    }
    check(&cluster.client()).await;
}
