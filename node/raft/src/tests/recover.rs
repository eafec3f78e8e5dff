//! Recovery of a cluster that has lost its quorum, and the fence that stops the old one.

use super::{
    cluster::{Cluster, has_ended, holds, is_no_quorum, open_session, owners, soon, until, write},
    damage::{copy, replace},
};
use crate::{
    Options, RaftStore,
    offline::{self, Survivor},
};
use flotilla_base::lifecycle::Lifecycle;
use flotilla_metadata::{Error, MetadataStore as _};
use flotilla_proto::wire::metadata as meta;
use prometheus_client::registry::Registry;
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_continues_after_a_crash_between_any_two_steps() {
    let mut cluster = owners().await;

    // The others may have committed the last session before node 0 has flushed it. Without one of them, a write needs node 0.
    let follower = if cluster.store(1).is_leader() { 2 } else { 1 };
    cluster.kill(follower).await;
    write(cluster.store(0), 11).await;

    let image = tempfile::tempdir().unwrap();
    copy(&cluster.data_dir(0), image.path());
    for node in (0..3).filter(|node| *node != follower) {
        cluster.kill(node).await;
    }
    for steps in 0..4 {
        replace(&cluster.data_dir(0), image.path());
        let config = cluster.config(0);
        let mut survivor = Survivor::open(&config).await.unwrap();
        assert_eq!((survivor.found.members.len(), survivor.found.voters[0].len()), (3, 3));
        let store = survivor.begin(Some(("r".into(), "i".into()))).unwrap();
        if steps > 0 {
            survivor.change_state().unwrap();
        }
        if steps > 1 {
            survivor.change_log().await.unwrap();
        }
        if steps > 2 {
            survivor.change_identity().unwrap();
        }
        drop(survivor);
        let (lifecycle, mut figures) = (Lifecycle::new(), Registry::default());
        let started = RaftStore::start(&config, &lifecycle, &mut figures, Options::default(), Default::default()).await;
        assert!(matches!(started, Err(crate::Error::HalfRecovered)), "after {steps} steps");
        assert!(matches!(offline::repair(&config, true).await, Err(crate::Error::HalfRecovered)));

        let survivor = Survivor::open(&config).await.unwrap();
        assert_eq!(survivor.planned().as_ref(), Some(&store));
        survivor.finish().await.unwrap();
        cluster.start(0).await;
        let node = cluster.store(0);
        write(node, 10).await;
        assert!((0..10).all(|id| has_ended(node, id) && !holds(node, id)), "after {steps} steps");
        assert_eq!((node.cluster_id(), node.status().nodes.len()), (Some(store.cluster_id.clone()), 1));
        let view = node.view().unwrap();
        let place = |cluster_id: &str| (cluster_id.to_owned(), "i".to_owned());
        assert_eq!(view.places().unwrap(), [(store.cluster_id, store.incarnation), place("c"), place("r")]);
        assert_eq!(view.gc().unwrap().1.mode(), meta::GcMode::Paused);
        drop(view);
        cluster.kill(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_node_starts_although_its_recovery_was_not_completed() {
    let mut cluster = Cluster::started(3).await;
    cluster.kill(0).await;
    let config = cluster.config(0);
    Survivor::open(&config).await.unwrap().begin(None).unwrap();
    for name in ["log", "state"] {
        std::fs::remove_dir_all(config.data_dir.join(name)).unwrap();
    }
    for name in ["identity.json", "identity-copy.json"] {
        std::fs::remove_file(config.data_dir.join(name)).unwrap();
    }
    for _ in 0..2 {
        cluster.start(0).await;
        write(cluster.store(0), 1).await;
        cluster.stop(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_another_history_cannot_be_recovered() {
    let mut cluster = owners().await;
    cluster.kill(0).await;
    crate::storage::state_machine::files::mark_diverged(&cluster.data_dir(0).join("state")).unwrap();
    let refusal = Survivor::open(&cluster.config(0)).await.err().expect("refused").to_string();
    assert!(refusal.contains("has a different history: use another node"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_beside_the_store_of_another_cluster_acknowledges_nothing() {
    let mut cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    let (returns, away) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(returns).await;
    cluster.sources.store_owner = Some("other".to_owned());
    cluster.start(returns).await;
    until("the node follows", || cluster.store(returns).status().leader).await;
    cluster.kill(away).await;
    let change = cluster.store(leader).propose(open_session(1), Instant::now() + Duration::from_secs(3)).await;
    assert!(is_no_quorum(&change), "{change:?}");
    cluster.store(returns).set_fence(None);
    write(cluster.store(leader), 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_fence_refuses_changes_and_reads_of_all_nodes() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    let fence = cluster.store(leader);
    fence.set_fence(Some("the store has moved".to_owned()));
    assert_eq!(fence.fence().as_deref(), Some("the store has moved"));
    let is_refused = |error: Error| matches!(error, Error::NoQuorum(reason) if reason == "the store has moved");
    for node in [leader, (leader + 1) % 3] {
        let store = cluster.store(node);
        assert!(is_refused(store.propose(open_session(1), soon()).await.unwrap_err()), "node {node}");
        assert!(is_refused(store.barrier(soon()).await.unwrap_err()), "node {node}");
    }
    fence.set_fence(None);
    write(cluster.store(leader), 1).await;
}

/// Like a leader that cannot read the marker of the store.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cannot_change_anything_while_the_fences_of_the_others_are_closed() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for node in others {
        cluster.store(node).set_fence(Some("the store has moved".to_owned()));
    }
    let change = cluster.store(leader).propose(open_session(1), Instant::now() + Duration::from_secs(3)).await;
    assert!(is_no_quorum(&change), "{change:?}");
    for node in others {
        cluster.store(node).set_fence(None);
    }
    write(cluster.store(leader), 2).await;
}
