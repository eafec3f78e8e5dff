//! A home and its replicas, by rules without `failover`.

use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};

#[tokio::test]
async fn with_one_policy_both_sites_keep_what_either_uses_also_while_the_replica_is_silent() {
    let west = alone().await;
    let line = Relay::start(&west.nodes[0].http).await.unwrap();
    let east = with_rules(1, to(&line.listen, json!({"deletes": true}))).start().await.unwrap();
    let [home, replica] = [&east, &west].map(Cluster::client);
    for tag in ["at-home", "at-replica", "unused", "newest"] {
        home.push_image("app", tag, tag).await.unwrap();
    }
    until_idle(&east.nodes[0]).await;
    replica.push_image("own", "old", "old").await.unwrap();
    replica.push_image("own", "new", "new").await.unwrap();
    assert_eq!(pull(&replica, "app", "at-replica").await, 200);
    wait_for("the report", LIMIT, || async {
        east.nodes[0].ask(&["running", "list"]).await.contains("site:").then_some(())
    })
    .await;
    compared(&east.nodes[0]).await;

    line.set(Line::Cut);
    for site in [&west, &east] {
        keep(&site.nodes[0], json!({"retention": [{"repositories": ["**"], "tags": ["*"], "except": if site.dir() == east.dir() { ["at-home"] } else { ["none"] }, "last": 1}]})).await;
    }
    until_names(&home, "app", &["at-home", "at-replica", "newest"]).await;
    until_names(&replica, "own", &["new"]).await;
    assert_eq!(names(&replica, "app").await.len(), 4);
    assert!(west.nodes[0].ask(&["why", "app:at-home"]).await.contains("its home decides"));
    let deployed = home.push_image("web", "main", "deployed").await.unwrap();
    home.push_image("web", "main", "next").await.unwrap();
    until_rule(&east.nodes[0], "a lag", |rule| rule["lag_seconds"].as_u64() > Some(1) && rule["failing"] != 0).await;

    line.set(Line::FAST);
    assert_eq!(until_idle(&east.nodes[0]).await["lag_seconds"], 0);
    assert_eq!(names(&replica, "app").await, ["at-home", "at-replica", "newest"]);
    assert_eq!(pull(&replica, "web", &deployed).await, 200);
}

#[tokio::test]
async fn a_home_keeps_what_a_cache_uses() {
    let home = alone().await;
    let proxy = json!({"upstreams": [{"name": "home.test", "remoteurl": format!("http://{}", home.nodes[0].http)}]});
    let cache = Cluster::builder().nodes(1).sections(&format!("proxy: {proxy}\n")).start().await.unwrap();
    for tag in ["cached", "unused", "newest"] {
        home.client().push_image("app", tag, tag).await.unwrap();
    }
    assert_eq!(pull(&cache.client(), "home.test/app", "cached").await, 200);
    wait_for("the report", LIMIT, || async {
        home.nodes[0].ask(&["running", "list"]).await.contains(":cache").then_some(())
    })
    .await;
    drop(cache);
    keep(&home.nodes[0], json!({"retention": [{"repositories": ["app"], "tags": ["*"], "last": 1}]})).await;
    until_names(&home.client(), "app", &["cached", "newest"]).await;
}

#[tokio::test]
async fn scans_travel_with_their_times_if_the_account_may_scan() {
    let policy =
        json!({"trust": [{"repositories": ["**"], "severity": "high", "newfindings": "72h", "unscanned": "allow"}]});
    let west = alone().await;
    keep(&west.nodes[0], policy.clone()).await;
    let login = json!({"username": "east", "password": robot(&west.nodes[0], "east", "prod/**:pull,push,scan").await});
    let east = with_rules(1, to(&west.nodes[0].http, login)).start().await.unwrap();
    keep(&east.nodes[0], policy).await;
    let basic =
        format!("Basic {}", STANDARD.encode(format!("scanner:{}", robot(&east.nodes[0], "scanner", "**:scan").await)));
    let finding = json!([{"id": "CVE-2099-1", "package": "zlib", "installed": "1", "severity": "high"}]);
    let rows = [
        ("prod/late", vec![json!([]), finding.clone()], [200, 200]),
        ("prod/first", vec![finding.clone()], [403, 403]),
        ("other", vec![finding], [403, 200]),
    ];
    for (repository, results, verdicts) in rows {
        let digest = east.client().push_image(repository, "v1", repository).await.unwrap();
        for (day, findings) in (1..).zip(results) {
            let report = json!({"digest": digest, "database": format!("2025-01-0{day}"), "findings": findings});
            let headers = [("authorization", basic.as_str()), ("content-type", "application/json")];
            let path = format!("/api/v1/scans/{repository}@{digest}");
            east.client()
                .send_body(Method::POST, &path, &headers, full(report.to_string().into()))
                .await
                .unwrap()
                .expect(200)
                .unwrap();
        }
        compared(&east.nodes[0]).await;
        assert_eq!(
            [pull(&east.client(), repository, "v1").await, pull(&west.client(), repository, "v1").await],
            verdicts,
            "{repository}"
        );
    }
    assert!(west.nodes[0].ask(&["trust", "why", "prod/late:v1"]).await.contains("CVE-2099-1 is new"));
    assert!(west.nodes[0].ask(&["trust", "find", "zlib"]).await.contains("prod/first"));
}

#[tokio::test]
async fn without_failover_no_push_is_refused_and_no_replica_gains_power_over_its_home() {
    let west = alone().await;
    let east = with_rules(1, to(&west.nodes[0].http, json!({}))).start().await.unwrap();
    until_idle(&east.nodes[0]).await;
    west.client().push_image("app", "west", "west").await.unwrap();
    let planned = west.nodes[0].operate(&["replication", "takeover", "west"], LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&planned.stderr).contains("`failover: true`"), "{planned:?}");
    west.nodes[0].ask(&["replication", "takeover", "west", "--force"]).await;
    east.client().push_image("app", "east", "east").await.unwrap();
    until_rule(&east.nodes[0], "a stop", |rule| rule["problem"].to_string().contains("has taken over")).await;
    assert_eq!([names(&east.client(), "app").await, names(&west.client(), "app").await], [["east"], ["west"]]);
    let refused = west.nodes[0].operate(&["replication", "forget", "west"], LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("has taken over"), "{refused:?}");
    west.nodes[0].ask(&["replication", "forget", "west", "--force"]).await;
    until_names(&west.client(), "app", &["east", "west"]).await;
}
