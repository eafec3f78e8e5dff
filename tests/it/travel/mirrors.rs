//! Mirrors of foreign registries.

use super::*;
use flotilla_tests::images::Layout;

async fn mirror_of(front: &Mock, more: Value) -> Cluster {
    with_rules(1, json!([with(json!({"name": "vendor", "from": front.url, "repositories": ["app"]}), &more)]))
        .start()
        .await
        .unwrap()
}

#[tokio::test]
async fn a_mirror_keeps_the_highest_versions_and_fetches_a_removed_tag_only_when_it_changes() {
    let vendor = alone().await;
    for tag in ["v1.7", "v1.8", "v1.9", "v1.10", "v1.11", "v1.12-rc1"] {
        vendor.client().push_image("app", tag, tag).await.unwrap();
    }
    let front = foreign(&vendor.nodes[0], |_| None).await;
    let mirror = mirror_of(&front, json!({"newest": 4, "except": ["*-rc*"]})).await;
    until_names(&mirror.client(), "app", &["v1.10", "v1.11", "v1.8", "v1.9"]).await;
    keep(&mirror.nodes[0], json!({"retention": [{"repositories": ["app"], "tags": ["*"], "last": 2}]})).await;
    until_names(&mirror.client(), "app", &["v1.10", "v1.11"]).await;
    let new_fetches = || {
        front
            .seen()
            .iter()
            .filter(|asked| asked.method() == Method::GET && asked.uri().path().contains("/manifests/"))
            .count()
    };
    assert_eq!(new_fetches(), 4);
    compared(&mirror.nodes[0]).await;
    assert_eq!(new_fetches(), 0);
    vendor.client().push_image("app", "v1.8", "rebuilt").await.unwrap();
    compared(&mirror.nodes[0]).await;
    until_names(&mirror.client(), "app", &["v1.11", "v1.8"]).await;
}

#[tokio::test]
async fn a_mirror_of_one_platform_keeps_the_digest_and_merges_the_signatures_of_both_sides() {
    let vendor = alone().await;
    let place = shell(&vendor.nodes[0].http, "");
    let index = Layout::two_platforms(&place.dir.path().join("app"), 1).unwrap();
    place.sh("flotillactl import app registry.example.com/app:v1").await.unwrap();
    let tag = format!("{}.sig", index.digest.replace(':', "-"));
    let sign = async |client: Client, signers: &[&str]| {
        client.push_blob("app", &digest_of(b"{}"), full("{}".into())).await.unwrap();
        let mut signature: Value =
            serde_json::from_str(&manifest(&digest_of(b"{}"), 2, &[(digest_of(b"{}"), 2)])).unwrap();
        signature["layers"] = signers
            .iter()
            .map(|signer| with(signature["layers"][0].clone(), &json!({"annotations": {"by": signer}})))
            .collect();
        client.put_manifest("app", &tag, signature.to_string().as_bytes()).await.unwrap();
    };
    sign(vendor.client(), &["first"]).await;
    let front = foreign(&vendor.nodes[0], |_| None).await;
    let mirror = mirror_of(&front, json!({"platforms": ["linux/arm64"]})).await;
    until_idle(&mirror.nodes[0]).await;
    let copy = mirror.client().get("/v2/app/manifests/v1").await.unwrap().body;
    assert_eq!(digest_of(&copy), index.digest);
    for entry in serde_json::from_slice::<Value>(&copy).unwrap()["manifests"].as_array().unwrap() {
        assert_eq!(
            pull(&mirror.client(), "app", entry["digest"].as_str().unwrap()).await == 200,
            entry["platform"]["architecture"] == "arm64"
        );
    }

    let other = mirror_of(&front, json!({"platforms": ["linux/s390x"]})).await;
    let rule = until_idle(&other.nodes[0]).await;
    assert_eq!((&rule["reported"], &rule["problem"]), (&json!(1), &Value::Null), "{rule}");
    drop(other);

    sign(mirror.client(), &["first", "ours"]).await;
    for theirs in [&["first"][..], &["first", "second"], &["second"]] {
        sign(vendor.client(), theirs).await;
        compared(&mirror.nodes[0]).await;
        let merged: Value =
            serde_json::from_slice(&mirror.client().get(&format!("/v2/app/manifests/{tag}")).await.unwrap().body)
                .unwrap();
        let signers: Vec<_> = merged["layers"]
            .as_array()
            .unwrap()
            .iter()
            .map(|layer| layer["annotations"]["by"].as_str().unwrap())
            .collect();
        assert_eq!(signers, [theirs, &["ours"]].concat());
    }
}
