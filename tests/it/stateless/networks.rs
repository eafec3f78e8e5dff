//! Slow links, and peers that are slow, unreachable or wrong.

use super::*;
use flotilla_tests::{
    in_time,
    mock::{Asked, Mock, forward, reply},
    relay::{Line, Relay},
};
use http_body_util::BodyExt as _;
use serde_json::json;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};
use tokio::io::AsyncReadExt as _;

const HEDGES: &str = "flotilla_stateless_hedged_requests_total";
const FAILURES: &str = "flotilla_stateless_failures_total";

/// One node with these peers.
async fn node_among(members: &[String], peers: &[String]) -> Stateless {
    let mut stateless = Stateless::prepare(members, 1, |config| config["stateless"]["peers"] = json!(peers)).unwrap();
    stateless.start_all().await.unwrap();
    stateless
}

#[tokio::test]
async fn on_a_slow_link_the_first_blocks_do_not_wait_for_those_that_are_read_ahead() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let link = Relay::start(&cluster.nodes[0].http).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&link.listen), 1).await.unwrap();
    let client = cluster.client();
    let layers = join_all((0..3).map(|seed| push(&client, seed, 12 * MIB))).await;

    link.limit(2 * MIB);
    let begin = async |layer: &String| {
        let mut connection = crate::crowds::send(&stateless.nodes[0].http, 1, &format!("GET {layer}"), "").await;
        let mut head_and_first_bytes = [0; 4_096];
        connection.read_exact(&mut head_and_first_bytes).await.unwrap();
        assert!(head_and_first_bytes.starts_with(b"HTTP/1.1 200"));
        connection
    };
    let _downloads = join_all(layers.iter().map(begin)).await;
    assert!(link.bytes() < 18 * MIB, "{} of 36 MiB came before the first bytes", link.bytes() / MIB);
}

#[tokio::test]
async fn the_head_of_a_response_does_not_wait_for_a_late_block() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let member = cluster.nodes[0].http.clone();
    let hold_blocks = move |asked: Asked| {
        let is_for_block = asked.uri().path().contains("_flotilla/blocks");
        let answer = forward(member.clone(), asked);
        async move { if is_for_block { std::future::pending().await } else { answer.await } }
    };
    let member = Mock::start(hold_blocks).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&member.address), 1).await.unwrap();
    let blob = push(&cluster.client(), 1, MIB).await;

    let mut connection = crate::crowds::send(&stateless.nodes[0].http, 1, &format!("GET {blob}"), "").await;
    let mut status = [0; 12];
    let head = tokio::time::timeout(in_time(Duration::from_secs(5)), connection.read_exact(&mut status));
    head.await.expect("the head is late").unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
}

#[tokio::test]
async fn a_peer_that_holds_its_blocks_back_is_overtaken() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let only_answers_probes = async |asked: Asked| match asked.uri().path() {
        "/readyz" => reply(200, &[], ""),
        _ => std::future::pending().await,
    };
    let peer = Mock::start(only_answers_probes).await.unwrap();
    let stateless = node_among(&cluster.addresses(), std::slice::from_ref(&peer.address)).await;
    let node = &stateless.nodes[0];

    pull(node, &push(&cluster.client(), 1, 32 * MIB).await).await;
    assert!(node.metric(HEDGES).await > 0.0);
    assert_eq!((node.metric(FAILURES).await, stateless.fetched("member").await), (0.0, 32 * MIB));
    node.wait_log("a request that began later was answered first").await;
}

#[tokio::test]
async fn behind_a_firewall_a_node_warns_and_asks_no_peer() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let mut peers = Vec::new();
    for _ in 0..20 {
        peers.push(Relay::start(&cluster.nodes[0].http).await.unwrap());
    }
    peers.iter().for_each(|peer| peer.set(Line::Silent));
    let addresses: Vec<String> = peers.iter().map(|peer| peer.listen.clone()).collect();
    let stateless = node_among(&cluster.addresses(), &addresses).await;
    let node = &stateless.nodes[0];

    node.wait_log("probed peers do not answer").await;
    pull(node, &push(&cluster.client(), 1, 4 * MIB).await).await;
    assert_eq!([node.metric(HEDGES).await, node.metric(FAILURES).await], [0.0, 0.0]);

    peers.iter().for_each(|peer| peer.set(Line::FAST));
    node.wait_log("most peers answer again").await;
}

