//! Speed and memory while a large layer arrives from the upstream.

use super::{Cache, registry, transfers};
use flotilla_client::{Registry, parallel::LARGE_LAYER};
use flotilla_proto::oci::{Digest, RepositoryName};
use flotilla_tests::{layer_mib, upstream::Behavior};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// In MiB, for each node.
const RSS_MAX: u64 = 200;
/// In MiB. Only the node that downloads the layer reads ahead over several connections; docs/scaling.md gives this limit.
const READ_AHEAD_MAX: u64 = 72;
const CLIENTS: usize = 200;

/// Times of a download until its first byte and until its last one.
async fn timed(registry: &Registry, digest: &str) -> [Duration; 2] {
    let (name, digest): (RepositoryName, Digest) = ("library/large".parse().unwrap(), digest.parse().unwrap());
    registry.get_manifest(&name, &"v1".parse().unwrap()).await.unwrap();
    let began = Instant::now();
    let mut reply = registry.open_blob(&name, &digest).await.unwrap();
    let mut first = None;
    while reply.chunk().await.unwrap().is_some() {
        first.get_or_insert(began.elapsed());
    }
    [first.unwrap(), began.elapsed()]
}

#[tokio::test]
#[ignore = "needs docker-registry, haproxy"]
async fn two_hundred_clients_of_a_new_layer_need_little_memory() {
    let mut cache = Cache::start(3, "").await;
    let clients = cache.registry();
    let Cache { upstream, cluster, .. } = &mut cache;
    let leader = cluster.leader().await;
    let term = cluster.nodes[leader].status().await.unwrap().term;
    // All clients together receive 200 times this.
    let size = if layer_mib() < 1024 { 32 << 20 } else { layer_mib() << 20 };
    let layer = upstream.push_noise("library/large", "v1", 162, size).await.unwrap();
    upstream.behave(Behavior { speed: Some(50_000_000), ..Behavior::default() });
    let mut pulls = JoinSet::new();
    for _ in 0..CLIENTS {
        let (registry, layer) = (clients.clone(), layer.clone());
        pulls.spawn(async move { timed(&registry, &layer).await });
    }
    pulls.join_all().await;
    let mut peaks: Vec<_> = cluster.nodes.iter_mut().map(|node| node.process().peak_rss() >> 20).collect();
    peaks.sort_unstable();
    println!("{CLIENTS} clients of a new layer of {} MiB: peak RSS {peaks:?} MiB", size >> 20);
    let (highest, others) = peaks.split_last().unwrap();
    assert!(others.iter().all(|peak| *peak < RSS_MAX) && *highest < RSS_MAX + READ_AHEAD_MAX, "{peaks:?}");
    assert_eq!(cluster.nodes[leader].status().await.unwrap().term, term, "the transfers disturbed the heartbeats");
    let path = format!("/v2/library/large/blobs/{layer}");
    // A large layer comes in parts of 8 MiB, each of them once.
    let parts = if size < LARGE_LAYER { 1 } else { size >> 23 };
    let requests = transfers(&upstream.seen())[path.as_str()];
    assert!(u64::from(requests) <= parts, "{requests} requests for {parts} parts");
}

mod measurements {
    use super::*;

    #[tokio::test]
    #[ignore = "needs docker-registry, haproxy"]
    async fn a_large_layer_passes_through_at_the_speed_of_the_upstream() {
        let cache = Cache::start(3, "").await;
        let clients = cache.registry();
        let Cache { upstream, cluster, .. } = &cache;
        let leader = cluster.leader().await;
        let term = cluster.nodes[leader].status().await.unwrap().term;
        upstream.behave(Behavior { speed: Some(50_000_000), ..Behavior::default() });
        let layer = upstream.push_noise("library/large", "v1", 1_001, layer_mib() << 20).await.unwrap();
        let direct = timed(&registry(std::slice::from_ref(&upstream.listen)), &layer).await;
        let cached = timed(&clients, &layer).await;
        println!("{} MiB, first and last byte: {direct:?}, through the cache {cached:?}", layer_mib());
        assert!(cached[0] < direct[0] + Duration::from_millis(100) && cached[1] < direct[1].mul_f64(1.5));
        assert_eq!(cluster.nodes[leader].status().await.unwrap().term, term, "the transfer disturbed the heartbeats");
    }
}
