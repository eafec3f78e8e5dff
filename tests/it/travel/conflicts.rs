//! Tags that differ between this registry and a foreign one, which tells no push times.

use super::*;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

async fn latest(client: &Client) -> String {
    tags(client, "app").await.unwrap().remove("latest").unwrap_or_default()
}

async fn until_latest(client: &Client, digest: &str) {
    wait_for("the tag to move", LIMIT, || async { (latest(client).await == digest).then_some(()) }).await;
}

/// Compares now, and returns the reason why the rule holds its only item.
async fn reason_for_hold(node: &Node) -> String {
    until_rule(node, "the rule", |_| true).await;
    node.ask(&["replication", "run"]).await;
    let rule = until_rule(node, "a held tag", |rule| rule["held"] == 1 && rule["waiting"] == 1).await;
    rule["items"][0].to_string()
}

#[tokio::test]
async fn a_tag_that_somebody_else_has_set_at_the_target_is_held_until_the_source_moves_on() {
    for direction in ["to", "from"] {
        let other = alone().await;
        let front = foreign(&other.nodes[0], |_| None).await;
        let rule = json!([{"name": "west", direction: front.url, "repositories": ["**"]}]);
        let mut own = with_rules(1, rule).start().await.unwrap();
        let (source, target) =
            if direction == "to" { (own.client(), other.client()) } else { (other.client(), own.client()) };

        let mut copied = Vec::new();
        for label in ["first", "second"] {
            copied.push(source.push_image("app", "latest", label).await.unwrap());
            compared(&own.nodes[0]).await;
            assert_eq!(Some(&latest(&target).await), copied.last(), "{direction}");
        }

        // A new image, and a rollback to one that the source has had, too.
        for label in ["hotfix", "first"] {
            let theirs = target.push_image("app", "latest", label).await.unwrap();
            own.restart(0).await.unwrap();
            let reason = reason_for_hold(&own.nodes[0]).await;
            assert!(reason.contains("may be newer") && reason.contains(&theirs), "{direction}: {reason}");
            assert_eq!(latest(&target).await, theirs, "{direction}");

            let newer = source.push_image("app", "latest", &format!("after {label}")).await.unwrap();
            compared(&own.nodes[0]).await;
            assert_eq!(latest(&target).await, newer, "{direction}");
        }

        target.push_image("app", "latest", "unwanted").await.unwrap();
        reason_for_hold(&own.nodes[0]).await;
        own.nodes[0].ask(&["replication", "run", "west", "--overwrite"]).await;
        until_latest(&target, &latest(&source).await).await;
    }
}

#[tokio::test]
async fn a_deletion_at_the_source_leaves_a_tag_that_somebody_else_has_set() {
    let west = alone().await;
    let front = foreign(&west.nodes[0], |_| None).await;
    let east = with_rules(1, to(&front.address, json!({"deletes": true}))).start().await.unwrap();
    for tag in ["latest", "v1"] {
        east.client().push_image("app", tag, "first").await.unwrap();
    }
    compared(&east.nodes[0]).await;

    let theirs = west.client().push_image("app", "latest", "hotfix").await.unwrap();
    for tag in ["latest", "v1"] {
        delete(&east.client(), "app", tag).await;
    }
    until_rule(&east.nodes[0], "a reported tag", |rule| rule["reported"] == 1 && rule["waiting"] == 0).await;
    until_names(&west.client(), "app", &["latest"]).await;
    assert_eq!(latest(&west.client()).await, theirs);
}

#[tokio::test]
async fn on_the_way_back_to_harbor_its_push_times_decide() {
    let west = alone().await;
    let harbor = foreign(&west.nodes[0], |asked| {
        let tag = asked.uri().path().strip_prefix("/api/v2.0/projects/pay/repositories/api/artifacts/");
        let time = |tag| if tag == "newer" { "2100-01-01T00:00:00.000Z" } else { "2020-01-01T00:00:00.000Z" };
        let challenge = format!(r#"Bearer realm="http://{}/token",service="harbor-registry""#, header(asked, "host"));
        match (tag, asked.uri().path()) {
            (Some(tag), _) => {
                Some(reply(200, &[], json!({"tags": [{"name": tag, "push_time": time(tag)}]}).to_string()))
            }
            (None, "/token") => Some(reply(200, &[], r#"{"token": "token"}"#)),
            (None, "/v2/") => Some(reply(401, &[("www-authenticate", &challenge)], "")),
            (None, _) => None,
        }
    })
    .await;
    let east = with_rules(1, to(&harbor.address, json!({}))).start().await.unwrap();

    let mut expected = BTreeMap::new();
    for tag in ["newer", "older"] {
        let at_harbor = west.client().push_image("pay/api", tag, "at Harbor").await.unwrap();
        let here = east.client().push_image("pay/api", tag, "here").await.unwrap();
        expected.insert(tag.to_owned(), if tag == "newer" { at_harbor } else { here });
    }
    let reason = reason_for_hold(&east.nodes[0]).await;
    assert!(reason.contains("pay/api:newer") && reason.contains("was set later"), "{reason}");
    wait_for("the older tag to move", LIMIT, || async {
        (tags(&west.client(), "pay/api").await? == expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_copy_without_effect_is_a_failure() {
    let west = alone().await;
    let drops_tags = Arc::new(AtomicBool::new(true));
    let habit = drops_tags.clone();
    let front = foreign(&west.nodes[0], move |asked| {
        let is_tagging = asked.method() == Method::PUT && asked.uri().path().ends_with("/manifests/latest");
        (is_tagging && habit.load(Relaxed)).then(|| reply(201, &[], ""))
    })
    .await;
    let east = with_rules(1, to(&front.address, json!({}))).start().await.unwrap();

    let digest = east.client().push_image("app", "latest", "first").await.unwrap();
    let rule = until_rule(&east.nodes[0], "a failure", |rule| rule["failing"] == 1).await;
    assert!(rule["items"][0].to_string().contains("still differs"), "{rule}");
    drops_tags.store(false, Relaxed);
    compared(&east.nodes[0]).await;
    assert_eq!(latest(&west.client()).await, digest);
}
