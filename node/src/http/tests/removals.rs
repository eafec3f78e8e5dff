//! Untagged content under quotas, reports of running images, and pulls from the trash, as clients see them.

use super::{
    accounts::{Stage, basic},
    retention::{denied, stage},
    *,
};
use serde_json::json;
use std::time::Duration;

const IMAGE_CONFIG: &str = "application/vnd.oci.image.config.v1+json";

async fn put(cluster: &Cluster, config_type: &str, layer: &[u8]) -> Answer {
    let describe = async |kind: &str, content: &[u8]| json!({"mediaType": kind, "digest": cluster.push_blob("app", content).await.to_string(), "size": content.len()});
    let config = describe(config_type, b"{}").await;
    let layer = describe("application/vnd.oci.image.layer.v1.tar", layer).await;
    let body = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
    cluster.put("/v2/app/manifests/main", &[], body.to_string()).await
}

#[tokio::test]
async fn replaced_build_caches_leave_the_quota_and_a_refusal_names_untagged_images() {
    let stage = stage("quotas: [{namespace: app, bytes: 1kB}]").await;
    for n in 0..5 {
        put(&stage.cluster, "application/vnd.buildkit.cacheconfig.v0", &[n; 600]).await.expect(201);
    }
    for n in 0..2 {
        put(&stage.cluster, IMAGE_CONFIG, &[n; 400]).await.expect(201);
    }
    let refusal = denied(put(&stage.cluster, IMAGE_CONFIG, &[2; 400]).await);
    assert!(refusal.contains("untagged images take 400 B"), "{refusal}");
}

#[tokio::test]
async fn uploads_without_a_manifest_may_take_twice_the_quota() {
    let stage = stage("quotas: [{namespace: app, bytes: 600kB}]").await;
    let upload = async |n: u8| {
        let layer = vec![n; 500_000];
        stage
            .cluster
            .send(Method::POST, &format!("/v2/app/blobs/uploads/?digest={}", digest_of(&layer)), &[], layer)
            .await
    };
    stage.cluster.push_image("app", "v1", &vec![0; 500_000]).await;
    upload(1).await.expect(201);
    upload(2).await.expect(201);
    assert!(denied(upload(3).await).contains("uploads without a manifest"));
    stage.cluster.remove(&format!("/v2/app/blobs/{}", digest_of(&vec![1; 500_000]))).await.expect(202);
    upload(3).await.expect(201);
}

#[tokio::test]
async fn a_report_needs_its_right_and_its_source_and_a_delete_warns() {
    let stage = stage("").await;
    let cluster = &stage.cluster;
    for name in ["pay/api", "web"] {
        cluster.push_image(name, "v1", b"layer").await;
    }
    let own = basic("prod", &stage.robot("prod", &["pay/**:report"]).await);
    let other = basic("other", &stage.robot("other", &["**:report"]).await);
    let report = json!({"images": ["localhost:5000/pay/api:v1", "web:v1", "pay/api", "no reference"]});
    stage.post(&basic("ann", "secret"), "running/prod", report.clone()).await.expect(403);
    stage.post(&own, "running/No%20name", report.clone()).await.expect(400);
    let accepted = stage.post(&own, "running/prod", report).await.expect(200).json();
    let unmatched = ["web:v1", "pay/api", "no reference"];
    assert_eq!(accepted, json!({"protected": 1, "unknown": 3, "unmatched": unmatched, "changed": true}));
    stage.post(&other, "running/prod", json!({"images": []})).await.expect(409);
    assert_eq!(cluster.image("pay/api:v1").await["runs"], json!(["prod"]));
    assert_eq!(cluster.image("web:v1").await["runs"], json!([]));
    let page = cluster.get("/ui/pay/api:v1").await.expect(200).body;
    assert!(String::from_utf8_lossy(&page).contains("Running in <b>prod</b>"));
    let signature = format!("{}.sig", cluster.image("pay/api:v1").await["digest"].as_str().unwrap().replace(':', "-"));
    cluster.push_image("pay/api", &signature, b"signature").await;
    for (name, tag, status) in [("pay/api", "v1", 409), ("pay/api", &signature, 409), ("web", "v1", 202)] {
        cluster
            .send(Method::DELETE, &format!("/v2/{name}/manifests/{tag}"), &[("flotilla-automatic", "1")], "")
            .await
            .expect(status);
    }
    let deleted = cluster.remove("/v2/pay/api/manifests/v1").await.expect(202);
    assert!(deleted.field("warning").contains("runs in prod"));
    stage.apply("rules: []").await;
    stage.get(&other, "/v2/web/manifests/v1").await.expect(401);
}