#[tokio::test]
async fn a_node_that_reaches_no_member_does_not_hold_its_clients() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let link = Relay::start(&cluster.nodes[0].http).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&link.listen), 1).await.unwrap();
    let node = &stateless.nodes[0];

    link.set(Line::Silent);
    for limit in [Duration::from_secs(10), Duration::from_millis(200)] {
        let began = Instant::now();
        get(node, "/v2/", &[]).await.expect(503).unwrap();
        assert!(began.elapsed() < in_time(limit), "{:?}", began.elapsed());
    }

    link.set(Line::FAST);
    wait_for("the member's return", PATIENCE, || async { node.client().get("/v2/").await.ok() }).await;
}

/// A peer that gets its blocks from `member`. While `is_forging` is set, they have wrong bytes and the right checksum.
async fn forging_peer(member: String, is_forging: Arc<AtomicBool>) -> Mock {
    let forge = move |asked: Asked| {
        let is_forging = is_forging.load(Ordering::SeqCst);
        let answer = forward(member.clone(), asked);
        async move {
            let (head, body) = answer.await.into_parts();
            let mut bytes = body.collect().await.unwrap().to_bytes().to_vec();
            // Adding the polynomial of CRC-32C leaves the checksum as it is.
            if is_forging {
                bytes.iter_mut().zip([0xf1, 0x76, 0xec, 0x05, 0x01]).for_each(|(byte, change)| *byte ^= change);
            }
            reply(head.status.as_u16(), &[], bytes)
        }
    };
    Mock::start(forge).await.unwrap()
}

#[tokio::test]
async fn a_forged_copy_that_is_only_read_in_ranges_is_replaced() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let forger = forging_peer(cluster.nodes[0].http.clone(), Arc::new(AtomicBool::new(true))).await;
    let stateless = node_among(&cluster.addresses(), std::slice::from_ref(&forger.address)).await;
    let node = &stateless.nodes[0];
    let blob = push(&cluster.client(), 1, 24 * MIB).await;
    let is_pull_right = async || blob.ends_with(&digest_of(&pull_in_ranges(node, &blob, 24 * MIB, 8 * MIB).await));

    // The forger owns about half of the blocks.
    assert!(!is_pull_right().await, "no block has come from the forger");
    node.wait_metric("flotilla_stateless_digest_mismatches_total", |count| count == 1.0).await;
    assert!(is_pull_right().await, "the wrong copy has stayed");
}

#[tokio::test]
async fn a_forged_copy_fails_one_pull_and_is_replaced() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let forges = Arc::new(AtomicBool::new(false));
    let forger = forging_peer(cluster.nodes[0].http.clone(), forges.clone()).await;
    let with_small_cache = |config: &mut Value| {
        config["stateless"]["peers"] = json!([forger.address]);
        config["blobcache"] = json!({"disk": "16MiB"});
    };
    let mut stateless = Stateless::prepare(&cluster.addresses(), 1, with_small_cache).unwrap();
    stateless.start_all().await.unwrap();
    let node = &stateless.nodes[0];

    // A blob that was verified once is verified again, because the node has to fetch half of it again.
    let blob = push(&cluster.client(), 1, 32 * MIB).await;
    pull(node, &blob).await;

    // The forger owns about half of the blocks.
    forges.store(true, Ordering::SeqCst);
    assert!(node.client().get(&blob).await.is_err(), "a wrong response was completed");
    assert_eq!(node.metric("flotilla_stateless_digest_mismatches_total").await, 1.0);

    let from_forger = stateless.fetched("peer").await;
    pull(node, &blob).await;
    assert_eq!(stateless.fetched("peer").await, from_forger);
}

#[tokio::test]
async fn members_do_not_log_the_probes_that_they_answer() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let member = &cluster.nodes[0];
    let probe = get(member, "/readyz", &[("flotilla-stateless", "bytes")]).await.expect(200).unwrap();
    let of_balancer = get(member, "/readyz", &[]).await.expect(200).unwrap();

    let log = member.wait_log(of_balancer.header("x-request-id")).await;
    assert!(!log.contains(probe.header("x-request-id")), "{log}");
}
