//! Runs the commands of each page in `docs/runbooks` on a real cluster, and checks that they print what the page shows.

pub mod machines;
pub mod page;

use crate::{
    access::{apply, get, robot},
    faults::{Disks, fill},
};
use flotilla_tests::{
    cluster::next_version,
    cluster::{Cluster, Node, Storage, operator},
    process::run,
    tool, wait_for,
};
use machines::Machines;
use std::{path::PathBuf, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(60);

async fn three() -> Machines {
    Machines::new(Cluster::builder().start().await.unwrap()).await
}

/// Waits until the cluster has this number of voters.
async fn voters(machines: &Machines, count: usize) {
    wait_for("the voters", LIMIT, || async {
        let members = machines.cluster.nodes[0].status().await.ok()?.members;
        (members.iter().filter(|member| member["voter"] == true).count() == count).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_lost_node_is_replaced() {
    let mut machines = three().await;
    machines.add();
    machines.cluster.nodes[2].kill();
    machines.follow("replace-node").await;
    machines.check().await;
    voters(&machines, 3).await;
    // The old node comes back.
    let old = &mut machines.cluster.nodes[2];
    old.start().unwrap();
    old.process().wait(LIMIT).await.unwrap();
    assert!(old.log_text().contains("was removed from the cluster"), "{}", old.log_text());
}

#[tokio::test]
async fn a_node_is_removed() {
    let mut machines = Machines::new(Cluster::builder().nodes(5).start().await.unwrap()).await;
    machines.follow("remove-node").await;
    machines.check().await;
    voters(&machines, 3).await;
}

#[tokio::test]
async fn a_node_moves_to_another_address() {
    let mut machines = three().await;
    machines.stands_for("node-9.example:5100", &flotilla_tests::ports::address());
    machines.follow("README").await;
    machines.follow("move-node").await;
    machines.check().await;
}

#[tokio::test]
async fn all_nodes_move_at_once() {
    let mut machines = three().await;
    for number in 1..=3 {
        machines.stands_for(&format!("new-{number}.example:5100"), &flotilla_tests::ports::address());
    }
    machines.follow("move-all").await;
    machines.check().await;
}

#[tokio::test]
async fn a_cluster_grows_from_one_node_to_five() {
    let mut machines = Machines::new(Cluster::builder().nodes(1).start().await.unwrap()).await;
    for _ in 0..4 {
        machines.add();
    }
    machines.follow("grow").await;
    machines.check().await;
    voters(&machines, 5).await;
}

#[tokio::test]
#[ignore = "needs root, mkfs.ext4"]
async fn a_full_disk_gets_room_again() {
    let mut cluster = Cluster::builder().prepare().unwrap();
    let _disks = Disks::mount(&cluster, 400).await;
    for node in &mut cluster.nodes {
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    let mut machines = Machines::new(cluster).await;
    let left = machines.cluster.nodes[1].data.join("damaged");
    std::fs::create_dir(&left).unwrap();
    fill(&left.join("ballast"));
    machines.follow("full-disk").await;
    machines.check().await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_full_bucket_gets_room_again() {
    let garage = crate::garage().await;
    let storage = Storage::garage(&garage).await.unwrap();
    let Storage::S3 { bucket, .. } = storage.clone() else { unreachable!("Garage is an S3 store") };
    let mut machines = Machines::new(Cluster::builder().storage(storage).start().await.unwrap()).await;
    let client = machines.cluster.client();
    client.push_image("team/old", "v1", "old").await.unwrap();
    let paused = machines.cluster.nodes[0].operate(&["gc", "pause", "moving the bucket"], LIMIT).await.unwrap();
    assert!(paused.status.success(), "{paused:?}");
    garage.cli(&["bucket", "set-quotas", &bucket, "--max-size", "1"]).await.unwrap();
    let refused = client.push_image("team/app", "v3", "v3").await.expect_err("the bucket is full").to_string();
    assert!(refused.contains("the registry's blob store is full"), "{refused}");
    let program = tool("garage");
    machines.stands_for("garage bucket", &format!("{} -c {} bucket", program.display(), garage.config.display()));
    machines.stands_for(" registry ", &format!(" {bucket} "));
    machines.follow("full-bucket").await;
    machines.check().await;
}

#[tokio::test]
async fn an_image_with_a_leaked_secret_is_purged() {
    let mut machines = Machines::new(Cluster::builder().nodes(1).start().await.unwrap()).await;
    machines.cluster.client().push_image("team/app", "leak", "secret").await.unwrap();
    machines.follow("leaked-secret").await;
    machines.cluster.client().get("/v2/team/app/manifests/leak").await.expect_err("it is purged");
    machines.check().await;
}

#[tokio::test]
async fn a_stolen_secret_stays_revoked_after_the_restore_of_the_images() {
    let mut machines = three().await;
    let node = &machines.cluster.nodes[0];
    apply(node, "rules: [{repositories: 'team/**', users: $all, rights: [push, delete]}]").await;
    let stolen = robot(node, "ci").await;
    let before = node.status().await.unwrap().applied_index.to_string();
    node.ask(&["delete", "team/app:v1"]).await;

    machines.stands_for("2026-05-04T09:00:00Z", &before);
    machines.follow("stolen-credentials").await;
    machines.check().await;
    for node in &machines.cluster.nodes {
        get(node, &stolen, "/v2/pay/api/tags/list").await.expect(401).unwrap();
    }
}

#[tokio::test]
async fn a_lost_quorum_is_recovered_from_one_disk() {
    let mut machines = three().await;
    for lost in [1, 2] {
        machines.cluster.nodes[lost].kill();
    }
    machines.follow("lost-quorum").await;
    machines.check().await;
    voters(&machines, 3).await;
}

#[tokio::test]
async fn a_cluster_is_upgraded() {
    let next = next_version();
    let mut machines = three().await;
    machines.next = next;
    machines.follow("upgrade").await;
    machines.check().await;
}

/// Gives a node a folder that replaces `/etc/flotilla` in its configuration.
fn own_folder(node: &Node) -> PathBuf {
    let folder = node.data.with_extension("etc");
    std::fs::create_dir(&folder).unwrap();
    let config = std::fs::read_to_string(&node.config).unwrap();
    std::fs::write(&node.config, config.replace("/etc/flotilla", &folder.display().to_string())).unwrap();
    folder
}

/// Expiry of the certificate that a node uses.
async fn expiry(node: &Node) -> u64 {
    let status = node.status().await.unwrap();
    let me = status.members.iter().find(|member| member["id"] == status.node_id).unwrap();
    me["certificate_expiry"].as_u64().unwrap()
}

#[tokio::test]
async fn certificates_are_renewed_and_the_ca_is_replaced() {
    const TLS: &str =
        "  tls: {certificate: /etc/flotilla/node.pem, key: /etc/flotilla/node.key, ca: /etc/flotilla/ca.pem}\n";
    let mut cluster = Cluster::builder().cluster_section(TLS).prepare().unwrap();
    let pki = cluster.dir().join("pki");
    run(Command::new(operator()).args(["pki", "init"]).arg(&pki), LIMIT).await.unwrap();
    let issue = ["node-1", "--host", "127.0.0.1"];
    run(Command::new(operator()).args(["pki", "issue"]).arg(&pki).args(issue), LIMIT).await.unwrap();
    for node in &mut cluster.nodes {
        let folder = own_folder(node);
        for (from, to) in [("ca.pem", "ca.pem"), ("node-1.pem", "node.pem"), ("node-1.key", "node.key")] {
            std::fs::copy(pki.join(from), folder.join(to)).unwrap();
        }
        node.start().unwrap();
    }
    // The names of the machines are not known before the cluster runs, so all nodes begin with the same key.
    for name in ["node-2.key", "node-3.key"] {
        std::fs::copy(pki.join("node-1.key"), pki.join(name)).unwrap();
    }
    cluster.wait_ready().await;
    let mut machines = Machines::new(cluster).await;
    machines.add();
    own_folder(&machines.cluster.nodes[3]);
    for (number, node) in (1..).zip(&machines.cluster.nodes) {
        let name = machines.cluster.dir().join(format!("node-{number}.example"));
        std::os::unix::fs::symlink(node.data.with_extension("etc"), name).unwrap();
    }
    for name in ["node-1", "node-4", "$node"] {
        machines.stands_for(&format!("--host {name}.example"), "--host 127.0.0.1");
    }
    let before = expiry(&machines.cluster.nodes[0]).await;
    machines.follow("certificates").await;
    assert!(expiry(&machines.cluster.nodes[0]).await > before, "the node did not read the new certificate");
    // All connections of a node are new after a restart.
    machines.cluster.nodes[0].stop().await.unwrap();
    machines.cluster.restart(0).await.unwrap();
    machines.check().await;
}
