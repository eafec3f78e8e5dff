//! Reads of a leader whose messages are delayed.

use super::cluster::{Cluster, holds, open_session, soon, until};
use crate::{
    net::link::{Connection, Dial, Link},
    replica::read_index,
};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::cluster::{self as wire, read_index_response::Result as Answer};
use futures_util::poll;
use std::{collections::BTreeSet, io, pin::pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::watch,
};

/// Time for which a read must not pass.
const HELD: Duration = Duration::from_millis(500);

/// Addresses of the nodes whose messages are held back.
type Held = watch::Sender<BTreeSet<String>>;

async fn relay(from: impl AsyncRead, to: impl AsyncWrite, held: &Held, address: &str) -> io::Result<()> {
    let (mut from, mut to, mut buffer) = (pin!(from), pin!(to), vec![0; 16 << 10]);
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        held.subscribe().wait_for(|held| !held.contains(address)).await.map(drop).unwrap();
        to.write_all(&buffer[..length]).await?;
    }
}

/// Connections that can hold back the requests to a node, and its answers.
fn dial(requests: &Held, answers: &Held) -> Dial {
    let (requests, answers) = (requests.clone(), answers.clone());
    Arc::new(move |address| {
        let (requests, answers) = (requests.clone(), answers.clone());
        Box::pin(async move {
            let (from_server, to_server) = tokio::io::split((Link::default().dial)(address.clone()).await?);
            let (client, near) = tokio::io::duplex(64 << 10);
            let (from_client, to_client) = tokio::io::split(near);
            #[expect(clippy::disallowed_methods, reason = "the task ends with the connection")]
            tokio::spawn(async move {
                let up = relay(from_client, to_server, &requests, &address);
                tokio::try_join!(up, relay(from_server, to_client, &answers, &address))
            });
            let client: Connection = Box::new(client);
            Ok(client)
        })
    })
}

/// A cluster that elects no other leader for some seconds, and writes nothing by itself. Returns its leader.
async fn quiet(nodes: usize, requests: &Held, answers: &Held) -> (Cluster, usize) {
    let mut cluster = Cluster::new(nodes);
    cluster.options.link.dial = dial(requests, answers);
    cluster.options.tick = Duration::from_secs(3_600);
    cluster.options.election_max = Duration::from_secs(5);
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let store = cluster.store(leader);
    // The last of the entries that a new cluster writes by itself.
    until("the number of voters", || (store.view().unwrap().cluster().unwrap().voters > 0).then_some(())).await;
    cluster.assert_same_state().await;
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_confirms_its_own_read_only_with_a_vote_for_the_leader() {
    let requests = Held::default();
    let (cluster, leader) = quiet(3, &requests, &Held::default()).await;
    let replica = |node: usize| &cluster.store(node % 3).host.parts().unwrap().replica;
    requests.send_replace([1, 2].map(|next| cluster.addresses[(leader + next) % 3].clone()).into());
    cluster.store((leader + 1) % 3).barrier(soon()).await.unwrap();

    let ours = replica(leader).log.standing().vote().unwrap().leader_id;
    let vote = |term| Some(wire::Vote { term, node_id: ours.node_id, committed: true });
    let follower = replica(leader + 1).me.node_id;
    for (from, vote, passes) in [
        (follower, vote(ours.term), true),
        (follower, vote(ours.term + 1), false),
        (follower, None, false),
        (u64::MAX, vote(ours.term), false),
    ] {
        let answer = read_index::answer(replica(leader), from, wire::ReadIndexRequest { vote });
        let answer = tokio::time::timeout(HELD, answer).await.ok().and_then(|answer| answer.ok()?.result);
        assert_eq!(matches!(answer, Some(Answer::Index(_))), passes, "node {from} with {vote:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_need_three_nodes_of_five_whichever_hang() {
    let requests = Held::default();
    let (cluster, leader) = quiet(5, &requests, &Held::default()).await;
    let hang = |nodes: &[usize]| {
        requests.send_replace(nodes.iter().map(|next| cluster.addresses[(leader + next) % 5].clone()).collect())
    };
    let readers = [cluster.store(leader), cluster.store((leader + 1) % 5)];
    for nodes in [[2, 3], [2, 4], [3, 4]] {
        hang(&nodes);
        for reader in readers {
            reader.barrier(soon()).await.unwrap();
        }
    }
    hang(&[2, 3, 4]);
    for reader in readers {
        reader.barrier(tokio::time::Instant::now() + HELD).await.unwrap_err();
    }
}

/// Like a leader that was paused while its followers answered. They may have elected another one since.
#[tokio::test(flavor = "multi_thread")]
async fn answers_from_before_a_read_do_not_confirm_it() {
    let (requests, answers) = (Held::default(), Held::default());
    let (cluster, leader) = quiet(3, &requests, &answers).await;
    let (store, followers) = (cluster.store(leader), [(leader + 1) % 3, (leader + 2) % 3]);
    let addresses = followers.map(|node| cluster.addresses[node].clone());

    answers.send_replace(addresses.clone().into());
    let last = store.status().last_log_index;
    let mut change = pin!(store.propose(open_session(1), soon()));
    assert!(poll!(&mut change).is_pending());
    for node in followers {
        until("the follower has the change", || (cluster.store(node).status().last_log_index > last).then_some(()))
            .await;
    }
    requests.send_replace(addresses.clone().into());
    let raft = &store.host.parts().unwrap().replica.raft;
    let mut barrier = pin!(store.barrier(soon()));
    // By then, the barrier relies on heartbeats.
    assert!(tokio::time::timeout(HELD, &mut barrier).await.is_err());
    raft.with_raft_state(|_| ()).await.unwrap();

    // The first answer commits the change. The leader tells this to the second follower, in a request without entries.
    answers.send_modify(|held| _ = held.remove(&addresses[0]));
    change.await.unwrap();
    assert!(holds(store, 1));
    answers.send_replace(BTreeSet::new());
    let early = tokio::time::timeout(HELD, &mut barrier).await;
    assert!(early.is_err(), "the read has passed with old answers: {early:?}");
    requests.send_replace(BTreeSet::new());
    barrier.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_answer_on_a_line_is_not_taken_for_that_of_the_next_question() {
    let answers = Held::default();
    let (cluster, leader) = quiet(3, &Held::default(), &answers).await;
    let replica = |node: usize| &cluster.store(node % 3).host.parts().unwrap().replica;
    let (asked, asking) = (&replica(leader).me, replica(leader + 1));
    let question = wire::line_question::Call::ReadIndex(wire::ReadIndexRequest { vote: None });
    let read_index = || async {
        loop {
            match asking.lines.call::<wire::ReadIndexResponse>(asked.node_id, &asked.info, question).await {
                Some(answer) => return answer.unwrap().result,
                // The line is not open yet.
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let before = tokio::time::timeout_at(soon(), read_index()).await.unwrap();
    answers.send_replace([cluster.addresses[leader].clone()].into());
    tokio::time::timeout(HELD, read_index()).await.unwrap_err();
    cluster.store(leader).propose(open_session(1), soon()).await.unwrap();
    answers.send_replace(BTreeSet::new());
    let after = tokio::time::timeout_at(soon(), read_index()).await.unwrap();
    assert!(
        matches!((&before, &after), (Some(Answer::Index(old)), Some(Answer::Index(new))) if new > old),
        "{before:?}, {after:?}"
    );
}
