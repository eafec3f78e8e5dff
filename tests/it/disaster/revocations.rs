//! Revocations while the store is down, a node is partitioned, or most nodes fail.

use super::*;
use crate::access::{apply, basic, get, robot};
use flotilla_tests::relay::{Line, Relay};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Pushes a private image without blobs, and returns the path of its digest.
async fn push_private_image(node: &Node) -> String {
    apply(node, "rules: [{repositories: 'pay/**', users: $all, rights: push}]").await;
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": []}).to_string();
    let path = format!("/v2/pay/api/manifests/{}", flotilla_tests::http::digest_of(index.as_bytes()));
    let body = flotilla_tests::http::full(index.into());
    node.client()
        .send_body(http::Method::PUT, &path, &[("content-type", INDEX)], body)
        .await
        .unwrap()
        .expect(201)
        .unwrap();
    apply(node, "rules: []").await;
    path
}

#[tokio::test]
async fn a_revocation_takes_effect_without_the_store_and_says_what_is_missing() {
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().prepare().unwrap();
    start_with(&mut cluster, &bucket.driver_with_root("/a"), None).await;
    let follower = &cluster.nodes[(cluster.leader().await + 1) % 3];
    let image = push_private_image(follower).await;
    let (deleted, rotated) = (robot(follower, "deleted").await, robot(follower, "rotated").await);

    bucket.refuse("AccessDenied", |_| true);
    let missing = "has not reached the metadata backup";
    let (code, said) = ctl(follower, "robot delete deleted").await;
    assert!(code != 0 && said.contains(missing), "{said}");
    let status = ctl(&cluster.nodes[cluster.leader().await], "status").await.1;
    assert!(status.contains("are not being backed up"), "{status}");
    for _attempt in 0..2 {
        let (code, said) = ctl(follower, "robot edit rotated --allow pay/**:pull").await;
        assert!(code != 0 && said.contains(missing), "{said}");
    }
    let (code, said) = ctl(follower, "robot rotate rotated --overlap 0 --json").await;
    let renewed: Value = serde_json::from_str(&said).unwrap();
    assert!(code == 0 && renewed["warning"].as_str().unwrap().contains(missing), "{said}");

    for revoked in [&deleted, &rotated] {
        get(follower, revoked, &image).await.expect(401).unwrap();
    }
    get(follower, &basic("rotated", renewed["secret"].as_str().unwrap()), &image).await.expect(200).unwrap();
}

#[tokio::test]
async fn a_partitioned_node_does_not_serve_a_revoked_caller() {
    let mut cluster = Cluster::builder().prepare().unwrap();
    let mut relays = Vec::new();
    for node in &cluster.nodes {
        relays.push(Relay::start(&node.cluster).await.unwrap());
    }
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.cluster.clone()));
    for node in &mut cluster.nodes {
        let mut config = fs::read_to_string(&node.config).unwrap();
        for (address, relay) in addresses.iter().zip(&relays) {
            config = config.replace(&format!("advertise: {address}"), &format!("advertise: {}", relay.listen));
            config = config.replace(&format!("\"{address}\""), &format!("\"{}\"", relay.listen));
        }
        fs::write(&node.config, config).unwrap();
        node.start().unwrap();
    }
    cluster.wait_ready().await;

    let leader = cluster.leader().await;
    let (node, partitioned) = (&cluster.nodes[leader], &cluster.nodes[(leader + 1) % 3]);
    let image = push_private_image(node).await;
    let (revoked, kept) = (robot(node, "revoked").await, robot(node, "kept").await);
    get(partitioned, &revoked, &image).await.expect(200).unwrap();

    relays[(leader + 1) % 3].set(Line::Cut);
    node.ask(&["robot", "delete", "revoked"]).await;
    wait_for("the node to notice", LIMIT, || async { (!partitioned.is_ready().await).then_some(()) }).await;
    get(partitioned, &revoked, &image).await.expect(503).unwrap();

    relays[(leader + 1) % 3].set(Line::FAST);
    wait_for("its return", LIMIT, || async { get(partitioned, &kept, &image).await.expect(200).ok() }).await;
    get(partitioned, &revoked, &image).await.expect(401).unwrap();
}

#[tokio::test]
async fn a_node_that_was_down_learns_of_an_acknowledged_revocation_without_a_quorum() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let leader = cluster.leader().await;
    let [absent, other] = [(leader + 1) % 3, (leader + 2) % 3];
    let image = push_private_image(&cluster.nodes[leader]).await;
    let (revoked, kept) = (robot(&cluster.nodes[leader], "revoked").await, robot(&cluster.nodes[leader], "kept").await);
    cluster.wait_equal_hash().await;
    cluster.nodes[absent].stop().await.unwrap();

    cluster.nodes[other].ask(&["robot", "delete", "revoked"]).await;
    cluster.nodes[leader].kill();
    cluster.nodes[other].kill();

    cluster.nodes[absent].start().unwrap();
    let survivor = &cluster.nodes[absent];
    wait_for("degraded pulls", LIMIT, || async {
        let (client, fields) = (survivor.client(), [("authorization", kept.as_str())]);
        client.send_body(http::Method::GET, &image, &fields, flotilla_tests::http::empty()).await.ok()?.expect(200).ok()
    })
    .await;
    // An unknown secret may exist in newer metadata.
    get(survivor, &revoked, &image).await.expect(503).unwrap();
}