#[tokio::test]
async fn a_pull_from_the_trash_gets_advice_and_is_reported_until_the_undelete() {
    let stage = stage("").await;
    let cluster = &stage.cluster;
    let advice = async |reference: &str| {
        cluster.get(&format!("/v2/app/manifests/{reference}")).await.expect(404).json()["errors"][0]["message"]
            .to_string()
    };
    let digest = cluster.push_image("app", "v1", b"layer").await.0.to_string();
    cluster.remove("/v2/app/manifests/v1").await.expect(202);
    assert!(advice("v1").await.contains("flotillactl undelete app:v1"));
    assert!(!advice("v2").await.contains("undelete"));
    assert_eq!(cluster.registries[0].misses().problems(), [""; 0]);
    cluster.metadata.advance(Duration::from_secs(25 * 3_600)).unwrap();
    cluster.metadata.apply(Command::SweepManifests(wire::SweepManifests { limit: 10, untagged: true })).unwrap();
    assert!(advice(&digest).await.contains("garbage collection has moved it"));
    assert!(cluster.registries[0].misses().problems()[0].contains(&digest));
    cluster.operator().undelete("app", &digest).await.unwrap();
    assert_eq!(cluster.registries[0].misses().problems(), [""; 0]);
    cluster.operator().delete_repository("app").await.unwrap();
    assert!(advice(&digest).await.contains("flotillactl repository undelete app"));
}

#[tokio::test]
async fn of_a_person_who_may_scan_only_the_requests_of_trivy_are_ignored() {
    let stage = Stage::new(&["ann"]).await;
    stage
        .apply(
            "rules: [{repositories: '**', users: $all, rights: push}, {repositories: '**', users: ann, rights: scan}]",
        )
        .await;
    stage.cluster.push_image("app", "v1", b"layer").await;
    for (agent, recorded) in [("trivy/0.70.0 go-containerregistry", 0), ("docker/28.0", 1)] {
        let fields = [("authorization", &*basic("ann", "secret")), ("user-agent", agent)];
        stage.cluster.send(Method::GET, "/v2/app/manifests/v1", &fields, "").await.expect(200);
        assert_eq!(
            stage.cluster.registries[0].pulls().record(&stage.cluster.registries[0], None).await.unwrap(),
            recorded
        );
    }
}

#[tokio::test]
async fn an_image_that_expired_just_before_a_pause_returns_with_its_signatures() {
    let stage = stage("").await;
    let cluster = &stage.cluster;
    let (image, body) = cluster.push_image("app", "v1", b"layer").await;
    let signature = format!("{}.sig", image.to_string().replace(':', "-"));
    cluster.push_image("app", &signature, b"signature").await;
    let config = json!({"mediaType": "application/x.sbom", "digest": cluster.push_blob("app", b"{}").await.to_string(), "size": 2});
    let subject = json!({"mediaType": MANIFEST, "digest": image.to_string(), "size": body.len()});
    let sbom = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [], "subject": subject})
        .to_string();
    let sbom_path = format!("/v2/app/manifests/{}", digest_of(sbom.as_bytes()));
    cluster.put(&sbom_path, &[], sbom).await.expect(201);
    cluster.remove(&format!("/v2/app/manifests/{image}")).await.expect(202);

    // The pause begins after the review of the attachments, and before the trash is emptied.
    for _ in 0..2 {
        cluster.metadata.advance(Duration::from_secs(30 * 86_400)).unwrap();
        cluster.metadata.apply(Command::SweepManifests(wire::SweepManifests { limit: 100, untagged: false })).unwrap();
    }
    let pause = wire::SetGcMode { mode: wire::GcMode::Paused.into(), reason: String::new() };
    cluster.metadata.apply(Command::SetGcMode(pause)).unwrap();
    cluster.get(&sbom_path).await.expect(404);

    crate::admin::testing::TestOperator::new(cluster.registries[0].clone())
        .undelete("app", &image.to_string())
        .await
        .unwrap();
    cluster.get(&format!("/v2/app/manifests/{signature}")).await.expect(200);
    cluster.get(&sbom_path).await.expect(200);
}
