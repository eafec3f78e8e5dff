//! Blobs that the pull-through cache is still fetching.

use super::*;
use flotilla_tests::{
    cluster::Storage,
    mock::{Asked, Mock, forward, reply},
    relay::{Line, Relay},
};
use http_body_util::BodyExt as _;

/// The section that makes the registry at this address the upstream `hub.test`.
fn caching(upstream: &str) -> String {
    format!("proxy: {{upstreams: [{{name: hub.test, remoteurl: 'http://{upstream}'}}]}}\n")
}

/// The path of a blob of the upstream in the cache.
fn cached(path: &str) -> String {
    path.replace("/v2/", "/v2/hub.test/")
}

#[tokio::test]
async fn wrong_bytes_of_an_upstream_do_not_reach_another_repository() {
    let forged = Bytes::from(vec![7; 3 * MIB as usize]);
    let (content, sent) = tokio::sync::watch::channel(forged.clone());
    let upstream = Mock::start(move |_| std::future::ready(reply(200, &[], sent.borrow().clone()))).await.unwrap();
    let line = Relay::start(&upstream.address).await.unwrap();
    let cluster = Cluster::builder().nodes(1).sections(&caching(&line.listen)).start().await.unwrap();
    let stateless = Stateless::start(&cluster.addresses(), 2).await.unwrap();
    let claimed = cached(&format!("/v2/team/app/blobs/{}", Noise::new(1, 3 * MIB).digest()));

    line.hold_after(2 * MIB);
    for node in &stateless.nodes {
        let part = get(node, &claimed, &[("range", "bytes=0-999")]).await.expect(206).unwrap();
        assert_eq!(part.body, forged.slice(..1_000));
        wait_for_cached_blocks(&node.data, 1).await;
    }

    let pushed = push(&cluster.client(), 1, 3 * MIB).await;
    join_all(stateless.nodes.iter().map(|node| pull(node, &pushed))).await;

    // The upstream's claim to have that blob does not open it either.
    line.set(Line::FAST);
    for _ in 0..3 {
        assert!(cluster.client().get(&claimed).await.is_err(), "the cache has sent the blob of another repository");
    }

    // Once the upstream has recovered, the spoiled copies are not used again.
    content.send_replace(cluster.client().get(&pushed).await.unwrap().body);
    wait_for("the right blob in the cache", PATIENCE, || async { cluster.client().get(&claimed).await.ok() }).await;
    join_all(stateless.nodes.iter().map(|node| pull(node, &claimed))).await;
}

#[tokio::test]
async fn wrong_bytes_of_an_upstream_are_not_served_after_a_restart_of_the_member() {
    let layer = Bytes::from(vec![1; 3 * MIB as usize]);
    let wrong = Bytes::from(vec![7; 3 * MIB as usize]);
    let (content, sent) = tokio::sync::watch::channel(wrong.clone());
    let upstream = Mock::start(move |_| std::future::ready(reply(200, &[], sent.borrow().clone()))).await.unwrap();
    let line = Relay::start(&upstream.address).await.unwrap();
    let mut cluster = Cluster::builder().nodes(1).sections(&caching(&line.listen)).start().await.unwrap();
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let node = &stateless.nodes[0];
    let path = cached(&format!("/v2/team/app/blobs/{}", digest_of(&layer)));

    // The download never ends, so nobody learns that its bytes are wrong.
    line.hold_after(2 * MIB);
    let part = get(node, &path, &[("range", "bytes=0-999")]).await.expect(206).unwrap();
    assert_eq!(part.body, wrong.slice(..1_000));
    wait_for_cached_blocks(&node.data, 1).await;

    content.send_replace(layer.clone());
    cluster.restart(0).await.unwrap();
    line.set(Line::FAST);
    wait_for("the right blob in the cache", PATIENCE, || async { cluster.client().get(&path).await.ok() }).await;
    wait_for("the member's return", PATIENCE, || async { node.client().get("/v2/").await.ok() }).await;

    assert!(pull_in_ranges(node, &path, 3 * MIB, MIB).await == layer, "the node has sent wrong bytes");
}

