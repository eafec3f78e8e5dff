//! Invalid requests of a broken or newer node to the cluster port. The sender gets an error, and no node stops.

use super::cluster::{Cluster, holds, open_session, soon, write};
use crate::{
    net::{
        link::Link,
        peers::{Envelope, Lane, Peers},
    },
    types::NodeInfo,
};
use bytes::Bytes;
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::{metadata::operation, wire::cluster as wire};
use prost::Message as _;
use rand::{Rng as _, RngCore as _, SeedableRng as _, rngs::StdRng};

const KINDS: u64 = 1000;

/// An invalid encoded operation, or a valid one that no node would send.
fn odd(kind: u64, random: &mut StdRng) -> Bytes {
    let mut good = operation(Bytes::copy_from_slice(&[7; 16]), 0, open_session(kind)).encode_to_vec();
    match kind % 4 {
        0 => {
            let mut bytes = vec![0; random.random_range(0..300)];
            random.fill_bytes(&mut bytes);
            bytes.into()
        }
        // A command with a field number that no version has used. Field 3 of the operation is the command.
        1 => {
            let mut command = Vec::new();
            prost::encoding::encode_key(200 + kind as u32, prost::encoding::WireType::LengthDelimited, &mut command);
            command.push(0);
            let mut bytes = good[..18].to_vec();
            prost::encoding::encode_key(3, prost::encoding::WireType::LengthDelimited, &mut bytes);
            bytes.push(command.len() as u8);
            bytes.extend(command);
            bytes.into()
        }
        2 => {
            let at = random.random_range(0..good.len());
            good[at] ^= 1 << random.random_range(0..8);
            good.into()
        }
        _ => good[..random.random_range(0..good.len())].to_vec().into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn a_thousand_kinds_of_garbage_stop_no_node() {
    let cluster = Cluster::started(3).await;
    let seed = rand::random();
    eprintln!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let leader = cluster.leader().await;
    let (from, to) = (cluster.store((leader + 1) % 3).status(), cluster.store(leader).status());
    let envelope = Envelope {
        cluster_id: to.cluster_id.clone().unwrap(),
        from_node: from.node_id.unwrap(),
        from_disk: from.disk_id,
        to_node: to.node_id.unwrap(),
        to_disk: to.disk_id,
    };
    let seal = envelope.sealed().unwrap();
    let info = NodeInfo { address: cluster.addresses[leader].clone(), disk_id: to.disk_id, name: String::new() };
    let peers = Peers::new(Link::default(), None, tokio::runtime::Handle::current());
    let mut refused = 0;
    for kind in 0..KINDS {
        let bytes = odd(kind, &mut random);
        let request = wire::ProposeRequest { operations: vec![bytes.clone()], ..Default::default() };
        let answer = peers.forward(&info, &seal).unwrap().propose(request).await;
        refused += u64::from(answer.is_err());
        if kind % 4 == 1 {
            assert_eq!(answer.unwrap_err().code(), tonic::Code::InvalidArgument, "kind {kind}");
        }
        // The same bytes as a log entry, from a node that claims to be the leader. Its term is too old to be accepted.
        let entry = wire::Entry {
            log_id: Some(wire::LogId { term: 0, node_id: from.node_id.unwrap(), index: kind }),
            payload: Some(wire::entry::Payload::Normal(bytes)),
        };
        let request = wire::AppendRequest {
            vote: Some(wire::Vote { term: 0, node_id: from.node_id.unwrap(), committed: true }),
            prev_log_id: None,
            entries: vec![entry],
            leader_commit: None,
        };
        let mut client = peers.raft(&info.address, &seal, Lane::Append).unwrap();
        if let Ok(answers) = client.append(futures_util::stream::iter([request])).await {
            let answer = answers.into_inner().message().await.ok().flatten();
            // openraft would answer with its higher vote.
            assert!(kind % 4 != 1 || answer.is_none(), "kind {kind} was passed on to openraft");
            let accepted =
                answer.is_some_and(|answer| matches!(answer.result, Some(wire::append_response::Result::Matching(_))));
            assert!(!accepted, "kind {kind}");
        }
    }
    eprintln!("{refused} of {KINDS} kinds were refused, the others changed nothing or what they said");
    assert!(refused > KINDS / 2);
    for node in 0..3 {
        write(cluster.store(node), 5_000_000 + node as u64).await;
    }
    for node in 0..3 {
        cluster.store(node).barrier(soon()).await.unwrap();
        assert!((0..3).all(|id| holds(cluster.store(node), 5_000_000 + id)));
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_snapshot_is_the_problem_of_a_node_that_is_behind() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let (from, to) = (cluster.store(leader).status(), cluster.store(follower).status());
    let envelope = Envelope {
        cluster_id: to.cluster_id.unwrap(),
        from_node: from.node_id.unwrap(),
        from_disk: from.disk_id,
        to_node: to.node_id.unwrap(),
        to_disk: to.disk_id,
    };
    let peers = Peers::new(Link::default(), None, tokio::runtime::Handle::current());
    let mut client = peers.raft(&cluster.addresses[follower], &envelope.sealed().unwrap(), Lane::Snapshot).unwrap();
    let header = wire::SnapshotHeader {
        vote: Some(wire::Vote { term: from.term, node_id: from.node_id.unwrap(), committed: true }),
        last_log_id: Some(wire::LogId { term: from.term, node_id: 1, index: from.last_log_index + 50 }),
        format: 1,
        ..Default::default()
    };
    let chunk = wire::SnapshotChunk { part: Some(wire::snapshot_chunk::Part::Header(header)) };
    client.install_snapshot(futures_util::stream::iter([chunk])).await.unwrap_err();
    let problem = cluster.store(follower).problem().unwrap();
    assert!(problem.contains("refused the leader's snapshot: snapshot format 1"), "{problem}");

    // Another leader may still have the entries.
    for id in 0..50 {
        write(cluster.store(follower), id).await;
    }
    assert_eq!(cluster.store(follower).problem(), None);
}
