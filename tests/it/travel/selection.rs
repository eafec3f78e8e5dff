//! Version ranges, `into`, and `replication plan`.

use super::*;

async fn vendor() -> Cluster {
    let vendor = alone().await;
    let tags = ["1.9.0", "1.10.0", "1.10", "1.11.0-rc1", "1.10.0-slim", "2.0.0", "20260127"];
    for (seed, tag) in (1..).zip(tags) {
        push_large(&vendor.client(), "public/agent", tag, seed, 10_000).await;
    }
    vendor
}

fn releases_of(vendor: &Cluster) -> Value {
    let from = format!("http://{}/public", vendor.nodes[0].http);
    json!({"name": "vendor", "from": from, "into": "vendor", "repositories": ["*"], "tags": ["^1"], "newest": 3})
}

async fn plan(node: &Node, arguments: &[&str]) -> Value {
    let printed = node.ask(&[&["replication", "plan", "--json"], arguments].concat()).await;
    serde_json::from_str::<Value>(&printed).unwrap()["vendor"].clone()
}

#[tokio::test]
async fn a_mirror_keeps_the_releases_of_a_range_under_its_own_prefix() {
    let vendor = vendor().await;
    let paired = releases_of(&vendor);
    let unpaired = with(paired.clone(), &json!({"name": "exact", "into": "exact/", "deletes": true}));
    let mirror = with_rules(1, json!([paired, unpaired])).start().await.unwrap();
    let (node, client) = (&mirror.nodes[0], mirror.client());

    for repository in ["vendor/agent", "exact/agent"] {
        until_names(&client, repository, &["1.10.0", "1.9.0"]).await;
    }
    let catalog: Value = serde_json::from_slice(&client.get("/v2/_catalog").await.unwrap().body).unwrap();
    assert_eq!(catalog["repositories"], json!(["exact/agent", "vendor/agent"]));
    let at_rest = plan(node, &["vendor"]).await;
    assert_eq!([&at_rest["images"], &at_rest["present"]], [0, 2], "{at_rest}");

    push_large(&vendor.client(), "public/agent", "1.11.0", 20, 10_000).await;
    delete(&vendor.client(), "public/agent", "1.9.0").await;
    node.ask(&["replication", "run", "exact"]).await;
    until_names(&client, "exact/agent", &["1.10.0", "1.11.0"]).await;
    until_names(&client, "vendor/agent", &["1.10.0", "1.11.0", "1.9.0"]).await;
}

#[tokio::test]
async fn a_dry_run_names_the_copies_and_their_bytes_and_changes_nothing() {
    let (vendor, mirror) = tokio::join!(vendor(), alone());
    let (node, file) = (&mirror.nodes[0], mirror.dir().join("replication.yml"));
    // The mirror has the config of all images, and the layer of 1.9.0.
    push_large(&mirror.client(), "vendor/agent", "own", 1, 10_000).await;
    let rule = with(releases_of(&vendor), &json!({"tags": ["^1", "v.*"]}));
    std::fs::write(&file, json!([rule]).to_string()).unwrap();

    let planned = plan(node, &["--file", file.to_str().unwrap()]).await;
    let manifest = vendor.client().get("/v2/public/agent/manifests/1.9.0").await.unwrap().body.len();
    let copies = json!([
        {"name": "vendor/agent:1.10.0", "bytes": manifest + 10_000},
        {"name": "vendor/agent:1.9.0", "bytes": 0},
    ]);
    assert_eq!([&planned["copies"], &planned["bytes"]], [&copies, &json!(manifest + 10_000)]);
    assert_eq!(planned["warnings"], json!(["`v.*` matches no existing tag; did you mean `v*`?"]));
    assert_eq!(names(&mirror.client(), "vendor/agent").await, ["own"]);
    let status: Value = serde_json::from_str(&node.ask(&["replication", "status", "--json"]).await).unwrap();
    assert_eq!(status, json!({"rules": [], "sites": []}));

    std::fs::write(&file, json!([with(rule, &json!({"repositories": ["agnet"]}))]).to_string()).unwrap();
    let failure = printed(node, &format!("replication plan --file {}", file.display())).await;
    assert!(failure.contains("the source lacks the repository public/agnet"), "{failure}");
}

#[tokio::test]
async fn a_dry_run_refuses_the_names_of_an_upstream() {
    let proxy = "proxy: {upstreams: [{name: cache.test, remoteurl: 'http://127.0.0.1:1'}]}\n";
    let (vendor, mirror) = tokio::join!(vendor(), Cluster::builder().nodes(1).sections(proxy).start());
    let mirror = mirror.unwrap();
    let file = mirror.dir().join("replication.yml");
    std::fs::write(&file, json!([with(releases_of(&vendor), &json!({"into": "cache.test"}))]).to_string()).unwrap();

    let failure = printed(&mirror.nodes[0], &format!("replication plan --file {}", file.display())).await;
    assert!(failure.contains("cache.test/agent belongs to an upstream"), "{failure}");
}

#[tokio::test]
async fn retention_and_immutability_know_the_same_ranges() {
    let vendor = vendor().await;
    let (node, client) = (&vendor.nodes[0], vendor.client());
    let rules = json!({
        "immutable": [{"repositories": ["**"], "tags": [">=2.0.0"]}],
        "retention": [{"repositories": ["**"], "tags": ["*"], "except": ["^1.0.0"], "last": 1}],
    });
    keep(node, rules).await;

    until_names(&client, "public/agent", &["1.10.0", "1.9.0", "2.0.0", "20260127"]).await;
    assert!(printed(node, "delete public/agent:2.0.0").await.contains("immutable"));
}
