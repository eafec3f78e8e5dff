//! Nodes whose identity or address has changed, and calls from strangers.

use super::cluster::{Cluster, holds, soon, until, write};
use crate::{
    net::{
        lines::Lines,
        link::Link,
        peers::{Envelope, Lane, LocalNode, Peers},
    },
    types::{DiskId, NodeInfo},
};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::cluster as wire;
use std::time::Duration;
use tonic::Code;

fn node_info(cluster: &Cluster, node: usize) -> NodeInfo {
    let status = cluster.store(node).status();
    NodeInfo { address: cluster.addresses[node].clone(), disk_id: status.disk_id, name: String::new() }
}

/// Status code of a question on a line with this envelope.
async fn call_on_line(to: &NodeInfo, envelope: &Envelope) -> Code {
    let me = LocalNode {
        cluster_id: envelope.cluster_id.clone(),
        cluster_name: String::new(),
        log_seen: true,
        node_id: envelope.from_node,
        info: NodeInfo { disk_id: envelope.from_disk, ..to.clone() },
    };
    let to = NodeInfo { disk_id: envelope.to_disk, ..to.clone() };
    let runtime = tokio::runtime::Handle::current();
    let lines = Lines::new(me, std::sync::Arc::new(Peers::new(Link::default(), None, runtime.clone())), runtime);
    let question = wire::line_question::Call::CurrentVote(wire::CurrentVoteRequest {});
    let deadline = soon();
    loop {
        if let Some(answer) = lines.call::<wire::CurrentVoteResponse>(envelope.to_node, &to, question).await {
            return answer.map_or_else(|status| status.code(), |_| Code::Ok);
        }
        assert!(tokio::time::Instant::now() < deadline, "no line was opened");
        tokio::task::yield_now().await;
    }
}

