//! Blobs that the pull-through cache is still fetching.

use super::*;
use flotilla_tests::{
    mock::{Asked, Mock, forward, reply},
    relay::{Line, Relay},
};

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
    let sent = forged.clone();
    let upstream = Mock::start(move |_| std::future::ready(reply(200, &[], sent.clone()))).await.unwrap();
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

    // The cache gets the right blob from the other repository. The nodes then replace their wrong copies.
    line.set(Line::FAST);
    wait_for("the right blob in the cache", PATIENCE, || async { cluster.client().get(&claimed).await.ok() }).await;
    for node in &stateless.nodes {
        assert!(node.client().get(&claimed).await.is_err(), "a wrong response was completed");
        pull(node, &claimed).await;
    }
}

#[tokio::test]
async fn a_blob_that_the_cache_cannot_store_is_not_fetched_again_for_each_block() {
    let upstream = Cluster::builder().nodes(1).start().await.unwrap();
    let blob = push(&upstream.client(), 1, 24 * MIB).await;
    let address = upstream.nodes[0].http.clone();
    let recorder = Mock::start(move |asked: Asked| forward(address.clone(), asked)).await.unwrap();

    let mut cluster = Cluster::builder().nodes(1).sections(&caching(&recorder.address)).prepare().unwrap();
    cluster.nodes[0].environment.push(("REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED".to_owned(), "true".to_owned()));
    cluster.restart(0).await.unwrap();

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
            let answer = get(&cluster.nodes[0], &blob, &[("flotilla-stateless", "layout")]).await;
            answer.headers.contains_key("flotilla-layout").then_some(())
        })
        .await;
        pull(latecomer, &blob).await;
        let sources = join_all(["member", "peer", "relay"].map(|source| stateless.fetched(source))).await;
        assert_eq!(sources, [12 * MIB, 4 * 12 * MIB, 0]);
        assert!(line.bytes() < 13 * MIB, "{}", line.bytes());
    }
}
