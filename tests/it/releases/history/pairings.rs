//! A pairing from before feature level 6, whose account may not act for another site.

use super::*;
use crate::access::apply;

async fn until_tags(cluster: &Cluster, expected: Value) {
    wait_for(&format!("the tags {expected}"), LIMIT, || async {
        let list = cluster.client().get("/v2/pay/api/tags/list").await.ok()?;
        (serde_json::from_slice::<Value>(&list.body).ok()?["tags"] == expected).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs releases"]
async fn it_keeps_its_images_and_is_a_problem_until_an_operator_confirms_it() {
    let level_5 = RELEASES.into_iter().find(|release| release.feature_level == 5).unwrap();
    let (mut replica, _) = unpack(level_5, 1);
    replica.nodes[0].program = built(level_5).join("bin/flotilla");
    start_all(&mut replica).await;
    let node = &replica.nodes[0];
    let rules = json!([{"name": "west", "to": format!("http://{}", node.http), "repositories": ["pay/**"]}]);
    let mut home =
        Cluster::builder().nodes(1).sections(&format!("replication: {{rules: {rules}}}\n")).start().await.unwrap();
    home.client().push_image("pay/api", "v1", "v1").await.unwrap();
    until_tags(&replica, json!(["v1"])).await;

    // The registry was open when the rule paired it. Now the rule's account has only the rights of a developer.
    let policy = |pattern: &str| {
        json!({
            "rules": [{"repositories": [pattern], "users": ["$all"], "rights": ["push"]}],
            "retention": [{"repositories": ["pay/**"], "tags": ["*"], "last": 1}],
        })
    };
    apply(node, policy("pay/**").to_string()).await;
    replace(&mut replica, 0, server()).await;
    let node = &replica.nodes[0];
    until_problem(node, "anonymous has paired this site, but may not act for another site").await;
    home.client().push_image("pay/api", "v2", "v2").await.unwrap();
    until_tags(&replica, json!(["v1", "v2"])).await;
    assert!(node.ask(&["why", "pay/api:v1"]).await.contains("its home decides"));

    node.ask(&["replication", "confirm", "west"]).await;
    node.ask(&["cluster", "upgrade"]).await;
    node.wait_healthy().await;

    // A confirmed pairing cannot grow.
    home.nodes[0].stop().await.unwrap();
    let config = fs::read_to_string(&home.nodes[0].config).unwrap();
    fs::write(&home.nodes[0].config, config.replace("pay/**", "**")).unwrap();
    home.restart(0).await.unwrap();
    wait_for("the refusal", LIMIT, || async {
        let status = home.nodes[0].operate(&["replication", "status"], LIMIT).await.ok()?;
        String::from_utf8_lossy(&status.stdout).contains("may not act for another site").then_some(())
    })
    .await;
    let pairing = answer(node, &["replication", "status"]).await["sites"][0].take();
    assert_eq!((&pairing["repositories"], &pairing["ended"]), (&json!(["pay/**"]), &json!(false)));

    apply(node, policy("web/**").to_string()).await;
    until_problem(node, "has ended").await;
}