/// Status code of a vote request with this envelope. A line must give the same.
async fn call(cluster: &Cluster, to: &NodeInfo, envelope: &Envelope) -> Code {
    let peers = Peers::new(Link::default(), None, tokio::runtime::Handle::current());
    let mut client = peers.raft(&to.address, &envelope.sealed().unwrap(), Lane::Control).unwrap();
    let vote = wire::Vote { term: 0, node_id: 1, committed: false };
    let request = wire::VoteRequest { vote: Some(vote), last_log_id: None, leader_transfer: false };
    assert!(!cluster.running().is_empty());
    let code = client.pre_vote(request).await.map_or_else(|status| status.code(), |_| Code::Ok);
    assert_eq!(call_on_line(to, envelope).await, code, "{envelope:?}");
    code
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_from_strangers_and_to_the_wrong_node_are_refused() {
    let cluster = Cluster::started(3).await;
    let (from, to) = (cluster.store(0).status(), cluster.store(1).status());
    let info = node_info(&cluster, 1);
    let good = Envelope {
        cluster_id: to.cluster_id.clone().unwrap(),
        from_node: from.node_id.unwrap(),
        from_disk: from.disk_id,
        to_node: to.node_id.unwrap(),
        to_disk: to.disk_id,
    };
    assert_eq!(call(&cluster, &info, &good).await, Code::Ok);
    let other_disk = DiskId([7; 16]);
    let wrong = [
        Envelope { cluster_id: "another".into(), ..good.clone() },
        Envelope { to_node: 99, ..good.clone() },
        Envelope { to_disk: other_disk, ..good.clone() },
        Envelope { from_disk: other_disk, ..good.clone() },
        Envelope { from_node: 99, ..good.clone() },
    ];
    for envelope in wrong {
        assert_eq!(call(&cluster, &info, &envelope).await, Code::FailedPrecondition, "{envelope:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_comes_back_under_a_new_id_and_its_old_one_is_refused() {
    let mut cluster = Cluster::started(3).await;
    for id in 0..20 {
        write(cluster.store(0), id).await;
    }
    let wiped = (cluster.leader().await + 1) % 3;
    let old = cluster.store(wiped).status();
    cluster.kill(wiped).await;
    cluster.wipe(wiped).await;
    cluster.start(wiped).await;
    cluster.store(wiped).barrier(soon()).await.unwrap();
    assert!((0..20).all(|id| holds(cluster.store(wiped), id)));
    let new = cluster.store(wiped).status();
    assert!(new.node_id.unwrap() > 65_536, "{new:?}");
    assert_ne!(new.disk_id, old.disk_id);
    for node in 0..3 {
        until("the new disk votes in place of the old one", || {
            let nodes = cluster.store(node).status().nodes;
            let voters: Vec<_> = nodes.iter().filter(|node| node.voter).map(|node| node.id).collect();
            let replaced = nodes.len() == 3 && voters.len() == 3 && voters.contains(&new.node_id.unwrap());
            (replaced && !voters.contains(&old.node_id.unwrap())).then_some(())
        })
        .await;
    }
    // Make sure that the called node knows that the removal is committed.
    write(cluster.store(wiped), 100).await;
    let asked = (wiped + 1) % 3;
    cluster.store(asked).barrier(soon()).await.unwrap();
    let to = cluster.store(asked).status();
    let envelope = Envelope {
        cluster_id: to.cluster_id.clone().unwrap(),
        from_node: old.node_id.unwrap(),
        from_disk: old.disk_id,
        to_node: to.node_id.unwrap(),
        to_disk: to.disk_id,
    };
    assert_eq!(call(&cluster, &node_info(&cluster, asked), &envelope).await, Code::FailedPrecondition);
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_begins_before_all_expected_nodes_are_there() {
    let mut cluster = Cluster::new(3);
    cluster.start(0).await;
    cluster.start(1).await;
    let early = tokio::time::Instant::now() + Duration::from_millis(500);
    assert!(cluster.store(0).barrier(early).await.is_err());
    assert_eq!(cluster.store(0).cluster_id(), None);
    cluster.start(2).await;
    for node in 0..3 {
        cluster.store(node).barrier(soon()).await.unwrap();
    }
    let ids: Vec<_> = (0..3).map(|node| cluster.store(node).cluster_id()).collect();
    assert!(ids[0].is_some() && ids.iter().all(|id| *id == ids[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_moved_is_found_again() {
    let mut cluster = Cluster::started(3).await;
    let moved = (cluster.leader().await + 1) % 3;
    let id = cluster.store(moved).status().node_id.unwrap();
    cluster.stop(moved).await;
    let port = std::net::TcpListener::bind(crate::ports::address()).unwrap();
    cluster.addresses[moved] = port.local_addr().unwrap().to_string();
    drop(port);
    cluster.start(moved).await;
    let other = (moved + 1) % 3;
    until("the new address is known", || {
        let nodes = cluster.store(other).status().nodes;
        nodes.iter().any(|node| node.id == id && node.address == cluster.addresses[moved]).then_some(())
    })
    .await;
    write(cluster.store(other), 1).await;
    cluster.store(moved).barrier(soon()).await.unwrap();
    assert!(holds(cluster.store(moved), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_alone_is_gone_joins_anew() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 1).await;
    until("the identity knows of the log", || {
        cluster.store(0).host.identity.get().member.filter(|member| member.log_seen)
    })
    .await;
    let old = cluster.store(0).status();
    cluster.stop(0).await;
    std::fs::remove_dir_all(cluster.data_dir(0).join("log")).unwrap();
    cluster.start(0).await;
    cluster.store(0).barrier(soon()).await.unwrap();
    assert!(holds(cluster.store(0), 1));
    let new = cluster.store(0).status();
    assert!(new.node_id != old.node_id && new.disk_id != old.disk_id, "{new:?}");
    assert!(cluster.data_dir(0).join("damaged/state").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promise_to_a_disk_that_is_gone_does_not_keep_a_cluster_from_beginning() {
    let mut cluster = Cluster::new(3);
    for node in 0..3 {
        // Node 0 has promised to join a cluster with disks that no longer exist.
        let file = crate::storage::identity::IdentityFile::open(&cluster.data_dir(node)).unwrap();
        if node == 0 {
            let mut nodes = std::collections::BTreeMap::new();
            for (id, disk_id) in [(1, DiskId([0; 16])), (2, file.get().disk_id), (3, DiskId([9; 16]))] {
                nodes.insert(id, NodeInfo { address: cluster.addresses[0].clone(), disk_id, name: String::new() });
            }
            let promise = crate::storage::identity::Promise { cluster_id: "never".into(), nodes };
            file.set(None, Some(promise)).unwrap();
        }
    }
    for node in 0..3 {
        cluster.start(node).await;
    }
    let failure = tokio::time::timeout_at(soon(), cluster.store(0).failed()).await.unwrap();
    assert!(!failure.lasts, "{failure}");
    cluster.kill(0).await;
    cluster.start(0).await;
    write(cluster.store(0), 1).await;
    for node in 0..3 {
        cluster.store(node).barrier(soon()).await.unwrap();
        assert!(holds(cluster.store(node), 1));
    }
}
