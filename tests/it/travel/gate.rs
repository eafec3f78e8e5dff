//! Who may pair a site or report what it uses, and the end of a pairing.

use super::*;
use tempfile::TempDir;

/// A registry in which everybody reads, and the user `cat` has these rights in `pay`.
async fn registry_with_a_team(dir: &TempDir, rights: &[&str]) -> Cluster {
    let registry = Cluster::builder().nodes(1).sections(&users(dir.path(), &["cat"])).start().await.unwrap();
    let rules = json!([
        {"repositories": ["pay/**"], "users": ["$all"], "rights": ["push"]},
        {"repositories": ["pay/**"], "users": ["cat"], "rights": rights},
    ]);
    let retention = json!([{"repositories": ["**"], "tags": ["pr-*"], "last": 1}]);
    keep(&registry.nodes[0], json!({"rules": rules, "retention": retention})).await;
    registry
}

async fn pairings(node: &Node) -> Value {
    serde_json::from_str::<Value>(&printed(node, "replication status --json").await).unwrap()["sites"].take()
}

#[tokio::test]
async fn the_rule_of_a_developer_copies_as_a_client_and_retention_goes_on() {
    let dir = TempDir::new().unwrap();
    let registry = registry_with_a_team(&dir, &["push"]).await;
    let rule = to(&registry.nodes[0].http, json!({"username": "cat", "password": "secret"}));
    let laptop = with_rules(1, rule).start().await.unwrap();

    laptop.client().push_image("pay/trial", "v1", "v1").await.unwrap();
    until_names(&registry.client(), "pay/trial", &["v1"]).await;
    until_printed(&laptop.nodes[0], "replication status", "cat may not act for another site").await;
    assert_eq!(pairings(&registry.nodes[0]).await, json!([]));

    for tag in ["pr-1", "pr-2"] {
        registry.client().push_image("pay/api", tag, tag).await.unwrap();
    }
    until_names(&registry.client(), "pay/api", &["pr-2"]).await;
}

#[tokio::test]
async fn a_maintainer_cannot_make_a_standby() {
    let dir = TempDir::new().unwrap();
    let registry = registry_with_a_team(&dir, &["push", "delete", "manage"]).await;
    let rule = to(&registry.nodes[0].http, json!({"username": "cat", "password": "secret", "failover": true}));
    let laptop = with_rules(1, rule).start().await.unwrap();

    let is_refused = |rule: &Value| rule["problem"].to_string().contains("cat may not act for another site");
    until_rule(&laptop.nodes[0], "a refusal", is_refused).await;
    assert_eq!(pairings(&registry.nodes[0]).await, json!([]));
    registry.client().push_image("pay/api", "v1", "v1").await.unwrap();
}

#[tokio::test]
async fn the_mirror_of_a_reader_gets_its_copies_but_keeps_nothing_at_the_home() {
    let dir = TempDir::new().unwrap();
    let registry = registry_with_a_team(&dir, &["pull"]).await;
    registry.client().push_image("pay/api", "pr-1", "pr-1").await.unwrap();
    let from = format!("http://{}", registry.nodes[0].http);
    let rule =
        json!({"name": "home", "from": from, "repositories": ["pay/**"], "username": "cat", "password": "secret"});
    let mirror = with_rules(1, json!([rule])).start().await.unwrap();

    until_names(&mirror.client(), "pay/api", &["pr-1"]).await;
    assert_eq!(pull(&mirror.client(), "pay/api", "pr-1").await, 200);
    until_printed(&mirror.nodes[0], "replication status", "cat may not act for another site").await;

    registry.client().push_image("pay/api", "pr-2", "pr-2").await.unwrap();
    until_names(&registry.client(), "pay/api", &["pr-2"]).await;
    assert!(!registry.nodes[0].ask(&["running", "list"]).await.contains("site:"));
}

#[tokio::test]
async fn a_pairing_ends_with_its_robot_and_takes_no_image_along() {
    let dir = TempDir::new().unwrap();
    let secret_file = dir.path().join("secret");
    let west = alone().await;
    let standby = &west.nodes[0];
    keep(standby, json!({"retention": [{"repositories": ["app"], "tags": ["*"], "last": 1}]})).await;
    std::fs::write(&secret_file, robot(standby, "east", "**:pull,push,delete,scan").await).unwrap();
    let rule = to(&standby.http, json!({"failover": true, "username": "east", "passwordfile": secret_file}));
    let east = with_rules(1, rule).start().await.unwrap();
    for tag in ["v1", "v2"] {
        east.client().push_image("app", tag, tag).await.unwrap();
    }
    until_names(&west.client(), "app", &["v1", "v2"]).await;
    assert!(standby.ask(&["replication", "status"]).await.contains("paired by robot:east"));

    // Without any robot, this open registry would ask nobody to log in, and let the rule go on.
    robot(standby, "other", "own:pull").await;
    standby.ask(&["robot", "delete", "east"]).await;
    let status = until_printed(standby, "status", "robot:east has lost its right").await;
    assert!(status.contains("garbage collection is paused: the pairing west@"), "{status}");
    west.client().push_image("own", "v1", "v1").await.unwrap();
    assert_eq!(names(&west.client(), "app").await, ["v1", "v2"]);

    // With a new robot, the rule continues the pairing.
    std::fs::write(&secret_file, robot(standby, "east", "**:pull,push,delete,scan").await).unwrap();
    until_printed(standby, "replication status", "role of this site for **: standby").await;
    standby.ask(&["gc", "resume"]).await;
    standby.wait_healthy().await;
    west.client().push_image("own", "v2", "v2").await.unwrap_err();
}
