//! Changes of the members: new nodes, dead voters, removed nodes, new addresses.

use super::cluster::{Cluster, holds, soon, until, write};
use crate::{
    ChangeError, NodeChange, RaftStore,
    members::CHANGE_TIMEOUT,
    port::service::Peer,
    storage::{
        identity::{IdentityFile, Member},
        state_machine::files,
    },
    types::{DiskId, Membership, NodeInfo},
};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::cluster::{JoinRequest, join_response::Result as Answer, join_server::Join as _};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

const DEAD_AFTER: Duration = Duration::from_secs(2);

fn id(cluster: &Cluster, node: usize) -> u64 {
    cluster.store(node).status().node_id.unwrap()
}

fn voters(store: &RaftStore) -> BTreeSet<u64> {
    store.status().nodes.iter().filter(|node| node.voter).map(|node| node.id).collect()
}

/// Waits until all running nodes know that exactly these are the voters.
async fn until_voters<const N: usize>(cluster: &Cluster, expected: [u64; N]) {
    let expected = BTreeSet::from(expected);
    for node in cluster.running() {
        until("the new voters", || (voters(cluster.store(node)) == expected).then_some(())).await;
    }
}

async fn start_new(cluster: &mut Cluster) -> usize {
    let added = cluster.add();
    cluster.start(added).await;
    cluster.store(added).barrier(soon()).await.unwrap();
    added
}

/// Waits until a restart of the node requires its log.
async fn until_log_seen(cluster: &Cluster, node: usize) {
    let identity = &cluster.store(node).host.identity;
    until("the identity knows of the log", || identity.get().member.filter(|member| member.log_seen)).await;
}

/// Waits until the node stops because it was removed.
async fn until_removed(store: &RaftStore) {
    let failure = tokio::time::timeout_at(soon(), store.failed()).await.unwrap();
    assert!(failure.lasts && failure.reason.contains("was removed from the cluster"), "{failure}");
}

