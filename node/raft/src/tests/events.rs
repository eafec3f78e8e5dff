//! Events on real nodes: all nodes have the same ones, also after a change of the leader.

use super::cluster::{Cluster, soon};
use flotilla_metadata::{MetadataStore, RequestInfo, Terms};
use flotilla_proto::wire::metadata as wire;
use std::sync::Arc;

fn put(n: u8) -> wire::PutManifest {
    wire::PutManifest {
        repository: "team/app".to_owned(),
        digest: [[1].as_slice(), &[n; 32]].concat().into(),
        new_repository_id: vec![n; 16].into(),
        ..wire::PutManifest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_have_the_same_events_with_the_node_that_handled_the_request() {
    let mut cluster = Cluster::started(3).await;
    let store = |cluster: &Cluster, node: usize| -> Arc<dyn MetadataStore> { cluster.store(node).clone() };
    let leader = cluster.leader().await;
    let settings = Some(wire::EventSettings { on: true, keep_ms: 600_000, bytes_max: 1 << 20 });
    let configure = wire::ConfigureEvents { settings, endpoints: vec!["hook".to_owned()] };
    store(&cluster, leader).change(configure).await.unwrap();

    let follower = (leader + 1) % 3;
    let request = RequestInfo { id: "1f".to_owned(), ..RequestInfo::default() };
    let asked = store(&cluster, follower);
    asked.barrier(soon()).await.unwrap();
    asked.change_with(put(1), Terms { request: Some(&request), ..Terms::default() }).await.unwrap();
    cluster.kill(leader).await;
    asked.change_with(put(2), Terms { request: Some(&request), ..Terms::default() }).await.unwrap();
    drop(asked);
    cluster.start(leader).await;

    let wanted = RequestInfo { node: cluster.store(follower).status().node_id.unwrap(), ..request };
    for node in 0..3 {
        cluster.store(node).barrier(soon()).await.unwrap();
        let events = cluster.store(node).view().unwrap().events(0, 9).unwrap();
        let seen: Vec<_> = events.iter().map(|(number, event)| (*number, event.request.as_ref())).collect();
        assert_eq!(seen, [(1, Some(&wanted)), (2, Some(&wanted))]);
    }
    cluster.assert_same_state().await;
}