#[tokio::test]
async fn a_node_never_completes_a_wrong_layer_that_the_member_has_broken_off() {
    // The rest of a broken response is a range far ahead of the next download, which the member passes on unverified.
    let upstream = Cluster::builder().nodes(1).start().await.unwrap();
    let blob = push(&upstream.client(), 1, 8 * MIB).await;
    let address = upstream.nodes[0].http.clone();
    let flip_first_byte = move |asked: Asked| {
        let answer = forward(address.clone(), asked);
        async move {
            let (head, body) = answer.await.into_parts();
            let mut bytes = body.collect().await.unwrap().to_bytes().to_vec();
            bytes.iter_mut().take(usize::from(head.status == 200)).for_each(|byte| *byte ^= 1);
            let mut answer = reply(head.status.as_u16(), &[], bytes);
            *answer.headers_mut() = head.headers;
            answer
        }
    };
    let faulty = Mock::start(flip_first_byte).await.unwrap();
    let line = Relay::start(&faulty.address).await.unwrap();
    line.limit(8 * MIB);
    let cluster = Cluster::builder().nodes(1).sections(&caching(&line.listen)).start().await.unwrap();
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();

    for attempt in ["in blocks", "relayed"] {
        assert!(stateless.client().get(&cached(&blob)).await.is_err(), "a wrong response was completed {attempt}");
    }
}

#[tokio::test]
async fn a_blob_that_the_cache_cannot_store_is_not_fetched_again_for_each_block() {
    let upstream = Cluster::builder().nodes(1).start().await.unwrap();
    let blob = push(&upstream.client(), 1, 24 * MIB).await;
    let address = upstream.nodes[0].http.clone();
    let recorder = Mock::start(move |asked: Asked| forward(address.clone(), asked)).await.unwrap();

    let cluster = Cluster::builder().nodes(1).sections(&caching(&recorder.address)).start().await.unwrap();

    // A file takes the place of the folder for blobs.
    let status: Value = serde_json::from_str(&cluster.nodes[0].ask(&["status", "--json"]).await).unwrap();
    let Storage::Directory(store) = &cluster.storage else { panic!("the store is no directory") };
    std::fs::write(store.join(status["cluster_id"].as_str().unwrap()), "").unwrap();

    // The download ends long before the node has asked for the last blocks.
    let link = Relay::start(&cluster.nodes[0].http).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&link.listen), 1).await.unwrap();
    link.limit(8 * MIB);
    pull(&stateless.nodes[0], &cached(&blob)).await;
    cluster.nodes[0].wait_log("cannot cache blob").await;

    let downloads =
        recorder.seen().iter().filter(|asked| asked.method() == Method::GET && asked.uri().path() == blob).count();
    assert!(downloads <= 3, "{downloads} downloads");
}

mod deadlines {
    use super::*;

    #[tokio::test]
    async fn a_slow_upstream_gets_no_peer_passed_over() {
        let upstream = Cluster::builder().nodes(1).start().await.unwrap();
        let line = Relay::start(&upstream.nodes[0].http).await.unwrap();
        let cluster = Cluster::builder().nodes(1).sections(&caching(&line.listen)).start().await.unwrap();
        let stateless = Stateless::start(&cluster.addresses(), 4).await.unwrap();

        // The first layer teaches the nodes that blocks are fast.
        let fast = push(&cluster.client(), 1, 16 * MIB).await;
        let slow = cached(&push(&upstream.client(), 2, 8 * MIB).await);
        line.limit(2 * MIB);
        for layer in [fast, slow] {
            join_all(stateless.nodes.iter().map(|node| pull(node, &layer))).await;
        }
        assert_eq!(stateless.fetched("member").await, 24 * MIB);
    }

    #[tokio::test]
    async fn a_layer_is_shared_while_it_arrives_and_its_copies_stay_valid() {
        let upstream = Cluster::builder().nodes(1).start().await.unwrap();
        let blob = cached(&push(&upstream.client(), 1, 12 * MIB).await);
        let line = Relay::start(&upstream.nodes[0].http).await.unwrap();
        let cluster = Cluster::builder().sections(&caching(&line.listen)).start().await.unwrap();
        let stateless = Stateless::start(&cluster.addresses(), 5).await.unwrap();
        let (latecomer, pullers) = stateless.nodes.split_first().unwrap();

        line.hold_after(5 * MIB);
        let release = async {
            for node in pullers {
                node.wait_metric(r#"flotilla_stateless_sent_bytes_total{to="client"}"#, |bytes| bytes > 0.0).await;
            }
            assert!(stateless.fetched("peer").await > 0);
            line.set(Line::FAST);
        };
        tokio::join!(join_all(pullers.iter().map(|node| pull(node, &blob))), release);

        wait_for("the stored blob", PATIENCE, || async {
            let answer = get(&cluster.nodes[0], &blob, &[("flotilla-stateless", "offer")]).await;
            (serde_json::from_slice::<serde_json::Value>(&answer.body).ok()?["is_arriving"] == false).then_some(())
        })
        .await;
        pull(latecomer, &blob).await;
        let sources = join_all(["member", "peer", "relay"].map(|source| stateless.fetched(source))).await;
        assert_eq!(sources, [12 * MIB, 4 * 12 * MIB, 0]);
        assert!(line.bytes() < 13 * MIB, "{}", line.bytes());
    }
}
