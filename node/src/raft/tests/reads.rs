//! Reads of a leader whose messages are delayed.

use super::cluster::{Cluster, holds, open_session, soon, until};
use crate::{
    metadata::MetadataStore as _,
    raft::net::link::{Connection, Dial, Link},
};
use futures_util::poll;
use openraft::ReadPolicy;
use std::{collections::BTreeSet, io, pin::pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::watch,
};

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

/// Like a leader that was paused while its followers answered. They may have elected another one since.
#[tokio::test(flavor = "multi_thread")]
async fn answers_from_before_a_read_do_not_confirm_it() {
    let (requests, answers) = (Held::default(), Held::default());
    let mut cluster = Cluster::new(3);
    cluster.options.link.dial = dial(&requests, &answers);
    cluster.options.tick = Duration::from_secs(3_600);
    cluster.options.election_max = Duration::from_secs(5);
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let (store, followers) = (cluster.store(leader), [(leader + 1) % 3, (leader + 2) % 3]);
    let addresses = followers.map(|node| cluster.addresses[node].clone());
    // The last of the entries that a new cluster writes by itself.
    until("the number of voters", || (store.view().unwrap().cluster().unwrap().voters > 0).then_some(())).await;
    cluster.assert_same_state().await;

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
    let (mut barrier, mut by_openraft) =
        (pin!(store.barrier(soon())), pin!(raft.get_read_linearizer(ReadPolicy::ReadIndex)));
    assert!(poll!(&mut barrier).is_pending() && poll!(&mut by_openraft).is_pending());
    raft.with_raft_state(|_| ()).await.unwrap();

    // The first answer commits the change. The leader tells this to the second follower, in a request without entries.
    answers.send_modify(|held| _ = held.remove(&addresses[0]));
    change.await.unwrap();
    assert!(holds(store, 1));
    answers.send_replace(BTreeSet::new());
    let _ = by_openraft
        .await
        .expect("openraft takes the second answer for a new one; if it no longer does, remove `confirmations`");
    let early = tokio::time::timeout(Duration::from_millis(500), &mut barrier).await;
    assert!(early.is_err(), "the read has passed with old answers: {early:?}");
    requests.send_replace(BTreeSet::new());
    barrier.await.unwrap();
}
