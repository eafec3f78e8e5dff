//! The time of a search among many scanned images.

use super::*;
use flotilla_tests::http::OCI_MANIFEST;
use futures_util::{StreamExt as _, stream};

const REPOSITORIES: usize = 2_000;
const IMAGES_OF_EACH: usize = 50;
/// Each repository has its own report. It has more findings than the state lists, so a first search reads it from the store.
const FINDINGS: usize = 120;

async fn push_and_scan(client: &Client, repository: usize) {
    let name = format!("t{}/app{repository}", repository % 100);
    let finding = |number: usize| {
        let severity = ["low", "medium", "high", "critical"][number % 4];
        json!({"id": format!("CVE-2099-{number:05}"), "package": format!("lib{}", number / 7), "installed": "1", "severity": severity})
    };
    let findings = Value::from_iter((0..FINDINGS).map(|number| finding(5 * repository + number))).to_string();
    let config = digest_of(b"{}");
    client.push_blob(&name, &config, full("{}".into())).await.unwrap();
    let config = json!({"mediaType": "application/vnd.oci.image.config.v1+json", "digest": config, "size": 2});
    let scanner = crate::access::basic("ann", "secret");

    for build in 0..IMAGES_OF_EACH {
        let annotations = json!({"build": format!("{name} {build}")});
        let image = json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": [], "annotations": annotations});
        let digest = client.put_manifest(&name, &format!("v{build}"), image.to_string().as_bytes()).await.unwrap();
        let report = format!(r#"{{"digest": "{digest}", "database": "2025-01-01", "findings": {findings}}}"#);
        let headers = [("content-type", "application/json"), ("authorization", &scanner)];
        let path = format!("/api/v1/scans/{name}@{digest}");
        client.send_body(http::Method::POST, &path, &headers, full(report.into())).await.unwrap().expect(200).unwrap();
    }
}

#[tokio::test]
async fn a_search_among_a_hundred_thousand_scanned_images() {
    let site = Site::prepare(Cluster::builder().nodes(1), "backup: {enabled: false}\n").start().await;
    let rules =
        "rules: [{repositories: '**', users: $all, rights: push}, {repositories: '**', users: ann, rights: scan}]";
    apply(&site.cluster.nodes[0], rules).await;
    let client = site.cluster.client();
    stream::iter(0..REPOSITORIES).for_each_concurrent(32, |repository| push_and_scan(&client, repository)).await;

    let search = async |query: &str| {
        let found: Value =
            serde_json::from_slice(&client.get(&format!("/api/v1/findings{query}")).await.unwrap().body).unwrap();
        assert_eq!([&found["coverage"]["scanned"], &found["uncertain"]], [REPOSITORIES * IMAGES_OF_EACH, 0]);
        assert!(found["totals"]["critical"].as_u64().unwrap() > 0);
    };
    println!("first search: {:.2} s", seconds(search("/lib77")).await);
    let mut medians = Vec::new();
    for query in ["/CVE-2099-05003", "/lib77", "", "?by=cve", "?by=package"] {
        let mut times = Vec::new();
        for _ in 0..5 {
            times.push(seconds(search(query)).await);
        }
        medians.push(quantile(times, 50));
        println!("findings{query}: {:.2} s", medians[medians.len() - 1]);
    }

    let mut results = Results::default();
    results.add(
        "the slowest view, against the search for one CVE",
        medians.iter().copied().fold(0.0, f64::max) / medians[0],
        3.0,
    );
    results.check();
}