/// Gives a stopped node another port.
fn relocate(cluster: &mut Cluster, node: usize) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.addresses[node] = listener.local_addr().unwrap().to_string();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_asks_other_learners_only_on_demand_or_without_a_leader() {
    let mut cluster = Cluster::started(1).await;
    let learner = start_new(&mut cluster).await;
    let other = start_new(&mut cluster).await;
    let other_id = id(&cluster, other);
    let store = cluster.store(learner).clone();
    let replica = &store.host.parts().unwrap().replica;
    let is_skipped = || {
        let has_no_answer = replica.agreement.scope.skips(other_id) && replica.agreement.last(other_id).is_none();
        (has_no_answer && replica.metrics.members_silent.get() == 0).then_some(())
    };

    // A whole node reads by itself for its readiness, and so counts as one that serves.
    let voter = cluster.store(0).clone();
    let mut reader = tokio::task::JoinSet::<()>::new();
    reader.spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(200));
        loop {
            pace.tick().await;
            voter.barrier(soon()).await.unwrap();
        }
    });

    until("the other learner to be skipped", is_skipped).await;
    assert!(store.answers().await.contains_key(&other_id));
    assert!(store.live_members().unwrap().1.contains(&other_id));
    until("the end of the demand", is_skipped).await;

    reader.shutdown().await;
    cluster.kill(0).await;
    until("the other learner to be asked", || replica.agreement.reaches(other_id).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_knows_of_the_clients_of_another_node() {
    let mut cluster = Cluster::started(1).await;
    let learner = start_new(&mut cluster).await;
    assert!(!cluster.store(0).has_active_clients());

    until("the leader to know of clients", || {
        cluster.store(learner).record_client();
        cluster.store(0).has_active_clients().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_address_of_its_own_joins_as_a_learner() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 1).await;
    start_new(&mut cluster).await;
    let nodes = || cluster.store(0).status().nodes;
    until("the new member", || (nodes().len() == 4).then_some(())).await;
    assert_eq!(nodes().iter().filter(|node| node.voter).count(), 3, "all seats are taken");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_voter_loses_its_seat_and_takes_the_next_free_one() {
    let mut cluster = Cluster::new(3);
    cluster.dead_after = Some(DEAD_AFTER);
    cluster.start_all().await;
    let spare = start_new(&mut cluster).await;
    let ids: Vec<u64> = (0..4).map(|node| id(&cluster, node)).collect();
    let leader = cluster.leader().await;
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);

    cluster.kill(dead).await;
    until_voters(&cluster, [ids[leader], ids[other], ids[spare]]).await;
    write(cluster.store(spare), 1).await;

    cluster.start(dead).await;
    cluster.store(dead).barrier(soon()).await.unwrap();
    assert!(holds(cluster.store(dead), 1));
    assert_eq!(id(&cluster, dead), ids[dead], "it is still a member");
    assert!(!voters(cluster.store(dead)).contains(&ids[dead]));

    cluster.kill(other).await;
    until_voters(&cluster, [ids[leader], ids[spare], ids[dead]]).await;
    write(cluster.store(dead), 2).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_dead_voters_of_five_are_replaced() {
    let mut cluster = Cluster::new(5);
    cluster.dead_after = Some(DEAD_AFTER);
    cluster.start_all().await;
    let spares = [start_new(&mut cluster).await, start_new(&mut cluster).await];
    let ids: Vec<u64> = (0..7).map(|node| id(&cluster, node)).collect();
    let leader = cluster.leader().await;
    let dead = [leader, (leader + 1) % 5];
    for node in dead {
        cluster.kill(node).await;
    }
    let left: Vec<u64> = (0..5).filter(|node| !dead.contains(node)).map(|node| ids[node]).collect();
    until_voters(&cluster, [left[0], left[1], left[2], ids[spares[0]], ids[spares[1]]]).await;
    write(cluster.store(spares[0]), 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_accepts_no_entries_takes_no_seat() {
    let mut cluster = Cluster::new(3);
    cluster.dead_after = Some(DEAD_AFTER);
    cluster.start_all().await;
    let (stuck, spare) = (start_new(&mut cluster).await, start_new(&mut cluster).await);
    cluster.store(stuck).set_fence(Some("the store belongs to another cluster".to_owned()));
    let leader = cluster.leader().await;
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let expected = BTreeSet::from([leader, other, spare].map(|node| id(&cluster, node)));
    cluster.kill(dead).await;
    until("the new voters", || (voters(cluster.store(leader)) == expected).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_finishes_a_change_of_the_voters_and_removes_nobody() {
    let mut cluster = Cluster::started(3).await;
    let spare = start_new(&mut cluster).await;
    write(cluster.store(0), 1).await;
    let leader = cluster.leader().await;
    let ids: Vec<u64> = (0..4).map(|node| id(&cluster, node)).collect();
    let (out, kept) = ((leader + 1) % 3, (leader + 2) % 3);
    let after = [ids[leader], ids[kept], ids[spare]];
    {
        let raft = cluster.store(leader).host.parts().unwrap().replica.raft.clone();
        let known = raft.metrics().borrow_watched().clone();
        let members = known.membership_config.membership();
        let nodes = members.nodes().map(|(id, info)| (*id, info.clone())).collect::<BTreeMap<_, _>>();
        let joint = vec![members.get_joint_config()[0].clone(), BTreeSet::from(after)];
        let joint = Membership::new(joint, nodes).unwrap();
        raft.append_membership(joint, openraft::EntryPayload::Blank, []).await.unwrap();
    }
    cluster.kill(leader).await;
    until_voters(&cluster, after).await;
    write(cluster.store(out), 2).await;
    assert_eq!(cluster.store(out).status().nodes.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_stops_and_its_disk_does_not_come_back_under_another_id() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 1).await;
    let removed = cluster.leader().await;
    let (asked, other) = ((removed + 1) % 3, (removed + 2) % 3);
    let ids: Vec<u64> = (0..3).map(|node| id(&cluster, node)).collect();
    for _repeated in 0..2 {
        cluster.store(asked).change_nodes(NodeChange::Remove(ids[removed]), soon()).await.unwrap();
    }
    for moves in [true, false] {
        until_removed(cluster.store(removed)).await;
        cluster.kill(removed).await;
        if moves {
            relocate(&mut cluster, removed);
            cluster.start(removed).await;
        }
    }
    write(cluster.store(other), 2).await;
    let members: Vec<u64> = cluster.store(other).status().nodes.iter().map(|node| node.id).collect();
    assert_eq!(BTreeSet::from_iter(members), BTreeSet::from([ids[asked], ids[other]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_is_not_removed_just_after_another_one_has_failed() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 1).await;
    let leader = cluster.leader().await;
    let (failed, needed) = ((leader + 1) % 3, id(&cluster, (leader + 2) % 3));
    let failed_id = id(&cluster, failed);
    let agreement = || &cluster.store(leader).host.parts().unwrap().replica.agreement;
    until("the leader has heard the node", || agreement().reaches(failed_id).then_some(())).await;
    cluster.kill(failed).await;
    let removed = cluster.store(leader).change_nodes(NodeChange::Remove(needed), soon()).await;
    assert!(matches!(&removed, Err(ChangeError::Refused(reason)) if reason.contains("1 of 2")), "{removed:?}");
    write(cluster.store(leader), 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_has_just_returned_with_a_damaged_disk_does_not_count() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 1).await;
    let leader = cluster.leader().await;
    let (failed, needed) = ((leader + 1) % 3, id(&cluster, (leader + 2) % 3));
    let failed_id = id(&cluster, failed);
    let agreement = || &cluster.store(leader).host.parts().unwrap().replica.agreement;
    until("the leader has heard the node", || agreement().could_lead(failed_id).then_some(())).await;
    cluster.kill(failed).await;
    files::mark_diverged(&cluster.data_dir(failed).join("state")).unwrap();
    cluster.start(failed).await;
    let store = cluster.store(leader);
    // The answer depends on whether the node has joined as a new one by then. Either way, writes must go on.
    let _ = store.change_nodes(NodeChange::Remove(needed), Instant::now() + Duration::from_secs(1)).await;
    write(store, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_nodes_that_come_back_together_stop() {
    let mut cluster = Cluster::started(5).await;
    let leader = cluster.leader().await;
    let removed = [(leader + 1) % 5, (leader + 2) % 5];
    let ids = removed.map(|node| id(&cluster, node));
    for node in removed {
        cluster.kill(node).await;
    }
    for node_id in ids {
        cluster.store(leader).change_nodes(NodeChange::Remove(node_id), soon()).await.unwrap();
    }
    for node in removed {
        cluster.start(node).await;
    }
    for node in removed {
        until_removed(cluster.store(node)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_removed_before_it_received_the_log_stops() {
    let mut cluster = Cluster::started(3).await;
    let added = cluster.add();
    let cluster_id = cluster.store(0).cluster_id().unwrap();
    let member = Member { cluster_id, node_id: 9, log_seen: false };
    IdentityFile::open(&cluster.data_dir(added)).unwrap().set(Some(member), None).unwrap();
    cluster.start(added).await;
    until_removed(cluster.store(added)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_can_be_replaced() {
    let mut cluster = Cluster::started(1).await;
    write(cluster.store(0), 1).await;
    let new = start_new(&mut cluster).await;
    let replace = NodeChange::Replace { node: id(&cluster, 0), by: None };
    cluster.store(new).change_nodes(replace, soon()).await.unwrap();
    until_removed(cluster.store(0)).await;
    write(cluster.store(new), 2).await;
    assert!(holds(cluster.store(new), 1));
    assert_eq!(voters(cluster.store(new)), BTreeSet::from([id(&cluster, new)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_gets_its_id_only_after_a_majority_has_confirmed_it() {
    let mut cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    for node in [(leader + 1) % 3, (leader + 2) % 3] {
        cluster.kill(node).await;
    }
    let store = cluster.store(leader);
    let parts = store.host.parts().unwrap();
    let new = NodeInfo { address: "127.0.0.1:1".into(), disk_id: DiskId([7; 16]), name: String::new() };
    let join = JoinRequest { disk_id: new.disk_id.to_bytes(), address: new.address.clone(), ..JoinRequest::default() };
    let joined = async {
        until("the new member", || (store.status().nodes.len() == 4).then_some(())).await;
        parts.membership.join(join).await.unwrap().result
    };
    let answer = tokio::select! {
        _ = parts.replica.raft.add_learner(70_000, new, false) => panic!("there is no quorum"),
        answer = joined => answer,
    };
    assert!(matches!(answer, Some(Answer::NotLeader(_))), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_is_not_told_that_it_was_removed() {
    let cluster = Cluster::started(1).await;
    let join = |cluster_id: &str| JoinRequest {
        disk_id: DiskId([7; 16]).to_bytes(),
        address: "127.0.0.1:1".into(),
        node_id: 2,
        cluster_id: cluster_id.into(),
        cluster_name: "test".into(),
        ..JoinRequest::default()
    };
    cluster.leader().await;
    let host = &cluster.store(0).host;
    let ours = cluster.store(0).cluster_id().unwrap();
    let peer = Peer(host.clone());
    let answer = |id| peer.join(tonic::Request::new(join(id)));
    let refused = answer("another").await.unwrap_err();
    assert!(refused.message().contains("belongs to cluster"), "{refused}");
    let removed = answer(&ours).await.unwrap().into_inner().result;
    assert!(matches!(&removed, Some(Answer::Refused(reason)) if reason.contains("was removed")), "{removed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_waits_for_a_majority_does_not_keep_a_moved_node_away() {
    // A leader begins no change after its lease has ended, so the lease must outlast the kills.
    let mut cluster = Cluster::new(3);
    cluster.options.election_max = CHANGE_TIMEOUT;
    cluster.start_all().await;
    let spare = start_new(&mut cluster).await;
    let spare_id = id(&cluster, spare);
    let leader = cluster.leader().await;
    let moved = (leader + 1) % 3;
    until_log_seen(&cluster, moved).await;
    for node in [spare, moved, (leader + 2) % 3] {
        cluster.kill(node).await;
    }
    let store = cluster.store(leader).clone();
    let moving = async {
        until("a change without a majority", || (store.status().nodes.len() == 3).then_some(())).await;
        relocate(&mut cluster, moved);
        cluster.start(moved).await;
    };
    let (removed, ()) = tokio::join!(store.change_nodes(NodeChange::Remove(spare_id), soon()), moving);
    removed.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_moves_to_the_old_address_of_a_voter_does_not_replace_it() {
    let mut cluster = Cluster::started(3).await;
    let spare = start_new(&mut cluster).await;
    let leader = cluster.leader().await;
    let voter = (leader + 1) % 3;
    let [voter_id, spare_id] = [voter, spare].map(|node| id(&cluster, node));
    for node in [voter, spare] {
        until_log_seen(&cluster, node).await;
        cluster.kill(node).await;
    }
    cluster.addresses.swap(voter, spare);
    cluster.start(spare).await;
    let nodes = until("the new address of the learner", || {
        let nodes = cluster.store(leader).status().nodes;
        let has_moved = nodes.iter().any(|node| node.id == spare_id && node.address == cluster.addresses[spare]);
        has_moved.then_some(nodes)
    })
    .await;
    let addresses: BTreeSet<&String> = nodes.iter().map(|node| &node.address).collect();
    assert_eq!(addresses.len(), 4, "two members have the same address: {nodes:?}");
    cluster.start(voter).await;
    cluster.store(voter).barrier(soon()).await.unwrap();
    assert_eq!(id(&cluster, voter), voter_id);
    assert!(voters(cluster.store(leader)).contains(&voter_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_replace_promote_and_transfer_from_any_node() {
    let mut cluster = Cluster::started(3).await;
    let spare = start_new(&mut cluster).await;
    let ids: Vec<u64> = (0..4).map(|node| id(&cluster, node)).collect();
    let leader = cluster.leader().await;
    let (next, replaced) = ((leader + 1) % 3, (leader + 2) % 3);
    let asked = cluster.store(spare).clone();

    asked.change_nodes(NodeChange::Transfer(Some(ids[next])), soon()).await.unwrap();
    assert_eq!(cluster.leader().await, next);
    asked.change_nodes(NodeChange::Transfer(None), soon()).await.unwrap();
    until("another leader", || asked.status().leader.filter(|leader| *leader != ids[next])).await;

    let refused = asked.change_nodes(NodeChange::Promote(ids[spare]), soon()).await.unwrap_err();
    assert!(matches!(&refused, ChangeError::Refused(reason) if reason.contains("all 3 voters answer")), "{refused}");
    asked.change_nodes(NodeChange::Replace { node: ids[replaced], by: None }, soon()).await.unwrap();
    cluster.kill(replaced).await;
    until_voters(&cluster, [ids[leader], ids[next], ids[spare]]).await;
    write(&asked, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_addresses_have_all_changed_writes_again() {
    let mut cluster = Cluster::started(3).await;
    write(cluster.store(0), 1).await;
    for node in 0..3 {
        until_log_seen(&cluster, node).await;
    }
    let ids: Vec<u64> = (0..3).map(|node| id(&cluster, node)).collect();
    for node in 0..3 {
        cluster.kill(node).await;
    }
    for node in 0..3 {
        relocate(&mut cluster, node);
    }
    cluster.start_all().await;
    write(cluster.store(0), 2).await;
    for node in 0..3 {
        until("all new addresses", || {
            let nodes = cluster.store(node).status().nodes;
            let is_new =
                |of: usize| nodes.iter().any(|member| member.id == ids[of] && member.address == cluster.addresses[of]);
            (0..3).all(is_new).then_some(())
        })
        .await;
        assert_eq!(id(&cluster, node), ids[node]);
        cluster.store(node).barrier(soon()).await.unwrap();
        assert!(holds(cluster.store(node), 1) && holds(cluster.store(node), 2));
    }
}
