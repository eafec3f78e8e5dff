//! Webhooks about findings and blocks.

use super::*;
use flotilla_tests::receiver::{Reaction, Receiver};

#[tokio::test]
async fn only_an_endpoint_that_subscribes_hears_of_findings_and_blocks() {
    let subscriber = Receiver::start(|| Reaction::Accept).await.unwrap();
    let other = Receiver::start(|| Reaction::Accept).await.unwrap();
    let endpoints = json!([
        {"name": "security", "url": format!("http://{}", subscriber.address), "subscribe": ["finding", "blocked"], "ignore": {"actions": ["push", "pull"]}},
        {"name": "deploy", "url": format!("http://{}", other.address)},
    ]);
    let cluster = Cluster::builder()
        .nodes(3)
        .sections(&format!("notifications: {{endpoints: {endpoints}}}\n"))
        .start()
        .await
        .unwrap();
    let node = &cluster.nodes[0];
    let client = node.client();
    apply(node, format!("{OPEN}\ntrust: [{{repositories: '**', severity: high}}]")).await;
    let robot: Value =
        serde_json::from_str(&node.ask(&["robot", "create", "s", "--allow", "**:scan", "--json"]).await).unwrap();
    let scanner = format!("Basic {}", STANDARD.encode(format!("s:{}", robot["secret"].as_str().unwrap())));

    client.push_blob("app", &digest_of(b"{}"), full("{}".into())).await.unwrap();
    let config =
        json!({"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest_of(b"{}"), "size": 2});
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": []}).to_string();
    let digest = digest_of(manifest.as_bytes());
    client.put_manifest("app", "v1", manifest.as_bytes()).await.unwrap();
    let finding = json!({"id": "CVE-1", "package": "zlib", "installed": "1", "severity": "high", "fixed": "2"});
    let report = json!({"digest": digest, "database": "2025-01-01", "findings": [finding]}).to_string();
    let headers = [("authorization", scanner.as_str()), ("content-type", "application/json")];
    client
        .send_body(Method::POST, &format!("/api/v1/scans/app@{digest}"), &headers, full(report.into()))
        .await
        .unwrap()
        .expect(200)
        .unwrap();

    let has = |receiver: &Receiver, wanted: [&str; 3]| {
        receiver
            .deliveries()
            .iter()
            .any(|event| ["/action", "/target/tag", "/detail"].map(|path| event.text(path)) == wanted)
            .then_some(())
    };
    let detail = "CVE-1 (high) in zlib 1, fixed in 2";
    wait_for("the finding", LIMIT, || async { has(&subscriber, ["finding", "v1", detail]) }).await;
    wait_for("the block", LIMIT, || async { has(&subscriber, ["blocked", "v1", &format!("trust rule 1: {detail}")]) })
        .await;
    client.put_manifest("app", "v2", manifest.as_bytes()).await.unwrap();
    wait_for("a later event", LIMIT, || async { has(&other, ["push", "v2", ""]) }).await;
    assert!(other.deliveries().iter().all(|event| event.text("/action") == "push"));
    cluster.wait_equal_hash().await;
    node.ask(&["verify"]).await;
}
